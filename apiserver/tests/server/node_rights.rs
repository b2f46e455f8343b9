//! What a node may do with its own certificate: the node authorizer and NodeRestriction, through a real server.

use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::client::{Client, Running};
use crate::joining::{first, join};

const DEFAULT: &str = "/api/v1/namespaces/default";
const PODS: &str = "/api/v1/namespaces/default/pods";
const TOKEN: &str = "/api/v1/namespaces/default/serviceaccounts/default/token";

async fn node(server: &Running, name: &str) -> Client {
    let identity = server.node_identity(name).await;
    server.client(Some((&identity.certificate, &identity.key)), true).await
}

/// A pod with a Secret and a claim of its own name, and a token for the audience `vault`.
fn pod(name: &str, node: &str) -> Value {
    let token = json!({"serviceAccountToken": {"path": "t", "audience": "vault"}});
    json!({"metadata": {"name": name, "labels": {"app": "a"}}, "spec": {
        "nodeName": node, "schedulerName": "none", "containers": [{"name": "c", "image": "i"}], "imagePullSecrets": [{"name": name}],
        "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": name}},
            {"name": "token", "projected": {"sources": [token]}},
        ],
    }})
}

async fn create(client: &Client, path: &str, object: &Value) -> Value {
    let answer = client.post(path, object).await;
    assert_eq!(answer.code, StatusCode::CREATED, "{}", answer.text());
    answer.json()
}

async fn patch(client: &Client, path: &str, patch: Value) -> u16 {
    let client = client.with_content("application/merge-patch+json");
    client.send(Method::PATCH, path, Some(&patch)).await.code.as_u16()
}

fn token_request(pod: &Value, audiences: &[&str]) -> Value {
    let Value::Object(meta) = &pod["metadata"] else { panic!("{pod}") };
    let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": meta["name"], "uid": meta["uid"]});
    json!({"spec": {"boundObjectRef": bound, "audiences": audiences}})
}

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|pod| pod["metadata"]["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_node_itself_sends_its_heartbeat() {
    let server = Running::start().await;
    let (admin, n1) = (server.admin(true).await, node(&server, "n1").await);
    let valid = "digest=0&time=0&seconds=6&nodeLease=true";
    // 409 means that the request was allowed, and that the Lease has to be written.
    for (client, node, query, code) in [
        (&n1, "n1", valid, 409),
        (&n1, "n1", "digest=0", 400),
        (&n1, "n2", valid, 403),
        (&admin, "n1", valid, 403),
    ] {
        let answer =
            client.send(Method::POST, &format!("/v1-litek8s/kubelets/{node}/heartbeat?{query}"), None).await;
        assert_eq!(answer.code.as_u16(), code, "{}", answer.text());
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_needs_the_images_of_its_pods_and_standbys_and_cannot_claim_others() {
    // The controller of standbys would take back assignments that no PVC asks for.
    let server = Running::start_with_flags(&["--disable-local-storage"]).await;
    let (admin, n1) = (server.admin(true).await, node(&server, "n1").await);
    let mut other = pod("other", "source");
    other["spec"]["containers"][0]["image"] = json!("without-standby");
    let mirror = json!({
        "metadata": {"name": "mirror", "annotations": {"kubernetes.io/config.mirror": "1"}},
        "spec": {"nodeName": "claimant", "containers": [{"name": "c", "image": "i"}]},
    });
    for pod in [pod("a", "source"), other, mirror] {
        create(&admin, PODS, &pod).await;
    }
    for (name, target) in [("source", "target"), ("target", "target"), ("claimant", "claimant")] {
        let standby = json!({"source": "source", "target": target, "volumes": [{"claim": "default/a"}]});
        let annotations = json!({"standby.local-path.litek8s.dev/g": standby.to_string()});
        create(&admin, "/api/v1/nodes", &json!({"metadata": {"name": name, "annotations": annotations}}))
            .await;
    }
    for (node, image, is_needed) in [
        ("source", "i", true),
        ("source", "data", false),
        ("target", "i", true),
        ("target", "without-standby", false),
        ("claimant", "i", false),
        ("", "i", false),
    ] {
        let answer =
            n1.post("/v1-litek8s/kubelets/n1/image-review", &json!({"node": node, "image": image})).await;
        assert_eq!(answer.json(), json!(is_needed), "{node} {image}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reads_its_own_pods_and_what_they_need() {
    let server = Running::start().await;
    let (admin, n1) = (server.admin(true).await, node(&server, "n1").await);
    for (name, node) in [("a", "n1"), ("b", "n11"), ("c", "n1"), ("d", "n1"), ("e", "")] {
        create(&admin, PODS, &pod(name, node)).await;
        let secret = |use_: &str| json!({"namespace": "kube-system", "name": format!("{name}-{use_}")});
        let volume = json!({"metadata": {"name": name}, "spec": {
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "claimRef": {"namespace": "default", "name": name},
            "csi": {"driver": "d", "volumeHandle": name,
                "nodeStageSecretRef": secret("stage"), "controllerPublishSecretRef": secret("publish")},
        }});
        create(&admin, "/api/v1/persistentvolumes", &volume).await;
    }
    // 404 means that the request was allowed.
    for (path, code) in [
        ("pods", 403),
        ("pods?fieldSelector=spec.nodeName%3Dn11", 403),
        ("pods?fieldSelector=spec.nodeName%21%3Dn1", 403),
        ("pods?watch=1&fieldSelector=spec.nodeName%3D", 403),
        ("namespaces/default/pods/a", 200),
        ("namespaces/default/pods/b", 403),
        ("namespaces/default/pods/b?fieldSelector=spec.nodeName%3Dn1", 403),
        ("namespaces/default/pods/a/log", 403),
        ("namespaces/default/secrets/a", 404),
        ("namespaces/default/secrets?fieldSelector=metadata.name%3Da", 200),
        ("namespaces/default/secrets/b", 403),
        ("namespaces/default/secrets", 403),
        ("namespaces/default/configmaps?fieldSelector=metadata.name%3Dkube-root-ca.crt", 200),
        ("namespaces/kube-system/configmaps/kube-root-ca.crt", 403),
        ("namespaces/default/persistentvolumeclaims/a", 404),
        ("namespaces/default/persistentvolumeclaims/b", 403),
        ("persistentvolumes/a", 200),
        ("persistentvolumes/b", 403),
        ("persistentvolumes", 403),
        ("namespaces/kube-system/secrets/a-stage", 404),
        ("namespaces/kube-system/secrets/a-publish", 403),
        ("namespaces/kube-system/secrets/b-stage", 403),
        ("services", 200),
    ] {
        let answer = n1.get(&format!("/api/v1/{path}")).await;
        assert_eq!(answer.code.as_u16(), code, "{path}: {}", answer.text());
    }
    assert_eq!(n1.get("/apis/node.k8s.io/v1/runtimeclasses").await.code, StatusCode::OK);
    assert_eq!(n1.get("/apis/discovery.k8s.io/v1/endpointslices").await.code, StatusCode::OK);

    let own = "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1";
    let page = n1.get(&format!("{own}&limit=2")).await.json();
    assert_eq!(names(&page), ["a", "c"]);
    create(&admin, &format!("{PODS}/e/binding"), &json!({"target": {"name": "n1"}})).await;
    let next =
        n1.get(&format!("{own}&limit=2&continue={}", page["metadata"]["continue"].as_str().unwrap())).await;
    assert_eq!(names(&next.json()), ["d"], "all pages are of one revision");
    assert_eq!(names(&n1.get(own).await.json()), ["a", "c", "d", "e"]);
    assert!(names(&n1.get(&format!("{own},spec.nodeName%3Dn11")).await.json()).is_empty());
    assert!(names(&n1.get(&format!("{own},status.phase%3DRunning")).await.json()).is_empty());
    let since = page["metadata"]["resourceVersion"].as_str().unwrap();
    for (from, wanted) in [(since, &["e"][..]), ("0", &["a", "c", "d", "e"])] {
        let events = n1.get(&format!("{own}&watch=1&timeoutSeconds=1&resourceVersion={from}")).await.text();
        let events = events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let added = events.filter(|event| event["type"] == "ADDED");
        assert_eq!(
            added.map(|event| event["object"]["metadata"]["name"].clone()).collect::<Vec<_>>(),
            wanted
        );
    }
    for (selector, allowed) in [("spec.nodeName=n1", true), ("", false)] {
        let wanted = json!({"verb": "list", "resource": "pods", "fieldSelector": {"rawSelector": selector}});
        let review = json!({"spec": {"resourceAttributes": wanted}});
        let review = create(&n1, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review).await;
        assert_eq!(review["status"]["allowed"], allowed);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_on_and_removes_its_own_pods_and_gets_only_their_tokens() {
    let server = Running::start().await;
    let (admin, n1) = (server.admin(true).await, node(&server, "n1").await);
    admin
        .until(&format!("{DEFAULT}/serviceaccounts/default"), |found| found["kind"] == "ServiceAccount")
        .await;
    let (own, other) =
        (create(&admin, PODS, &pod("a", "n1")).await, create(&admin, PODS, &pod("b", "n2")).await);
    let mut renewed = own.clone();
    renewed["metadata"]["uid"] = json!("other");
    for (request, code) in [
        (token_request(&own, &[]), 201),
        (token_request(&own, &["vault"]), 201),
        (token_request(&own, &["bank"]), 403),
        (token_request(&own, &["vault", "bank"]), 403),
        (token_request(&other, &[]), 403),
        (token_request(&renewed, &[]), 403),
        (json!({"spec": {}}), 403),
    ] {
        let answer = n1.post(TOKEN, &request).await;
        assert_eq!(answer.code.as_u16(), code, "{request}: {}", answer.text());
    }
    let running = json!({"status": {"phase": "Running"}});
    assert_eq!(patch(&n1, &format!("{PODS}/a/status"), running.clone()).await, 200);
    assert_eq!(patch(&n1, &format!("{PODS}/b/status"), running.clone()).await, 403);
    assert_eq!(patch(&n1, &format!("{PODS}/gone/status"), running).await, 404);
    assert_eq!(
        patch(&n1, &format!("{PODS}/a/status"), json!({"metadata": {"labels": {"app": "b"}}})).await,
        403
    );
    assert_eq!(patch(&n1, &format!("{PODS}/a"), json!({"metadata": {"annotations": {"a": "b"}}})).await, 403);
    let evict = async |name: &str| {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        n1.post(&format!("{PODS}/{name}/eviction"), &eviction).await.code.as_u16()
    };
    assert_eq!((evict("b").await, evict("a").await), (403, 201));
    let now = json!({"gracePeriodSeconds": 0});
    for (name, code) in [("b", 403), ("a", 200), ("a", 404)] {
        assert_eq!(n1.send(Method::DELETE, &format!("{PODS}/{name}"), Some(&now)).await.code.as_u16(), code);
    }
    assert_eq!(admin.get(&format!("{PODS}/b")).await.json(), other, "nothing of it was touched");
    assert_eq!(
        n1.get(&format!("{DEFAULT}/secrets/a")).await.code,
        StatusCode::FORBIDDEN,
        "it ends with the pod"
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kubelet_creates_mirror_pods_that_refer_to_nothing_and_its_own_csi_node() {
    let server = Running::start().await;
    let n1 = node(&server, "n1").await;
    let uid =
        create(&n1, "/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": uid, "controller": true});
    let mirror = json!({
        "metadata": {"name": "m", "annotations": {"kubernetes.io/config.mirror": "h"}, "ownerReferences": [owner]},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]},
    });
    for (part, field, value, why) in [
        ("metadata", "annotations", json!({}), "can only create mirror pods"),
        ("metadata", "ownerReferences", json!([]), "owner reference set to itself"),
        ("spec", "nodeName", json!("n2"), "spec.nodeName set to itself"),
        ("spec", "serviceAccountName", json!("default"), "reference serviceaccounts"),
        ("spec", "imagePullSecrets", json!([{"name": "s"}]), "reference secrets"),
        ("spec", "volumes", json!([{"name": "v", "configMap": {"name": "m"}}]), "reference configmaps"),
    ] {
        let mut pod = mirror.clone();
        pod[part][field] = value;
        let answer = n1.post(PODS, &pod).await;
        assert!(answer.code == StatusCode::FORBIDDEN && answer.text().contains(why), "{}", answer.text());
    }
    create(&n1, PODS, &mirror).await;
    let plain = json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": null}}});
    assert_eq!(patch(&n1, &format!("{PODS}/m/status"), plain).await, 422);
    for (name, code) in [("n2", 403), ("n1", 201)] {
        let csi_node = json!({"metadata": {"name": name}, "spec": {"drivers": []}});
        assert_eq!(n1.post("/apis/storage.k8s.io/v1/csinodes", &csi_node).await.code.as_u16(), code);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_knows_the_pod_that_the_leader_has_just_bound() {
    let leader = first().await;
    let follower = join("s2", &leader).await;
    let (admin, n1) = (leader.admin(true).await, node(&follower, "n1").await);
    admin
        .until(&format!("{DEFAULT}/serviceaccounts/default"), |found| found["kind"] == "ServiceAccount")
        .await;
    for at in 0..20 {
        let name = format!("p{at}");
        let pod = create(&admin, PODS, &pod(&name, "n1")).await;
        let (secret, request) = (format!("{DEFAULT}/secrets/{name}"), token_request(&pod, &[]));
        let (secret, token) = tokio::join!(n1.get(&secret), n1.post(TOKEN, &request));
        assert_eq!((secret.code.as_u16(), token.code.as_u16()), (404, 201), "{}", secret.text());
    }
    follower.stop().await;
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upstreams_components_have_their_roles_also_in_a_cluster_that_was_made_without() {
    let server = Running::start().await;
    let admin = server.admin(true).await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    for kind in ["clusterroles", "clusterrolebindings"] {
        let gone = admin.send(Method::DELETE, &format!("{rbac}/{kind}/system:kube-scheduler"), None).await;
        assert_eq!(gone.code, StatusCode::OK);
    }
    let server = server.restart().await;
    let admin = server.admin(true).await;
    admin
        .until(&format!("{rbac}/clusterrolebindings/system:kube-scheduler"), |found| {
            found["roleRef"].is_object()
        })
        .await;
    let scheduler = admin.with_header("impersonate-user", "system:kube-scheduler");
    let proxy = admin.with_header("impersonate-user", "system:kube-proxy");
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    for (client, path, code) in [
        (&scheduler, "/api/v1/pods", 200),
        (&scheduler, "/apis/storage.k8s.io/v1/storageclasses", 200),
        (&scheduler, &format!("{leases}/kube-scheduler"), 404),
        (&scheduler, &format!("{leases}/other"), 403),
        (&scheduler, "/api/v1/secrets", 403),
        (&proxy, "/apis/discovery.k8s.io/v1/endpointslices", 200),
        (&proxy, "/api/v1/pods", 403),
    ] {
        assert_eq!(client.get(path).await.code.as_u16(), code, "{path}");
    }
    let mut gated = pod("gated", "");
    gated["spec"]["schedulingGates"] = json!([{"name": "example.org/wait"}]);
    gated["spec"]["priorityClassName"] = json!("system-node-critical");
    assert_eq!(create(&admin, PODS, &gated).await["spec"]["priority"], 2_000_001_000);
    let (binding, target) = (format!("{PODS}/gated/binding"), json!({"target": {"name": "n1"}}));
    assert_eq!(scheduler.post(&binding, &target).await.code, StatusCode::CONFLICT);
    assert_eq!(
        patch(&admin, &format!("{PODS}/gated"), json!({"spec": {"schedulingGates": null}})).await,
        200
    );
    create(&scheduler, &binding, &target).await;
    server.stop().await;
}

/// Creates a definition of network policy and waits until its kind is served.
async fn define(admin: &Client, definition: Value, path: &str) {
    create(admin, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await;
    for _ in 0..600 {
        if admin.get(path).await.code == StatusCode::OK {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("{path} is not served");
}

const NODE_POLICIES: &str = "/apis/litek8s.dev/v1/nodepolicies";

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reads_and_acknowledges_only_its_own_part_of_the_policies() {
    let server = Running::start().await;
    let (admin, n1) = (server.admin(true).await, node(&server, "n1").await);
    let own = format!("{NODE_POLICIES}?fieldSelector=spec.node%3Dn1");
    assert_eq!(n1.get(&own).await.code, StatusCode::NOT_FOUND);
    define(&admin, json!(litek8s_crds::policy::node_policy_definition().unwrap()), NODE_POLICIES).await;
    let state = "0123456789abcdef";
    let part = |name: &str, node: &str| {
        json!({"apiVersion": "litek8s.dev/v1", "kind": "NodePolicy", "metadata": {"name": name},
            "spec": {"node": node, "part": "pods", "digest": state, "state": state, "serial": 1}})
    };
    create(&admin, NODE_POLICIES, &part("own", "n1")).await;
    create(&admin, NODE_POLICIES, &part("other", "n11")).await;
    assert_eq!(names(&n1.get(&own).await.json()), ["own"]);
    for (query, code) in [
        ("", 403),
        ("?fieldSelector=spec.node%3Dn11", 403),
        ("?fieldSelector=spec.node%21%3Dn1", 403),
        ("?watch=1&fieldSelector=metadata.name%3Dother", 403),
        ("/own", 200),
        ("/other", 403),
        ("/other/status", 403),
        ("/other?fieldSelector=spec.node%3Dn1", 403),
    ] {
        assert_eq!(n1.get(&format!("{NODE_POLICIES}{query}")).await.code.as_u16(), code, "{query}");
    }
    assert_eq!(n1.get("/apis/networking.k8s.io/v1/networkpolicies").await.code, StatusCode::FORBIDDEN);

    let write = json!({"spec": {"node": "n11"}, "status": {"applied": 1}});
    for (target, code) in [("own/status", 200), ("other/status", 403), ("gone/status", 404), ("own", 403)] {
        assert_eq!(patch(&n1, &format!("{NODE_POLICIES}/{target}"), write.clone()).await, code, "{target}");
    }
    let stored = admin.get(&format!("{NODE_POLICIES}/own")).await.json();
    assert_eq!((&stored["spec"]["node"], &stored["status"]["applied"]), (&json!("n1"), &json!(1)));
    assert_eq!(n1.post(NODE_POLICIES, &part("new", "n1")).await.code, StatusCode::FORBIDDEN);

    // NodeRestriction also binds a node that RBAC allows everything.
    let binding = json!({"metadata": {"name": "n1"}, "subjects": [{"kind": "User", "name": "system:node:n1"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"}});
    create(&admin, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await;
    for target in ["other/status", "own"] {
        assert_eq!(patch(&n1, &format!("{NODE_POLICIES}/{target}"), write.clone()).await, 403, "{target}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_server_says_which_policies_a_pod_waits_for() {
    let server = Running::start().await;
    let (admin, n1) = (server.admin(true).await, node(&server, "n1").await);
    let name = litek8s_crds::policy::ANNOTATION_FENCE;
    let fence = async |pod: &str| {
        admin.get(&format!("{PODS}/{pod}")).await.json()["metadata"]["annotations"][name].clone()
    };
    let claiming = |pod_name: &str, node: &str| {
        let mut pod = pod(pod_name, node);
        pod["metadata"]["annotations"] = json!({name: "7,7"});
        pod
    };
    let policy = json!({"metadata": {"name": "deny"}, "spec": {"podSelector": {}}});
    let policies = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
    let policy = create(&admin, policies, &policy).await;
    create(&admin, PODS, &claiming("not-compiled", "n1")).await;
    assert_eq!(fence("not-compiled").await, Value::Null);

    define(&admin, json!(litek8s_crds::policy::node_policy_definition().unwrap()), NODE_POLICIES).await;
    let expected = json!(format!("{},0", policy["metadata"]["resourceVersion"].as_str().unwrap()));
    let mut on_host = claiming("on-host", "n1");
    on_host["spec"]["hostNetwork"] = json!(true);
    for pod in [claiming("placed", "n1"), claiming("bound", ""), on_host] {
        create(&admin, PODS, &pod).await;
    }
    assert_eq!((fence("bound").await, fence("on-host").await), (Value::Null, Value::Null));
    create(&admin, &format!("{PODS}/bound/binding"), &json!({"target": {"name": "n1"}})).await;
    let removal = json!({"metadata": {"annotations": {name: null}}});
    assert_eq!(patch(&admin, &format!("{PODS}/placed"), removal.clone()).await, 200);
    assert_eq!(patch(&n1, &format!("{PODS}/bound/status"), removal).await, 200);
    assert_eq!((fence("placed").await, fence("bound").await), (expected.clone(), expected));

    assert_eq!(admin.send(Method::DELETE, &format!("{policies}/deny"), None).await.code, StatusCode::OK);
    create(&admin, PODS, &claiming("no-policy", "n1")).await;
    assert_eq!(fence("no-policy").await, Value::Null);
    server.stop().await;
}
