//! The rule of Kubernetes' API conventions that every kind of condition follows: `lastTransitionTime` changes only if the
//! status does. It knows no type of condition or time.

/// `True` or `False`.
pub fn status_of(holds: bool) -> &'static str {
    if holds { "True" } else { "False" }
}

/// The `lastTransitionTime` of a condition that gets `status`. `before` is the status and the time that it has.
pub fn transition_time<T>(before: Option<(&str, T)>, status: &str, now: T) -> T {
    before.filter(|(known, _)| *known == status).map_or(now, |(_, since)| since)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_status_keeps_its_time() {
        assert_eq!(transition_time(Some(("True", 1)), status_of(true), 2), 1);
        assert_eq!(transition_time(Some(("True", 1)), status_of(false), 2), 2);
        assert_eq!(transition_time(None, "Unknown", 2), 2);
    }
}
