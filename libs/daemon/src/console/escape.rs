//! Keeps text that others wrote from commanding a terminal or forging a line. Reports, messages, errors and the log all
//! pass through here on their way out. Nothing is removed, and escaping twice changes nothing more.

use std::borrow::Cow;

/// Control characters, invisible ones and changes of direction.
fn is_unsafe(one: char) -> bool {
    one.is_control()
        || matches!(one, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
}

fn escape<'a>(text: &'a str, kept: &[char], spell: fn(char) -> String) -> Cow<'a, str> {
    let is_escaped = |one: char| is_unsafe(one) && !kept.contains(&one);
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().map(|one| if is_escaped(one) { spell(one) } else { one.to_string() }).collect())
}

fn as_in_rust(one: char) -> String {
    one.escape_default().to_string()
}

/// `text` as one line, with control characters, invisible ones and changes of direction escaped.
pub fn printable(text: &str) -> Cow<'_, str> {
    escape(text, &[], as_in_rust)
}

/// Like [`printable`], for a message that may have several lines. All but the first are indented, so that none passes for
/// the start of another message.
pub fn indented(text: &str, columns: usize) -> String {
    laid_out(text).replace('\n', &format!("\n{:columns$}", ""))
}

/// Like [`printable`], but line breaks and tabs stay.
pub fn laid_out(text: &str) -> Cow<'_, str> {
    escape(text, &['\n', '\t'], as_in_rust)
}

/// The same JSON value. Its encoder has escaped only the characters below U+0020.
pub fn json(text: &str) -> Cow<'_, str> {
    escape(text, &['\n'], |one| format!("\\u{:04x}", u32::from(one)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "ä\u{1b}[2J\r\u{9b}\u{202e}\nb";

    #[test]
    fn no_form_passes_a_control_character_or_starts_a_message() {
        let first = r"ä\u{1b}[2J\r\u{9b}\u{202e}";
        assert_eq!(printable(TEXT), format!("{first}\\nb"));
        assert_eq!(indented(TEXT, 2), format!("{first}\n  b"));
        assert_eq!(laid_out(&printable(TEXT)), printable(TEXT));
    }

    #[test]
    fn json_keeps_its_value() {
        let encoded = serde_json::to_string_pretty(&[TEXT]).unwrap();
        let escaped = json(&encoded);
        assert!(!escaped.lines().any(|line| line.contains(is_unsafe)), "{escaped:?}");
        assert_eq!(serde_json::from_str::<[String; 1]>(&escaped).unwrap(), [TEXT]);
    }
}
