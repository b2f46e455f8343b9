//! Responders on a link in virtual time. They exchange encoded packets, and open no socket.

use super::super::wire::{A, AAAA, pack};
use super::*;

const STEP: Duration = Duration::from_millis(50);

fn ip(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

struct Lan {
    hosts: [Responder; 2],
    now: Instant,
    /// All messages since the test last cleared them.
    seen: Vec<Message>,
}

impl Lan {
    fn new() -> Self {
        Self { hosts: Default::default(), now: Instant::now(), seen: Vec::new() }
    }

    fn publish(&mut self, host: usize, names: &[(&str, u8)]) {
        let names = Vec::from_iter(names.iter().map(|&(name, last)| (name, BTreeSet::from([ip(last)]))));
        let wanted = names.iter().map(|(name, addresses)| (*name, addresses)).collect();
        let output = self.hosts[host].update(&["192.0.2.0/24".parse().unwrap()].into(), wanted, self.now);
        self.send(output.multicast);
    }

    /// Like the kernel, this also delivers each packet to its sender.
    fn send(&mut self, messages: Vec<Message>) {
        for packet in pack(messages) {
            let message = Message::parse(&packet).unwrap();
            self.seen.push(message.clone());
            for host in 0..self.hosts.len() {
                let output = self.hosts[host].receive(&message, (ip(9), PORT).into(), self.now);
                self.send(output.multicast);
            }
        }
    }

    fn wait(&mut self, seconds: u32) {
        for _ in 0..seconds * 20 {
            self.now += STEP;
            for host in 0..self.hosts.len() {
                if self.hosts[host].deadline().is_some_and(|due| due <= self.now) {
                    let output = self.hosts[host].tick(self.now);
                    self.send(output.multicast);
                }
            }
        }
    }

    /// What a plain DNS resolver gets from all hosts.
    fn resolve(&mut self, host: &str) -> Vec<IpAddr> {
        let (query, now) = (query(host, A), self.now);
        let answers =
            self.hosts.iter_mut().filter_map(|one| one.receive(&query, (ip(9), 4000).into(), now).unicast);
        answers.flat_map(|message| addresses_of(&message.answers, host, 0)).collect()
    }
}

fn query(host: &str, kind: u16) -> Message {
    Message { id: 7, questions: vec![Question { host: host.into(), kind }], ..Message::default() }
}

fn claim(host: &str, address: IpAddr) -> Message {
    response(records(host, vec![Data::Address(address)], TTL))
}

fn established(names: &[(&str, u8)]) -> Lan {
    let mut lan = Lan::new();
    lan.publish(0, names);
    lan.wait(5);
    lan.seen.clear();
    lan
}

#[test]
fn a_name_is_probed_three_times_announced_twice_and_withdrawn() {
    let mut lan = Lan::new();
    lan.publish(0, &[("photos", 50)]);
    assert!(lan.resolve("photos").is_empty(), "it is not probed yet");
    lan.wait(5);
    assert!(lan.seen.iter().map(|one| one.is_response).eq([false, false, false, true, true]));
    assert_eq!((lan.resolve("photos"), lan.hosts[0].deadline()), (vec![ip(50)], None));
    lan.publish(0, &[]);
    assert_eq!(lan.seen.last().unwrap().answers, records("photos", vec![Data::Address(ip(50))], 0));
    assert!(lan.resolve("photos").is_empty());
}

#[test]
fn many_names_share_packets_and_one_more_concerns_no_other() {
    let labels = Vec::from_iter((0..1000).map(|number| format!("app{number}")));
    let mut names = Vec::from_iter(labels.iter().map(|label| (label.as_str(), 50)));
    let mut lan = Lan::new();
    lan.publish(0, &names);
    lan.wait(5);
    assert!(
        lan.seen.len() < 250 && lan.seen.iter().all(|one| one.encode().len() <= 1232),
        "{}",
        lan.seen.len()
    );
    assert!(labels.iter().all(|label| lan.resolve(label) == [ip(50)]));
    lan.seen.clear();
    names.push(("photos", 50));
    lan.publish(0, &names);
    lan.wait(5);
    let mut all = lan.seen.iter().flat_map(|one| one.answers.iter().chain(&one.authorities));
    assert!(lan.seen.len() == 5 && all.all(|record| record.host == "photos"));
}

#[test]
fn a_taken_name_gives_way_and_the_others_stay() {
    let mut lan = established(&[("photos", 100)]);
    lan.publish(1, &[("photos", 50), ("photos-2", 51), ("git", 50)]);
    lan.wait(8);
    for (host, last) in [("photos", 100), ("photos-2", 51), ("photos-3", 50), ("git", 50)] {
        assert_eq!(lan.resolve(host), [ip(last)], "{host}");
    }
    // The substitute also gives way to a name that is wanted later.
    lan.publish(1, &[("photos", 50), ("photos-2", 51), ("photos-3", 52)]);
    lan.wait(8);
    assert_eq!([lan.resolve("photos-3"), lan.resolve("photos-4")], [[ip(52)], [ip(50)]]);
}

#[test]
fn of_two_simultaneous_probes_the_higher_address_wins() {
    let mut lan = Lan::new();
    lan.publish(0, &[("photos", 50)]);
    lan.publish(1, &[("photos", 100)]);
    lan.wait(10);
    assert_eq!([lan.resolve("photos"), lan.resolve("photos-2")], [[ip(100)], [ip(50)]]);
}

#[test]
fn a_stray_claim_a_reflected_one_and_a_previous_holder_take_no_name() {
    let mut lan = established(&[("photos", 50), ("git", 50)]);
    lan.send(vec![claim("photos", [198, 51, 100, 1].into())]);
    assert_eq!(lan.resolve("photos"), [ip(50)]);
    lan.send(vec![claim("photos", ip(100))]);
    assert!(lan.resolve("photos").is_empty() && lan.resolve("git") == [ip(50)]);
    lan.wait(3);
    assert_eq!(lan.resolve("photos"), [ip(50)]);

    lan.publish(1, &[("photos", 51)]);
    lan.wait(1);
    lan.publish(0, &[]);
    lan.wait(3);
    assert_eq!(lan.resolve("photos"), [ip(51)]);
}

#[test]
fn two_holders_share_a_name_and_the_one_that_stays_repeats_it() {
    let mut lan = established(&[("photos", 50)]);
    lan.publish(1, &[("photos", 50)]);
    lan.wait(5);
    assert_eq!(lan.resolve("photos"), [ip(50), ip(50)]);
    lan.publish(0, &[]);
    assert_eq!(lan.seen.last(), Some(&claim("photos", ip(50))));
}

#[test]
fn a_record_is_multicast_once_a_second_and_not_to_a_host_that_knows_it() {
    let mut lan = established(&[("photos", 50)]);
    let knowing = Message { answers: claim("photos", ip(50)).answers, ..query("photos", A) };
    let mut ask = |query: &Message, sender: SocketAddr| lan.hosts[0].receive(query, sender, lan.now);
    let neighbour = SocketAddr::from((ip(9), PORT));
    assert_eq!(ask(&knowing, neighbour), Output::default());
    assert_eq!(ask(&query("photos", A), neighbour).multicast, [claim("photos", ip(50))]);
    assert_eq!(ask(&query("photos", A), neighbour), Output::default());
    let denial = records("photos", vec![Data::Only { has_ipv4: true, has_ipv6: false }], TTL);
    assert_eq!(ask(&query("photos", AAAA), neighbour).multicast, [response(denial)]);
    assert_eq!(ask(&query("photos", A), (ip(9), 4000).into()).unicast.map(|one| one.id), Some(7));
    assert_eq!(ask(&query("photos", A), ([198, 51, 100, 1], 4000).into()), Output::default(), "off the link");
}
