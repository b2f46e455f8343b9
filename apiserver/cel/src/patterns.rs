//! `matches` and `find` with a cache of regular expressions: rules use the same few patterns over and over, and
//! compiling one can cost more than evaluating all other rules of a small object.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use kube_cel::cel::ExecutionError;
use kube_cel::cel::extractors::This;
use regex::{Regex, RegexBuilder};

use crate::budget::reserve;

/// The size limits for a compiled pattern, and again for its lazy DFA, in bytes. The second is tried if the first is
/// too small, e.g. for large repetitions of Unicode classes.
const SIZES: [usize; 2] = [256 * 1024, 10 * 1024 * 1024];
/// The limit for all cached patterns together, in bytes. If it is exceeded, the whole cache is dropped.
const ROOM: usize = 64 * 1024 * 1024;

/// The cached patterns, each with the memory that it may use.
static PATTERNS: RwLock<BTreeMap<String, (Regex, usize)>> = RwLock::new(BTreeMap::new());

/// Whether a string contains a match of a pattern.
pub(crate) fn matches(This(text): This<Arc<String>>, pattern: Arc<String>) -> Result<bool, ExecutionError> {
    Ok(prepare(&text, &pattern)?.is_match(&text))
}

/// The first `most` matches of a pattern.
pub(crate) fn find<'a>(text: &'a str, pattern: &str, most: usize) -> Result<Vec<&'a str>, ExecutionError> {
    Ok(prepare(text, pattern)?.find_iter(text).take(most).map(|found| found.as_str()).collect())
}

/// Charges a search of `text`, and returns the compiled pattern.
fn prepare(text: &str, pattern: &str) -> Result<Regex, ExecutionError> {
    // The worst case is the product of both lengths; four such steps are charged as one comparison.
    let work = text.len().saturating_add(1).saturating_mul(pattern.len()) / 4;
    reserve(u64::try_from(work).unwrap_or(u64::MAX))?;
    let kept = PATTERNS.read().unwrap_or_else(PoisonError::into_inner).get(pattern).cloned();
    if let Some((regex, _)) = kept {
        return Ok(regex);
    }
    let sized = |size: usize| {
        let text = litek8s_machinery::pattern::translated(pattern);
        let compiled = RegexBuilder::new(&text).size_limit(size).dfa_size_limit(size).build();
        compiled.map(|regex| (regex, 2 * size))
    };
    let (regex, size) = sized(SIZES[0]).or_else(|_| sized(SIZES[1])).map_err(|error| {
        ExecutionError::function_error("matches", format!("'{pattern}' not a valid regex:\n{error}"))
    })?;
    let mut patterns = PATTERNS.write().unwrap_or_else(PoisonError::into_inner);
    if patterns.values().map(|(_, size)| size).sum::<usize>() + size > ROOM {
        patterns.clear();
    }
    patterns.insert(pattern.to_owned(), (regex.clone(), size));
    Ok(regex)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget;

    fn ask(text: &str, pattern: &str) -> Result<bool, ExecutionError> {
        matches(This(Arc::new(text.to_owned())), Arc::new(pattern.to_owned()))
    }

    #[test]
    fn patterns_match_every_time_and_few_are_kept() {
        budget::open();
        for _ in 0..2 {
            assert!(ask("eth1", "^[a-z0-9]+$").unwrap());
            assert!(!ask("eth 1", "^[a-z0-9]+$").unwrap());
            assert!(ask("a.b", r"^[\pL.-]{1,63}$").unwrap(), "large: letters of all languages");
            assert!(ask("a", "(").is_err());
        }
        let room = || PATTERNS.read().unwrap().values().map(|(_, size)| size).sum::<usize>();
        for number in 0..200 {
            assert!(ask(&number.to_string(), &format!("^{number}$")).unwrap());
            assert!((1..=ROOM).contains(&room()));
        }
        let (text, pattern) = ("a".repeat(1 << 20), "a".repeat(1 << 10));
        assert!(ask(&text, &pattern).is_err(), "it may take too long");
    }
}
