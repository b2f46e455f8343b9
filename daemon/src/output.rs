//! How commands print: the flag `-o`, tables, sizes and ages. It holds no report itself.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, Write};
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;

/// How a report is printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people
    #[default]
    #[value(alias = "table")]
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

impl Format {
    /// Prints a report as `text`, or as `json`.
    pub fn print(self, text: impl Display, json: &impl Serialize) -> io::Result<()> {
        match self {
            Self::Text => print(text),
            Self::Json => print_json(json),
        }
    }
}

/// Writes to standard output.
///
/// # Errors
/// When standard output cannot be written. A reader that has left, as `head` does, is no error.
pub fn print(text: impl Display) -> io::Result<()> {
    match io::stdout().write_all(text.to_string().as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Like [`print()`], as indented JSON.
pub fn print_json(report: &impl Serialize) -> io::Result<()> {
    print(serde_json::to_string_pretty(report)? + "\n")
}

/// `text` with control characters, invisible ones and changes of direction escaped, so that what a node or a pod wrote
/// cannot command a terminal or forge a line.
pub fn printable(text: &str) -> Cow<'_, str> {
    let is_unsafe = |one: char| {
        one.is_control()
            || matches!(one, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
    };
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let escape = |one: char| if is_unsafe(one) { one.escape_default().to_string() } else { one.to_string() };
    Cow::Owned(text.chars().map(escape).collect())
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
