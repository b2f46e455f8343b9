//! Tests of the mesh annotations: they are parsed strictly and within limits, and the same content gives the same text.

use super::*;

#[test]
fn a_lone_announced_endpoint_is_plain_text_and_several_are_json() {
    for plain in ["203.0.113.7:51820", "[2001:db8::7]:51820", "home.example.org:51820"] {
        let read: Candidates = plain.parse().unwrap();
        assert_eq!(read.iter().next().unwrap().kind, CandidateKind::Announced, "{plain}");
        assert_eq!(read.to_string(), plain);
    }
    let several = r#"[{"kind":"lan","endpoint":"192.168.1.5:51820"},{"kind":"external","endpoint":"203.0.113.7:40000"}]"#;
    let read: Candidates = several.parse().unwrap();
    assert_eq!(read.to_string(), several);
    assert_eq!("[]".parse::<Candidates>().unwrap(), Candidates::default());
}

#[test]
fn candidates_are_sorted_and_an_endpoint_is_there_once_by_its_best_kind() {
    let candidate = |kind, endpoint: &str| Candidate { kind, endpoint: endpoint.parse().unwrap() };
    let all = [
        candidate(CandidateKind::Learned, "203.0.113.7:51820"),
        candidate(CandidateKind::Lan, "192.168.1.5:51820"),
        candidate(CandidateKind::External, "203.0.113.7:51820"),
    ];
    let sorted = Candidates::new(all.clone());
    assert_eq!(sorted, Candidates::new(all.into_iter().rev()));
    let kinds: Vec<_> = sorted.iter().map(|found| found.kind).collect();
    assert_eq!(kinds, [CandidateKind::Lan, CandidateKind::External]);
}

#[test]
fn endpoints_that_nobody_can_have_are_refused() {
    for text in [
        "203.0.113.7",
        "203.0.113.7:0",
        "0.0.0.0:51820",
        "224.0.0.1:51820",
        "1.2.3:51820",
        "-x.org:1",
        "a..b:1",
        "a b:1",
        "x:99999",
        "",
    ] {
        assert!(text.parse::<Candidates>().is_err(), "{text}");
    }
}

#[test]
fn hostile_annotations_are_refused_as_a_whole() {
    let long = format!("{{\"a\":\"direct\"{}}}", " ".repeat(MAX_TEXT));
    let many: Vec<String> = (0..=MAX_PEERS).map(|n| format!("\"n{n}\":\"direct\"")).collect();
    let many = format!("{{{}}}", many.join(","));
    for text in [
        "",
        "[]",
        "{\"a\":1}",
        "{\"a\":\"via\"}",
        "{\"a\":\"via *\"}",
        "{\"a\":\"via ../x\"}",
        "{\"A\":\"direct\"}",
        "{\"\":\"direct\"}",
        &long,
        &many,
    ] {
        assert!(text.parse::<Routes>().is_err(), "{text:.60}");
    }
    let nine: Vec<String> = (0..9).map(|n| format!("\"r{n}\"")).collect();
    let nine = format!("{{\"a\":{{\"state\":\"direct\",\"failed\":[{}]}}}}", nine.join(","));
    for text in
        ["{\"a\":{}}", "{\"a\":{\"state\":\"up\"}}", "{\"a\":{\"state\":\"direct\",\"more\":1}}", &nine]
    {
        assert!(text.parse::<PeerReports>().is_err(), "{text:.60}");
    }
    let seventeen: Vec<String> =
        (0..17).map(|n| format!("\"n{n}\":{{\"epoch\":1,\"step\":\"ready\"}}")).collect();
    assert!(format!("{{{}}}", seventeen.join(",")).parse::<Punches>().is_err());
}

#[test]
fn reports_and_routes_are_written_as_documented() {
    let text = r#"{"home-b":{"state":"direct","endpoint":"203.0.113.7:51820"},"home-c":{"state":"unreachable","failed":["cloud"]}}"#;
    assert_eq!(text.parse::<PeerReports>().unwrap().to_string(), text);
    let text = r#"{"cloud":"direct","home-b":"via cloud","home-c":"unreachable"}"#;
    let routes: Routes = text.parse().unwrap();
    assert_eq!(routes.to_string(), text);
    assert_eq!(routes.to("home-b"), Some(&Route::Via("cloud".into())));
    assert_eq!(routes.to("nobody"), None);
}

#[test]
fn above_64_peers_only_what_is_not_plainly_direct_is_listed() {
    let direct = PeerReport { state: PathState::Direct, ..PeerReport::default() };
    let mut reports: BTreeMap<String, PeerReport> =
        (0..100).map(|n| (format!("node-{n}"), direct.clone())).collect();
    reports.insert("node-7".to_owned(), PeerReport { state: PathState::Unreachable, ..direct.clone() });
    let written = PeerReports::new(reports).to_string();
    assert_eq!(written, r#"{"*":{"state":"direct"},"node-7":{"state":"unreachable"}}"#);
    let read: PeerReports = written.parse().unwrap();
    assert_eq!((read.state("node-8"), read.state("node-7")), (PathState::Direct, PathState::Unreachable));

    let mut routes: BTreeMap<_, _> = (0..100).map(|n| (format!("node-{n}").into(), Route::Direct)).collect();
    routes.insert("node-7".into(), Route::Via("r".into()));
    assert_eq!(Routes::new(routes, 100).to_string(), r#"{"*":"direct","node-7":"via r"}"#);
}

#[test]
fn a_class_of_nat_is_read_back_from_its_reason() {
    for class in [NatClass::Open, NatClass::Firewalled, NatClass::Easy, NatClass::Hard, NatClass::UdpBlocked]
    {
        assert_eq!(NatClass::of_reason(class.reason()), class);
    }
    assert_eq!(NatClass::of_reason("SomethingElse"), NatClass::Unknown);
}
