//! The rules that need code. Each module lists its functions under the names by which rows `call` them.

use super::Field;

/// Reports the errors in a value that is not absent.
pub(super) type Check = fn(Field<'_, '_>);

/// The checks of one module, by name.
type Checks = &'static [(&'static str, Check)];

const ALL: &[Checks] = &[
    // Kinds that configure the cluster and its network.

    // Pods, and what creates or serves them.
];

pub(super) fn find(name: &str) -> Option<Check> {
    ALL.iter().copied().flatten().find(|(known, _)| *known == name).map(|(_, check)| *check)
}

#[test]
fn no_two_checks_have_one_name() {
    let mut names = std::collections::BTreeSet::new();
    for (name, _) in ALL.iter().copied().flatten() {
        assert!(names.insert(name), "{name}");
    }
}
