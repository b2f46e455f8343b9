//! The claims and pods of the tests.

use litek8s_lab::Member;
use serde_json::{Value, json};

pub(super) fn claim(name: &str, class: &str, mode: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"storageClassName": class, "accessModes": [mode], "resources": {"requests": {"storage": "8Mi"}}},
    })
}

/// A pod that sleeps, with each claim at `/CLAIM`.
pub(super) fn pod(name: &str, node: &Member, claims: &[&str]) -> Value {
    let volumes: Vec<Value> =
        claims.iter().map(|it| json!({"name": it, "persistentVolumeClaim": {"claimName": it}})).collect();
    let mounts: Vec<Value> =
        claims.iter().map(|it| json!({"name": it, "mountPath": format!("/{it}")})).collect();
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {
            "nodeSelector": {"kubernetes.io/hostname": node.to_string()},
            "terminationGracePeriodSeconds": 1,
            "volumes": volumes,
            "containers": [{
                "name": "main", "image": "localhost/busybox:debian", "volumeMounts": mounts,
                "args": ["sh", "-c", "trap exit TERM; sleep 999999 & wait"],
            }],
        },
    })
}

/// A pod that is ready when it has written the file `pods/NAME` to a claim, through a `subPath`.
pub(super) fn writer(name: &str, node: &Member, claim: &str) -> Value {
    let mut writer = pod(name, node, &[claim]);
    writer["spec"]["initContainers"] = json!([{
        "name": "write", "image": "localhost/busybox:debian",
        "args": ["sh", "-ec", format!("echo {name} >/pods/{name}; sync /pods/{name}")],
        "volumeMounts": [{"name": claim, "mountPath": "/pods", "subPath": "pods"}],
    }]);
    writer
}

/// For each name, a claim and its [`writer`].
pub(super) fn writers(names: &[&str], node: &Member) -> Vec<Value> {
    names.iter().flat_map(|name| [claim(name, "ext4", "ReadWriteOnce"), writer(name, node, name)]).collect()
}

/// A block volume that can grow, and a pod of the same name that has it at `/dev/data`.
pub(super) fn block(name: &str, node: &Member) -> Vec<Value> {
    let (mut claim, mut pod) = (claim(name, "xfs", "ReadWriteOnce"), pod(name, node, &[name]));
    claim["spec"]["volumeMode"] = json!("Block");
    pod["spec"]["containers"][0]["volumeMounts"] = json!([]);
    pod["spec"]["containers"][0]["volumeDevices"] = json!([{"name": name, "devicePath": "/dev/data"}]);
    vec![claim, pod]
}
