//! The specification as a table.

use std::time::Instant;

use litek8s_protocol::failover::ANNOTATION_CUT_OFF_ENDPOINTS;
use litek8s_protocol::reachability::{Peer, PeerState};
use serde_json::json;

use super::*;
use crate::fixtures::{listed, name, view};

/// A name (`~` is `svc.cluster.local`), a type, and the outcome.
const CASES: &str = "
Web.NS.~ A 10.43.0.5
web.ns.~ AAAA fd43::5
web.ns.~ MX NODATA
_http._tcp.web.ns.~ SRV 0 100 80 web.ns.~. 10.43.0.5 fd43::5
_http._udp.web.ns.~ SRV NXDOMAIN
_tcp.web.ns.~ SRV NODATA
5.0.43.10.in-addr.arpa PTR web.ns.~.
db.ns.~ A 10.42.0.2
db.ns.~ AAAA NODATA
db-0.db.ns.~ A 10.42.0.2
10-42-0-3.db.ns.~ A NXDOMAIN
_http._tcp.db.ns.~ SRV 0 100 80 db-0.db.ns.~. 10.42.0.2
db.ns.~ SRV 0 100 80 db-0.db.ns.~. 10.42.0.2
2.0.42.10.in-addr.arpa PTR db-0.db.ns.~.
10-42-0-3.early.ns.~ A 10.42.0.3
empty.ns.~ A NXDOMAIN
in.ns.~ A web.ns.~. 10.43.0.5
out.ns.~ CNAME a.example.
out.ns.~ A forward a.example.
loop.ns.~ A SERVFAIL
ns.~ A NODATA
other.~ A NXDOMAIN
a.example.ns.~ A NXDOMAIN
dns-version.cluster.local TXT 1.1.0
1-2-3-4.ns.pod.cluster.local A 1.2.3.4
fd00--1.ns.pod.cluster.local AAAA fd00::1
node-1 A 192.0.2.1
web.ns.~.home.example A NXDOMAIN
1-2-3-4.ns.pod.cluster.local.lan AAAA NXDOMAIN
web.ns.svc.cluster.localhost.example A forward web.ns.svc.cluster.localhost.example.
App.example A web.ns.~. 10.43.0.5
app.example TXT forward app.example.
a.b.apps.example A db.ns.~. 10.42.0.2
apps.example A forward apps.example.
b.cdn.example A forward a.cdn.example.
nas.example A 192.0.2.7
nas.example MX forward nas.example.
9.2.0.192.in-addr.arpa PTR forward 9.2.0.192.in-addr.arpa.";

#[test]
fn every_kind_of_name_has_its_records() {
    check(&view(), CASES);
}

#[test]
fn a_headless_name_leaves_out_what_does_not_answer() {
    let slice = |service| {
        let metadata = json!({"name": service, "namespace": "ns", "labels": {"kubernetes.io/service-name": service},
            "annotations": {ANNOTATION_CUT_OFF_ENDPOINTS: "10.42.2.2"}});
        json!({"metadata": metadata, "addressType": "IPv4", "endpoints": [
            {"addresses": ["10.42.1.2"], "hostname": "db-0", "nodeName": "here", "targetRef": {"uid": "0"}},
            {"addresses": ["10.42.2.2"], "hostname": "db-1", "nodeName": "there", "conditions": {"ready": false}},
        ]})
    };
    let there = |state| [("there".to_owned(), Peer::new(state, Instant::now(), false))].into_iter().collect();
    let mut view = view();
    view.slices.apply(&listed(json!([slice("db"), slice("early")])));
    view.observations.node = "here".to_owned();
    check(&view, "db.ns.~ A 10.42.1.2");
    view.observations.reachability = there(PeerState::Reachable);
    check(&view, "db.ns.~ A 10.42.1.2 10.42.2.2");
    view.observations.reachability = there(PeerState::Absent);
    check(&view, "db.ns.~ A 10.42.1.2\ndb.ns.~ SRV 0 100 0 db-0.db.ns.~. 10.42.1.2");
    check(&view, "db-1.db.ns.~ A 10.42.2.2\nearly.ns.~ A 10.42.1.2 10.42.2.2");

    view.slices.origin = Origin::Checkpoint;
    view.observations.own_pods = Some([([10, 42, 1, 2].into(), "other".to_owned())].into());
    check(&view, "db.ns.~ A 10.42.2.2\ndb-0.db.ns.~ A NXDOMAIN");
    view.observations.own_pods = Some([].into());
    view.observations.reachability = there(PeerState::Reachable);
    check(&view, "db.ns.~ A 10.42.2.2\ndb-0.db.ns.~ A 10.42.1.2");
}

fn check(view: &View, cases: &str) {
    let zone = Zone::new("cluster.local").unwrap();
    for case in cases.trim().replace('~', "svc.cluster.local").lines() {
        let words: Vec<&str> = case.splitn(3, ' ').collect();
        let outcome = match zone.resolve(view, &Query::query(name(words[0]), words[1].parse().unwrap())) {
            Resolution::Forward { name, .. } => format!("forward {name}"),
            Resolution::Denied(..) => "NXDOMAIN".to_owned(),
            Resolution::Answered(answer) if answer.code == ResponseCode::ServFail => "SERVFAIL".to_owned(),
            Resolution::Answered(answer) if !answer.authorities.is_empty() => "NODATA".to_owned(),
            Resolution::Answered(answer) => {
                let records = answer.answers.iter().chain(&answer.additionals);
                records.map(|record| record.data.to_string()).collect::<Vec<_>>().join(" ")
            }
        };
        assert_eq!(outcome, words[2], "{case}");
    }
}
