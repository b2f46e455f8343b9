//! Turns the problems that `litek8s doctor` finds into those of the status, whose texts are short and printable. Pure.

use litek8s_command::output::printable;
use litek8s_doctor::Area;
use litek8s_doctor::problems::Problems;

use crate::status::{Problem, Severity};
use crate::tracker::Found;

/// The most consequences that a problem lists. It only counts the others.
const MAX_EFFECTS: usize = 3;

/// What containers have printed and other controllers have said is left out unless `with_output`.
pub(crate) fn found(problems: &Problems, with_output: bool) -> Vec<Found> {
    let convert = |found: &litek8s_doctor::problems::Problem| {
        let effect =
            |effect: &litek8s_doctor::Finding| cut(&format!("{}: {}", effect.object, effect.message), 200);
        let is_error = found.severity == litek8s_doctor::Severity::Error;
        let problem = Problem {
            key: found.key.clone(),
            severity: if is_error { Severity::Error } else { Severity::Warning },
            object: cut(&found.object, 400),
            namespace: found.namespace.clone(),
            reason: cut(&found.reason, 100),
            message: cut(&found.message, 800),
            output: if with_output { cut(&found.output, 800) } else { String::new() },
            fix: cut(&found.fix, 900),
            effects: found.consequences.iter().take(MAX_EFFECTS).map(effect).collect(),
            omitted_effects: found.consequences.len().saturating_sub(MAX_EFFECTS),
        };
        let is_infrastructure = [Area::Servers, Area::Nodes, Area::Mesh, Area::Relays].contains(&found.area);
        Found { problem, is_infrastructure }
    };
    problems.found.iter().map(convert).collect()
}

/// One printable line of at most `limit` bytes.
pub(crate) fn cut(text: &str, limit: usize) -> String {
    shorten(&printable(text), limit)
}

/// At most `limit` bytes of a text. An ellipsis shows that something is missing.
pub(crate) fn shorten(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(limit.saturating_sub('…'.len_utf8()))])
}

#[cfg(test)]
mod tests {
    use super::cut;

    #[test]
    fn a_text_becomes_one_short_line() {
        assert_eq!(cut("a\nb", 10), "a\\nb");
        assert_eq!(cut("äääää", 10), "äääää");
        assert_eq!(cut("ääääää", 10), "äää…");
    }
}
