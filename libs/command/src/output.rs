//! How commands print: the flag `-o`, tables, sizes and ages. It holds no report itself.

use std::fmt::Display;
use std::io::{self, Write};
use std::time::Duration;

use clap::{Args, ValueEnum};
use litek8s_daemon::console::{escape, unless_closed};
use serde::Serialize;

pub use litek8s_daemon::console::escape::{indented, printable};

/// How a report is printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable text
    #[default]
    #[value(alias = "table")]
    Text,
    /// JSON, for scripts
    Json,
}

/// The flag `-o`, to be flattened into a command.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Output {
    /// The format of the output
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_enum, default_value_t)]
    pub format: Format,
}

impl Format {
    /// Prints a report as `text`, or as `json`.
    pub fn print(self, text: impl Display, json: &impl Serialize) -> io::Result<()> {
        match self {
            Self::Text => print(text),
            Self::Json => print_json(json),
        }
    }
}

/// Writes a report to standard output, with all control characters but line breaks and tabs escaped. A field that must
/// stay on its line passes [`printable`] first.
///
/// # Errors
/// When standard output cannot be written. A reader that has left, as `head` does, is no error.
pub fn print(text: impl Display) -> io::Result<()> {
    print_styled(&escape::laid_out(&text.to_string()))
}

/// Like [`print()`], but escapes nothing: for a drawing in colours whose labels are [`printable`].
pub fn print_styled(text: &str) -> io::Result<()> {
    unless_closed(io::stdout().write_all(text.as_bytes()))
}

/// Like [`print()`], as indented JSON.
pub fn print_json(report: &impl Serialize) -> io::Result<()> {
    print(escape::json(&serde_json::to_string_pretty(report)?) + "\n")
}

/// A table as kubectl prints one.
pub fn columns<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    align(std::iter::once(head.map(str::to_owned)).chain(rows), 0)
}

/// A line of [`printable`] cells for each row. The last `numbers` columns are aligned to the right.
pub fn align(rows: impl Iterator<Item = impl IntoIterator<Item = String>>, numbers: usize) -> String {
    let rows: Vec<Vec<String>> =
        rows.map(|row| row.into_iter().map(|cell| printable(&cell).into_owned()).collect()).collect();
    let width = |column: usize| rows.iter().filter_map(|row| Some(row.get(column)?.chars().count())).max();
    let widths: Vec<usize> = (0..=usize::MAX).map_while(width).collect();
    let padded = |(column, cell): (usize, &String)| {
        let padding = " ".repeat(widths[column] - cell.chars().count());
        if column + numbers < widths.len() { format!("{cell}{padding}") } else { padding + cell }
    };
    let line = |row: &Vec<String>| {
        let cells: Vec<String> = row.iter().enumerate().map(padded).collect();
        format!("{}\n", cells.join("   ").trim_end())
    };
    rows.iter().map(line).collect()
}

/// An age in the largest unit of which it has two: `90s`, `5m`, `47h`, `2d`.
pub fn describe_age(age: Duration) -> String {
    let (seconds, units) = (age.as_secs(), [(86_400, "d"), (3_600, "h"), (60, "m")]);
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "s"));
    format!("{}{unit}", seconds / length)
}

/// A number of bytes in KiB, MiB or GiB.
pub fn describe_size(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB")];
    let (shift, unit) = units.into_iter().find(|(shift, _)| bytes >> shift > 0).unwrap_or((10, "KiB"));
    format!("{:.1} {unit}", bytes as f64 / f64::from(1_u32 << shift))
}
