//! Calls the functions of the interpreter's own libraries, for those that replace them under the same name.

use kube_cel::KubeCelExt;
use kube_cel::cel::common::ast::{CallExpr, Expr, IdedExpr};
use kube_cel::cel::{Context, ResolveResult, Value};

thread_local! {
    /// The original functions, without a budget.
    static ORIGINAL: Context<'static> = Context::default().with_all();
}

pub(crate) fn function(name: &str, arguments: &[Value]) -> ResolveResult {
    call(name, false, arguments)
}

/// The first value is the target.
pub(crate) fn method(name: &str, values: &[Value]) -> ResolveResult {
    call(name, true, values)
}

fn call(name: &str, is_method: bool, values: &[Value]) -> ResolveResult {
    ORIGINAL.with(|base| {
        let mut scope = base.new_inner_scope();
        let mut names = values.iter().enumerate().map(|(at, value)| {
            let variable = format!("@{at}");
            scope.add_variable_from_value(variable.as_str(), value.clone());
            IdedExpr { id: 0, expr: Expr::Ident(variable) }
        });
        let target = if is_method { names.next().map(Box::new) } else { None };
        let call = CallExpr { func_name: name.to_owned(), target, args: names.collect() };
        Value::resolve(&IdedExpr { id: 0, expr: Expr::Call(call) }, &scope)
    })
}
