//! Dead, cut-off and merely silent nodes, with all controllers at work. `h1` and `h2` are a home, `c` is a cloud VM.

mod false_alarms;
mod heartbeats;
mod sites;

use jiff::SignedDuration;
use litek8s_machinery::object::{condition, metadata};
use litek8s_protocol::failover::ANNOTATION_SINGLE_INSTANCE;
use litek8s_protocol::failover::ANNOTATION_STAND_IN_FOR;
use serde_json::{Value, json};

use crate::failover::Settings;
use crate::kind::Kind;
use sites::State::{Hidden, Off, Returning, Stopped, Unreachable, Up};
use sites::{Sites, tolerations};

const HOME: &[&str] = &["h1", "h2"];

type Step = fn(&mut Sites);

/// These nodes, with one replica of `web` on the first.
fn web_on(nodes: &[&'static str]) -> Sites {
    let mut sites = Sites::new(nodes);
    sites.deploy("web", |_| {});
    sites.run(2);
    sites
}

fn home_and_cloud() -> Sites {
    web_on(&["h1", "h2", "c"])
}

fn deploy(sites: &mut Sites, app: &str, field: &str, value: Value) {
    sites.deploy(app, |spec| spec["template"]["spec"][field] = value);
}

fn recreate(spec: &mut Value) {
    spec["strategy"] = json!({"type": "Recreate"});
}

fn counts(sites: &Sites) -> Value {
    let status = &sites.world.get(Kind::Deployment, "web")["status"];
    json!([status["replicas"], status["updatedReplicas"], status["availableReplicas"]])
}

#[test]
fn a_dead_node_gets_stand_ins_within_seconds_and_loses_its_pods_late() {
    let mut sites = home_and_cloud();
    sites.deploy("single", recreate);
    deploy(&mut sites, "data", "volumes", json!([{"name": "v", "nfs": {"server": "a", "path": "/"}}]));
    for (app, seconds) in [("20s", Some(20)), ("300s", Some(300)), ("forever", None)] {
        deploy(&mut sites, app, "tolerations", tolerations(seconds));
    }
    let moved = |sites: &Sites| -> Vec<&str> {
        let apps = ["web", "20s", "300s", "single", "data", "forever"];
        apps.into_iter().filter(|app| sites.placed(app).contains(&"h2".to_owned())).collect()
    };
    sites.set(&["h1"], Off, 2);
    assert_eq!(sites.endpoints(), ["h1 ready"]);
    sites.world.pass(1);
    assert_eq!(sites.verdict("h1"), "Dead");
    assert_eq!(sites.endpoints(), ["h1 ready cut-off"]);
    assert!(moved(&sites).is_empty());
    sites.world.pass(1);
    sites.run(4);
    assert_eq!(moved(&sites), ["web"]);
    assert_eq!(sites.endpoints(), ["h1 cut-off", "h2 ready"]);
    assert_eq!(counts(&sites), json!([1, 1, 1]));
    sites.run(20);
    assert_eq!(moved(&sites), ["web", "20s"]);
    sites.run(14);
    assert!(!condition::is_true(&sites.node("h1"), "Ready"));
    assert_eq!(sites.endpoints(), ["h2 ready"]);
    assert_eq!(sites.placed("web"), ["h2"]);
    assert!(!json!(sites.world.list(Kind::Pod)).to_string().contains(ANNOTATION_STAND_IN_FOR));
    sites.run(294);
    assert_eq!(moved(&sites), ["web", "20s", "300s"]);
    sites.run(10);
    assert_eq!(moved(&sites), ["web", "20s", "300s", "single", "data"]);
    sites.set(&["h1"], Up, 2);
    assert_eq!(sites.verdict("h1"), "LeaseRenewed");
    assert!(sites.node("h1")["spec"]["taints"][0].is_null());
}

#[test]
fn anything_less_gets_the_timers_of_kubernetes() {
    let cases: [(&[&'static str], Step); 8] = [
        (&["h1", "h2", "c"], |sites| sites.set(&["h1"], Stopped, 0)),
        (&["h1", "h2", "c"], |sites| sites.set(&["h1"], Unreachable, 0)),
        (&["h1", "h2", "c"], |sites| sites.set(HOME, Stopped, 0)),
        (&["h1", "h2", "h3"], |sites| sites.set(HOME, Off, 0)),
        (&["h-old", "h2", "c"], |sites| sites.set(&["h-old"], Off, 0)),
        (&["h1", "h-old", "c"], |sites| sites.set(&["h1"], Off, 0)),
        (&["h1", "h2", "c"], |sites| {
            sites.reaches.push(("c", "h1"));
            sites.set(&["h1"], Off, 0);
        }),
        (&["h1", "h2", "c"], |sites| {
            sites.world.restart(Settings::new(false, 300));
            sites.set(&["h1"], Off, 0);
        }),
    ];
    for (case, (nodes, fail)) in cases.into_iter().enumerate() {
        let mut sites = web_on(nodes);
        fail(&mut sites);
        sites.run(28);
        assert_eq!(sites.endpoints(), [format!("{} ready", nodes[0])], "case {case}");
        sites.run(300);
        assert_eq!(sites.verdict(nodes[0]), "", "case {case}");
        assert_eq!(sites.placed("web"), [nodes[0]], "case {case}");
        sites.run(30);
        assert!(!sites.placed("web").contains(&nodes[0].to_owned()), "case {case}");
    }
}

#[test]
fn nodes_that_die_one_after_the_other_are_not_most_nodes_at_once() {
    let mut sites = web_on(&["h1", "h2", "h3"]);
    sites.set(&["h1"], Off, 20);
    sites.set(&["h2"], Off, 10);
    assert_eq!(sites.endpoints(), ["h1 cut-off", "h2 cut-off", "h3 ready"]);
    sites.run(40);
    assert_eq!(sites.placed("web"), ["h3"]);
}

#[test]
fn links_that_flap_and_a_server_that_stalls_evict_nothing() {
    let mut sites = home_and_cloud();
    let pods = sites.world.names(Kind::Pod);
    for _ in 0..10 {
        sites.set(&["h1"], Off, 4);
        sites.set(&["h1"], Up, 2);
    }
    // The link returns in time, and the agent does not.
    sites.set(&["h1"], Off, 4);
    sites.set(&["h1"], Stopped, 100);
    assert_eq!(sites.verdict("h1"), "NoEvidence");
    for state in [Up, Hidden] {
        for stall in [1, 3, 8, 15, 21, 30, 3600] {
            sites.set(&["h1"], state, 12);
            sites.world.now += SignedDuration::from_secs(stall + stall % 2);
            sites.run(2);
        }
    }
    assert_eq!(sites.world.names(Kind::Pod), pods);
    assert_eq!(sites.endpoints(), ["h1 ready"]);
}

#[test]
fn a_cut_off_home_keeps_its_pods_through_new_leaders_and_a_slow_return() {
    let mut sites = home_and_cloud();
    sites.deploy("single", |spec| {
        recreate(spec);
        spec["template"]["spec"]["tolerations"] = tolerations(Some(0));
    });
    deploy(&mut sites, "pinned", "nodeSelector", json!({"lan": "h"}));
    deploy(&mut sites, "forever", "tolerations", tolerations(None));
    let budget = json!({"spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}});
    sites.world.add(Kind::PodDisruptionBudget, "web", budget);
    let pods = sites.world.names(Kind::Pod);
    sites.world.written.clear();
    sites.set(HOME, Unreachable, 20);
    for seconds in [0, 400, 60] {
        sites.run(seconds);
        sites.world.now += SignedDuration::from_hours(3);
        sites.world.restart(Settings::default());
        assert_eq!([sites.verdict("h1"), sites.verdict("h2")], ["CutOff", "CutOff"]);
        assert_eq!(sites.endpoints(), ["h1 cut-off", "c ready"]);
        assert_eq!(counts(&sites), json!([1, 1, 1]));
    }
    sites.set(&["h1"], Off, 0);
    sites.set(&["h2"], Up, 50);
    sites.set(&["h1"], Returning, 4);
    assert_eq!(sites.endpoints(), ["h1 cut-off", "c ready"]);
    sites.set(&["h1"], Up, 2);
    assert_eq!(sites.endpoints(), ["h1 ready", "c ready"]);
    assert_eq!(counts(&sites), json!([1, 1, 1]));
    assert_eq!(sites.world.get(Kind::PodDisruptionBudget, "web")["status"]["currentHealthy"], 1);
    sites.run(12);
    assert_eq!(sites.world.names(Kind::Pod), pods);
    assert_eq!(sites.world.written.iter().filter(|write| *write == "create Pod").count(), 1);
}

#[test]
fn a_site_is_cut_off_whatever_its_size_and_without_witnesses() {
    for (nodes, silent, endpoints) in [
        (&["c", "h1", "h2"][..], &["c"][..], &["c cut-off", "h1 ready"][..]),
        (&["h1", "h-old", "c"][..], &["h1", "h-old"][..], &["h1 cut-off", "c ready"][..]),
        (HOME, HOME, &["h1 ready cut-off"][..]),
    ] {
        let mut sites = web_on(nodes);
        let pods = sites.world.names(Kind::Pod);
        sites.set(silent, Off, 400);
        assert_eq!(sites.endpoints(), endpoints);
        sites.set(silent, Up, 16);
        assert_eq!(sites.world.names(Kind::Pod), pods);
    }
}

#[test]
fn a_dead_node_whose_site_goes_silent_keeps_its_remaining_pods() {
    let mut sites = home_and_cloud();
    sites.deploy("single", recreate);
    sites.set(&["h1"], Off, 20);
    assert_eq!(sites.verdict("h1"), "Dead");
    sites.set(HOME, Unreachable, 400);
    assert_eq!(sites.verdict("h1"), "CutOff");
    sites.set(HOME, Up, 20);
    assert_eq!(sites.placed("single"), ["h1"]);
}

#[test]
fn zones_define_sites_before_lans_do() {
    for (zones, verdict) in [(["a", "a", "b"], "Dead"), (["a", "b", "b"], "CutOff"), (["a", "b", "a"], "")] {
        let mut sites = home_and_cloud();
        for (name, zone) in ["h1", "h2", "c"].into_iter().zip(zones) {
            let label = |node: &mut Value| node["metadata"]["labels"][crate::service::ZONE] = json!(zone);
            sites.world.edit_in("", Kind::Node, name, label);
        }
        sites.set(&["h1"], Off, 30);
        assert_eq!(sites.verdict("h1"), verdict);
    }
}

#[test]
fn a_stand_in_without_room_does_not_start_in_the_returning_home() {
    let mut sites = home_and_cloud();
    sites.room = HOME.to_vec();
    sites.set(HOME, Unreachable, 60);
    sites.set(&["h2"], Up, 20);
    assert_eq!(sites.placed("web"), ["h1", ""]);
    assert_eq!(sites.endpoints(), ["h1 ready cut-off"]);
    // The original's node turns out to be dead.
    sites.set(&["h1"], Off, 60);
    assert_eq!(sites.verdict("h1"), "Dead");
    assert_eq!(sites.placed("web"), ["h2"]);
}

#[test]
fn a_stand_in_that_is_cut_off_or_dies_gets_another() {
    let mut sites = web_on(&["h1", "c", "d1", "d2"]);
    sites.set(&["h1"], Unreachable, 20);
    sites.set(&["c"], Unreachable, 20);
    sites.set(&["d1"], Off, 44);
    assert_eq!(sites.placed("web"), ["h1", "c", "d2"]);
    sites.set(&["c"], Up, 20);
    assert_eq!(sites.placed("web"), ["h1", "c"]);
    sites.set(&["h1"], Up, 20);
    assert_eq!(sites.placed("web"), ["h1"]);
}

#[test]
fn a_deployment_scales_and_rolls_out_while_its_pod_is_cut_off() {
    let mut sites = home_and_cloud();
    sites.set(HOME, Unreachable, 20);
    for (replicas, placed) in [(3, &["h1", "c", "c", "c"][..]), (1, &["h1", "c"][..])] {
        sites.world.edit(Kind::Deployment, "web", |it| it["spec"]["replicas"] = json!(replicas));
        sites.run(4);
        assert_eq!(sites.placed("web"), placed);
        assert_eq!(counts(&sites), json!([replicas, replicas, replicas]));
    }
    sites.world.edit(Kind::Deployment, "web", |it| {
        it["spec"]["template"]["metadata"]["annotations"] = json!({ANNOTATION_STAND_IN_FOR: "copied"});
        it["spec"]["replicas"] = json!(2);
    });
    sites.run(10);
    assert_eq!(sites.placed("web"), ["c", "c"]);
    assert_eq!(counts(&sites), json!([2, 2, 2]));
}

#[test]
fn an_administrator_releases_the_pods_of_a_cut_off_node_and_stand_ins_stay() {
    let releases: [(i64, Step); 3] = [
        (2, |sites| {
            let taint = json!({"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"});
            sites.world.edit_in("", Kind::Node, "h1", |node| node["spec"]["taints"] = json!([taint]));
        }),
        (44, |sites| sites.world.gone_in("", Kind::Node, "h1")),
        (320, |sites| sites.world.restart(Settings::new(false, 300))),
    ];
    for (seconds, release) in releases {
        let mut sites = home_and_cloud();
        sites.deploy("single", recreate);
        sites.set(HOME, Off, 60);
        let stand_in = sites.world.names(Kind::Pod).pop().unwrap();
        release(&mut sites);
        sites.run(seconds);
        assert_eq!([sites.placed("web"), sites.placed("single")], [["c"], ["c"]]);
        assert!(!metadata::is_deleting(&sites.world.get(Kind::Pod, &stand_in)));
    }
}

#[test]
fn a_cut_off_node_does_not_hold_up_the_eviction_of_another() {
    let mut sites = web_on(&["c1", "c2", "h1"]);
    sites.set(&["h1"], Unreachable, 60);
    sites.set(&["c1"], Stopped, 344);
    assert_eq!(sites.placed("web"), ["c2"]);
}

#[test]
fn the_pods_of_a_recreate_deployment_are_marked_in_place() {
    let mut sites = home_and_cloud();
    sites.world.written.clear();
    sites.deploy("single", recreate);
    assert!(!sites.world.written.contains(&"update Pod".to_owned()), "a new pod is never without the mark");
    let pods = sites.world.names(Kind::Pod);
    sites.world.edit(Kind::Deployment, "web", |deployment| recreate(&mut deployment["spec"]));
    sites.run(2);
    assert_eq!(sites.world.names(Kind::Pod), pods);
    for pod in sites.world.list(Kind::Pod) {
        assert_eq!(pod["metadata"]["annotations"][ANNOTATION_SINGLE_INSTANCE], "true");
    }
}

#[test]
fn a_renewal_syncs_nothing() {
    let mut sites = home_and_cloud();
    sites.world.pass(2);
    sites.renew("h1");
    assert!(!sites.world.is_due());
}
