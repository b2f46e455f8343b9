//! The patterns of paths in Argo CD's objects: `*`, `?`, and one `{a,b}`. Pure.

/// Whether a text matches. A `*` also matches slashes.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    let parts = pattern.split_once('{').and_then(|(head, rest)| Some((head, rest.split_once('}')?)));
    let (head, (choices, tail)) = parts.unwrap_or((pattern, ("", "")));
    choices.split(',').any(|choice| {
        // The lengths of the text's beginnings that the pattern matches so far, ascending.
        let mut ends = vec![0];
        for wanted in [head, choice, tail].concat().bytes() {
            let fits =
                |end: &usize| text.as_bytes().get(*end).is_some_and(|byte| wanted == b'?' || wanted == *byte);
            ends = match ends.first().copied() {
                Some(first) if wanted == b'*' => (first..=text.len()).collect(),
                _ => ends.into_iter().filter(fits).map(|end| end + 1).collect(),
            };
        }
        ends.contains(&text.len())
    })
}

/// As Go's `path.Match`, where a `*` stays within one name.
pub(super) fn matches_path(pattern: &str, path: &str) -> bool {
    pattern.matches('/').count() == path.matches('/').count() && matches(pattern, path)
}
