//! Entries stay within their budget, and a subscribed watcher reads the events that a scan would find.

use futures::FutureExt;
use litek8s_machinery::resource::builtin;
use litek8s_raft::Listener;
use litek8s_store::{Command, GroupResource, Limits, ObjectKey, Precondition, Revision, Store, View};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const NODES: [&str; 3] = ["", "n1", "n2"];
/// More events than one dispatch takes.
const BATCH_AND_MORE: usize = 150;

fn pods() -> GroupResource {
    GroupResource::new("", "pods")
}

fn key(pod: u8) -> ObjectKey {
    ObjectKey::new(pods(), ["a", "b"][usize::from(pod % 2)], &format!("p{}", pod / 2))
}

/// Puts the pod on a node of `NODES`, or deletes it if there is no such node.
fn write(store: &mut Store, pod: u8, node: usize, label: bool) {
    let (key, precondition) = (key(pod), Precondition::default());
    let command = match NODES.get(node) {
        None => Command::Delete { key, precondition },
        Some(node) => {
            let pod = json!({"metadata": {"labels": {"on": label.to_string()}}, "spec": {"nodeName": node}});
            let (object, claims) = (pod.to_string().into(), Vec::new());
            match store.view().get(&key) {
                None => Command::Create { key, object, claims },
                Some(_) => Command::Update { key, object, precondition, claims },
            }
        }
    };
    store.apply(
        1,
        litek8s_store::Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command },
    );
}

fn subscriptions() -> Arc<Subscriptions> {
    let resource = builtin().iter().find(|resource| *resource.plural == *"pods").unwrap();
    let fields = SelectableFields::of(resource);
    assert_eq!(fields.index("spec.nodeName"), Some(0));
    Arc::new(Subscriptions::new(pods(), Arc::new(fields)))
}

/// A watcher as far as subscriptions go: it reads only when it was woken.
struct Watcher {
    subscription: Subscription,
    listener: Listener,
    selects: fn(&Object) -> bool,
    cursor: Revision,
    behind: bool,
    seen: Vec<Revision>,
}

impl Watcher {
    fn new(of: &Arc<Subscriptions>, view: &View, kind: usize, cursor: Revision) -> Self {
        let on_n1: fn(&Object) -> bool =
            |pod| serde_json::from_slice::<Value>(&pod.json).unwrap()["spec"]["nodeName"] == "n1";
        let (trigger, selects): (_, fn(&Object) -> bool) = match kind {
            0 => (Trigger::new(None, Term::Field(0, b"n1")), on_n1),
            1 => (Trigger::new(Some("a"), Term::Any), |pod| *pod.key.namespace == *"a"),
            2 => (Trigger::new(Some("b"), Term::Name("p0")), |pod| pod.key == key(1)),
            _ => (Trigger::new(None, Term::Label("on", "true")), |pod| pod.meta.labels["on"] == "true"),
        };
        let (subscription, listener) = of.register(view, trigger);
        Self { subscription, listener, selects, cursor, behind: true, seen: Vec::new() }
    }

    fn concerning(&self, view: &View, after: Revision, most: usize) -> (Vec<Revision>, Option<Revision>) {
        let events = view.events_of(&pods(), after, most).unwrap();
        let concerning = events.iter().filter(|event| {
            event.previous.iter().chain([&event.object]).any(|object| (self.selects)(object))
        });
        (concerning.map(|event| event.revision).collect(), events.last().map(|event| event.revision))
    }

    /// Reads two events at most. Returns whether there was anything to do.
    fn step(&mut self, view: &View) -> bool {
        if !self.behind && self.listener.next().now_or_never().is_none() {
            return false;
        }
        self.cursor = self.subscription.skip(self.cursor);
        let (concerning, last) = self.concerning(view, self.cursor, 2);
        self.seen.extend(concerning);
        self.cursor = last.unwrap_or(view.revision());
        self.behind = last.is_some();
        true
    }
}

#[derive(Debug, Clone)]
enum Step {
    Write(u8, usize, bool),
    Dispatch,
    /// Replaces the watcher of a kind by one that begins so many revisions ago.
    Subscribe(usize, u64),
    Read(usize),
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..6_u8, 0..4_usize, any::<bool>()).prop_map(|(pod, node, label)| Step::Write(pod, node, label)),
        2 => Just(Step::Dispatch),
        1 => (0..4_usize, 0..5_u64).prop_map(|(kind, age)| Step::Subscribe(kind, age)),
        4 => (0..4_usize).prop_map(Step::Read),
    ]
}

proptest! {
    #[test]
    fn a_subscriber_reads_every_event_that_concerns_it(steps in prop::collection::vec(any_step(), 1..120)) {
        let (mut store, subscriptions) = (Store::default(), subscriptions());
        let mut watchers: [Option<(Revision, Watcher)>; 4] = Default::default();
        for step in steps {
            let view = store.view();
            match step {
                Step::Write(pod, node, label) => write(&mut store, pod, node, label),
                Step::Dispatch => _ = subscriptions.dispatch(&view),
                Step::Subscribe(kind, age) => {
                    let from = view.revision().saturating_sub(age);
                    watchers[kind] = None;
                    watchers[kind] = Some((from, Watcher::new(&subscriptions, &view, kind, from)));
                }
                Step::Read(kind) => watchers[kind].iter_mut().for_each(|(_, watcher)| _ = watcher.step(&view)),
            }
        }
        let view = store.view();
        prop_assert!(!subscriptions.dispatch(&view));
        for (from, watcher) in watchers.iter_mut().flatten() {
            prop_assert!((0..200).any(|_| !watcher.step(&view)));
            prop_assert_eq!(&watcher.seen, &watcher.concerning(&view, *from, usize::MAX).0);
        }
    }
}

#[test]
fn the_events_of_others_neither_wake_a_subscriber_nor_expire_its_cursor() {
    let (mut store, subscriptions) =
        (Store::new(Limits { events: 200, ..Limits::default() }), subscriptions());
    let mut watcher = Watcher::new(&subscriptions, &store.view(), 0, 0);
    assert!(watcher.step(&store.view()));
    for _ in 0..3 {
        (0..BATCH_AND_MORE).for_each(|_| write(&mut store, 0, 2, false));
        assert!(subscriptions.dispatch(&store.view()) && !subscriptions.dispatch(&store.view()));
        assert!(!watcher.step(&store.view()));
    }
    write(&mut store, 0, 1, false);
    subscriptions.dispatch(&store.view());
    assert!(watcher.step(&store.view()));
    assert_eq!(watcher.seen, [store.revision()]);
}

#[test]
fn no_cursor_jumps_over_events_that_were_lost_before_their_dispatch() {
    let (mut store, subscriptions) = (Store::new(Limits { events: 2, ..Limits::default() }), subscriptions());
    let mut watcher = Watcher::new(&subscriptions, &store.view(), 0, 0);
    [1, 2, 2, 2, 2].into_iter().for_each(|node| write(&mut store, 0, node, false));
    subscriptions.dispatch(&store.view());
    assert!(watcher.listener.next().now_or_never().is_some());
    assert_eq!(watcher.subscription.skip(0), 0);
}

#[test]
fn the_oldest_entries_make_room_and_a_freed_object_takes_its_own_along() {
    let (mut store, budget) = (Store::default(), Budget::new(300));
    (0..5).for_each(|pod| write(&mut store, pod, 1, false));
    let objects: Vec<_> = (0..5).map(|pod| store.view().get(&key(pod)).unwrap().clone()).collect();
    let value = Bytes::from(vec![0; 100]);
    objects.iter().for_each(|object| budget.insert(object, 7, value.clone(), 100));
    let kept: Vec<_> = objects.iter().map(|object| get(object, 7).is_some()).collect();
    assert_eq!(kept, [false, false, true, true, true]);
    drop((store, objects));
    assert!(value.is_unique());
}

#[test]
fn the_entries_of_freed_objects_are_removed_and_no_others() {
    let (mut store, budget) = (Store::default(), Budget::new(300));
    (0..3).for_each(|pod| write(&mut store, pod, 1, false));
    let mut objects: Vec<_> = (0..3).map(|pod| store.view().get(&key(pod)).unwrap().clone()).collect();
    objects.iter().for_each(|object| budget.insert(object, 7, Bytes::new(), 100));
    drop(store);
    objects.truncate(1);
    budget.remove_freed();
    assert_eq!(Arc::weak_count(&objects[0]), 1);
    // Their room is free: the oldest entry is not evicted for two new ones.
    [8, 9].into_iter().for_each(|tag| budget.insert(&objects[0], tag, Bytes::new(), 100));
    assert_eq!([7, 8, 9].map(|tag| get(&objects[0], tag).is_some()), [true; 3]);
}

#[test]
fn an_index_answers_from_the_second_list_on_for_rare_values_until_it_is_unused() {
    let mut store = Store::new(Limits::default());
    (0..=u8::MAX).for_each(|pod| write(&mut store, pod, if pod < 3 { 1 } else { 2 }, pod == 0));
    let resource = builtin().iter().find(|resource| *resource.plural == *"pods").unwrap();
    let (indices, view) = (Indices::new(pods(), Arc::new(SelectableFields::of(resource))), store.view());
    let on_node = |node| indices.get(&view, IndexKey::Field(0), node).map(|pods| pods.len());
    let labelled =
        |name: &str| indices.get(&view, IndexKey::Label(name.to_owned()), "true").map(|pods| pods.len());
    assert_eq!(["n1", "n1", "n3", "n2", ""].map(on_node), [None, Some(3), Some(0), None, None]);
    assert_eq!(["on", "on"].map(labelled), [None, Some(1)]);

    indices.remove_unused();
    assert_eq!(on_node("n1"), Some(3));
    indices.remove_unused();
    assert_eq!((on_node("n1"), labelled("on")), (Some(3), None));

    let answers = (0..20)
        .map(|number| format!("other-{number}"))
        .filter(|name| labelled(name).or(labelled(name)).is_some());
    assert_eq!(answers.count(), 6, "eight indices at most");
}
