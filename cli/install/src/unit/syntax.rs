//! The syntax of unit files (`systemd.syntax(7)`) and of their command lines (`systemd.service(5)`).

use std::fmt::Write;

use anyhow::{Context, bail, ensure};

/// One assignment in a unit file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Directive {
    pub(crate) section: String,
    pub(crate) key: String,
    pub(crate) value: String,
}

/// The assignments of a unit file, with continued lines joined.
pub(crate) fn directives(text: &str) -> Vec<Directive> {
    let (mut found, mut section, mut pending) = (Vec::new(), String::new(), String::new());
    // The empty line ends a last line that is continued.
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])).chain([""]) {
        pending.push_str(line);
        if line.chars().rev().take_while(|character| *character == '\\').count() % 2 == 1 {
            pending.pop();
            pending.push(' ');
            continue;
        }
        let line = std::mem::take(&mut pending);
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            name.clone_into(&mut section);
        } else if let Some((key, value)) = line.split_once('=') {
            let (key, value) = (key.trim().to_owned(), value.trim().to_owned());
            found.push(Directive { section: section.clone(), key, value });
        }
    }
    found
}

/// Writes an argument so that the program gets exactly it: no specifier, variable, escape or line break acts.
pub(crate) fn quote(word: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_=/.,:@+[]<".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    let mut quoted = String::from('"');
    for character in word.chars() {
        match character {
            '%' | '$' => quoted.extend([character; 2]),
            '"' | '\\' => quoted.extend(['\\', character]),
            // systemd refuses a file with some other characters, such as U+FFFF.
            _ if !character.is_ascii() || character.is_ascii_control() => {
                for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                    let _ = write!(quoted, "\\x{byte:02x}");
                }
            }
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

/// The arguments of a command line. It is refused if they depend on a variable or a specifier.
pub(crate) fn split(line: &str) -> anyhow::Result<Vec<String>> {
    let (mut words, mut bytes) = (Vec::new(), line.bytes());
    let (mut word, mut open_quote): (Option<Vec<u8>>, Option<u8>) = (None, None);
    while let Some(byte) = bytes.next() {
        if open_quote.is_none() && byte.is_ascii_whitespace() {
            words.extend(word.take());
            continue;
        }
        let word = word.get_or_insert_default();
        match byte {
            b'\\' => word.push(unescape(&mut bytes).context(
                "the command line has an unsupported escape sequence; a backslash can only be \
                 followed by n, r, t, s, xNN, a quote or another backslash",
            )?),
            b'"' | b'\'' if open_quote.is_none() => open_quote = Some(byte),
            _ if open_quote == Some(byte) => open_quote = None,
            // Only a letter or a digit makes a specifier: `nodefs.available<5%,…` has none.
            b'%' if bytes.clone().next().is_none_or(|next| next != b'%' && !next.is_ascii_alphanumeric()) => {
                word.push(byte)
            }
            b'%' | b'$' if bytes.next() != Some(byte) => bail!(
                "the command line has a variable or a specifier (such as $NAME or %n), which litek8s \
                 cannot expand"
            ),
            _ => word.push(byte),
        }
    }
    ensure!(open_quote.is_none(), "a quote is not closed");
    words.extend(word);
    words.into_iter().map(|word| String::from_utf8(word).context("it is not UTF-8")).collect()
}

fn unescape(bytes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    match bytes.next()? {
        b'x' => u8::from_str_radix(str::from_utf8(&[bytes.next()?, bytes.next()?]).ok()?, 16).ok(),
        b'n' => Some(b'\n'),
        b'r' => Some(b'\r'),
        b't' => Some(b'\t'),
        b's' => Some(b' '),
        same @ (b'\\' | b'"' | b'\'') => Some(same),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn what_systemd_would_interpret_is_escaped() {
        for (word, quoted) in [
            ("--listen=[::]:6443", "--listen=[::]:6443"),
            ("--eviction-hard=nodefs.available<5%", r#""--eviction-hard=nodefs.available<5%%""#),
            ("${HOME} %h", r#""$${HOME} %%h""#),
            ("a\nExecStartPre=/bin/id", r#""a\x0aExecStartPre=/bin/id""#),
            (r#"it's "a\"#, r#""it's \"a\\""#),
            ("é", r#""\xc3\xa9""#),
            (";", r#"";""#),
            ("", r#""""#),
        ] {
            assert_eq!(quote(word), quoted);
        }
    }

    #[test]
    fn a_line_written_by_hand_is_read() {
        let text = "[Service]\nExecStart = /bin/a --b 'c d' \\\n# comment\n  --e=\"f\\sg\"h\n";
        let [directive] = &directives(text)[..] else { panic!() };
        assert_eq!((directive.section.as_str(), directive.key.as_str()), ("Service", "ExecStart"));
        assert_eq!(split(&directive.value).unwrap(), ["/bin/a", "--b", "c d", "--e=f gh"]);
        for line in ["a $FLAGS", "a ${B}", "a --name=%H", "a 'b", "a \\q"] {
            assert!(split(line).is_err(), "{line}");
        }
    }

    proptest! {
        #[test]
        fn every_argument_comes_back(words in prop::collection::vec("[ -~\n\r\t\u{1}é\u{ffff}]{0,12}", 1..4)) {
            let quoted: Vec<String> = words.iter().map(|word| quote(word)).collect();
            let found = directives(&format!("[Service]\nExecStart={}\nType=notify\n", quoted.join(" \\\n  ")));
            prop_assert_eq!(found.len(), 2);
            prop_assert_eq!(split(&found[0].value).unwrap(), words);
        }
    }
}
