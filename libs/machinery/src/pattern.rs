//! Translates regular expressions from Go's syntax, in which Kubernetes' patterns are written, to that of the `regex`
//! crate, which reads a few constructs differently.

/// The expression in the syntax of the `regex` crate. In Go, `\d`, `\s`, `\w` and `\b` match ASCII only, a brace that
/// is no repetition is literal, and in a class `[`, `&`, `~` and `--` are literal.
pub fn translated(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut in_class = false;
    let mut before = Before::Set;
    let mut rest = text;
    while let Some(sign) = rest.chars().next() {
        let (piece, after) = rest.split_at(length(rest, sign, in_class));
        let is_range = in_class && sign == '-' && before == Before::Sign && !after.starts_with(']');
        let is_set = if in_class { is_set(piece) } else { !piece.ends_with(']') };
        before = match (is_range, is_set || before == Before::Range) {
            (true, _) => Before::Range,
            (false, true) => Before::Set,
            (false, false) => Before::Sign,
        };
        match sign {
            '\\' => out.push_str(ascii(piece).unwrap_or(piece)),
            '[' if in_class && piece.len() == 1 => out.push_str(r"\["),
            '[' if !in_class => {
                in_class = true;
                out.push_str(&piece.replace(']', r"\]"));
            }
            '&' | '~' if in_class => out.extend(['\\', sign]),
            '-' if in_class && !is_range => out.push_str(r"\-"),
            '{' if !in_class && !is_count(after) => out.push_str(r"\{"),
            _ => {
                in_class = in_class && sign != ']';
                out.push_str(piece);
            }
        }
        rest = after;
    }
    out
}

/// What precedes a character in a class.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Before {
    /// A single character, which may be the start of a range.
    Sign,
    /// The hyphen of a range.
    Range,
    /// A whole range, another class, or the bracket that opens this one.
    Set,
}

/// Whether this piece of a class is itself a class, such as `\d`, `\p{Greek}` or `[:alpha:]`. No range begins with one.
fn is_set(piece: &str) -> bool {
    let is_class =
        |escape: &str| escape.starts_with(['p', 'P']) || ascii(piece).is_some_and(|set| set.len() > 1);
    piece.strip_prefix('\\').is_some_and(is_class) || piece.starts_with("[:")
}

/// How many further bytes belong to the token that begins with `sign`.
fn length(text: &str, sign: char, in_class: bool) -> usize {
    let rest = text.strip_prefix(sign).unwrap_or_default();
    let more = match sign {
        '\\' if rest.starts_with("x{") || rest.starts_with("p{") || rest.starts_with("P{") => {
            rest.find('}').map_or(rest.len(), |end| end + 1)
        }
        // \pL
        '\\' => rest.chars().take(1 + usize::from(rest.starts_with(['p', 'P']))).map(char::len_utf8).sum(),
        // [:alpha:]
        '[' if in_class && rest.starts_with(':') => rest.find(":]").map_or(0, |end| end + 2),
        '[' if !in_class => {
            // A bracket that comes first does not end the class.
            let first = rest.strip_prefix('^').unwrap_or(rest);
            rest.len() - first.len() + usize::from(first.starts_with(']'))
        }
        _ => 0,
    };
    sign.len_utf8() + more
}

fn ascii(escape: &str) -> Option<&'static str> {
    Some(match escape {
        r"\d" => "[0-9]",
        r"\D" => "[^0-9]",
        r"\s" => r"[\t\n\f\r ]",
        r"\S" => r"[^\t\n\f\r ]",
        r"\w" => "[0-9A-Za-z_]",
        r"\W" => "[^0-9A-Za-z_]",
        r"\b" => r"(?-u:\b)",
        r"\<" => "<",
        r"\>" => ">",
        _ => return None,
    })
}

/// Whether the text after a brace makes it a repetition: `3}`, `3,}` or `3,5}`.
fn is_count(rest: &str) -> bool {
    let Some((count, _)) = rest.split_once('}') else { return false };
    let (least, most) = count.split_once(',').unwrap_or((count, ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    !least.is_empty() && digits(least) && digits(most)
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::translated;

    #[test]
    fn expressions_mean_what_they_mean_in_go() {
        let rows = [
            (r"^\d+$", "12", "١٢"),
            (r"^\w+\b$", "a_1", "ä"),
            (r"^[\w.-]{1,253}$", "a-b.c", "a b"),
            (r"^[\w-.]+$", "a-.", "a,"),
            (r"^[^[\]]+$", "ab", "a[b"),
            (r"^[]a]+$", "]a", "b"),
            (r"^[^]a]+$", "b", "]"),
            (r"^[a&&b~~]+$", "a&b~", "c"),
            (r"^[[:alpha:]_]+$", "a_", "1"),
            (r"^[+--]+$", "+,-", "."),
            (r"^[--/a-]+$", "-./a", ","),
            (r"^[a-z--9]+$", "a-.5", ","),
            (r"^[]-a]+$", "]^a", "-"),
            (r"^[\pL-.]+$", "ä-.", ","),
            (r"^[[-a]+$", "[]a", "-"),
            (r"^\${.*}$", "${a}", "$a"),
            (r"^{,2}a{2,3}$", "{,2}aa", "aa"),
            (r"^[{}]+\x{41}\pL\p{Greek}$", "{}Aaα", "{}Aaa"),
            (r"^\<\S+\>$", "<a>", "a"),
            (r"^(?:[^/]+/)?[^\s/]+$", "a/b", "a/b/c"),
        ];
        for (pattern, good, bad) in rows {
            let regex = Regex::new(&translated(pattern)).unwrap();
            assert!(regex.is_match(good) && !regex.is_match(bad), "{pattern} as {regex}");
        }
        for wrong in [r"(", r"[a", r"\"] {
            assert!(Regex::new(&translated(wrong)).is_err(), "{wrong}");
        }
    }
}
