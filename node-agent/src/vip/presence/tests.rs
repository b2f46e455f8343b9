//! One monitor and the node `b`, in virtual time.

use std::net::Ipv4Addr;

use super::*;

const ROUTER: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1));
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 10));
const SECOND_VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 10));
const OWN: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));
const GATEWAY: Mac = [2, 0, 0, 0, 0, 1];
const B: Mac = [2, 0, 0, 0, 0, 2];
const OTHER: Mac = [2, 0, 0, 0, 0, 3];
const ONLY_ROUTER: [(IpAddr, Mac); 1] = [(ROUTER, GATEWAY)];

struct Monitor {
    presence: Presence,
    now: Instant,
    questions: usize,
}

fn target(network: &str, vip: IpAddr) -> (Key, Target) {
    let target = Target {
        interface: network.to_owned(),
        router: ROUTER,
        vip,
        addresses: vec![OWN],
        failover_timeout: Duration::ZERO,
    };
    (("b".to_owned(), network.to_owned()), target)
}

impl Monitor {
    /// A monitor to which the VIP has just answered.
    fn new() -> Self {
        let (mut presence, now) = (Presence::default(), Instant::now());
        presence.monitor([target("eth1", VIP)].into());
        presence.heard(VIP, B, now);
        Self { presence, now, questions: 0 }
    }

    /// Runs for some milliseconds in which these hosts answer. Returns whether `b` is absent then.
    fn run(&mut self, millis: u64, hosts: &[(IpAddr, Mac)]) -> bool {
        let end = self.now + Duration::from_millis(millis);
        while let Some(due) = self.presence.due().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            for asked in self.presence.round(self.now).into_values().flatten() {
                self.questions += 1;
                for (address, mac) in hosts.iter().filter(|(address, _)| *address == asked) {
                    self.presence.heard(*address, *mac, self.now);
                }
            }
        }
        self.now = end;
        self.presence.absent(end).contains("b")
    }
}

#[test]
fn a_dead_node_is_absent_after_900_ms_and_reported_for_ten_seconds() {
    let mut monitor = Monitor::new();
    assert!(!monitor.run(899, &ONLY_ROUTER));
    assert!(monitor.run(1, &ONLY_ROUTER));
    assert_eq!(monitor.presence.due(), None, "the quick questions end");
    monitor.presence.monitor(BTreeMap::new());
    assert!(monitor.run(9_999, &[]), "also after its VIPs moved");
    assert!(!monitor.run(1, &[]));
}

#[test]
fn a_live_node_costs_one_question_in_300_ms() {
    let mut monitor = Monitor::new();
    assert!(!monitor.run(3_000, &[(VIP, B), (ROUTER, GATEWAY)]));
    assert_eq!(monitor.questions, 10);
}

#[test]
fn an_interruption_of_550_ms_is_no_absence_whenever_it_begins() {
    let all = [(VIP, B), (OWN, B), (ROUTER, GATEWAY)];
    for begin in 0..=300 {
        let mut monitor = Monitor::new();
        monitor.run(begin, &all);
        assert!(!monitor.run(550, &ONLY_ROUTER), "{begin}");
        assert!((0..20).all(|_| !monitor.run(50, &all)), "{begin}");
    }
}

#[test]
fn a_node_that_lost_only_its_vip_is_present() {
    assert!(!Monitor::new().run(5_000, &[(OWN, B), (ROUTER, GATEWAY)]));
    assert!(Monitor::new().run(5_000, &[(OWN, OTHER), (ROUTER, GATEWAY)]), "another host has its address");
}

#[test]
fn a_pause_of_the_monitor_is_one_round() {
    let mut monitor = Monitor::new();
    monitor.run(400, &ONLY_ROUTER);
    monitor.now += Duration::from_secs(60);
    assert!(!monitor.run(400, &ONLY_ROUTER));
    assert!(monitor.run(100, &ONLY_ROUTER));
}

#[test]
fn a_monitor_without_its_router_reports_nobody_and_stops_asking() {
    let mut monitor = Monitor::new();
    assert!(!monitor.run(2_000, &[]));
    assert!(!monitor.run(5_000, &ONLY_ROUTER), "after a switch's restart, the node may be slower");
    monitor.presence.heard(VIP, B, monitor.now);
    assert!(monitor.run(900, &ONLY_ROUTER));
}

#[test]
fn only_the_node_itself_ends_its_absence() {
    let mut monitor = Monitor::new();
    assert!(monitor.run(900, &ONLY_ROUTER));
    monitor.presence.heard(VIP, OTHER, monitor.now);
    assert!(monitor.run(0, &[]), "the next holder answered");
    monitor.presence.heard(OWN, B, monitor.now);
    assert!(!monitor.run(0, &[]));
}

#[test]
fn a_node_is_absent_only_from_all_of_its_networks() {
    let mut monitor = Monitor::new();
    monitor.presence.monitor([target("eth1", VIP), target("eth2", SECOND_VIP)].into());
    monitor.presence.heard(SECOND_VIP, OTHER, monitor.now);
    assert!(!monitor.run(3_000, &[(SECOND_VIP, OTHER), (ROUTER, GATEWAY)]));
    assert!(monitor.run(900, &ONLY_ROUTER));
}

#[test]
fn a_vip_that_never_answered_is_not_missed() {
    let mut monitor = Monitor::new();
    monitor.presence.monitor([target("eth1", SECOND_VIP)].into());
    assert!(!monitor.run(5_000, &ONLY_ROUTER));
}

#[test]
fn a_longer_timeout_of_the_network_is_waited_out_in_slow_rounds() {
    let (mut monitor, (key, target)) = (Monitor::new(), target("eth1", VIP));
    monitor.presence.monitor([(key, Target { failover_timeout: Duration::from_secs(10), ..target })].into());
    for _ in 0..60 {
        assert!(!monitor.run(50_000, &[(VIP, B), (ROUTER, GATEWAY)]));
        monitor.questions = 0;
        assert!(!monitor.run(10_000, &ONLY_ROUTER));
        assert!(monitor.questions < 100 && monitor.presence.present().next().is_none());
    }
    assert!(monitor.run(900, &ONLY_ROUTER));
}
