//! `$(NAME)` in variables, commands and `subPathExpr`.

/// The longest argument or variable that `execve(2)` takes with pages of 4 KiB (`MAX_ARG_STRLEN`).
pub(super) const MAX_STRING: usize = 128 << 10;
/// The most that `execve(2)` ever takes in arguments and variables together.
pub(super) const MAX_TOTAL: usize = 6 << 20;

/// Replaces each `$(NAME)` that `lookup` knows, once, and each `$$` by `$`. All else stays as it is written.
///
/// `None` if the text or the result is over [`MAX_STRING`]: thirty variables that each double the last fill any memory.
pub(super) fn expand<'a>(text: &str, mut lookup: impl FnMut(&str) -> Option<&'a str>) -> Option<String> {
    if text.len() > MAX_STRING {
        return None;
    }
    let (mut expanded, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        if let Some((name, tail)) = after.strip_prefix('(').and_then(|inside| inside.split_once(')')) {
            match lookup(name) {
                Some(value) => expanded.push_str(value),
                None => expanded.extend(["$(", name, ")"]),
            }
            rest = tail;
        } else {
            expanded.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
        }
        if expanded.len() > MAX_STRING {
            return None;
        }
    }
    Some(expanded + rest).filter(|expanded| expanded.len() <= MAX_STRING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_expand_as_upstream_expands_them() {
        let lookup = |name: &str| match name {
            "A" => Some("a"),
            "REF" => Some("$(A)"),
            "EMPTY" => Some(""),
            _ => None,
        };
        let cases = [
            ("$(A)-$(A)$(EMPTY)é", "a-aé"),
            ("$(REF)", "$(A)"),
            ("$(UNKNOWN) $()", "$(UNKNOWN) $()"),
            ("$$(A) $$$(A) $$$$(A)", "$(A) $a $$(A)"),
            ("$A ${A} $é $", "$A ${A} $é $"),
            ("$(A$(A))", "$(A$(A))"),
            ("$(A $$", "$(A $"),
            ("\\$(A)", "\\a"),
        ];
        for (text, expected) in cases {
            assert_eq!(expand(text, lookup).unwrap(), expected, "{text}");
        }
    }
}
