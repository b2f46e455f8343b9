//! The paths of a volume that its backups leave out. The agent's scan and restic must agree on every path, so this is only
//! the part of restic's pattern syntax that is easy to match in the same way.

use crate::backup::failure::{Failure, Reason};

/// Each pattern becomes an argument of restic and a tag of the snapshot.
const MAX_PATTERNS: usize = 50;
const MAX_PATTERN_BYTES: usize = 200;
const ANY_DIRECTORIES: &str = "**";

/// Patterns that are relative to a volume's root. `*` matches any part of one name, and `**` any number of directories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exclusions(Vec<String>);

impl Exclusions {
    /// Reads patterns that are separated by commas or line ends.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let patterns = text.split([',', '\n']).map(str::trim).filter(|pattern| !pattern.is_empty());
        let patterns = patterns.map(normalize).collect::<Result<Vec<_>, _>>()?;
        if patterns.len() > MAX_PATTERNS {
            let message = format!("there are {} patterns, and the limit is {MAX_PATTERNS}", patterns.len());
            return Err(Failure::new(Reason::InvalidConfig, message));
        }
        Ok(Self(patterns))
    }

    /// The patterns, without a `./` at the start or a `/` at the end.
    #[must_use]
    pub fn patterns(&self) -> &[String] {
        &self.0
    }

    /// Whether a pattern matches this path itself. The caller must not descend into a directory that matches.
    #[must_use]
    pub fn matches(&self, path: &[u8]) -> bool {
        self.0.iter().any(|pattern| matches_path(pattern.split('/'), path.split(|byte| *byte == b'/')))
    }
}

fn normalize(original: &str) -> Result<String, Failure> {
    let pattern = original.trim_start_matches("./").trim_end_matches('/');
    let names = || pattern.split('/');
    let problem = if original.starts_with('/') {
        "must be relative to the root of the volume, as in cache/thumbnails".to_owned()
    } else if pattern.len() > MAX_PATTERN_BYTES {
        format!("is longer than {MAX_PATTERN_BYTES} bytes")
    } else if pattern.contains(['?', '[', ']', '\\']) || pattern.contains(char::is_control) {
        "must not contain ?, [, ], \\ or a control character; use * to match those".to_owned()
    } else if names().any(|name| matches!(name, "" | "." | "..")) {
        "must not contain ., .. or //".to_owned()
    } else if pattern.chars().all(|it| "*/".contains(it)) {
        "must contain a name".to_owned()
    } else if names().filter(|name| *name == ANY_DIRECTORIES).count() > 1
        || names().next_back() == Some(ANY_DIRECTORIES)
    {
        "can contain ** only once, and not at its end".to_owned()
    } else {
        return Ok(pattern.to_owned());
    };
    let quoted: String = original.chars().take(MAX_PATTERN_BYTES).collect();
    Err(Failure::new(Reason::InvalidConfig, format!("the pattern {quoted:?} {problem}")))
}

fn matches_path<'a>(
    mut patterns: impl Iterator<Item = &'a str> + Clone,
    mut names: impl Iterator<Item = &'a [u8]> + Clone,
) -> bool {
    while let Some(pattern) = patterns.next() {
        if pattern == ANY_DIRECTORIES {
            // The rest has no `**`, so it can only match the last names.
            let skipped = names.clone().count().saturating_sub(patterns.clone().count());
            names.by_ref().take(skipped).for_each(drop);
        } else if !names.next().is_some_and(|name| matches_name(pattern, name)) {
            return false;
        }
    }
    names.next().is_none()
}

fn matches_name(pattern: &str, name: &[u8]) -> bool {
    let mut literals = pattern.split('*').map(str::as_bytes);
    let Some(rest) = name.strip_prefix(literals.next().unwrap_or_default()) else { return false };
    let Some(last) = literals.next_back() else { return rest.is_empty() };
    let rest = rest.strip_suffix(last).and_then(|rest| {
        literals
            .try_fold(rest, |rest, literal| (0..=rest.len()).find_map(|at| rest[at..].strip_prefix(literal)))
    });
    rest.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_anchored_at_the_root_and_a_star_stays_within_a_name() {
        let exclusions = Exclusions::parse("./cache/, *.tmp\n a/**/b*c*c,**/logs\n").unwrap();
        for path in ["cache", ".tmp", "x.tmp", "a/bcc", "a/1/2/b-c-c", "logs", "x/y/logs"] {
            assert!(exclusions.matches(path.as_bytes()), "{path}");
        }
        for path in ["", "caches", "x/cache", "x/y.tmp", "x.tmp2", "a", "a/bc", "x/a/bcc", "catalogs"] {
            assert!(!exclusions.matches(path.as_bytes()), "{path}");
        }
    }

    #[test]
    fn a_pattern_that_restic_would_read_differently_is_refused_by_name() {
        for pattern in
            ["/data/cache", "../other", "a//b", ".", "a?", "[ab]", "*", "**/*", "a/**", "**/a/**/b"]
        {
            let message = Exclusions::parse(&format!("fine, {pattern}")).unwrap_err().message;
            assert!(message.starts_with(&format!("the pattern {pattern:?} ")), "{message}");
        }
        assert!(Exclusions::parse(&"a".repeat(MAX_PATTERN_BYTES + 1)).is_err());
        assert!(Exclusions::parse(&"a,".repeat(MAX_PATTERNS + 1)).is_err());
    }
}
