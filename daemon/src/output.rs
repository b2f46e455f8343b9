//! The flag `-o` of commands that report. It holds no report itself.

use std::io::Write;

use clap::{Args, ValueEnum};
use serde::Serialize;

/// How a report is printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people
    #[default]
    Text,
    /// For programs
    Json,
}

/// The flag `-o`, to be flattened into a command.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Output {
    /// The format of the output
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_enum, default_value_t)]
    pub format: Format,
}

/// Writes `report` to standard output as indented JSON.
///
/// # Errors
/// When standard output cannot be written. A reader that has left, as `head` does, is no error.
pub fn print_json(report: &impl Serialize) -> std::io::Result<()> {
    let text = serde_json::to_string_pretty(report)?;
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}
