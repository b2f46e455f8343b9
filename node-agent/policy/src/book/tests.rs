//! What the book keeps, and that it stays bounded.

use std::net::Ipv4Addr;

use super::entries::{MAX_CURRENT, MAX_KEPT, MAX_NAMES, MAX_UNREVIEWED};
use super::*;

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

fn insert(book: &mut Book, pod: &str, name: &str, address: IpAddr, now: u64) -> Option<u64> {
    book.insert(&pod.into(), (address, name.into()), now, 5)
}

fn numbered(number: usize) -> IpAddr {
    Ipv4Addr::from_bits(0x0a00_0000 + u32::try_from(number).unwrap()).into()
}

fn names(book: &Book, pod: &str, address: IpAddr) -> Vec<(String, bool)> {
    book.pods.names(pod, address).map(|(name, is_in_force)| (name.to_string(), is_in_force)).collect()
}

/// The pod `noisy` looks up `count` names, and is reviewed only when it has no room. Each domain is one set. Returns the
/// most entries that it ever had.
fn flood(book: &mut Book, count: usize, address: fn(usize) -> IpAddr, connected: &BTreeSet<IpAddr>) -> usize {
    let mut most = 0;
    for number in 0..count {
        let name = format!("{number}.example.org");
        if insert(book, "noisy", &name, address(number), 0).is_none() {
            most = most.max(book.pods.0["noisy"].expiries().count());
            assert_eq!(Vec::from_iter(book.pods.crowded().map(|pod| &**pod)), ["noisy"]);
            book.forget_unused("noisy", book.generation, connected, |name| {
                vec![Id(name.ends_with("org").into())]
            });
            assert!(insert(book, "noisy", &name, address(number), 0).is_some());
        }
    }
    most
}

#[test]
fn only_a_new_or_expired_entry_has_to_reach_the_kernel() {
    let mut book = Book::default();
    assert_eq!(insert(&mut book, "pod", "example.org", ADDRESS, 1000), Some(1));
    assert_eq!(book.take_changes().len(), 1);
    assert_eq!(insert(&mut book, "pod", "example.org", ADDRESS, 1040), Some(1));
    assert!(book.expire(1075) && book.take_changes().is_empty());
    assert!(!book.expire(1080) && book.take_changes().len() == 1);
    assert_eq!(names(&book, "pod", ADDRESS), [("example.org".to_owned(), false)]);
    assert_eq!(insert(&mut book, "pod", "example.org", ADDRESS, 2000), Some(2));
    assert_eq!(insert(&mut book, "other", "example.org", ADDRESS, 2000), Some(3));
}

#[test]
fn an_expired_entry_makes_room_first_and_a_short_ttl_does_not_displace_its_own_answer() {
    let (mut book, pod) = (Book::default(), Arc::from("pod"));
    for number in 1..MAX_CURRENT {
        book.insert(&pod, (numbered(number), "example.org".into()), 0, 3600);
    }
    insert(&mut book, "pod", "example.org", ADDRESS, 0);
    book.expire(100);
    let answer = [5000, 5001].map(numbered);
    book.take_changes();
    answer
        .into_iter()
        .for_each(|address| assert!(insert(&mut book, "pod", "a.example", address, 100).is_some()));
    let changed = Vec::from_iter(book.take_changes()["pod"].iter().map(|(address, _)| *address));
    assert_eq!(changed, [numbered(1), answer[0], answer[1], ADDRESS]);
    assert!(answer.iter().all(|address| names(&book, "pod", *address)[0].1));
}

#[test]
fn a_flood_is_bounded_and_spares_other_pods_and_open_connections() {
    let mut book = Book::default();
    insert(&mut book, "quiet", "example.org", ADDRESS, 0);
    insert(&mut book, "noisy", "broker.example.org", ADDRESS, 0);
    assert_eq!(flood(&mut book, 10_000, numbered, &[ADDRESS].into()), MAX_CURRENT + MAX_UNREVIEWED + 1);
    assert_eq!(book.pods.in_force("noisy").count(), MAX_CURRENT);
    assert_eq!(names(&book, "quiet", ADDRESS), [("example.org".to_owned(), true)]);
    assert_eq!(names(&book, "noisy", numbered(0)), []);
    let restored = SavedBook::of(&book.pods).restore(0);
    for book in [book, restored] {
        assert_eq!(names(&book, "noisy", ADDRESS), [("broker.example.org".to_owned(), false)]);
    }
}

#[test]
fn open_connections_keep_a_bounded_number_of_entries() {
    let (mut book, count) = (Book::default(), 2 * MAX_KEPT);
    let most = flood(&mut book, count, numbered, &(0..count).map(numbered).collect());
    assert_eq!(most, MAX_CURRENT + MAX_UNREVIEWED + MAX_KEPT);
    assert_eq!(names(&book, "noisy", numbered(0)).len(), 1, "the oldest connection stays");

    // Many names of one address do not displace the only name that another rule lists.
    let (mut book, connected) = (Book::default(), [ADDRESS].into());
    flood(&mut book, 100, |_| ADDRESS, &connected);
    insert(&mut book, "noisy", "example.net", ADDRESS, 0);
    assert_eq!(flood(&mut book, 8000, |_| ADDRESS, &connected), MAX_CURRENT + MAX_UNREVIEWED + MAX_NAMES);
    assert!(names(&book, "noisy", ADDRESS).contains(&("example.net".to_owned(), false)));
}

#[test]
fn an_entry_that_the_kernel_may_still_have_is_not_forgotten() {
    let mut book = Book::default();
    flood(&mut book, MAX_CURRENT + 2, numbered, &BTreeSet::new());
    book.forget_unused("noisy", book.generation - 1, &BTreeSet::new(), |_| Vec::new());
    assert_eq!([0, 1].map(|number| names(&book, "noisy", numbered(number)).len()), [0, 1]);
}

#[test]
fn the_file_of_the_first_release_that_has_it_is_read() {
    let text = include_str!("../../../../compat/releases/domain-addresses.json");
    let saved: SavedBook = serde_json::from_str(text).unwrap();
    let mut expected = Book::default();
    expected.insert(&"pod-2".into(), (ADDRESS, "example.org".into()), 1_800_000_000, 60);
    assert_eq!(saved, SavedBook::of(&expected.pods));
    assert_eq!(names(&saved.restore(1_800_000_100), "pod-2", ADDRESS), [("example.org".to_owned(), true)]);
}
