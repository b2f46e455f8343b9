//! What admission allows of StorageClasses and PriorityClasses, and gives back to a pod that is sent again.

use serde_json::json;

use super::Server;

const MERGE: &str = "application/merge-patch+json";

#[tokio::test]
async fn a_claim_grows_only_when_it_is_bound_and_its_class_allows_it() {
    const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
    let server = Server::start().await;
    let size = |size: &str| json!({"requests": {"storage": size}});
    for (name, grows, code) in [("fixed", false, 403), ("elastic", true, 200)] {
        let class = json!({"metadata": {"name": name}, "provisioner": "example.com/Disk", "allowVolumeExpansion": grows});
        assert_eq!(server.post("/apis/storage.k8s.io/v1/storageclasses", class).await.code, 201);
        let spec =
            json!({"accessModes": ["ReadWriteOnce"], "storageClassName": name, "resources": size("1Gi")});
        assert_eq!(server.post(CLAIMS, json!({"metadata": {"name": name}, "spec": spec})).await.code, 201);
        let (path, larger) = (format!("{CLAIMS}/{name}"), json!({"spec": {"resources": size("2Gi")}}));
        assert_eq!(server.patch(&path, MERGE, &larger).await.code, 422);
        let bound = json!({"status": {"phase": "Bound"}});
        assert_eq!(server.patch(&format!("{path}/status"), MERGE, bound).await.code, 200);
        let answer = server.patch(&path, MERGE, &larger).await;
        assert_eq!(answer.code, code, "{}", answer.text);
    }
}

#[tokio::test]
async fn only_one_priority_class_is_the_default() {
    const CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";
    let server = Server::start().await;
    for (name, code) in [("first", 201), ("second", 403)] {
        let class = json!({"metadata": {"name": name}, "value": 1, "globalDefault": true});
        assert_eq!(server.post(CLASSES, class).await.code, code);
    }
    assert_eq!(server.patch(&format!("{CLASSES}/first"), MERGE, json!({"description": "d"})).await.code, 200);
}

#[tokio::test]
async fn a_pod_can_be_replaced_without_its_priority_and_default_tolerations() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let server = Server::start().await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}});
    let stored = server.post(PODS, pod).await.body;
    let mut sent = stored.clone();
    for field in ["priority", "preemptionPolicy", "tolerations"] {
        sent["spec"].as_object_mut().unwrap().remove(field).unwrap();
    }
    let answer = server.put(&format!("{PODS}/p"), sent).await;
    assert_eq!((answer.code, &answer.body["spec"]), (200, &stored["spec"]), "{}", answer.text);
}
