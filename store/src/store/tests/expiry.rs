//! Old events are freed, and only those who have not read them notice.

use super::*;

fn resource(name: &str) -> GroupResource {
    GroupResource::new("", name)
}

/// Creates and deletes objects. The history of each takes a fifth of a MiB.
fn churn(store: &mut Store, of: &str, objects: usize) {
    let object = format!(r#"{{"metadata":{{}},"data":"{}"}}"#, "x".repeat(100 << 10));
    for _ in 0..objects {
        let key = ObjectKey::new(resource(of), "default", "a");
        run(store, Command::Create { key: key.clone(), object: object.clone().into(), claims: vec![] });
        run(store, Command::Delete { key, precondition: Precondition::default() });
    }
}

fn snapshot(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.encode(&mut bytes).unwrap();
    bytes
}

#[test]
fn old_events_are_freed_except_for_the_newest() {
    let mut store = Store::new(Limits { frame_interval: 1, frames: 1000, ..Limits::default() });
    churn(&mut store, "pods", 50);
    let first = Arc::downgrade(&store.view().events_after(0, 1).unwrap()[0].object);
    assert_eq!([3, 9, 9].map(|max| store.expire_history(10, max)), [3, 7, 0]);
    assert!(first.upgrade().is_none());
    assert!(store.view().at(10).is_ok() && store.view().at(9).is_err());
    store.expire_history(store.revision(), usize::MAX);
    let view = store.view();
    assert_eq!(view.events_after(view.oldest_event() - 1, 100).unwrap().len(), 3);
    let restored =
        Store::decode(crate::codec::Reader::new(snapshot(&store).into()), Limits::default()).unwrap().view();
    assert_eq!((restored.revision(), restored.oldest_event()), (view.revision(), view.oldest_event()));
}

#[test]
fn a_watch_that_has_missed_nothing_never_expires() {
    let mut store = Store::default();
    churn(&mut store, "secrets", 1);
    churn(&mut store, "things", 1);
    churn(&mut store, "pods", 50);
    store.expire_history(store.revision(), usize::MAX);
    store.forget_resources_except(&["nodes", "pods", "secrets"].map(resource).into());
    churn(&mut store, "nodes", 1);
    let events = |of, after| store.view().events_of(&resource(of), after, 9).map(|all| all.len()).ok();
    assert_eq!([events("nodes", 0), events("secrets", 2), events("things", 4)], [Some(2), Some(0), Some(0)]);
    assert_eq!([events("secrets", 1), events("things", 3), events("pods", 4)], [None; 3]);
}

#[test]
fn the_name_of_a_deleted_resource_is_freed_with_its_last_event() {
    let (mut store, things) = (Store::default(), resource("things"));
    let key = ObjectKey::new(things.clone(), "default", "a");
    run(
        &mut store,
        Command::Create { key: key.clone(), object: r#"{"metadata":{}}"#.into(), claims: vec![] },
    );
    run(&mut store, Command::Delete { key, precondition: Precondition::default() });
    store.forget_resources_except(&BTreeSet::new());
    assert_eq!(store.view().events_of(&things, 0, 9).unwrap().len(), 2);
    churn(&mut store, "pods", 50);
    store.expire_history(store.revision(), usize::MAX);
    assert!(Arc::strong_count(&things.resource) > 1);
    store.forget_resources_except(&BTreeSet::new());
    assert_eq!(Arc::strong_count(&things.resource), 1);
}
