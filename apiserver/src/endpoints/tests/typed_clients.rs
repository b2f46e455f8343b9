//! Whatever is stored, by any verb, can be read by a typed client: one unreadable object would end its every list.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    admissionregistration, apps, autoscaling, batch, certificates, coordination, core as legacy, discovery,
    events, flowcontrol, networking, node, policy, rbac, resource, scheduling, storage,
};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration;
use litek8s_machinery::gvk::GroupVersionKind;
use litek8s_machinery::resource::find_kind;
use litek8s_machinery::schema::{Schema, Type};
use litek8s_store::{Command, GroupResource, ObjectKey};
use proptest::prelude::Strategy;
use proptest::sample::Index;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Server;
use super::every_kind::collection;

const MANIFESTS: [&str; 5] = [
    include_str!("../../../../compat/upstream/manifests/access.yaml"),
    include_str!("../../../../compat/upstream/manifests/cluster.yaml"),
    include_str!("../../../../compat/upstream/manifests/network.yaml"),
    include_str!("../../../../compat/upstream/manifests/pods.yaml"),
    include_str!("../../../../compat/upstream/manifests/storage.yaml"),
];
const VERBS: [&str; 8] =
    ["create", "update", "merge patch", "strategic patch", "JSON patch", "apply", "status", "subresource"];
const WRITES_PER_VERB: usize = 5;
const MERGE: &str = "application/merge-patch+json";

/// Reads an object as the type of k8s-openapi that has its `apiVersion` and `kind`.
fn read_typed(object: &Value) -> Result<(), String> {
    macro_rules! first_of {
        ($($group:ident :: $version:ident: $($kind:ident)+;)+) => {$($(
            if object["kind"] == stringify!($kind)
                && object["apiVersion"] == <$group::$version::$kind as k8s_openapi::Resource>::API_VERSION
            {
                return $group::$version::$kind::deserialize(object).map(drop).map_err(|error| error.to_string());
            }
        )+)+};
    }
    first_of! {
        admissionregistration::v1: MutatingWebhookConfiguration ValidatingWebhookConfiguration
            ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding;
        apiextensions::v1: CustomResourceDefinition;
        apiregistration::v1: APIService;
        apps::v1: ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet;
        autoscaling::v1: HorizontalPodAutoscaler;
        autoscaling::v2: HorizontalPodAutoscaler;
        batch::v1: CronJob Job;
        certificates::v1: CertificateSigningRequest;
        coordination::v1: Lease;
        legacy::v1: ConfigMap Endpoints Event LimitRange Namespace Node PersistentVolume PersistentVolumeClaim Pod
            PodTemplate ReplicationController ResourceQuota Secret Service ServiceAccount;
        discovery::v1: EndpointSlice;
        events::v1: Event;
        flowcontrol::v1: FlowSchema PriorityLevelConfiguration;
        networking::v1: IPAddress Ingress IngressClass NetworkPolicy ServiceCIDR;
        node::v1: RuntimeClass;
        policy::v1: PodDisruptionBudget;
        rbac::v1: ClusterRole ClusterRoleBinding Role RoleBinding;
        resource::v1: DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice;
        scheduling::v1: PriorityClass;
        storage::v1: CSIDriver CSINode CSIStorageCapacity StorageClass VolumeAttachment VolumeAttributesClass;
    }
    Err("the test knows no such type".to_owned())
}

/// Follows `choices` down the schema, and puts there what people and templates produce by accident.
fn spoil(schema: &Schema, value: &mut Value, choices: &[Index]) {
    let [choice, rest @ ..] = choices else { return };
    if let Some(item) = schema.item().filter(|_| rest.len() > 1) {
        if value.get(0).is_none() {
            *value = json!([null]);
        }
        return spoil(item, &mut value[0], rest);
    }
    if schema.ty == Type::Object && rest.len() > 1 {
        let names: Vec<&str> = schema.properties.keys().map(|name| &**name).collect();
        let name = if names.is_empty() { "key" } else { *choice.get(&names) };
        if let Some(field) = schema.field(name) {
            if !value.is_object() {
                *value = json!({});
            }
            return spoil(field, &mut value[name], rest);
        }
    }
    let odd = json!([null, null, "", "x\n", 0.5, 4_294_967_296_u64, [null], [{}], {}, {"key": null}]);
    *value = choice.get(odd.as_array().unwrap()).clone();
}

#[tokio::test]
async fn whatever_is_stored_can_be_read_by_a_typed_client() {
    let server = Server::start().await;
    server.post("/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}})).await;
    let (mut runner, choices) =
        (TestRunner::deterministic(), proptest::collection::vec(proptest::prelude::any::<Index>(), 4..10));
    let text = MANIFESTS.join("---\n").replace("$NAMESPACE", "default");
    let (mut stored, mut unreadable) = (BTreeMap::from(VERBS.map(|verb| (verb, 0))), Vec::new());
    for manifest in serde_saphyr::from_str_multiple::<Value, Vec<Value>>(&text).unwrap() {
        let Some(resource) = find_kind(&GroupVersionKind::of(&manifest).unwrap()) else { continue };
        let path = format!("{}/{}", collection(resource), manifest["metadata"]["name"].as_str().unwrap());
        let created = server.post(&collection(resource), manifest.clone()).await;
        assert_eq!(created.code, 201, "{path}: {}", created.text);
        let (apply, status) = (format!("{path}?fieldManager=m&force=true"), format!("{path}/status"));
        let is_of_the_object = |name: &&str| resource.subresource(name).is_some();
        let others: Vec<&str> = ["approval", "ephemeralcontainers", "finalize", "resize"]
            .into_iter()
            .filter(is_of_the_object)
            .collect();
        for (round, verb) in (0..WRITES_PER_VERB).flat_map(|round| VERBS.map(|verb| (round, verb))) {
            let choices = choices.new_tree(&mut runner).unwrap().current();
            let (schema, mut object) = (resource.schema.get(), manifest.clone());
            if matches!(verb, "JSON patch" | "subresource") {
                object = server.get(&path).await.body;
            }
            let current = object.clone();
            match schema.field("status").filter(|_| verb == "status") {
                Some(schema) => spoil(schema, &mut object["status"], &choices),
                None => spoil(schema, &mut object, &choices),
            }
            let answer = match verb {
                "create" => {
                    server.post(&format!("{}?dryRun=All", collection(resource)), renamed(&object)).await
                }
                "update" => server.put(&path, object.clone()).await,
                "merge patch" => server.patch(&path, MERGE, &object).await,
                "strategic patch" => {
                    server.patch(&path, "application/strategic-merge-patch+json", &object).await
                }
                "JSON patch" => {
                    let patch = json!(json_patch::diff(&current, &object));
                    server.patch(&path, "application/json-patch+json", patch).await
                }
                "apply" => server.patch(&apply, "application/apply-patch+yaml", &object).await,
                "status" => server.patch(&status, MERGE, json!({"status": object["status"]})).await,
                _ if others.is_empty() => continue,
                _ => server.put(&format!("{path}/{}", others[round % others.len()]), object.clone()).await,
            };
            if answer.code < 300 {
                *stored.entry(verb).or_default() += 1;
                unreadable
                    .extend(read_typed(&answer.body).err().map(|why| format!("{why}: {verb} {object}")));
            }
        }
        // No quota or limit may apply to the objects that follow.
        server.delete(&path, Value::Null).await;
    }
    assert!(unreadable.is_empty(), "{}", unreadable.join("\n"));
    let is_enough = stored.values().all(|count| *count > 0) && stored.values().sum::<usize>() > 300;
    assert!(is_enough, "too few writes were accepted: {stored:?}");
}

fn renamed(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(name) = object.pointer_mut("/metadata/name") {
        *name = "other".into();
    }
    object
}

#[tokio::test]
async fn nulls_that_an_earlier_version_stored_are_mended_when_read() {
    let server = Server::start().await;
    let key = ObjectKey::new(GroupResource::new("", "services"), "default", "old");
    let object = json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "old", "namespace": "default", "uid": "1"},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80}], "loadBalancerSourceRanges": [null]}});
    let create = Command::Create { key, object: object.to_string().into(), claims: Vec::new() };
    server.api.replica.propose(create, None).await.unwrap();
    let path = "/api/v1/namespaces/default/services";
    let (one, all) = (server.get(&format!("{path}/old")).await.body, server.get(path).await.body);
    assert_eq!(read_typed(&one), Ok(()));
    for service in [&one, &all["items"][0]] {
        assert_eq!(service["spec"]["loadBalancerSourceRanges"], json!([""]));
    }
    let labelled =
        server.patch(&format!("{path}/old"), MERGE, json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!(labelled.code, 200, "{}", labelled.text);
    assert_eq!(server.delete(&format!("{path}/old"), Value::Null).await.code, 200);
}

#[tokio::test]
async fn a_custom_status_has_its_default_from_the_start() {
    let server = Server::start().await;
    let status =
        json!({"type": "object", "default": {"seen": -1}, "properties": {"seen": {"type": "integer"}}});
    let definition = json!({"metadata": {"name": "things.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"kind": "Thing", "plural": "things"},
        "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"status": status}}}}]}});
    let defined = server.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await;
    assert_eq!(defined.code, 201, "{}", defined.text);
    let thing =
        |name: &str| json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": name}});
    // As an earlier version stored it.
    let key = ObjectKey::new(GroupResource::new("example.com", "things"), "", "old");
    let create = Command::Create { key, object: thing("old").to_string().into(), claims: Vec::new() };
    server.api.replica.propose(create, None).await.unwrap();
    let created = server.post("/apis/example.com/v1/things", thing("new")).await.body;
    let listed = server.get("/apis/example.com/v1/things").await.body;
    for object in [&created, &listed["items"][0], &listed["items"][1]] {
        assert_eq!(object["status"], json!({"seen": -1}), "{object}");
    }
}
