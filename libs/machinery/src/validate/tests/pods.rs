//! The rules that guard nodes and the pods on them.

use serde_json::{Value, json};

use super::builtin;

/// The errors of a pod with these further fields in its container and its spec.
fn errors(mut container: Value, mut spec: Value) -> String {
    container["name"] = json!("c");
    container["image"] = container.get("image").cloned().unwrap_or(json!("i"));
    spec["containers"] = json!([container]);
    spec["serviceAccountName"] = json!("default");
    spec["volumes"] = spec.get("volumes").cloned().unwrap_or(json!([{"name": "v", "emptyDir": {}}]));
    let pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "a"}, "spec": spec});
    builtin(&pod, None).join("\n")
}

#[track_caller]
fn assert_only(errors: &str, part: &str) {
    assert!(
        errors.contains(part) && errors.lines().count() == usize::from(!part.is_empty()),
        "{part:?}: {errors}"
    );
}

#[test]
fn no_path_leads_out_of_its_volume() {
    for (path, in_mount, in_file) in [
        ("a/b..c/..d", "", ""),
        ("..data", "", "must not start with '..'"),
        ("/etc", "must be a relative path", "must be a relative path"),
        ("..", "must not contain '..'", "must not contain '..'"),
        ("a/../../b", "must not contain '..'", "must not contain '..'"),
    ] {
        for field in ["subPath", "subPathExpr"] {
            let container = json!({"volumeMounts": [{"name": "v", "mountPath": "/d", field: path}]});
            assert_only(&errors(container, json!({})), in_mount);
        }
        let items = json!([{"key": "k", "path": path}]);
        let fields = json!({"items": [{"path": path, "fieldRef": {"fieldPath": "metadata.name"}}]});
        for (kind, source) in [
            ("configMap", json!({"name": "m", "items": items})),
            ("secret", json!({"secretName": "s", "items": items})),
            ("downwardAPI", fields.clone()),
            ("projected", json!({"sources": [{"secret": {"name": "s", "items": items}}]})),
            ("projected", json!({"sources": [{"downwardAPI": fields}]})),
            ("projected", json!({"sources": [{"serviceAccountToken": {"path": path}}]})),
        ] {
            assert_only(&errors(json!({}), json!({"volumes": [{"name": "v", kind: source}]})), in_file);
        }
    }
    let host =
        |path: &str| errors(json!({}), json!({"volumes": [{"name": "v", "hostPath": {"path": path}}]}));
    assert_only(&host("/var/log"), "");
    assert_only(&host("/var/log/../../etc"), "spec.volumes[0].hostPath.path");
}

#[test]
fn a_container_asks_for_nothing_that_it_cannot_or_may_not_have() {
    let shared = json!([{"name": "v", "mountPath": "/d", "mountPropagation": "Bidirectional"}]);
    let variable =
        |path: &str| json!({"env": [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": path}}}]});
    let both = json!([{"name": "v", "mountPath": "/d", "subPath": "a", "subPathExpr": "b"}]);
    let profile = json!({"type": "Localhost", "localhostProfile": "../x"});
    for (container, part) in [
        (json!({"volumeMounts": shared}), "only to privileged containers"),
        (json!({"volumeMounts": shared, "securityContext": {"privileged": true}}), ""),
        (json!({"volumeMounts": both}), "mutually exclusive"),
        (json!({"securityContext": {"privileged": true, "allowPrivilegeEscalation": false}}), "cannot set"),
        (json!({"securityContext": {"runAsUser": -1}}), "must be between 0 and 2147483647"),
        (json!({"securityContext": {"seccompProfile": profile}}), "must not contain '..'"),
        (json!({"resources": {"limits": {"storage": "1Gi"}}}), "must be a standard resource"),
        (json!({"resources": {"requests": {"example.com/gpu": "1"}}}), "Limit must be set"),
        (json!({"resources": {"requests": {"a.b/c": "1"}, "limits": {"a.b/c": "2"}}}), "must be equal"),
        (json!({"resources": {"requests": {"a.b/c": "1", "cpu": "1"}, "limits": {"a.b/c": "1"}}}), ""),
        (json!({"image": "i:1 "}), "whitespace"),
        (variable("status.podIp"), "field label not supported"),
        (variable("metadata.labels"), "Unsupported value"),
        (variable("metadata.labels['a.b/c']"), ""),
    ] {
        assert_only(&errors(container, json!({})), part);
    }
}

#[test]
fn the_fields_of_a_pod_fit_each_other() {
    let probe = json!({"tcpSocket": {"port": 80}});
    let init = |policy: Value| json!([{"name": "i", "image": "i", "readinessProbe": probe, "restartPolicy": policy}]);
    let debug = |field: &str, value: Value| json!({"ephemeralContainers": [{"name": "e", "image": "i", field: value}]});
    let sysctl = |name: &str| json!({"securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
    let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "In"}]}]});
    for (spec, part) in [
        (json!({"initContainers": init(Value::Null)}), "may not be set for init containers"),
        (json!({"initContainers": init(json!("Always"))}), ""),
        (debug("targetContainerName", json!("c")), ""),
        (debug("targetContainerName", json!("x")), "Not found"),
        (debug("resources", json!({})), ""),
        (debug("ports", json!([{"containerPort": 80}])), "cannot be set for an Ephemeral Container"),
        (sysctl("net/ipv4/conf/eth0.1/rp_filter"), ""),
        (sysctl("net/../vm/overcommit_memory"), "match regex"),
        (json!({"hostPID": true, "shareProcessNamespace": true}), "cannot both be enabled"),
        (json!({"hostAliases": [{"ip": "192.0.2.1", "hostnames": ["a\nb"]}]}), "hostnames[0]"),
        (json!({"dnsPolicy": "None", "dnsConfig": {}}), "at least one DNS nameserver"),
        (json!({"dnsConfig": {"searches": ["a\nnameserver"]}}), "searches[0]"),
        (json!({"dnsConfig": {"options": [{"name": "a\nnameserver"}]}}), "control characters"),
        (json!({"tolerations": [{"key": "a", "operator": "Exists", "value": "b"}]}), "value must be empty"),
        (
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}),
            "values",
        ),
    ] {
        assert_only(&errors(json!({}), spec), part);
    }
    let port = json!({"containerPort": 80, "hostPort": 8080});
    assert_only(
        &errors(json!({"ports": [port]}), json!({"hostNetwork": true})),
        "must match `containerPort`",
    );
    assert_only(&errors(json!({"ports": [port, port]}), json!({})), "ports[1].hostPort: Duplicate");
}

#[test]
fn no_endpoint_leads_to_the_node_itself_or_its_link() {
    for (family, address, part) in [
        ("IPv4", "10.0.0.1", ""),
        ("IPv4", "127.0.0.2", "loopback"),
        ("IPv4", "0.0.0.0", "unspecified"),
        ("IPv4", "169.254.0.1", "link-local range"),
        ("IPv4", "224.0.0.1", "link-local multicast"),
        ("IPv6", "fd00::1", ""),
        ("IPv6", "::1", "loopback"),
        ("IPv6", "::ffff:127.0.0.1", "IPv4-mapped"),
        ("IPv6", "fe80::1", "link-local range"),
    ] {
        let metadata = json!({"name": "e", "namespace": "a"});
        let endpoints = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata,
            "subsets": [{"addresses": [{"ip": address}]}]});
        let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata,
            "addressType": family, "endpoints": [{"addresses": [address]}]});
        for object in [endpoints, slice] {
            assert_only(&builtin(&object, None).join("\n"), part);
        }
    }
}
