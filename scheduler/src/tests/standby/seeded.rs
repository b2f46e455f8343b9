//! Random deaths, drains, requests and changes of the leader. The invariants hold throughout, and afterwards the application
//! runs again with a standby.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

impl Lab {
    fn disturb(&mut self, fault: u8, node: &'static str, writes: usize) {
        let standby = self.status("a").node;
        match fault {
            0 => self.kill(node),
            1 | 2 => self.boot(node),
            3 => self.drain(node),
            4 => self.cordon(node, false),
            5 => self.request(&standby, false),
            6 => self.request(&standby, true),
            7 => self.agent(node).is_stuck ^= true,
            8 => self.annotate(Kind::Namespace, "default", ANNOTATION, node),
            9 => self.annotate(Kind::Namespace, "default", ANNOTATION, writes.is_multiple_of(2).to_string()),
            _ => self.crash_after = Some(writes),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 10, rng_seed: RngSeed::Fixed(1), failure_persistence: None, max_shrink_iters: 50, ..ProptestConfig::default()
    })]

    #[test]
    fn no_fault_makes_a_second_writer_or_discards_a_write(
        faults in prop::collection::vec(
            (0..13_u8, 0..3_usize, 0..12_usize, prop::sample::select(&[0_u64, 1, 4, 12, 35][..])),
            6..20,
        ),
    ) {
        let mut lab = Lab::fenced(&["a", "b"]);
        for (fault, node, writes, seconds) in faults {
            lab.disturb(fault, NODES[node], writes);
            lab.run(seconds);
        }
        for node in NODES {
            lab.boot(node);
            lab.cordon(node, false);
            lab.agent(node).is_stuck = false;
        }
        lab.annotate(Kind::Namespace, "default", ANNOTATION, "true");
        // A requested handover waits this long for a pod that nobody evicts, and a new leader waits again.
        lab.crash_after = None;
        lab.run(160);
        prop_assert!(lab.running_on().is_some());
        lab.assert_following(&lab.status("a").node);
        let kept = lab.agents.values().map(|agent| agent.standbys.len()).sum::<usize>();
        prop_assert_eq!(kept, 1);
    }
}
