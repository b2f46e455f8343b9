//! The variables of Flux's `postBuild`, which it substitutes in the text of each object. Pure.

use std::collections::BTreeMap;

use anyhow::ensure;

/// Stands for a value that cannot be read. It is valid in names, hosts and labels, so that charts still render.
pub(crate) const UNKNOWN: &str = "unknown-variable";
const MAX_NESTING: usize = 8;
const MAX_BYTES: usize = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct Variables {
    pub(crate) values: BTreeMap<String, String>,
    /// Whether a source is missing, so that any other name may have a value too.
    pub(crate) is_incomplete: bool,
}

impl Variables {
    /// Without any variable Flux leaves the text alone.
    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty() && !self.is_incomplete
    }

    /// `added` counts the bytes that variables have put into all documents of one build.
    pub(crate) fn substitute(&self, text: &str, added: &mut usize) -> anyhow::Result<String> {
        self.substitute_at(text, 0, added)
    }

    fn substitute_at(&self, mut text: &str, depth: usize, added: &mut usize) -> anyhow::Result<String> {
        ensure!(depth <= MAX_NESTING, "its variables are nested more than {MAX_NESTING} deep");
        let mut result = String::new();
        while let Some((before, after)) = text.split_once('$') {
            result.push_str(before);
            let Some(inner) = after.strip_prefix('{') else {
                result.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
                continue;
            };
            let Some(end) = closing_brace(inner) else { anyhow::bail!("a variable lacks its closing brace") };
            let expression = self.substitute_at(&inner[..end], depth + 1, added)?;
            let value = self.expand(&expression).unwrap_or_else(|| UNKNOWN.to_owned());
            *added += value.len();
            ensure_within_limit(*added)?;
            result.push_str(&value);
            text = &inner[end + 1..];
        }
        Ok(result + text)
    }

    /// The value of what stands between the braces, if it can be known.
    fn expand(&self, expression: &str) -> Option<String> {
        let operation = expression.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || it == '_');
        let name = expression.strip_suffix(operation).filter(|name| !name.is_empty())?;
        let value = self.values.get(name).map(|value| value.replace('\n', ""));
        if let Some(default) = [":=", ":-", "="].into_iter().find_map(|it| operation.strip_prefix(it)) {
            return Some(value.filter(|value| !value.is_empty()).unwrap_or_else(|| default.to_owned()));
        }
        let value = value.or_else(|| (!self.is_incomplete).then(String::new))?;
        match operation {
            "" => Some(value),
            _ if value.contains(UNKNOWN) || operation.contains(['*', '?', '[', '\\']) => None,
            "^^" => Some(value.to_uppercase()),
            ",," => Some(value.to_lowercase()),
            _ => edit(&value, operation),
        }
    }
}

pub(crate) fn ensure_within_limit(added: usize) -> anyhow::Result<()> {
    ensure!(added <= MAX_BYTES, "its variables expand to more than {} MiB", MAX_BYTES >> 20);
    Ok(())
}

/// Bash's substring, replacement and trimming, without patterns.
fn edit(value: &str, operation: &str) -> Option<String> {
    let (operator, operand) = operation.split_at_checked(1)?;
    let (count, operand) = operand.strip_prefix(operator).map_or((1, operand), |rest| (usize::MAX, rest));
    match operator {
        "#" => Some(value.strip_prefix(operand).unwrap_or(value).to_owned()),
        "%" => Some(value.strip_suffix(operand).unwrap_or(value).to_owned()),
        "/" if !operand.starts_with(['#', '%']) => {
            let (old, new) = operand.split_once('/')?;
            (value.len().saturating_mul(new.len()) <= MAX_BYTES).then(|| value.replacen(old, new, count))
        }
        ":" if count == 1 => {
            let mut numbers = operand.split(':').map(|number| number.parse::<usize>().ok());
            let (start, length) = (numbers.next()??, numbers.next().unwrap_or(Some(usize::MAX))?);
            Some(value.chars().skip(start).take(length).collect())
        }
        _ => None,
    }
}

fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 0_usize;
    for (at, brace) in text.match_indices(['{', '}']) {
        match brace {
            "}" if open == 0 => return Some(at),
            "}" => open -= 1,
            _ => open += usize::from(text[..at].ends_with('$')),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_holds_for_all_documents_together() {
        let variables =
            Variables { values: [("A".to_owned(), "x".repeat(1 << 20))].into(), is_incomplete: false };
        let mut added = 0;
        assert_eq!((0..100).take_while(|_| variables.substitute("${A}", &mut added).is_ok()).count(), 16);
    }

    #[test]
    fn expressions_are_expanded_or_unknown() {
        let values = [("A", "a.b.c"), ("SECRET", UNKNOWN)].map(|(name, it)| (name.to_owned(), it.to_owned()));
        let mut variables = Variables { values: values.into(), is_incomplete: false };
        for (text, expected) in [
            ("$A $${A} ${A}${UNSET}ü$", "$A ${A} a.b.cü$"),
            ("${A:=x} ${UNSET:-${A^^}}", "a.b.c A.B.C"),
            ("${A/./-} ${A//./-} ${A:2} ${A:2:1} ${A%.c} ${A#a.}", "a-b.c a-b-c b.c b a.b b.c"),
            ("${SECRET:0:2}", UNKNOWN),
            ("${A%%.*}", UNKNOWN),
            ("${Aü}", UNKNOWN),
        ] {
            assert_eq!(variables.substitute(text, &mut 0).unwrap(), expected);
        }
        variables.is_incomplete = true;
        assert_eq!(variables.substitute("${UNSET}", &mut 0).unwrap(), UNKNOWN);
        assert!(variables.substitute("${A", &mut 0).is_err());
        assert!(variables.substitute(&("${A:=".repeat(99) + &"}".repeat(99)), &mut 0).is_err());
    }
}
