//! Parses the flags that count seconds, so that they take the same durations as all others.

/// A text is not a number of whole seconds in the flag's range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected whole seconds, as in 90, 90s or 1m30s")]
pub struct InvalidSeconds;

/// Whole seconds from `90`, `90s` or `1m30s`.
///
/// # Errors
/// When the text is no such duration, or too large for `T`.
pub fn seconds<T: TryFrom<u64>>(text: &str) -> Result<T, InvalidSeconds> {
    let with_unit = || {
        let duration = text.parse::<jiff::SignedDuration>().ok().filter(|it| it.subsec_nanos() == 0)?;
        u64::try_from(duration.as_secs()).ok()
    };
    let seconds = text.parse().ok().or_else(with_unit).and_then(|seconds| T::try_from(seconds).ok());
    seconds.ok_or(InvalidSeconds)
}

#[cfg(test)]
mod tests {
    use super::seconds;

    #[test]
    fn seconds_are_a_number_or_have_units() {
        for text in ["90", "90s", "1m30s"] {
            assert_eq!(seconds::<u32>(text), Ok(90), "{text}");
        }
        for text in ["", "-1", "-1s", "500ms", "soon", "4294967296"] {
            assert!(seconds::<u32>(text).is_err(), "{text}");
        }
    }
}
