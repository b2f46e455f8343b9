//! CEL as Kubernetes has it: the validation rules of schemas ([`Rules`]), the expressions of admission ([`dynamic`]),
//! their estimated cost, and their evaluation within a budget of steps, memory and processor time.
//!
//! Nothing here reads the store or knows a request.
//!
//! Apart from the missing type checker, these differences from Kubernetes are known. If a macro's variable holds a map,
//! `m[k]` finds a numeric key only if `k` has the key's type, and a double cannot index a list that comes from the
//! object or from such a variable; `m[?k]` has neither restriction. `double('1e999')` is infinite, lists have
//! `contains`, strings have `reverse`, and some functions ignore extra arguments. A map cannot have doubles as keys,
//! as cel-spec requires. The host in a URL cannot contain a percent escape, except before an IPv6 zone.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "CEL's values and types are an open set: what an operation does not know, it refuses or estimates as any other"
)]

mod arithmetic;
pub mod authorizer;
mod budget;
mod cost;
pub mod dynamic;
mod evaluation;
mod fields;
mod formatting;
mod functions;
mod library;
mod literal;
mod macros;
mod named_formats;
mod operands;
mod optionals;
mod parsers;
mod patterns;
mod program;
mod rules;
mod sizes;
mod stack;
mod standard;
mod strings;
mod syntax;
mod types;
mod urls;
mod value;

pub use budget::OUT_OF_BUDGET;
pub use literal::Returns;
pub use program::{CompileError, Program, selects};
pub use rules::{Rules, definition, has_rules};
pub use stack::on_large_stack;
pub use value::{ToJsonError, to_cel, to_json};

#[cfg(test)]
mod tests;
