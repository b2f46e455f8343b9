//! Heartbeats count like written renewals, and the leader's own writes of them count for nothing.

use litek8s_liveness::heartbeat::ANNOTATION_STORED_AT;

use super::*;

/// Renews both Leases of `h1` as a leader does.
fn store_heartbeat(sites: &mut Sites) {
    let now = format!("{:.6}", sites.world.now);
    for (namespace, name) in [("kube-system", "netwrangler-agent.h1"), ("kube-node-lease", "h1")] {
        sites.world.edit_in(namespace, Kind::Lease, name, |lease| {
            lease["spec"]["renewTime"] = json!(now);
            lease["metadata"]["annotations"][ANNOTATION_STORED_AT] = json!(now);
        });
    }
}

#[test]
fn a_failure_and_its_end_have_the_same_effects_at_the_same_times() {
    for (silent, state) in [(&["h1"][..], Off), (&["h1"], Stopped), (HOME, Unreachable)] {
        let [by_writes, by_heartbeats] = [false, true].map(|has_heartbeats| {
            let mut sites = home_and_cloud();
            sites.has_heartbeats = has_heartbeats;
            sites.run(100);
            let mut course = Vec::new();
            for (state, seconds) in [(Up, 2), (state, 20), (Up, 20), (state, 50), (Up, 20)] {
                for _ in 0..seconds / 2 {
                    sites.set(silent, state, 2);
                    let is_ready = condition::is_true(&sites.node("h1"), "Ready");
                    course.push((sites.verdict("h1"), is_ready, sites.placed("web")));
                    if has_heartbeats {
                        store_heartbeat(&mut sites);
                    }
                }
            }
            course
        });
        assert!(by_writes[0].1 && by_writes.iter().any(|(_, is_ready, _)| !is_ready));
        assert_eq!(by_heartbeats, by_writes, "{state:?}");
    }
}
