//! Prints a report of findings, wrapped to the width of the terminal.

use std::fmt::Display;
use std::io;

use litek8s_command::output::Format;
use serde::Serialize;

/// A narrower terminal is treated as if it had this width, so that there is room beside the indentation.
const MIN_COLUMNS: usize = 40;
/// A line's leading columns, such as the area and the severity, end within this many bytes.
const MAX_INDENT: usize = 21;

/// Prints a report. Its text is wrapped only if standard output is a terminal, so that scripts read whole lines.
///
/// # Errors
/// When standard output cannot be written.
pub fn print_wrapped(format: Format, report: &(impl Display + Serialize)) -> io::Result<()> {
    let Some(columns) = litek8s_daemon::platform::terminal_columns() else {
        return format.print(report, report);
    };
    let text: String = report.to_string().lines().map(|line| wrap(line, columns.max(MIN_COLUMNS))).collect();
    format.print(text, report)
}

/// Breaks one line at spaces, and indents the continuation lines to its last column. The result ends with a newline.
///
/// A command in backticks is never broken, even if it is wider than the terminal, so that it can be copied.
fn wrap(line: &str, columns: usize) -> String {
    // With an unpaired backtick, as from a quoted log, it is unknown where a command begins.
    if line.chars().count() <= columns || !line.matches('`').count().is_multiple_of(2) {
        return format!("{line}\n");
    }
    let head = &line[..line.floor_char_boundary(MAX_INDENT)];
    let (head, text) = line.split_at(head.rfind("  ").map_or(0, |gap| gap + 2));
    let indent = head.chars().count();
    let mut is_command = false;
    let words = text.split(|character| {
        is_command ^= character == '`';
        character == ' ' && !is_command
    });
    let (mut wrapped, mut used) = (head.to_owned(), indent);
    for (index, word) in words.enumerate() {
        let width = word.chars().count();
        if index > 0 && used + 1 + width > columns {
            wrapped.push('\n');
            wrapped.push_str(&" ".repeat(indent));
            used = indent;
        } else if index > 0 {
            wrapped.push(' ');
            used += 1;
        }
        wrapped.push_str(word);
        used += width;
    }
    wrapped + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuation_lines_are_indented_to_the_last_column() {
        assert_eq!(
            wrap("error    Node ä: NodeDead: the node does not answer", 30),
            "error    Node ä: NodeDead: the\n         node does not answer\n"
        );
        assert_eq!(
            wrap("services  warning  3 in total; 2 of 2 ports open", 36),
            "services  warning  3 in total; 2 of\n                   2 ports open\n"
        );
        assert_eq!(wrap("", 30), "\n");
    }

    #[test]
    fn a_command_is_never_broken() {
        assert_eq!(
            wrap("         fix: run `kubectl delete node home-a`, and then wait", 30),
            "         fix: run\n         `kubectl delete node home-a`,\n         and then wait\n"
        );
        let unpaired = "         fix: remove the ` and run `kubectl delete node home-a`";
        assert_eq!(wrap(unpaired, 30), format!("{unpaired}\n"));
    }
}
