//! Removes the binding of a deleted Node once every certificate that it keeps out has expired.
//!
//! One pass notes when it first found the Node gone, and a later one removes the binding.

use jiff::Timestamp;
use litek8s_store::{Command, Precondition, View};

use super::binding::{Binding, Keys, Name};

/// How long a binding outlives its Node, in seconds: a month more than a node's certificate lasts.
const KEPT: i64 = 400 * 24 * 60 * 60;

/// The commands of one pass.
pub(crate) fn prune(view: &View, now: Timestamp) -> Vec<Command> {
    let command = |keys: Keys| {
        let object = keys.binding(view).filter(|_| keys.name(view) == Name::Deleted)?;
        let mut binding = Binding::read(Some(object));
        let Some(deleted_at) = binding.details.deleted_at else {
            binding.details.deleted_at = Some(now.as_second());
            return Some(binding.write(&keys, view, now));
        };
        // A certificate that was signed by hand may last longer.
        let last_seen = binding.details.certificate.map_or(0, |seen| seen.not_after);
        (now.as_second() > deleted_at.saturating_add(KEPT).max(last_seen)).then(|| Command::Delete {
            key: object.key.clone(),
            precondition: Precondition::at(object.revision),
        })
    };
    Keys::all(view).into_iter().filter_map(command).collect()
}

#[cfg(test)]
mod tests {
    use litek8s_store::{Entry, Store};

    use super::super::binding::Seen;
    use super::*;

    #[test]
    fn a_binding_goes_only_when_the_certificates_of_its_deleted_node_have_expired() {
        let day = |days: i64| Timestamp::from_second(days * 86_400).unwrap();
        let apply = |store: &mut Store, command| {
            store.apply(1, Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command });
        };
        let mut store = Store::default();
        let nodes = [("deleted", Some("uid"), 365), ("joining", None, 365), ("lasting", Some("uid"), 1000)];
        for (name, uid, end) in nodes {
            let mut binding = Binding {
                key: Some("key".to_owned()),
                node_uid: uid.map(str::to_owned),
                ..Binding::default()
            };
            binding.details.certificate =
                Some(Seen { epoch: 0, not_after: day(end).as_second(), from: None });
            let command = binding.write(&Keys::of(name), &store.view(), day(0));
            apply(&mut store, command);
        }
        // Which names are unbound after a pass on that day.
        let mut pass = |days| {
            for command in prune(&store.view(), day(days)) {
                apply(&mut store, command);
            }
            let view = store.view();
            nodes.map(|(name, ..)| Keys::of(name).name(&view) == Name::Unbound)
        };
        assert_eq!(pass(500), [false; 3]);
        assert_eq!(pass(900), [false; 3]);
        assert_eq!(pass(901), [true, false, false]);
        assert_eq!(pass(1001), [true, false, true]);
    }
}
