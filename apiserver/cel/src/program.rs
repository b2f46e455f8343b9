//! A compiled CEL expression: it is parsed, checked against its schema, and rewritten so that its evaluation keeps
//! within the budget.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use kube_cel::cel::common::ast::{CallExpr, EntryExpr, Expr, IdedEntryExpr, IdedExpr};
use kube_cel::cel::parser::Parser;
use kube_cel::cel::{Context, ExecutionError, Value};
use litek8s_machinery::schema::{Schema, Type};

use crate::authorizer;
use crate::dynamic;
use crate::functions::{self, CHARGE, STEP};
use crate::literal::{self, Returns};
use crate::macros;
use crate::operands;
use crate::types::TYPES;
use crate::value::escaped;
use crate::{arithmetic, evaluation, fields, standard, syntax};

/// The longest expression in bytes.
const MAX_LENGTH: usize = 16 * 1024;
/// The deepest expression, limited by the recursion of the interpreter.
const MAX_DEPTH: usize = 64;

/// Why an expression is refused.
#[derive(Debug, thiserror::Error)]
pub enum CompileError {
    /// It cannot be parsed, or is too long.
    #[error("{0}")]
    Syntax(String),
    /// It uses an unknown name or mismatched operands, or is nested too deeply.
    #[error("{0}")]
    Check(String),
    /// Its result obviously has another type than it must have.
    #[error("{0}")]
    ResultType(String),
}

/// An expression that is ready for evaluation.
pub struct Program {
    expression: IdedExpr,
    uses_old_self: bool,
    depth: usize,
}

impl Program {
    /// Compiles a rule over `self` and `oldSelf`, which have this schema.
    pub(crate) fn compile(text: &str, schema: &Schema, is_root: bool) -> Result<Self, CompileError> {
        let expression = parse(text).map_err(CompileError::Syntax)?;
        let mut check = Check {
            root: is_root.then_some(schema),
            bound: Vec::new(),
            uses_old_self: false,
            variables: None,
            literals: false,
        };
        check.bound.push(("self".to_owned(), Some(schema)));
        check.bound.push(("oldSelf".to_owned(), None));
        check.expression(&expression, 0).map_err(CompileError::Check)?;
        Ok(Self::new(expression, check.uses_old_self))
    }

    fn new(checked: IdedExpr, uses_old_self: bool) -> Self {
        let expression = guarded(checked);
        Self { depth: macros::height(&expression), expression, uses_old_self }
    }

    /// Compiles an expression over the values `names`, which have no schema. It can refer to `variables` as
    /// `variables.NAME`.
    pub fn compile_dynamic(
        text: &str,
        names: &[&str],
        variables: &BTreeMap<String, Program>,
    ) -> Result<Self, CompileError> {
        Self::over_values(parse(text).map_err(CompileError::Syntax)?, names, variables, false)
    }

    /// Compiles an expression over one value without a schema, in which `a__dot__b` selects the key `a.b`.
    pub fn compile_escaped(text: &str, name: &str) -> Result<Self, CompileError> {
        let mut expression = parse(text).map_err(CompileError::Syntax)?;
        fields::unescape(&mut expression);
        Self::over_values(expression, &[name], &BTreeMap::new(), false)
    }

    /// Checks an expression against the schemas of its values, where they are known. The error names a field that the
    /// values do not have, or an operator whose operands do not match.
    pub fn confused(
        text: &str,
        names: &[(&str, Option<&Schema>)],
        variables: &BTreeMap<String, Program>,
    ) -> Result<(), CompileError> {
        let mut check = Check {
            root: names.iter().find_map(|(_, schema)| *schema),
            bound: names.iter().map(|(name, schema)| ((*name).to_owned(), *schema)).collect(),
            uses_old_self: false,
            variables: Some(variables),
            literals: false,
        };
        check
            .expression(&parse(text).map_err(CompileError::Syntax)?, 0)
            .map(drop)
            .map_err(CompileError::Check)
    }

    /// Like [`Self::compile_dynamic`], for the expression of a mutation, which may contain `Object{…}` and
    /// `JSONPatch{…}`.
    pub fn compile_patch(
        text: &str,
        names: &[&str],
        variables: &BTreeMap<String, Program>,
        returns: Returns,
    ) -> Result<Self, CompileError> {
        let expression = parse(text).map_err(CompileError::Syntax)?;
        returns.check(&expression).map_err(CompileError::ResultType)?;
        Self::over_values(expression, names, variables, true)
    }

    fn over_values(
        mut expression: IdedExpr,
        names: &[&str],
        variables: &BTreeMap<String, Program>,
        literals: bool,
    ) -> Result<Self, CompileError> {
        let bound = names.iter().map(|name| ((*name).to_owned(), None)).collect();
        let mut check =
            Check { root: None, bound, uses_old_self: false, variables: Some(variables), literals };
        check.expression(&expression, 0).map_err(CompileError::Check)?;
        dynamic::lower(&mut expression, &mut Vec::new());
        Ok(Self::new(expression, false))
    }

    /// Whether the expression uses `oldSelf`, so that it applies to updates only.
    pub fn uses_old_self(&self) -> bool {
        self.uses_old_self
    }

    /// The depth of the expression as it is evaluated, which decides how much stack it needs.
    pub fn depth(&self) -> usize {
        self.depth
    }

    /// Evaluates the expression. Panics of the interpreter become errors.
    pub fn run(&self, scope: &Context<'_>) -> Result<Value, ExecutionError> {
        catch_unwind(AssertUnwindSafe(|| Value::resolve(&self.expression, scope))).unwrap_or_else(|_| {
            Err(ExecutionError::function_error("rule", "the expression cannot be evaluated"))
        })
    }
}

/// Whether an expression has `variable.field` or `variable.?field` in it.
pub fn selects(text: &str, variable: &str, field: &str) -> bool {
    parse(text).is_ok_and(|expression| fields::selects(&expression, variable, field))
}

/// Parses an expression and expands its macros.
pub(crate) fn parse(text: &str) -> Result<IdedExpr, String> {
    if text.len() > MAX_LENGTH {
        return Err(format!("the expression is longer than {MAX_LENGTH} bytes"));
    }
    let read = |text: &str| {
        let parsed = catch_unwind(|| Parser::new().enable_optional_syntax(true).parse(text));
        parsed.map_err(|_| "the expression cannot be parsed".to_owned())?.map_err(|errors| errors.to_string())
    };
    // An error quotes the expression as its author wrote it.
    read(&syntax::normalized(text))
        .map_err(|error| read(text).err().unwrap_or(error))
        .and_then(macros::expanded)
}

/// Checks an expression for unknown names, as far as the schema tells.
struct Check<'a> {
    root: Option<&'a Schema>,
    bound: Vec<(String, Option<&'a Schema>)>,
    uses_old_self: bool,
    /// The variables of a policy; `None` for the rules of a schema.
    variables: Option<&'a BTreeMap<String, Program>>,
    /// Whether the expression may construct objects.
    literals: bool,
}

impl<'a> Check<'a> {
    /// Checks an expression and returns the schema of its value, where that is known.
    fn expression(&mut self, expression: &IdedExpr, depth: usize) -> Result<Option<&'a Schema>, String> {
        if depth > MAX_DEPTH {
            return Err(format!("the expression is nested deeper than {MAX_DEPTH} levels"));
        }
        let depth = depth + 1;
        match &expression.expr {
            Expr::Unspecified | Expr::Literal(_) => Ok(None),
            Expr::Struct(literal) if self.literals => {
                literal::check(literal)?;
                literal.entries.iter().try_for_each(|entry| self.entry(entry, depth))?;
                Ok(None)
            }
            Expr::Struct(_) => Err("message literals are not supported".to_owned()),
            Expr::Ident(name) => self.identifier(name),
            Expr::Select(select) if self.variables.is_some() && dynamic::is_variable(select) => {
                let known = self.variables.is_some_and(|all| all.contains_key(&select.field));
                match (known, select.test) {
                    (true, false) => Ok(None),
                    (true, true) => Err(format!("has(variables.{}) is always true", select.field)),
                    (false, _) => Err(format!("undefined field '{}'", select.field)),
                }
            }
            Expr::Select(select) => {
                let operand = self.expression(&select.operand, depth)?;
                self.field(operand, &select.field)
            }
            Expr::List(list) => {
                list.elements.iter().try_for_each(|element| self.expression(element, depth).map(drop))?;
                Ok(None)
            }
            Expr::Map(map) => {
                map.entries.iter().try_for_each(|entry| self.entry(entry, depth))?;
                Ok(None)
            }
            Expr::Call(call) => self.call(call, depth),
            Expr::Comprehension(comprehension) => {
                let range = self.expression(&comprehension.iter_range, depth)?;
                self.expression(&comprehension.accu_init, depth)?;
                let before = self.bound.len();
                let item = range.filter(|s| s.ty == Type::Array).and_then(Schema::item);
                self.bound.push((comprehension.accu_var.clone(), None));
                match &comprehension.iter_var2 {
                    Some(second) => {
                        self.bound.push((comprehension.iter_var.clone(), None));
                        self.bound.push((second.clone(), item));
                    }
                    None => self.bound.push((comprehension.iter_var.clone(), item)),
                }
                let inner = [&comprehension.loop_cond, &comprehension.loop_step, &comprehension.result];
                inner.into_iter().try_for_each(|expression| self.expression(expression, depth).map(drop))?;
                self.bound.truncate(before);
                Ok(None)
            }
        }
    }

    fn identifier(&mut self, name: &str) -> Result<Option<&'a Schema>, String> {
        let known = self.bound.iter().rev().find(|(bound, _)| bound == name);
        match known {
            Some((_, schema)) => {
                self.uses_old_self |= name == "oldSelf";
                Ok(*schema)
            }
            None if TYPES.contains(&name) || name.starts_with('@') => Ok(None),
            None => Err(format!("undeclared reference to '{name}' (in container '')")),
        }
    }

    fn field(&self, operand: Option<&'a Schema>, name: &str) -> Result<Option<&'a Schema>, String> {
        let Some(schema) = operand else { return Ok(None) };
        if self.root.is_some_and(|root| std::ptr::eq(root, schema)) || schema.embedded_resource {
            match name {
                "apiVersion" | "kind" | "metadata" => return Ok(None),
                _ => {}
            }
        }
        let named =
            |(field, _): &(&std::sync::Arc<str>, _)| escaped(field).is_some_and(|field| field == name);
        match schema.properties.iter().find(named) {
            Some((_, property)) => Ok(Some(property.schema.get())),
            None => match &schema.additional {
                Some(values) => Ok(Some(values.get())),
                None if schema.ty == Type::Object && !schema.preserve_unknown => {
                    Err(format!("undefined field '{name}'"))
                }
                None => Ok(None),
            },
        }
    }

    fn call(&mut self, call: &CallExpr, depth: usize) -> Result<Option<&'a Schema>, String> {
        let mut name = call.func_name.clone();
        if let Some(target) = &call.target {
            if let Expr::Ident(space) = &target.expr
                && !self.bound.iter().any(|(bound, _)| bound == space)
            {
                name = format!("{space}.{name}");
            } else {
                self.expression(target, depth)?;
            }
        }
        let word = name.starts_with(|c: char| c.is_ascii_alphabetic());
        if self.variables.is_none() && authorizer::FUNCTIONS.contains(&&*call.func_name) {
            return Err(format!("undeclared reference to '{name}' (in container '')"));
        }
        if word && !functions::exists(&name) && !functions::exists(&call.func_name) {
            return Err(format!("undeclared reference to '{name}' (in container '')"));
        }
        let mut arguments = Vec::new();
        for argument in &call.args {
            arguments.push(self.expression(argument, depth)?);
        }
        if let Some(mismatch) = operands::mismatch(call, &arguments) {
            return Err(mismatch);
        }
        // An element of a list has the schema of the list's items.
        let first = arguments.first().copied().flatten();
        let list = first.filter(|s| call.func_name == "_[_]" && s.ty == Type::Array);
        Ok(list.and_then(Schema::item))
    }

    fn entry(&mut self, entry: &IdedEntryExpr, depth: usize) -> Result<(), String> {
        match &entry.expr {
            EntryExpr::StructField(field) => self.expression(&field.value, depth).map(drop),
            EntryExpr::MapEntry(entry) => {
                self.expression(&entry.key, depth)?;
                self.expression(&entry.value, depth).map(drop)
            }
        }
    }
}

/// Rewrites an expression so that every step of a loop, and every operation that creates strings or lists, is charged
/// to the budget, and so that it means what it does in cel-go.
fn guarded(expression: IdedExpr) -> IdedExpr {
    let id = expression.id;
    let all = |list: Vec<IdedExpr>| list.into_iter().map(guarded).collect();
    let expr = match expression.expr {
        Expr::Call(mut call) => {
            call.target = call.target.map(|target| Box::new(guarded(*target)));
            call.args = all(call.args);
            evaluation::replace_operator(&mut call);
            arithmetic::replace_operator(&mut call);
            standard::convert_operand(&mut call);
            let makes =
                call.func_name == "_+_" || call.func_name.starts_with(|c: char| c.is_ascii_alphabetic());
            let call = Expr::Call(call);
            if makes { wrapped(CHARGE, IdedExpr { id, expr: call }) } else { call }
        }
        Expr::Comprehension(comprehension) => {
            let mut comprehension = Box::new(macros::lowered(*comprehension));
            for part in [
                &mut comprehension.iter_range,
                &mut comprehension.accu_init,
                &mut comprehension.loop_cond,
                &mut comprehension.loop_step,
                &mut comprehension.result,
            ] {
                *part = guarded(std::mem::take(part));
            }
            if evaluation::is_quantifier(&comprehension) {
                let inner = IdedExpr { id, expr: Expr::Comprehension(comprehension) };
                return IdedExpr { id, expr: wrapped(evaluation::QUANTIFIER, inner) };
            }
            let condition = std::mem::take(&mut comprehension.loop_cond);
            comprehension.loop_cond = IdedExpr { id, expr: wrapped(STEP, condition) };
            Expr::Comprehension(comprehension)
        }
        Expr::List(mut list) => {
            list.elements = all(list.elements);
            Expr::List(list)
        }
        Expr::Map(mut map) => {
            for entry in &mut map.entries {
                if let EntryExpr::MapEntry(entry) = &mut entry.expr {
                    entry.key = guarded(std::mem::take(&mut entry.key));
                    entry.value = guarded(std::mem::take(&mut entry.value));
                }
            }
            Expr::Map(map)
        }
        Expr::Select(mut select) => {
            select.operand = Box::new(guarded(*select.operand));
            evaluation::selection(select)
        }
        leaf @ (Expr::Unspecified | Expr::Ident(_) | Expr::Literal(_) | Expr::Struct(_)) => leaf,
    };
    IdedExpr { id, expr }
}

fn wrapped(function: &str, argument: IdedExpr) -> Expr {
    Expr::Call(CallExpr { func_name: function.to_owned(), target: None, args: vec![argument] })
}
