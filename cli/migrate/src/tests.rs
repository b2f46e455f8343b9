//! The advice that needs no server.

use serde_json::{Value, json};

use super::*;

fn advice(api_version: &str, kind: &str, mut content: Value) -> String {
    (content["apiVersion"], content["kind"]) = (api_version.into(), kind.into());
    if content["metadata"]["name"].is_null() {
        content["metadata"]["name"] = "a".into();
    }
    let object = litek8s_manifests::object(content).unwrap();
    let pod = node::pod_of(&object.content);
    let others = || [node::judge(&object.content), objects::judge_meaning(&object, pod.as_ref())].concat();
    format!("{:?}", k3s::replacement(&object).map_or_else(others, |one| vec![one]))
}

#[track_caller]
fn has(text: &str, words: &str) {
    assert!(text.contains(words), "{words}: {text}");
}

fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let file = folder.path().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }
    folder
}

#[test]
fn the_objects_of_a_network_plugin_get_their_counterparts() {
    has(&advice("cilium.io/v2", "CiliumNetworkPolicy", json!({})), "litek8s does not enforce it");
    has(&advice("cilium.io/v2", "CiliumBGPClusterConfig", json!({})), "BgpPeer");
    let sources = json!({"spec": {"sources": [{"ref": "values"}, {"chart": "multus"}]}});
    has(&advice("argoproj.io/v1alpha1", "Application", sources), "Multus' features are built in");
    let gateway = json!({"spec": {"gatewayClassName": "cilium"}});
    has(&advice("gateway.networking.k8s.io/v1", "Gateway", gateway), "another controller");
    let service = json!({"metadata": {"annotations": {"lbipam.cilium.io/ips": "192.0.2.1"}}, "spec": {"type": "LoadBalancer"}});
    has(&advice("v1", "Service", service), "netwrangler.dev/addresses");
}

#[test]
fn what_an_operator_needs_from_a_node_counts() {
    let gpus = |spec: Value| advice("nvidia.com/v1", "ClusterPolicy", json!({"spec": spec}));
    has(&gpus(json!({})), "Edit, \"the operator's toolkit configures containerd");
    has(&gpus(json!({"toolkit": {"enabled": false}})), "Unchecked");
    has(&advice("cilium.io/v1alpha1", "TracingPolicy", json!({})), "Unchecked, \"Tetragon");
    has(
        &advice("example.org/v1", "Agent", json!({"spec": {"socket": "/run/containerd/containerd.sock"}})),
        "Blocked",
    );
    assert_eq!(advice("kyverno.io/v1", "ClusterPolicy", json!({})), "[]");
}

#[test]
fn what_is_stored_and_has_no_effect_does_not_work() {
    let class = |content: Value| advice("storage.k8s.io/v1", "StorageClass", content);
    let claim = |spec: Value| advice("v1", "PersistentVolumeClaim", json!({"spec": spec}));
    let pod = |container: Value| advice("v1", "Pod", json!({"spec": {"containers": [container]}}));
    let provisioner =
        |args: Value| pod(json!({"name": "a", "image": "rancher/local-path-provisioner:v1", "args": args}));
    let socket =
        json!({"spec": {"volumes": [{"name": "a", "hostPath": {"path": "/var/run/crio/crio.sock"}}]}});
    let shaped = json!({"metadata": {"annotations": {"kubernetes.io/egress-bandwidth": "1M"}}});
    let proxy = json!({"metadata": {"name": "kube-proxy", "namespace": "kube-system"}});
    let gateways = json!({"spec": {"controllerName": "io.cilium/gateway-controller"}});
    for (text, words) in [
        (advice("resource.k8s.io/v1", "DeviceClass", json!({})), "dynamic resource allocation"),
        (advice("policy.networking.k8s.io/v1alpha1", "AdminNetworkPolicy", json!({})), "does not enforce it"),
        (advice("gateway.networking.k8s.io/v1", "GatewayClass", gateways), "another controller"),
        (advice("v1", "Pod", socket), "no CRI-O"),
        (advice("v1", "Pod", shaped), "does not read the annotation"),
        (advice("v1", "ConfigMap", proxy), "nothing reads it"),
        (class(json!({"provisioner": "kubernetes.io/rbd"})), "use a CSI driver"),
        (class(json!({"provisioner": "kubernetes.io/no-provisioner"})), "[]"),
        (class(json!({"provisioner": "rancher.io/local-path"})), "WaitForFirstConsumer"),
        (claim(json!({"storageClassName": "local-path", "accessModes": ["ReadWriteMany"]})), "ReadWriteMany"),
        (claim(json!({"storageClassName": "nfs", "accessModes": ["ReadWriteMany"]})), "[]"),
        (pod(json!({"name": "a", "image": "registry.k8s.io/kube-proxy:v1.37.0"})), "leave it out"),
        (provisioner(json!([])), "--disable-local-storage"),
        (provisioner(json!(["--provisioner-name", "cluster.local/own"])), "[]"),
    ] {
        has(&text, words);
    }
}

#[test]
fn only_a_role_that_is_not_for_people_shows_an_operator() {
    let object = |version: &str, kind: &str, mut content: Value| {
        json::merge(&mut content, &json!({"apiVersion": version, "kind": kind, "metadata": {"name": "a"}}));
        litek8s_manifests::object(content).unwrap()
    };
    for (label, has_operator) in [("app", true), ("rbac.authorization.k8s.io/aggregate-to-view", false)] {
        let role = json!({"metadata": {"labels": {label: "true"}}, "rules": [{"apiGroups": ["netwrangler.dev"], "verbs": ["list"]}]});
        let definition =
            object("v1", "CustomResourceDefinition", json!({"spec": {"group": "netwrangler.dev"}}));
        let unattended = operators::Unattended::among([definition, object("v1", "Role", role)].into_iter());
        assert_eq!(unattended.of(&object("netwrangler.dev/v1", "Gadget", json!({}))).is_none(), has_operator);
        assert_eq!(unattended.of(&object("netwrangler.dev/v1", "VipNetwork", json!({}))), None);
    }
}

#[test]
fn the_settings_of_load_balancers_count() {
    let pod = |args: Value| {
        advice(
            "v1",
            "Pod",
            json!({"spec": {"containers": [{"name": "a", "image": "kube-vip", "args": args}]}}),
        )
    };
    has(&pod(json!(["manager", "--controlplane", "--address=192.0.2.9"])), "--api-vip 192.0.2.9");
    has(&pod(json!(["--vip", "192.0.2.9", "--controlplane=true"])), "--api-vip 192.0.2.9");
    assert_eq!(pod(json!(["--controlplane=false"])), "[]");
    has(
        &advice(
            "metallb.io/v1beta1",
            "IPAddressPool",
            json!({"spec": {"addresses": ["192.0.2.9/32"], "autoAssign": false}}),
        ),
        "autoAssign: false",
    );
    let ingress = json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "nginx"}}});
    assert_eq!(advice("networking.k8s.io/v1", "Ingress", ingress), "[]");
}

#[test]
fn what_is_accepted_and_then_lost_is_named() {
    let volume = json!({"spec": {"hostPath": {"path": "/var/lib/rancher/k3s/storage/own"}}});
    has(&advice("v1", "PersistentVolume", volume), "uninstall script deletes");
    let corefile = json!({"metadata": {"name": "coredns", "namespace": "kube-system"}});
    has(&advice("v1", "ConfigMap", corefile), "coredns-custom");
    let node = json!({"metadata": {"name": "pi", "labels": {"kubernetes.io/os": "linux", "usb": "zigbee",
        "node-role.kubernetes.io/master": "true", "svccontroller.k3s.cattle.io/enablelb": "true"}},
        "spec": {"taints": [{"key": "a", "effect": "NoSchedule"}, {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}]}});
    let text = format!("{:?}", labels::of_node(&node));
    for words in ["node pi 'usb=zigbee'\"", "--node-taint 'a=:NoSchedule'\"", "--disable-loadbalancer-ports"]
    {
        has(&text, words);
    }
}

#[test]
fn the_old_label_of_servers_needs_an_edit_unless_the_new_one_is_an_alternative() {
    let term = |role: &str| json!({"matchExpressions": [{"key": format!("node-role.kubernetes.io/{role}"), "operator": "Exists"}]});
    let pod = |terms: &[Value]| {
        let affinity =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
        advice("v1", "Pod", json!({"spec": {"affinity": {"nodeAffinity": affinity}}}))
    };
    has(&pod(&[term("master")]), "master=true");
    assert_eq!(pod(&[term("master"), term("control-plane")]), "[]");
}

#[test]
fn a_network_of_another_namespace_needs_a_grant() {
    let definition = json!({"apiVersion": "k8s.cni.cncf.io/v1", "kind": "NetworkAttachmentDefinition",
        "metadata": {"name": "lan", "namespace": "net", "annotations": {"litek8s.dev/namespaces": "home"}},
        "spec": {"config": r#"{"type": "macvlan"}"#}});
    let definition = litek8s_manifests::object(definition).unwrap();
    has(&format!("{:?}", k3s::replacement(&definition)), "Note, \"its nodes need the CNI plugins macvlan");
    let networks = multus::Networks::among([definition].into_iter());
    for (namespace, selection, verdict) in [
        ("net", "lan", None),
        ("home", "net/lan", None),
        ("shop", "net/lan@lan0", Some(Verdict::Edit)),
        ("shop", "net/unread", Some(Verdict::Note)),
        ("net", r#"[{"name": "lan", "cni-args": {}}]"#, Some(Verdict::Edit)),
    ] {
        let metadata = json!({"name": "a", "namespace": namespace, "annotations": {"k8s.v1.cni.cncf.io/networks": selection}});
        let pod = node::pod_of(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata})).unwrap();
        assert_eq!(networks.of_pod(pod, Some(namespace)).map(|(verdict, _)| verdict), verdict, "{selection}");
    }
}

#[test]
fn only_a_pod_that_writes_a_cni_configuration_installs_a_plugin() {
    let pod = |read_only: bool| {
        let container = json!({"name": "a", "volumeMounts": [{"name": "cni", "mountPath": "/cni", "readOnly": read_only}]});
        let volume = json!({"name": "cni", "hostPath": {"path": "/etc/cni/net.d"}});
        advice("v1", "Pod", json!({"spec": {"containers": [container], "volumes": [volume]}}))
    };
    has(&pod(false), "Blocked");
    assert_eq!(pod(true), "[]");
}

#[test]
fn longhorn_needs_the_root_of_the_kubelet() {
    let pod = |env: Value| {
        advice(
            "v1",
            "Pod",
            json!({"spec": {"containers": [{"name": "longhorn-driver-deployer", "env": env}]}}),
        )
    };
    has(&pod(json!([])), "csi.kubeletRootDir=/var/lib/kubelet");
    assert_eq!(pod(json!([{"name": "KUBELET_ROOT_DIR", "value": "/var/lib/kubelet"}])), "[]");
}

#[test]
fn the_parser_gets_all_that_a_unit_gives_k3s() {
    let echo: Parser =
        |line| Ok(vec![Finding::new(Verdict::Note, "line", line.join(" ".as_ref()).into_string().unwrap())]);
    for (unit, words) in [
        ("ExecStart=k3s --data-dir /d server --docker", "--data-dir /d --docker"),
        (
            "Environment=K3S_URL=u K3S_TOKEN=secret\nExecStart=k3s agent",
            "litek8s agent --server=https://server.invalid:6443 --server=u --K3S_TOKEN --K3S_URL",
        ),
        ("Environment=K3S_CONFIG_FILE=/c\nExecStart=k3s server", "--config=/c"),
        ("Environment=https_proxy=secret\nExecStart=k3s server", "server.env"),
        ("ExecStart=sh -c 'k3s server --docker'", "incomplete"),
    ] {
        let (folder, mut report) = (folder(&[("k3s.service", unit)]), Report::default());
        settings::check(None, Some(&folder.path().join("k3s.service")), echo, &mut report).unwrap();
        has(&report.to_string(), words);
        assert!(!report.to_string().contains("secret"));
    }
}

#[test]
fn own_files_in_the_directory_of_k3s_are_named() {
    let own = ["pod-manifests/a.yaml", "etc/containerd/config.toml.tmpl", "etc/kubelet.conf.d/50-swap.conf"];
    let generated = ["etc/containerd/config.toml", "etc/kubelet.conf.d/00-k3s-defaults.conf"];
    for name in own.into_iter().chain(generated) {
        let mut report = Report::default();
        settings::check_files(folder(&[(name, "")]).path(), &mut report);
        assert_eq!(report.is_clear(), generated.contains(&name), "{name}");
    }
}
