//! What counts as proof, through the API of a server whose only controller is this one.

use serde_json::json;

use super::super::controller::Outcome;
use super::super::lifecycle::Uids;
use super::*;
use crate::endpoints::tests::Server;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const PODS: &str = "/api/v1/namespaces/default/pods";
const TIME: &str = "2026-01-01T00:00:00.000000Z";

/// The silent node `n`, with the fenced pod `db` and pods that lack one part of the fence each.
struct World(Server);

impl World {
    async fn new() -> Self {
        let world = Self(Server::start().await);
        // The server may have these already.
        world.0.post("/api/v1/namespaces", json!({"metadata": {"name": LEASE_NAMESPACE}})).await;
        world
            .0
            .post("/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}}))
            .await;
        let annotations = json!({ANNOTATION_RENEWAL: "1", ANNOTATION_CURRENT: TIME});
        world
            .post(
                LEASES,
                json!({"metadata": {"name": "n", "annotations": annotations}, "spec": {"renewTime": TIME}}),
            )
            .await;
        let node = json!({
            "metadata": {"name": "n"}, "spec": {"taints": [{"key": SILENT[0], "effect": "NoSchedule"}]},
            "status": {"volumesInUse": ["kubernetes.io/csi/d^own", "kubernetes.io/csi/d^shared"]},
        });
        world.post("/api/v1/nodes", node).await;
        for name in ["own", "shared"] {
            let (metadata, modes, size) =
                (json!({"name": name}), ["ReadWriteOnce"], json!({"storage": "1Gi"}));
            let volume =
                json!({"accessModes": modes, "capacity": size, "csi": {"driver": "d", "volumeHandle": name}});
            world.post("/api/v1/persistentvolumes", json!({"metadata": metadata, "spec": volume})).await;
            let claim = json!({"accessModes": modes, "resources": {"requests": size}, "volumeName": name});
            world
                .post(
                    "/api/v1/namespaces/default/persistentvolumeclaims",
                    json!({"metadata": metadata, "spec": claim}),
                )
                .await;
        }
        for (name, requested, status, owner, claims) in [
            ("db", "true", Some("True"), "StatefulSet", &["own", "shared"][..]),
            ("unanswered", "true", None, "StatefulSet", &["shared"]),
            ("refused", "true", Some("False"), "StatefulSet", &[]),
            ("withdrawn", "false", Some("True"), "StatefulSet", &[]),
            ("daemon", "true", Some("True"), "DaemonSet", &[]),
        ] {
            let owner =
                json!({"apiVersion": "apps/v1", "kind": owner, "name": "o", "uid": "1", "controller": true});
            let volumes = Vec::from_iter(
                claims.iter().map(|it| json!({"name": it, "persistentVolumeClaim": {"claimName": it}})),
            );
            let pod = json!({
                "metadata": {"name": name, "annotations": {fence::ANNOTATION_FENCE: requested}, "ownerReferences": [owner]},
                "spec": {"nodeName": "n", "volumes": volumes, "containers": [{"name": "c", "image": "i"}]},
            });
            world.post(PODS, pod).await;
            let conditions =
                status.map(|status| [json!({"type": fence::CONDITION_FENCED, "status": status})]);
            world
                .patch(&format!("{PODS}/{name}/status"), json!({"status": {"conditions": conditions}}))
                .await;
        }
        world
    }

    async fn post(&self, path: &str, body: Value) {
        let answer = self.0.post(path, body).await;
        assert_eq!(answer.code, 201, "{}", answer.text);
    }

    async fn patch(&self, path: &str, patch: Value) -> Value {
        let answer = self.0.patch(path, "application/merge-patch+json", patch).await;
        assert_eq!(answer.code, 200, "{}", answer.text);
        answer.body
    }

    /// Returns the released pods, as the node learns them.
    async fn renew(&self, value: &str) -> Value {
        let patch = json!({"metadata": {"annotations": {ANNOTATION_RENEWAL: value}}});
        self.patch(&format!("{LEASES}/n"), patch).await["metadata"]["annotations"][ANNOTATION_RELEASED].take()
    }

    /// The first sync of a new leader.
    fn sync(&self, delay: Duration) -> Work {
        let (api, mut fencing) = (&self.0.api, Fencing::new(delay));
        let (term, view, table) =
            (api.replica.leadership().borrow().term, &api.replica.view(), &api.registry.table());
        let (index, uids) = (&litek8s_workloads::Index::default(), &Uids::default());
        let key = ObjectKey::new(fencing.leases.clone(), LEASE_NAMESPACE, "n");
        fencing.sync(&Context { api, term, view, table, index, uids, ca: "", now: api.clock.now() }, &key)
    }
}

#[tokio::test]
async fn a_release_loses_against_a_late_renewal_and_a_new_leader_completes_one_that_won() {
    let world = World::new().await;
    let release = world.sync(Duration::ZERO).writes.unwrap();
    assert_eq!(world.renew("2").await, Value::Null);
    assert_eq!(release.await, Outcome::Requeue);

    assert_eq!(world.sync(Duration::ZERO).writes.unwrap().await, Outcome::Done);
    assert_eq!(world.renew("3").await, world.0.get(&format!("{PODS}/db")).await.body["metadata"]["uid"]);
    assert_eq!(world.sync(fence::RELEASE_DELAY).writes.unwrap().await, Outcome::Done);
    assert_eq!(world.0.get(&format!("{PODS}/db")).await.code, 404);
    let node = world.0.get("/api/v1/nodes/n").await.body;
    assert_eq!(node["status"]["volumesInUse"], json!(["kubernetes.io/csi/d^shared"]));
    assert!(world.sync(Duration::ZERO).writes.is_none());
}

#[tokio::test]
async fn nothing_is_released_by_an_old_time_from_an_older_agent_or_from_a_schedulable_node() {
    let (world, lease) = (World::new().await, format!("{LEASES}/n"));
    let first = world.sync(fence::RELEASE_DELAY);
    assert!(first.writes.is_none() && first.requeue_at.is_some());
    world.patch(&lease, json!({"spec": {"renewTime": "2026-01-01T00:00:10.000000Z"}})).await;
    assert!(world.sync(Duration::ZERO).writes.is_none());
    world.patch(&lease, json!({"spec": {"renewTime": TIME}})).await;
    assert!(world.sync(Duration::ZERO).writes.is_some());
    world.patch("/api/v1/nodes/n", json!({"spec": {"taints": null}})).await;
    assert!(world.sync(Duration::ZERO).writes.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_silence_begins_with_each_change_and_leaves_out_the_stalls_of_the_server() {
    let (mut silences, node) = (Silences::default(), Arc::from("n"));
    for (passed, stalled, revision, expected) in
        [(99, 0, 1, 0), (9, 0, 1, 9), (45, 40, 1, 14), (1, 0, 2, 0), (1, 40, 2, 0)]
    {
        tokio::time::advance(Duration::from_secs(passed)).await;
        silences.discount(Duration::from_secs(stalled));
        assert_eq!(silences.observe(&node, revision).as_secs(), expected);
    }
}
