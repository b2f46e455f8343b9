//! Respells what the parser misreads, before it sees an expression: escapes, raw and triple-quoted literals, `!!`, `--`
//! and hexadecimal integers. A malformed literal is left for the parser to report.

/// The same expression, in which such literals have only numeric escapes.
pub(crate) fn normalized(text: &str) -> String {
    let (mut out, mut rest) = (String::with_capacity(text.len()), text);
    // After an operand, `-` subtracts.
    let mut follows_operand = false;
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
        let (prefix, quoted) = (rest[..word].to_ascii_lowercase(), &rest[word..]);
        let (respelt, length) = if rest.starts_with("//") {
            (None, rest.find('\n').unwrap_or(rest.len()))
        } else if matches!(first, '!' | '-')
            && !follows_operand
            && let Some(after) = next_token(&rest[1..]).strip_prefix(first)
        {
            (Some(" ".to_owned()), rest.len() - after.len())
        } else if let Some(Ok(number)) = rest[..word].strip_prefix("0x").map(|it| u64::from_str_radix(it, 16))
        {
            (Some(number.to_string()), word)
        } else if matches!(&*prefix, "" | "r" | "b" | "br" | "rb") && quoted.starts_with(['\'', '"']) {
            let form = Form { is_raw: prefix.contains('r'), is_bytes: prefix.contains('b') };
            form.literal(quoted)
                .map_or((None, rest.len()), |(text, after)| (Some(text), rest.len() - after.len()))
        } else {
            (None, word.max(first.len_utf8()))
        };
        let token = respelt.as_deref().unwrap_or(&rest[..length]);
        if let Some(last) = next_token(token).chars().next_back() {
            follows_operand = token != "in" && (last.is_ascii_alphanumeric() || "_)]}\"".contains(last));
        }
        out.push_str(token);
        rest = &rest[length..];
    }
    out
}

/// Skips white space and comments.
fn next_token(text: &str) -> &str {
    let mut rest = text.trim_start();
    while rest.starts_with("//") {
        rest = rest.split_once('\n').map_or("", |(_, after)| after.trim_start());
    }
    rest
}

#[derive(Clone, Copy)]
struct Form {
    is_raw: bool,
    is_bytes: bool,
}

impl Form {
    /// The literal at the start of `text`, respelt, and what follows it.
    fn literal(self, text: &str) -> Option<(String, &str)> {
        let quote = ["'''", "\"\"\"", "'", "\""].into_iter().find(|quote| text.starts_with(*quote))?;
        let mut out = String::from(if self.is_bytes { "b\"" } else { "\"" });
        let mut rest = &text[quote.len()..];
        while !rest.starts_with(quote) {
            let next = rest.chars().next()?;
            let (bytes, after) = rest.split_at(next.len_utf8());
            rest = after;
            match next {
                '\\' if !self.is_raw => out.push_str(&self.spell(self.escape(&mut rest)?)),
                '\n' | '\r' if quote.len() == 1 => return None,
                _ if self.is_bytes => out.extend(bytes.bytes().map(|byte| self.spell(byte.into()))),
                '\\' | '\'' | '"' | '\n' | '\r' => out.push_str(&self.spell(next.into())),
                _ => out.push(next),
            }
        }
        Some((out + "\"", &rest[quote.len()..]))
    }

    /// Takes what follows a backslash, and returns its code point or byte.
    fn escape(self, rest: &mut &str) -> Option<u32> {
        const NAMED: (&str, &[u8]) = ("abfnrtv\\?\"'`", b"\x07\x08\x0c\n\r\t\x0b\\?\"'`");
        let text = *rest;
        let (start, end, radix) = match text.chars().next()? {
            'x' | 'X' => (1, 3, 16),
            'u' if !self.is_bytes => (1, 5, 16),
            'U' if !self.is_bytes => (1, 9, 16),
            '0'..='3' => (0, 3, 8),
            name => {
                *rest = text.get(1..)?;
                return NAMED.1.get(NAMED.0.find(name)?).copied().map(u32::from);
            }
        };
        *rest = text.get(end..)?;
        text.get(start..end)?.chars().try_fold(0, |code, digit| Some(code * radix + digit.to_digit(radix)?))
    }

    fn spell(self, code: u32) -> String {
        if self.is_bytes { format!("\\x{code:02x}") } else { format!("\\U{code:08x}") }
    }
}
