//! Who gets a name, in whole decisions.

use serde_json::{Value, json};

use super::*;
use crate::vip::fixture::{self, at};
use crate::vip::inputs::Ingress;
use crate::vip::placement::decide::decide;
use crate::vip::placement::decision::{Action, Plan};
use crate::vip::placement::memory::Memory;

const PROXY: &str = "203.0.113.10";
const OTHER: &str = "203.0.113.11";

fn service(name: &str, vips: &[&str], names: &[&str]) -> Service {
    let mdns_names = names.iter().map(|name| Ok((*name).to_owned())).collect();
    Service { mdns_names, ..fixture::service(name, vips, &[("a", 1)]) }
}

fn ingress(namespace: &str, host: &str, address: &str) -> Ingress {
    Ingress {
        namespace: namespace.into(),
        name: host.into(),
        uid: format!("uid-{namespace}-{host}"),
        created: at(1),
        hosts: [Ok(host.to_owned())].into(),
        addresses: [address.parse().unwrap()].into(),
    }
}

fn cluster(services: Vec<Service>, ingresses: Vec<Ingress>) -> Inputs {
    Inputs { services, ingresses, ..fixture::inputs() }
}

fn names_of(plan: &Plan, vip: &str) -> Value {
    plan.names
        .annotation(&format!("{vip}/24"))
        .map_or(Value::Null, |text| serde_json::from_str(&text).unwrap())
}

fn refusals(plan: &Plan) -> Vec<&str> {
    let notes = plan.decision.notes.iter().filter(|note| note.kind == NoteKind::MdnsNameRefused);
    notes.map(|note| note.message.as_str()).collect()
}

#[test]
fn a_vip_is_created_with_the_names_of_its_service_and_of_its_ingresses() {
    let ingresses =
        vec![ingress("a", "photos", PROXY), ingress("b", "photos", PROXY), ingress("a", "wiki", "192.0.2.1")];
    let plan =
        decide(&cluster(vec![service("proxy", &[PROXY], &["git", "tv"])], ingresses), &Memory::default());
    let expected = json!({"git": [PROXY], "photos": [PROXY], "tv": [PROXY]});
    assert_eq!((names_of(&plan, PROXY), refusals(&plan)), (expected.clone(), vec![]));
    let [Action::Create { address, .. }] = &plan.decision.actions[..] else { panic!("{}", plan.decision) };
    assert_eq!(address.annotations()[names::ANNOTATION_MDNS_NAMES], expected.to_string());
}

#[test]
fn a_free_name_goes_to_a_service_with_a_vip_and_the_ingress_is_told_once() {
    let pending = Service { created: at(0), ..service("pending", &["192.0.2.1"], &["photos"]) };
    let services = vec![pending, service("proxy", &[PROXY], &[]), service("web", &[OTHER], &["photos"])];
    let inputs = cluster(services, vec![ingress("a", "photos", PROXY)]);
    let plan = decide(&inputs, &Memory::default());
    assert_eq!([names_of(&plan, PROXY), names_of(&plan, OTHER)], [Value::Null, json!({"photos": [OTHER]})]);
    assert_eq!(refusals(&plan), ["photos.local is ignored, because Service default/web has it"]);
    assert!(refusals(&decide(&inputs, &plan.decision.memory)).is_empty());
}

#[test]
fn an_owner_keeps_its_name_also_after_a_restart_until_it_stops_asking() {
    let services = vec![service("proxy", &[PROXY], &[]), service("thief", &[OTHER], &[])];
    let mut inputs = cluster(services, vec![ingress("a", "photos", PROXY)]);
    let memory = decide(&inputs, &Memory::default()).decision.memory;
    // Listing the owner's address does not help either.
    inputs.services[1] = service("thief", &[OTHER, PROXY], &["photos"]);
    let mut restarted = inputs.clone();
    restarted.published_names = [("photos".to_owned(), [PROXY.parse().unwrap()].into())].into();
    for plan in [decide(&inputs, &memory), decide(&restarted, &Memory::default())] {
        assert_eq!(
            [names_of(&plan, PROXY), names_of(&plan, OTHER)],
            [json!({"photos": [PROXY]}), Value::Null]
        );
        let thief = plan.decision.services.iter().find(|one| one.key.name == "thief").unwrap();
        assert!(thief.verdict.message.ends_with("photos.local is ignored, because Ingress a/photos has it"));
    }
    inputs.ingresses.clear();
    assert_eq!(names_of(&decide(&inputs, &memory), OTHER), json!({"photos": [OTHER]}));
}

#[test]
fn a_namespace_that_may_have_no_vip_on_the_lan_gets_no_name_there() {
    let ingresses = vec![ingress("default", "photos", PROXY), ingress("guest", "printer", PROXY)];
    let mut inputs = cluster(vec![service("proxy", &[PROXY], &[])], ingresses);
    inputs.networks[0].spec.namespace_selector =
        serde_json::from_value(json!({"matchLabels": {"lan": "yes"}})).unwrap();
    inputs.namespaces = serde_json::from_value(json!({"default": {"lan": "yes"}, "guest": {}})).unwrap();
    let plan = decide(&inputs, &Memory::default());
    assert_eq!(names_of(&plan, PROXY), json!({"photos": [PROXY]}));
    assert!(matches!(refusals(&plan)[..], [only] if only.contains("selects the namespace guest")));
}

#[test]
fn a_namespace_with_a_thousand_hosts_leaves_room_for_the_others() {
    let mut ingresses = Vec::from_iter((0..1000).map(|number| ingress("a", &format!("app{number}"), PROXY)));
    ingresses.push(ingress("b", "photos", PROXY));
    let plan = decide(&cluster(vec![service("proxy", &[PROXY], &[])], ingresses), &Memory::default());
    let names = names_of(&plan, PROXY);
    assert_eq!(
        (names.as_object().unwrap().len(), &names["photos"]),
        (MAX_PER_NAMESPACE + 1, &json!([PROXY]))
    );
}
