//! The files that `fileKeyRef` reads: lines of `NAME='value'`, a subset of the shell's syntax (KEP-3721).

/// The largest such file, in bytes.
pub(super) const MAX_SIZE: u64 = 1 << 20;

/// The first value of `key`. Errors give a line's number and never its text.
pub(super) fn lookup(content: &str, key: &str) -> Result<Option<String>, String> {
    let mut rest = content.trim_start();
    while !rest.is_empty() {
        let start = content.len() - rest.len();
        let fail = |what| format!("line {}: {what}", content[..start].matches('\n').count() + 1);
        if !rest.starts_with('#') {
            let (name, value, tail) = assignment(rest).map_err(fail)?;
            if name == key {
                return Ok(Some(value.to_owned()));
            }
            rest = tail;
        }
        rest = rest.split_once('\n').map_or("", |(_, tail)| tail).trim_start();
    }
    Ok(None)
}

/// Splits off a name and its value, which may span lines.
fn assignment(text: &str) -> Result<(&str, &str, &str), &'static str> {
    let (name, after) = text.split_once('=').ok_or("missing '='")?;
    if name.is_empty() || name.contains(char::is_whitespace) {
        return Err("expected NAME= without spaces");
    }
    if after.is_empty() || after.starts_with(char::is_whitespace) {
        return Ok((name, "", after));
    }
    let quoted = after.strip_prefix('\'').ok_or("the value must be in single quotes")?;
    let (value, tail) = quoted.split_once('\'').ok_or("the quote is not closed")?;
    match tail.lines().next().unwrap_or_default().trim_start().chars().next() {
        None | Some('#') => Ok((name, value, tail)),
        Some(_) => Err("text after the closing quote"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_literal_and_may_span_lines() {
        let content = "# A='no'\n\n  A='$x \\n' # comment\nB='one\nC=two'\nD=\nE= 'x'";
        let cases =
            [("A", Some("$x \\n")), ("B", Some("one\nC=two")), ("C", None), ("D", Some("")), ("E", Some(""))];
        for (key, value) in cases {
            assert_eq!(lookup(content, key).unwrap().as_deref(), value, "{key}");
        }
    }

    #[test]
    fn an_error_has_the_number_of_the_line_and_not_its_text() {
        for line in ["A=secret", "A='secret", "A ='secret'", "secret", "A='secret'x", "='secret'"] {
            let error = lookup(&format!("OK=''\n{line}"), "A").unwrap_err();
            assert!(error.starts_with("line 2: ") && !error.contains("secret"), "{line}: {error}");
        }
    }
}
