//! Limits on the text of a query. They are checked before the parser sees it, because the parser recurses over its
//! tree, compiles regular expressions of any size, and panics on a duration that is out of range or an escape that is not ASCII.

use regex::{Regex, RegexBuilder};

use crate::number::{has_overflowing_part, seconds_to_millis};
use crate::{Error, Result};

const MAX_LENGTH: usize = 4096;
/// The most operators and opening brackets. The depth of the tree is at most that.
const MAX_OPERATORS: usize = 128;
const MAX_REGEXES: usize = 16;
/// The largest compiled regular expression, in bytes.
const MAX_REGEX_BYTES: usize = 512 << 10;

pub(super) fn check(text: &str) -> Result<()> {
    let within = |count: usize, limit: usize, what: &str| match count <= limit {
        true => Ok(()),
        false => Err(Error::Invalid(format!("the query has more than {limit} {what}"))),
    };
    within(text.len(), MAX_LENGTH, "bytes")?;
    let (mut operators, mut regexes, mut previous, mut in_braces) = (0, 0, "", false);
    for token in tokens(text) {
        match token {
            "{" | "}" => in_braces = token == "{",
            "(" | "[" | "+" | "-" | "*" | "/" | "%" | "^" | "<" | ">" => operators += 1,
            "=" if !in_braces && !["=", "<", ">"].contains(&previous) => operators += 1,
            _ if is_one_of(token, &["and", "or", "unless", "atan2"]) => operators += 1,
            "~" | "label_replace" => regexes += 1,
            _ => {}
        }
        within(operators, MAX_OPERATORS, "operators and brackets")?;
        within(regexes, MAX_REGEXES, "regular expressions")?;
        if let Some(escaped) = escapes(token).find(|escaped| !escaped.is_ascii()) {
            return Err(Error::Invalid(format!("parse error: unknown escape sequence \\{escaped}")));
        }
        if previous == "~"
            && let Ok(pattern) = promql_parser::util::unquote_string(token)
        {
            anchored_regex(&pattern)?;
        }
        previous = token;
    }
    check_durations(text)
}

/// Refuses a duration that is out of range: a number of seconds in brackets or after `offset`, or one with units.
fn check_durations(text: &str) -> Result<()> {
    let (mut is_duration, mut in_brackets) = (false, false);
    for token in tokens(text) {
        let literal = literal_at(&text[token.as_ptr().addr() - text.as_ptr().addr()..]);
        let seconds = literal.parse::<f64>().ok().filter(|_| is_duration);
        if seconds.is_some_and(|seconds| seconds_to_millis(seconds).is_none())
            || has_overflowing_part(literal)
        {
            return Err(Error::Invalid(format!("the duration {literal} is out of range")));
        }
        in_brackets = token == "[" || (in_brackets && token != "]");
        is_duration = match token {
            "[" | ":" => in_brackets,
            "+" | "-" => is_duration,
            _ => token.eq_ignore_ascii_case("offset"),
        };
    }
    Ok(())
}

/// The word or number that `text` begins with, including a fraction and a signed exponent.
fn literal_at(text: &str) -> &str {
    let mut previous = ' ';
    let end = text.find(|c: char| {
        let after_e = std::mem::replace(&mut previous, c).eq_ignore_ascii_case(&'e');
        !(c.is_ascii_alphanumeric() || c == '.' || (after_e && matches!(c, '+' | '-')))
    });
    &text[..end.unwrap_or(text.len())]
}

/// Whether a word ends in one of these keywords. It may begin with a number, as in `1or`.
fn is_one_of(token: &str, keywords: &[&str]) -> bool {
    let (word, after_number) = (token.to_ascii_lowercase(), token.starts_with(|c: char| c.is_ascii_digit()));
    keywords.iter().any(|keyword| word == *keyword || (after_number && word.ends_with(keyword)))
}

/// Strings, words and single characters, without spaces and comments.
fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    let in_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    std::iter::from_fn(move || {
        loop {
            let length = match text.chars().next()? {
                '#' => text.find(['\n', '\r']),
                quote @ ('"' | '\'' | '`') => string_length(text, quote),
                first if in_word(first) => text.find(|c| !in_word(c)),
                other => Some(other.len_utf8()),
            };
            let token;
            (token, text) = text.split_at(length.unwrap_or(text.len()));
            if !token.starts_with(|c: char| c == '#' || c.is_whitespace()) {
                return Some(token);
            }
        }
    })
}

/// The character after each backslash, if the token is a string that has escapes.
fn escapes(token: &str) -> impl Iterator<Item = char> {
    let mut characters = token.strip_prefix(['"', '\'']).unwrap_or_default().chars();
    std::iter::from_fn(move || characters.find(|c| *c == '\\').and_then(|_| characters.next()))
}

fn string_length(text: &str, quote: char) -> Option<usize> {
    let mut characters = text.char_indices().skip(1);
    loop {
        match characters.next()? {
            (_, '\\') if quote != '`' => _ = characters.next(),
            (at, found) if found == quote => return Some(at + 1),
            _ => {}
        }
    }
}

/// A regular expression that must match a whole value.
pub(super) fn anchored_regex(pattern: &str) -> Result<Regex> {
    RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(MAX_REGEX_BYTES).build().map_err(|error| {
        // A syntax error shows the pattern in its first lines.
        let error = error.to_string();
        let why = error.lines().next_back().unwrap_or_default().trim_start_matches("error: ");
        Error::Invalid(format!("invalid regular expression {pattern:?}: {why}"))
    })
}
