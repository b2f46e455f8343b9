//! The fields that an expression names, as in `a.b`, `a.?b` and `has(a.b)`, where no schema says which there are.

use kube_cel::cel::common::ast::{EntryExpr, Expr, IdedExpr, LiteralValue, operators};

use crate::macros::children;
use crate::value::unescaped;

/// Whether any part of the expression selects this field of this variable.
pub(crate) fn selects(expression: &IdedExpr, variable: &str, field: &str) -> bool {
    let is_variable = |operand: &IdedExpr| matches!(&operand.expr, Expr::Ident(name) if name == variable);
    let here = match &expression.expr {
        Expr::Select(select) => is_variable(&select.operand) && select.field == field,
        Expr::Call(call) if call.func_name == operators::OPT_SELECT => match call.args.as_slice() {
            [operand, IdedExpr { expr: Expr::Literal(LiteralValue::String(name)), .. }] => {
                is_variable(operand) && name.inner() == field
            }
            _ => false,
        },
        _ => false,
    };
    here || children(expression).into_iter().any(|child| selects(child, variable, field))
}

/// Replaces escaped names of fields, such as `a__dot__b`, by the keys that they stand for.
pub(crate) fn unescape(expression: &mut IdedExpr) {
    match &mut expression.expr {
        Expr::Select(select) => {
            select.field = unescaped(&select.field).into_owned();
            unescape(&mut select.operand);
        }
        Expr::Call(call) => {
            if call.func_name == operators::OPT_SELECT
                && let Some(IdedExpr { expr: Expr::Literal(LiteralValue::String(name)), .. }) =
                    call.args.last_mut()
            {
                let key = unescaped(name.inner()).into_owned();
                *name = key.as_str().into();
            }
            call.target.as_deref_mut().into_iter().chain(&mut call.args).for_each(unescape);
        }
        Expr::List(list) => list.elements.iter_mut().for_each(unescape),
        Expr::Map(map) => {
            for entry in &mut map.entries {
                if let EntryExpr::MapEntry(entry) = &mut entry.expr {
                    unescape(&mut entry.key);
                    unescape(&mut entry.value);
                }
            }
        }
        Expr::Comprehension(it) => {
            let parts =
                [&mut it.iter_range, &mut it.accu_init, &mut it.loop_cond, &mut it.loop_step, &mut it.result];
            parts.into_iter().for_each(unescape);
        }
        Expr::Unspecified | Expr::Ident(_) | Expr::Literal(_) | Expr::Struct(_) => {}
    }
}
