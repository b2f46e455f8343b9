//! Which problems a silence covers. Pure.

use jiff::Timestamp;
use litek8s_crds::notification::Silence;

use crate::object::Spec;
use crate::status::Problem;

pub(crate) fn is_silenced(spec: &Spec, problem: &Problem, now: Timestamp) -> bool {
    spec.silences.iter().any(|silence| covers(silence, problem, now))
}

pub(crate) fn is_active(silence: &Silence, now: Timestamp) -> bool {
    silence.until.as_ref().is_none_or(|until| now < until.0)
}

pub(crate) fn covers(silence: &Silence, problem: &Problem, now: Timestamp) -> bool {
    is_active(silence, now)
        && silence.reason.as_ref().is_none_or(|reason| reason.eq_ignore_ascii_case(&problem.reason))
        && matches(&silence.object.to_lowercase(), &problem.object.to_lowercase())
}

fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else { return pattern == text };
    let (middle, end) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    let rest = text.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    rest.and_then(|rest| middle.split('*').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn a_star_matches_any_text_and_the_rest_must_be_equal() {
        let text = "deployment shop/web";
        for pattern in
            [text, "*", "**", "* shop/*", "deployment *", "*web", "d*shop*b", "deployment shop/web*"]
        {
            assert!(matches(pattern, text), "{pattern}");
        }
        for pattern in ["", "deployment shop/we", "shop/*", "* blog/*", "*web*shop*", "deployment shop/web*b"]
        {
            assert!(!matches(pattern, text), "{pattern}");
        }
    }
}
