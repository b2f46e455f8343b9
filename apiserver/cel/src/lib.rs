//! CEL as Kubernetes has it: the validation rules of schemas ([`Rules`]), the expressions of admission ([`dynamic`]),
//! their estimated cost, and their evaluation within a budget of steps, memory and processor time.
//!
//! Nothing here reads the store or knows a request.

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
pub use program::{Program, selects};
pub use rules::{Rules, definition, has_rules};
pub use stack::on_large_stack;
pub use value::{to_cel, to_json};

#[cfg(test)]
mod tests;
