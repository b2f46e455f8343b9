//! Reads the YAML files that people write to configure a daemon. Empty documents, such as the one after a closing
//! `---`, do not count, and what word processors and web pages put into a text is refused by name.

use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer};
use serde_saphyr::UserMessageFormatter;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum YamlError {
    /// A line has a character that looks like another one.
    #[error("line {line} {problem}")]
    Lookalike {
        /// The line, from 1.
        line: usize,
        /// What is wrong, and what to do.
        problem: &'static str,
    },
    /// There is more than one document.
    #[error("it has {0} documents, and only one is read: remove the `---` between them")]
    SeveralDocuments(usize),
    /// It is no YAML, or does not have the expected fields. The message may quote the file.
    #[error("{}", .0.without_snippet().render_with_formatter(&UserMessageFormatter))]
    Invalid(Box<serde_saphyr::Error>),
}

impl YamlError {
    /// The message without anything from the file, for files that hold secrets.
    pub fn redacted(&self) -> String {
        let Self::Invalid(error) = self else { return self.to_string() };
        let place = error.location().map(|at| format!(" at line {}, column {}", at.line(), at.column()));
        format!("it is not valid{}", place.unwrap_or_default())
    }
}

/// The parser's options. By default it keeps comments, and refuses more than 32 lines of them in a row.
pub fn options() -> serde_saphyr::Options {
    let mut options = serde_saphyr::Options::default();
    options.emit_comments = false;
    options
}

/// The one document of a text; `None` if it is empty.
///
/// # Errors
/// When it has several documents, or one that is no `T`.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<Option<T>, YamlError> {
    let first = |problem: fn(&str) -> Option<&'static str>| {
        let mut lines = text.lines().zip(1..).filter(|(text, _)| !text.trim_start().starts_with('#'));
        lines.find_map(|(text, line)| Some(YamlError::Lookalike { line, problem: problem(text)? }))
    };
    if let Some(error) = first(misread) {
        return Err(error);
    }
    // A tab is valid in some places, so it is blamed only for a failure.
    let mut documents: Vec<T> = serde_saphyr::from_str_multiple_with_options(text, options())
        .map_err(|error| first(tabbed).unwrap_or_else(|| YamlError::Invalid(Box::new(error))))?;
    match documents.len() {
        0 | 1 => Ok(documents.pop()),
        count => Err(YamlError::SeveralDocuments(count)),
    }
}

/// For `#[serde(default, deserialize_with = …)]`: a key without a value counts as absent, as in Go.
///
/// # Errors
/// When the value is no `T`.
pub fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

fn indentation(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}

fn tabbed(line: &str) -> Option<&'static str> {
    indentation(line).contains('\t').then_some("is indented with a tab: YAML takes only spaces there")
}

/// What is valid YAML and means something else than it seems to.
fn misread(line: &str) -> Option<&'static str> {
    let code = line.split(" #").next().unwrap_or(line);
    // Between plain quotes every character is meant.
    let code = code.split(['"', '\'']).next().unwrap_or(code);
    let opens = |(at, _): (usize, &str)| {
        let before = code[..at].trim_end();
        before.is_empty() || before.ends_with([':', '-', '[', ','])
    };
    if !indentation(code).is_ascii() || [":\u{a0}", "-\u{a0}"].iter().any(|odd| code.contains(odd)) {
        Some("has a no-break space: type an ordinary space instead")
    } else if code.match_indices(['“', '„', '‘']).any(opens) {
        Some("has typographic quotes: type \" or ' instead")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    struct File {
        #[serde(default, deserialize_with = "null_as_default")]
        users: Vec<String>,
    }

    #[test]
    fn files_are_taken_as_people_write_them() {
        let wanted = Some(File { users: vec!["a".to_owned()] });
        for text in [
            "users: [a]",
            format!("{0}users:\n{0}- a\n{0}", "# left out\n".repeat(200)).as_str(),
            "---\nusers: [a]\n---\n",
            "# “a”\n---\n---\r\nusers:\r\n- a # “b”\r\n...\r\n",
            "{\n\t\"users\": [\"a\"]\n}",
        ] {
            assert_eq!(parse(text).unwrap(), wanted, "{text:?}");
        }
        assert_eq!(parse("users:\n").unwrap(), Some(File { users: Vec::new() }));
        assert_eq!(parse::<File>("# nothing\n").unwrap(), None);
    }

    #[test]
    fn a_refusal_names_its_cause() {
        for (text, cause) in [
            ("users: []\n---\nusers: []\n", "2 documents"),
            ("users:\n\t- a\n\t- b: [\n", "line 2 is indented with a tab"),
            ("users:\n\u{a0}\u{a0}- a\n", "line 2 has a no-break space"),
            ("users: [“a”]\n", "line 1 has typographic quotes"),
            ("\nusers: {hunter2: x}\n", "line 2"),
        ] {
            let error = parse::<File>(text).unwrap_err();
            assert!(error.to_string().contains(cause), "{text:?}: {error}");
            assert!(error.redacted().contains(cause) && !error.redacted().contains("hunter2"), "{error}");
        }
    }
}
