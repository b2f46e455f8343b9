//! The default ClusterRoles of every cluster and their bindings, in one table. A new role is a new row.

use serde_json::{Map, Value, json};

use super::{Merge, Wanted};

const READ: &str = "get list watch";
const WRITE: &str = "create delete deletecollection patch update";
const ALL: &str = "create delete deletecollection get list patch update watch";
/// These verbs also come from the node authorizer. The role has them so that administrators can see them.
const NODE_WRITE: &str = "create patch update";

/// One rule: verbs, API groups (`core` for the core group) and resources, or verbs and non-resource paths. Words are
/// separated by spaces.
enum Rule {
    On(&'static str, &'static str, &'static str),
    /// Like `On`, for the object of one name.
    Named(&'static str, &'static str, &'static str, &'static str),
    At(&'static str, &'static str),
}
use Rule::{At, Named, On};

/// A ClusterRole: its name, its aggregation label, the label that it aggregates, its rules, and the groups or users
/// that it is bound to.
struct Role {
    name: &'static str,
    label: Option<&'static str>,
    gathers: Option<&'static str>,
    rules: &'static [Rule],
    groups: &'static [&'static str],
    users: &'static [&'static str],
}

const PLAIN: Role = Role { name: "", label: None, gathers: None, rules: &[], groups: &[], users: &[] };
const WORKLOADS: &str =
    "daemonsets deployments deployments/scale replicasets replicasets/scale statefulsets statefulsets/scale";
const WORKLOADS_READ: &str = "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status replicasets replicasets/scale replicasets/status statefulsets statefulsets/scale statefulsets/status";
const PUBLIC: &str = "/healthz /livez /readyz /version /version/";
const DISCOVERY: &str =
    "/api /api/* /apis /apis/* /healthz /livez /openapi /openapi/* /readyz /version /version/";
const KEYS: &str =
    "/.well-known/openid-configuration /.well-known/openid-configuration/ /openid/v1/jwks /openid/v1/jwks/";
const MONITORED: &str = "/healthz /healthz/* /livez /livez/* /metrics /metrics/slis /readyz /readyz/*";

/// The subresources by which a kubelet authorizes requests to its own API.
const KUBELET_API: &str =
    "nodes/configz nodes/healthz nodes/log nodes/metrics nodes/pods nodes/proxy nodes/stats";

const ROLES: &[Role] = &[
    Role {
        name: "cluster-admin",
        rules: &[On("*", "*", "*"), At("*", "*")],
        groups: &["system:masters"],
        ..PLAIN
    },
    Role { name: "admin", gathers: Some("aggregate-to-admin"), ..PLAIN },
    Role { name: "edit", label: Some("aggregate-to-admin"), gathers: Some("aggregate-to-edit"), ..PLAIN },
    Role { name: "view", label: Some("aggregate-to-edit"), gathers: Some("aggregate-to-view"), ..PLAIN },
    Role {
        name: "system:aggregate-to-admin",
        label: Some("aggregate-to-admin"),
        rules: &[
            On("create", "authorization.k8s.io", "localsubjectaccessreviews"),
            On(ALL, "rbac.authorization.k8s.io", "rolebindings roles"),
        ],
        ..PLAIN
    },
    Role {
        name: "system:aggregate-to-edit",
        label: Some("aggregate-to-edit"),
        rules: &[
            On(READ, "core", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy"),
            On("impersonate", "core", "serviceaccounts"),
            On(WRITE, "core", "pods pods/attach pods/exec pods/portforward pods/proxy"),
            On("create", "core", "pods/eviction serviceaccounts/token"),
            On(
                WRITE,
                "core",
                "configmaps events persistentvolumeclaims replicationcontrollers replicationcontrollers/scale secrets serviceaccounts services services/proxy",
            ),
            On(WRITE, "apps", WORKLOADS),
            On(WRITE, "autoscaling", "horizontalpodautoscalers"),
            On(WRITE, "batch", "cronjobs jobs"),
            On(WRITE, "policy", "poddisruptionbudgets"),
            On(WRITE, "networking.k8s.io", "ingresses networkpolicies"),
            On(ALL, "coordination.k8s.io", "leases"),
        ],
        ..PLAIN
    },
    Role {
        name: "system:aggregate-to-view",
        label: Some("aggregate-to-view"),
        rules: &[
            On(
                READ,
                "core",
                "configmaps endpoints persistentvolumeclaims persistentvolumeclaims/status pods replicationcontrollers replicationcontrollers/scale serviceaccounts services services/status",
            ),
            On(
                READ,
                "core",
                "bindings events limitranges namespaces namespaces/status pods/log pods/status replicationcontrollers/status resourcequotas resourcequotas/status",
            ),
            On(READ, "discovery.k8s.io", "endpointslices"),
            On(READ, "apps", WORKLOADS_READ),
            On(READ, "autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status"),
            On(READ, "batch", "cronjobs cronjobs/status jobs jobs/status"),
            On(READ, "policy", "poddisruptionbudgets poddisruptionbudgets/status"),
            On(READ, "networking.k8s.io", "ingresses ingresses/status networkpolicies"),
            On(READ, "netwrangler.dev", "vipaddresses vipaddresses/status"),
            On("get list", "metrics.k8s.io", "nodes pods"),
        ],
        ..PLAIN
    },
    Role {
        name: "system:discovery",
        rules: &[At("get", DISCOVERY)],
        groups: &["system:authenticated"],
        ..PLAIN
    },
    Role {
        name: "system:public-info-viewer",
        rules: &[At("get", PUBLIC)],
        groups: &["system:authenticated", "system:unauthenticated"],
        ..PLAIN
    },
    Role {
        name: "system:basic-user",
        rules: &[
            On("create", "authorization.k8s.io", "selfsubjectaccessreviews selfsubjectrulesreviews"),
            On("create", "authentication.k8s.io", "selfsubjectreviews"),
        ],
        groups: &["system:authenticated"],
        ..PLAIN
    },
    Role {
        name: "system:service-account-issuer-discovery",
        rules: &[At("get", KEYS)],
        groups: &["system:serviceaccounts"],
        ..PLAIN
    },
    Role {
        name: "system:monitoring",
        rules: &[At("get", MONITORED), On("get", "core", "nodes/metrics")],
        groups: &["system:monitoring"],
        ..PLAIN
    },
    Role {
        name: "system:auth-delegator",
        rules: &[
            On("create", "authentication.k8s.io", "tokenreviews"),
            On("create", "authorization.k8s.io", "subjectaccessreviews"),
        ],
        ..PLAIN
    },
    Role {
        name: "system:node",
        rules: &[
            On(READ, "core", "nodes"),
            On(NODE_WRITE, "core", "nodes nodes/status events"),
            On("create delete get patch update", "coordination.k8s.io", "leases"),
            On(READ, "netwrangler.dev", "*"),
            On("patch update", "netwrangler.dev", "vipaddresses/status"),
            On("create", "authentication.k8s.io", "tokenreviews"),
            On("create", "authorization.k8s.io", "localsubjectaccessreviews subjectaccessreviews"),
            On(READ, "core", "configmaps pods secrets services"),
            On("create delete", "core", "pods"),
            On("patch update", "core", "pods/status"),
            On("create", "core", "pods/eviction serviceaccounts/token"),
            On("get", "core", "endpoints persistentvolumeclaims persistentvolumes serviceaccounts"),
            On("get patch update", "core", "persistentvolumeclaims/status"),
            On("create get list watch", "certificates.k8s.io", "certificatesigningrequests"),
            On(READ, "node.k8s.io", "runtimeclasses"),
            On(READ, "storage.k8s.io", "csidrivers"),
            On("create delete get patch update", "storage.k8s.io", "csinodes"),
            On("get", "storage.k8s.io", "volumeattachments"),
            On("get", "resource.k8s.io", "resourceclaims"),
            On("deletecollection", "resource.k8s.io", "resourceslices"),
        ],
        ..PLAIN
    },
    Role {
        name: "system:kubelet-api-admin",
        rules: &[On("get list proxy watch", "core", "nodes"), On("*", "core", KUBELET_API)],
        users: &[crate::streams::KUBELET_CLIENT],
        ..PLAIN
    },
    Role {
        name: "system:node-proxier",
        rules: &[
            On("list watch", "core", "endpoints services"),
            On(READ, "core", "nodes"),
            On(NODE_WRITE, "core events.k8s.io", "events"),
            On("list watch", "discovery.k8s.io", "endpointslices"),
            On("list watch", "networking.k8s.io", "servicecidrs"),
        ],
        users: &["system:kube-proxy"],
        ..PLAIN
    },
    Role {
        name: "system:kube-scheduler",
        rules: &[
            On(NODE_WRITE, "core events.k8s.io", "events"),
            On("create", "coordination.k8s.io", "leases"),
            Named("get list update watch", "coordination.k8s.io", "leases", "kube-scheduler"),
            On(
                READ,
                "core",
                "namespaces nodes persistentvolumeclaims persistentvolumes replicationcontrollers services",
            ),
            On("delete get list watch", "core", "pods"),
            On("create", "core", "bindings pods/binding"),
            On("patch update", "core", "pods/status"),
            On("update", "core", "pods/finalizers"),
            On(READ, "apps extensions", "replicasets"),
            On(READ, "apps", "statefulsets"),
            On(READ, "policy", "poddisruptionbudgets"),
            On("create", "authentication.k8s.io", "tokenreviews"),
            On("create", "authorization.k8s.io", "subjectaccessreviews"),
            On(READ, "storage.k8s.io", "csidrivers csinodes csistoragecapacities volumeattachments"),
            On(READ, "resource.k8s.io", "deviceclasses devicetaintrules resourceslices"),
            On("create delete get list patch update watch", "resource.k8s.io", "resourceclaims"),
            On("get list patch update watch", "resource.k8s.io", "resourceclaims/status"),
        ],
        users: &["system:kube-scheduler"],
        ..PLAIN
    },
    Role {
        name: "system:volume-scheduler",
        rules: &[
            On("get list patch update watch", "core", "persistentvolumeclaims persistentvolumes"),
            On(READ, "storage.k8s.io", "storageclasses"),
        ],
        users: &["system:kube-scheduler"],
        ..PLAIN
    },
    Role {
        name: "system:persistent-volume-provisioner",
        rules: &[
            On("create delete get list watch", "core", "persistentvolumes"),
            On("get list update watch", "core", "persistentvolumeclaims"),
            On(READ, "storage.k8s.io", "storageclasses"),
            On("watch", "core", "events"),
            On(NODE_WRITE, "core events.k8s.io", "events"),
        ],
        ..PLAIN
    },
    Role {
        name: "system:node-bootstrapper",
        rules: &[On("create get list watch", "certificates.k8s.io", "certificatesigningrequests")],
        groups: &["system:bootstrappers", "system:nodes"],
        ..PLAIN
    },
    Role {
        name: "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        rules: &[On("create", "certificates.k8s.io", "certificatesigningrequests/nodeclient")],
        groups: &["system:bootstrappers"],
        ..PLAIN
    },
    Role {
        name: "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        rules: &[On("create", "certificates.k8s.io", "certificatesigningrequests/selfnodeclient")],
        groups: &["system:nodes"],
        ..PLAIN
    },
    Role {
        name: "system:litek8s:servers",
        rules: &[At("*", "/v1-litek8s/relay/*")],
        groups: &[litek8s_cluster::tls::SERVERS],
        ..PLAIN
    },
    Role { name: "system:litek8s:query", rules: &[At("get post", "/prometheus/*")], ..PLAIN },
    Role {
        name: "system:litek8s:witnesses",
        rules: &[At("post", "/v1-litek8s/servers"), At("put", "/v1-litek8s/servers/*")],
        groups: &[litek8s_cluster::tls::WITNESSES],
        ..PLAIN
    },
    Role {
        name: "system:litek8s:joining-server",
        rules: &[At("*", "/v1-litek8s/servers /v1-litek8s/servers/*")],
        users: &[litek8s_cluster::protocol::SERVER_JOINER],
        ..PLAIN
    },
    Role {
        name: "system:litek8s:aggregate-to-view",
        label: Some("aggregate-to-view"),
        rules: &[On(READ, "litek8s.dev", "networkpolicystatuses")],
        ..PLAIN
    },
    Role {
        name: "system:litek8s:controllers",
        rules: &[
            On(ALL, "netwrangler.dev", "*"),
            On(READ, "core", "configmaps endpoints namespaces nodes pods services"),
            On("patch update", "core", "nodes nodes/status services services/finalizers services/status"),
            On(NODE_WRITE, "core events.k8s.io", "events"),
            On(READ, "discovery.k8s.io", "endpointslices"),
            On(READ, "networking.k8s.io", "ingresses networkpolicies servicecidrs"),
            On(READ, "policy.networking.k8s.io", "clusternetworkpolicies"),
            On("patch", "policy.networking.k8s.io", "clusternetworkpolicies/status"),
            On(ALL, "litek8s.dev", "networkpolicystatuses nodepolicies"),
            On(READ, "litek8s.dev", "meshpeers"),
            On("patch", "litek8s.dev", "meshpeers/status"),
            On("create get list patch update watch", "apiextensions.k8s.io", "customresourcedefinitions"),
            On("create get list patch update watch", "coordination.k8s.io", "leases"),
        ],
        users: &[crate::authentication::CONTROLLERS],
        ..PLAIN
    },
    Role {
        name: "system:litek8s:notifier",
        rules: &[
            // The checks of `litek8s doctor` include the custom resources of any API group.
            On("list", "*", "*"),
            On("get", "core", "configmaps pods/log secrets"),
            On("get", "apiextensions.k8s.io", "customresourcedefinitions"),
            At(
                "get",
                "/prometheus/api/v1/query /v1-litek8s/servers/:certificates /v1-litek8s/servers/:members",
            ),
            On(READ, "litek8s.dev", "notifications"),
            On("patch", "litek8s.dev", "notifications/status"),
        ],
        users: &[crate::authentication::NOTIFIER],
        ..PLAIN
    },
];

/// All roles, and a binding of the same name for each role with subjects.
pub(super) fn all() -> Vec<Wanted> {
    ROLES.iter().flat_map(|role| std::iter::once(cluster_role(role)).chain(binding(role))).collect()
}

fn cluster_role(role: &Role) -> Wanted {
    let mut metadata = metadata(role.name);
    if let Some(label) = role.label {
        metadata["labels"][format!("rbac.authorization.k8s.io/{label}")] = json!("true");
    }
    let mut object = json!({"metadata": metadata});
    let merge = match role.gathers {
        Some(label) => {
            let selector = json!({"matchLabels": {(format!("rbac.authorization.k8s.io/{label}")): "true"}});
            object["aggregationRule"] = json!({"clusterRoleSelectors": [selector]});
            object["rules"] = json!([]);
            Merge::Keep
        }
        None => {
            object["rules"] = role.rules.iter().map(rule).collect();
            Merge::AddTo("rules")
        }
    };
    Wanted { group: "rbac.authorization.k8s.io", version: "v1", plural: "clusterroles", object, merge }
}

fn binding(role: &Role) -> Option<Wanted> {
    let subject = |kind: &'static str| move |name: &&str| json!({"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name});
    let subjects: Vec<Value> =
        role.groups.iter().map(subject("Group")).chain(role.users.iter().map(subject("User"))).collect();
    if subjects.is_empty() {
        return None;
    }
    let object = json!({
        "metadata": metadata(role.name),
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role.name},
        "subjects": subjects,
    });
    let merge = Merge::AddTo("subjects");
    Some(Wanted {
        group: "rbac.authorization.k8s.io",
        version: "v1",
        plural: "clusterrolebindings",
        object,
        merge,
    })
}

fn metadata(name: &str) -> Value {
    json!({
        "name": name,
        "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
        "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"},
    })
}

fn rule(rule: &Rule) -> Value {
    let words = |text: &'static str| -> Vec<&'static str> {
        text.split(' ').map(|word| if word == "core" { "" } else { word }).collect()
    };
    let mut out = Map::new();
    match rule {
        On(verbs, groups, resources) => {
            out.insert("apiGroups".to_owned(), json!(words(groups)));
            out.insert("resources".to_owned(), json!(words(resources)));
            out.insert("verbs".to_owned(), json!(words(verbs)));
        }
        Named(verbs, groups, resources, name) => {
            let mut named = self::rule(&On(verbs, groups, resources));
            named["resourceNames"] = json!([name]);
            return named;
        }
        At(verbs, paths) => {
            out.insert("nonResourceURLs".to_owned(), json!(words(paths)));
            out.insert("verbs".to_owned(), json!(words(verbs)));
        }
    }
    Value::Object(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_rules_whole() {
        let all = all();
        let mut names: Vec<(&str, String)> =
            all.iter().map(|w| (w.plural, w.object["metadata"]["name"].to_string())).collect();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), all.len());
        let core = rule(&On("get", "core apps", "pods"));
        assert_eq!(core, json!({"apiGroups": ["", "apps"], "resources": ["pods"], "verbs": ["get"]}));
    }
}
