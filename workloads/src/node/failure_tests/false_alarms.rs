//! What a silence costs that ends by itself: a pause, a line that flaps or is slow, and a stall of the server.

use super::*;

fn writes(sites: &Sites, prefix: &str) -> usize {
    sites.world.written.iter().filter(|write| write.starts_with(prefix)).count()
}

#[test]
fn no_silence_within_the_grace_period_destroys_anything_or_tells_of_a_death() {
    for (silent, state) in [(&["h1"][..], Off), (HOME, Unreachable)] {
        // The kubelet's last heartbeat has any age.
        for offset in [0, 2, 4, 6, 8] {
            let mut sites = home_and_cloud();
            sites.deploy("single", |spec| {
                recreate(spec);
                spec["template"]["spec"]["tolerations"] = tolerations(Some(0));
            });
            sites.run(offset);
            let pods = sites.world.names(Kind::Pod);
            let single = sites.world.get(Kind::Pod, &pods[0]);
            sites.set(silent, state, 38);
            assert_eq!(sites.placed("web").len(), 2);
            assert!(condition::is_true(&sites.node("h1"), "Ready"));
            sites.set(silent, Up, 14);
            assert_eq!(sites.world.names(Kind::Pod), pods);
            assert_eq!(sites.world.get(Kind::Pod, &pods[0]), single);
            assert_eq!(sites.endpoints(), ["h1 ready"]);
        }
    }
}

#[test]
fn the_original_stays_until_its_stand_in_is_ready() {
    for (returns, remaining) in [(true, "h1"), (false, "h2")] {
        let mut sites = home_and_cloud();
        sites.starting = vec!["h2"];
        sites.set(&["h1"], Off, 20);
        assert_eq!(sites.endpoints(), ["h1 ready cut-off", "h2"]);
        sites.run(100);
        assert_eq!(sites.placed("web"), ["h1", "h2"]);
        if returns {
            sites.set(&["h1"], Up, 0);
        } else {
            sites.starting.clear();
        }
        sites.run(12);
        assert_eq!(sites.placed("web"), [remaining]);
    }
}

#[test]
fn a_blip_each_minute_starts_one_stand_in_and_hides_no_death() {
    for (silent, state, seconds, stand_ins) in
        [(&["h1"][..], Off, 12, 1), (HOME, Unreachable, 8, 0), (HOME, Unreachable, 30, 1)]
    {
        let mut sites = home_and_cloud();
        for minute in 0..15 {
            sites.world.written.clear();
            sites.set(silent, state, seconds);
            sites.set(silent, Up, 60 - seconds);
            if minute == 0 {
                assert_eq!(writes(&sites, "create Pod"), stand_ins);
            } else {
                // Condition and taint of each node, and the slice: there and back.
                assert!(writes(&sites, "") <= 4 * silent.len() + 2, "{:?}", sites.world.written);
            }
        }
        sites.set(&["h1"], Off, 52);
        assert_eq!(sites.placed("web"), ["h2"]);
    }
}

#[test]
fn a_reboot_is_no_flap() {
    let mut sites = home_and_cloud();
    sites.set(&["h1"], Off, 20);
    sites.world.edit_in("kube-system", Kind::Lease, "netwrangler-agent.h1", |lease| {
        lease["spec"] = json!({"acquireTime": "1970-01-01T00:00:00Z", "renewTime": "1970-01-01T00:00:00Z"});
    });
    sites.set(&["h1"], Up, 20);
    sites.set(&["h1"], Off, 8);
    assert_eq!(sites.endpoints(), ["h1 cut-off", "h2 ready"]);
}

#[test]
fn a_node_on_a_slow_line_has_more_time_although_no_peer_reaches_it() {
    let mut sites = web_on(&["h1", "c"]);
    for gap in [4, 6, 6, 4, 6, 2, 6, 6] {
        sites.set(&["h1"], Unreachable, gap);
        sites.renew("h1");
        sites.world.settle();
    }
    assert_eq!(sites.verdict("h1"), "");
    sites.run(14);
    assert_eq!(sites.verdict("h1"), "CutOff");
}

#[test]
fn a_stalled_server_blames_nobody_for_that_time() {
    let mut sites = home_and_cloud();
    sites.world.written.clear();
    sites.world.stall(120);
    sites.run(20);
    assert_eq!(sites.world.written, Vec::<String>::new());
    for _ in 0..3 {
        sites.set(&["h1"], Stopped, 16);
        sites.world.stall(10);
    }
    assert!(!condition::is_true(&sites.node("h1"), "Ready"), "the time between stalls counts");
}

#[test]
fn an_empty_dir_lasts_as_long_as_in_kubernetes() {
    for (silence, remaining) in [(330, "h1"), (350, "h2")] {
        let mut sites = home_and_cloud();
        deploy(&mut sites, "scratch", "volumes", json!([{"name": "v", "emptyDir": {}}]));
        sites.run(2);
        sites.set(&["h1"], Off, 60);
        assert_eq!(sites.placed("web"), ["h2"]);
        assert_eq!(sites.placed("scratch"), ["h1", "h2"]);
        sites.run(silence - 60);
        sites.set(&["h1"], Up, 14);
        assert_eq!(sites.placed("scratch"), [remaining], "{silence}");
    }
}
