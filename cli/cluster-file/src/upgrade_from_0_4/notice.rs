//! One change of 0.5.0 with what it concerns, and the text of all of them. Pure.

use std::fmt::Display;

use litek8s_doctor::inspect::printable;

#[derive(Debug)]
pub(super) struct Notice {
    /// What is different from now on.
    change: &'static str,
    /// A line for each Service, machine or namespace. Without any, the change does not concern the cluster.
    pub(super) subjects: Vec<String>,
    /// How to keep the present behaviour, or what to do instead.
    advice: String,
}

impl Notice {
    pub(super) fn new(
        change: &'static str,
        subjects: impl IntoIterator<Item = String>,
        advice: impl Into<String>,
    ) -> Self {
        Self { change, subjects: subjects.into_iter().collect(), advice: advice.into() }
    }
}

/// The items with commas between them; `None` if there are none.
pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> Option<String> {
    items.into_iter().map(|item| item.to_string()).reduce(|all, item| format!("{all}, {item}"))
}

/// Empty without notices.
pub(super) fn text(notices: &[Notice]) -> String {
    if notices.is_empty() {
        return String::new();
    }
    let mut text =
        "\nThe new release has safer defaults, which change the following in this cluster.\n".to_owned();
    for Notice { change, subjects, advice } in notices {
        text += &format!("\n{change}\n");
        text.extend(subjects.iter().map(|subject| format!("  - {}\n", printable(subject))));
        text += &format!("  {advice}\n");
    }
    text + "\n"
}
