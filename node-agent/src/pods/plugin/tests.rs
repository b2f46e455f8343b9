//! The CNI protocol, with a closure in place of the agent.

use super::super::protocol::{End, Given};
use super::*;

/// Runs the plugin with an environment (`NAME=VALUE …`) and a configuration. Returns what it prints and what it asks
/// the agent.
fn told(environment: &str, configuration: &Value) -> (Result<Option<Value>, Told>, Option<Question>) {
    let variable = |name: &str| {
        let mut pairs = environment.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.find(|(key, _)| Some(*key) == name.strip_prefix("CNI_")).map(|(_, value)| value.to_owned())
    };
    let mut asked = None;
    let answer = answer(variable, configuration.to_string().as_bytes(), |socket, question| {
        assert_eq!(socket, Path::new("/run/agent.sock"));
        asked = Some(question.clone());
        let end = |name: &str| End { name: name.to_owned(), mac: "0a:58:0a:2a:01:02".to_owned() };
        let given = |address: &str, gateway: &str| Given {
            address: address.parse().unwrap(),
            gateway: gateway.parse().unwrap(),
        };
        let addresses = vec![given("10.42.1.2/24", "10.42.1.1"), given("fd42::2/64", "fd42::1")];
        let connected = Connected { ends: [end("litek8s-2"), end("eth0")], mtu: 1420, addresses };
        Ok(matches!(question, Question::Add(_)).then_some(connected))
    });
    (answer, asked)
}

fn configuration(more: Value) -> Value {
    let mut all = json!({"cniVersion": "1.1.0", "name": "pods", "type": PLUGIN, "socket": "/run/agent.sock"});
    for (key, value) in more.as_object().unwrap() {
        all[key] = value.clone();
    }
    all
}

const POD: &str = "CONTAINERID=abc-1 IFNAME=eth0 NETNS=/run/netns/pod";

fn key() -> Key {
    Key { container: "abc-1".to_owned(), interface: "eth0".to_owned() }
}

#[test]
fn the_arguments_of_a_kubelet_name_the_pod() {
    let pod =
        PodName::parse("IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web-0;K8S_POD_UID=7-a").unwrap();
    assert_eq!(
        (pod.namespace.as_str(), pod.name.as_str(), pod.uid.as_deref()),
        ("shop", "web-0", Some("7-a"))
    );
    for none in [
        "",
        "K8S_POD_NAME=web",
        "K8S_POD_NAMESPACE=..;K8S_POD_NAME=web",
        "K8S_POD_NAMESPACE=a;K8S_POD_NAME=b/log",
    ] {
        assert_eq!(PodName::parse(none), None, "{none}");
    }
}

#[test]
fn an_addition_prints_interfaces_addresses_and_routes() {
    let (printed, asked) = told(&format!("COMMAND=ADD {POD}"), &configuration(json!({})));
    assert_eq!(
        asked,
        Some(Question::Add(Attachment { key: key(), netns: Some("/run/netns/pod".to_owned()), pod: None }))
    );
    let mac = "0a:58:0a:2a:01:02";
    let expected = json!({
        "cniVersion": "1.1.0",
        "interfaces": [
            {"name": "litek8s-2", "mac": mac, "mtu": 1420},
            {"name": "eth0", "mac": mac, "mtu": 1420, "sandbox": "/run/netns/pod"},
        ],
        "ips": [
            {"address": "10.42.1.2/24", "gateway": "10.42.1.1", "interface": 1},
            {"address": "fd42::2/64", "gateway": "fd42::1", "interface": 1},
        ],
        "routes": [{"dst": "0.0.0.0/0", "gw": "10.42.1.1"}, {"dst": "::/0", "gw": "fd42::1"}],
        "dns": {},
    });
    assert_eq!(printed.unwrap(), Some(expected));
    let (printed, _) = told(&format!("COMMAND=ADD {POD}"), &configuration(json!({"cniVersion": "1.0.0"})));
    assert_eq!(printed.unwrap().unwrap()["interfaces"][1]["mtu"], Value::Null, "1.0.0 knows none");
}

#[test]
fn what_prints_nothing_asks_the_agent_all_the_same() {
    let previous = json!({"prevResult": {
        "interfaces": [{"name": "litek8s-2"}, {"name": "eth0", "sandbox": "/run/netns/pod"}],
        "ips": [{"address": "10.42.1.2/24", "interface": 1}, {"address": "192.0.2.1/24", "interface": 0}],
    }});
    let attachment =
        |netns: Option<&str>| Attachment { key: key(), netns: netns.map(str::to_owned), pod: None };
    let valid = json!({"cni.dev/valid-attachments": [{"containerID": "abc-1", "ifname": "eth0"}]});
    for (environment, more, expected) in [
        ("COMMAND=DEL CONTAINERID=abc-1 IFNAME=eth0", json!({}), Question::Del(attachment(None))),
        (
            &*format!("COMMAND=CHECK {POD}"),
            previous,
            Question::Check(attachment(Some("/run/netns/pod")), vec!["10.42.1.2/24".parse().unwrap()]),
        ),
        ("COMMAND=GC", valid, Question::Gc(vec![key()])),
        ("COMMAND=GC", json!({"cni.dev/valid-attachments": null}), Question::Gc(Vec::new())),
        ("COMMAND=STATUS", json!({}), Question::Status),
    ] {
        let (printed, asked) = told(environment, &configuration(more));
        assert_eq!((printed.unwrap(), asked), (None, Some(expected)), "{environment}");
    }
}

#[test]
fn versions_are_told_to_whoever_asks() {
    let (printed, asked) = told("COMMAND=VERSION", &json!({"cniVersion": "0.4.0"}));
    let expected = json!({"cniVersion": "0.4.0", "supportedVersions": ["1.0.0", "1.1.0"]});
    assert_eq!((printed.unwrap(), asked), (Some(expected), None));
}

#[test]
fn wrong_questions_have_the_codes_of_the_specification_and_never_reach_the_agent() {
    let add = |pod: &str| format!("COMMAND=ADD {pod}");
    for (environment, more, code, named) in [
        (String::new(), json!({}), 4, "CNI_COMMAND"),
        ("COMMAND=UPDATE".to_owned(), json!({}), 4, "UPDATE"),
        (add("IFNAME=eth0 NETNS=/n"), json!({}), 4, "CNI_CONTAINERID"),
        (add("CONTAINERID=a NETNS=/n"), json!({}), 4, "CNI_IFNAME"),
        (add("CONTAINERID=-a IFNAME=eth0 NETNS=/n"), json!({}), 4, "-a"),
        (add("CONTAINERID=../a IFNAME=eth0 NETNS=/n"), json!({}), 4, "../a"),
        (add("CONTAINERID=a IFNAME=e/th NETNS=/n"), json!({}), 4, "e/th"),
        (add("CONTAINERID=a IFNAME=sixteen-letters- NETNS=/n"), json!({}), 4, "sixteen"),
        (add(POD), json!({"cniVersion": "0.4.0"}), 1, "version"),
        (add(POD), json!({"cniVersion": 1}), 6, "configuration"),
        (add(POD), json!({"prevResult": {}}), 7, "first"),
        (format!("COMMAND=CHECK {POD}"), json!({}), 7, "prevResult"),
        ("COMMAND=GC".to_owned(), json!({}), 7, "valid-attachments"),
    ] {
        let (printed, asked) = told(&environment, &configuration(more));
        let (version, failure) = printed.unwrap_err();
        assert_eq!(
            (failure.code, asked, version.as_str()),
            (code, None, "1.1.0"),
            "{environment}: {failure:?}"
        );
        assert!(failure.msg.contains(named), "{environment}: {failure:?}");
    }
}

#[test]
fn an_agent_that_is_away_is_asked_again_later() {
    let nowhere = Path::new("/nonexistent/agent.sock");
    let code = |question| ask(nowhere, &question).unwrap_err().code;
    assert_eq!([code(Question::Status), code(Question::Gc(Vec::new()))], [50, 11]);
}
