//! The exact request of each format. The end-to-end test sends those of ntfy and Alertmanager to the real programs.

use super::*;
use crate::status::{Change, Problem, Severity, State, Tracked};

const TEXT: &str = "Node pi-2: no heartbeat\nFix: check its power\nEffect: Deployment shop/web: no ready pod\n\
                    First seen at 2026-01-01 10:00 UTC.";

fn time(minute: u8) -> Time {
    Time(format!("2026-01-01T10:{minute:02}:00Z").parse().unwrap())
}

fn change() -> Change {
    let problem = Problem {
        key: "nodes/Node pi-2".to_owned(),
        severity: Severity::Error,
        object: "Node pi-2".to_owned(),
        reason: "NodeDead".to_owned(),
        message: "no heartbeat".to_owned(),
        fix: "check its power".to_owned(),
        effects: vec!["Deployment shop/web: no ready pod".to_owned()],
        ..Problem::default()
    };
    Change { problem, since: time(0), until: None, flapping: false }
}

fn message(changes: Vec<Change>) -> Payload {
    Payload::Message(Message { id: 7, time: time(2), changes, omitted_firing: 0, omitted_resolved: 0 })
}

fn build(format: Format, payload: &Payload, status: &Status) -> Request {
    let destination =
        Destination { url: "https://host.example/to?a=b".parse().unwrap(), token: Some("t".to_owned()) };
    let mut spec = Spec::default();
    "höme".clone_into(&mut spec.cluster_name);
    request(format, &destination, payload, (&spec, status), time(30).0)
}

fn json_of(format: Format, payload: &Payload) -> Value {
    serde_json::from_str(&build(format, payload, &Status::default()).body).unwrap()
}

fn header(request: &Request, name: &str) -> Option<String> {
    let found = request.headers.iter().find(|(own, _)| own.as_str() == name);
    found.map(|(_, value)| value.to_str().unwrap().to_owned())
}

#[test]
fn ntfy_gets_the_text_as_the_body_and_the_rest_as_parameters() {
    let request = build(Format::Ntfy, &message(vec![change()]), &Status::default());
    let query = "a=b&title=h%C3%B6me%3A+Node+pi-2%3A+NodeDead&priority=4&tags=rotating_light";
    assert_eq!((request.url.query().unwrap(), request.body.as_str()), (query, TEXT));
    assert_eq!(header(&request, "authorization").unwrap(), "Bearer t");
}

#[test]
fn gotify_gets_its_own_header_and_a_low_priority_for_an_end() {
    let payload = message(vec![Change { until: Some(time(20)), ..change() }]);
    let request = build(Format::Gotify, &payload, &Status::default());
    assert_eq!(
        (header(&request, "x-gotify-key"), header(&request, "authorization")),
        (Some("t".to_owned()), None)
    );
    assert_eq!(header(&request, "content-type").unwrap(), "application/json");
    let text = "Resolved: Node pi-2: NodeDead ended at 2026-01-01 10:20 UTC, after 20m.";
    let expected = json!({"title": "höme: resolved: Node pi-2", "message": text, "priority": 2});
    assert_eq!(json_of(Format::Gotify, &payload), expected);
}

#[test]
fn a_chat_message_cannot_call_a_channel() {
    let mut change = change();
    change.problem.message = "<!channel> & @everyone".to_owned();
    let sent = json_of(Format::Slack, &message(vec![change]));
    let expected = "höme: Node pi-2: NodeDead\nNode pi-2: &lt;!channel&gt; &amp; @\u{200b}everyone\n";
    assert!(sent["text"].as_str().unwrap().starts_with(expected), "{sent}");
}

#[test]
fn a_long_message_fits_its_receiver_and_counts_what_is_missing() {
    let mut long = change();
    (long.problem.object, long.problem.message) = ("&".repeat(400), "<ä".repeat(260));
    let payload = message(vec![long; 10]);
    let chat = json_of(Format::Slack, &payload)["text"].as_str().unwrap().to_owned();
    assert!(chat.len() <= 2000 && chat.contains("9 more did not fit"), "{chat}");
    let ntfy = build(Format::Ntfy, &payload, &Status::default()).body;
    assert!(ntfy.len() < 4096 && ntfy.contains("8 more did not fit"), "{ntfy}");
}

#[test]
fn plain_json_has_the_fields_of_the_reference() {
    let problem = json!({
        "status": "firing", "key": "nodes/Node pi-2", "severity": "error", "object": "Node pi-2", "reason": "NodeDead",
        "message": "no heartbeat", "fix": "check its power", "effects": ["Deployment shop/web: no ready pod"],
        "omittedEffects": 0, "since": "2026-01-01T10:00:00Z", "flapping": false,
    });
    let expected = json!({
        "version": 1, "type": "problems", "id": 7, "cluster": "höme", "time": "2026-01-01T10:02:00Z",
        "title": "höme: Node pi-2: NodeDead", "text": TEXT, "problems": [problem], "omittedProblems": 0,
    });
    assert_eq!(json_of(Format::Json, &message(vec![change()])), expected);
    assert_eq!(json_of(Format::Json, &Payload::Test(None))["type"], "test");
}

#[test]
fn alertmanager_gets_the_reported_and_the_ended_problems() {
    let tracked = |(state, since, ended): (State, u8, Option<u8>)| Tracked {
        problem: change().problem,
        state,
        since: time(since),
        observed_seconds: 0,
        absent_since: None,
        ended: ended.map(time),
    };
    let problems = [(State::Reported, 0, None), (State::Pending, 0, None), (State::Ended, 25, Some(20))];
    let status = Status { problems: problems.map(tracked).to_vec(), ..Status::default() };
    let sent: Vec<Value> =
        serde_json::from_str(&build(Format::Alertmanager, &Payload::Refresh, &status).body).unwrap();
    let labels =
        json!({"alertname": "NodeDead", "cluster": "höme", "object": "Node pi-2", "severity": "critical"});
    assert!(sent.iter().all(|alert| alert["labels"] == labels), "{sent:?}");
    let times = Vec::from_iter(sent.iter().map(|alert| json!([alert["startsAt"], alert["endsAt"]])));
    let ended = json!(["2026-01-01T10:20:00Z", "2026-01-01T10:20:00Z"]);
    assert_eq!(times, [json!(["2026-01-01T10:00:00Z", "2026-01-01T11:30:00Z"]), ended]);
}

#[test]
fn a_heartbeat_is_an_empty_get() {
    let request = build(Format::Heartbeat, &Payload::Refresh, &Status::default());
    assert_eq!((request.method, request.url.query(), request.body.as_str()), (Method::GET, Some("a=b"), ""));
}
