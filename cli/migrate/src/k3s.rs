//! What no server or kubelet can tell: which objects are parts of k3s, and which count on one. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use litek8s_manifests::Object;
use serde::Deserialize;
use serde_json::Value;

use crate::node::quoted;
use crate::report::{Judgement, Verdict, excerpt};
use crate::{corefile, counterparts, labels, load_balancers, longhorn, network};

/// The files in k3s' manifests folder whose work is built in.
const PACKAGED: &str = "ccm coredns local-storage rolebindings runtimes aggregated-metrics-reader auth-delegator auth-reader \
                        metrics-apiservice metrics-server-deployment metrics-server-service resource-reader";
/// The labels and annotations of objects that a server, ServiceLB or the Helm controller has made.
const MARKS: [&str; 5] = [
    "kubernetes.io/bootstrapping",
    "kube-aggregator.kubernetes.io/automanaged",
    "apf.kubernetes.io/autoupdate-spec",
    "svccontroller.k3s.cattle.io/svcname",
    "helmcharts.helm.cattle.io/chart",
];
/// Parts of the paths by which pods reach or configure a container runtime.
const RUNTIMES: [(&str, &str); 6] = [
    ("containerd.sock", "containerd"),
    ("run/k3s/containerd", "containerd"),
    ("run/containerd", "containerd"),
    ("/etc/cri/conf.d", "containerd"),
    ("run/crio", "CRI-O"),
    ("cri-dockerd.sock", "CRI socket"),
];
pub(crate) const NEEDS_TRAEFIK: &str = "it needs Traefik, which is not bundled: install its chart";
const TRAEFIK: &str = "Traefik is not bundled. Install it, with the valuesContent of your HelmChartConfig as --values:\n\
                       helm upgrade --install traefik traefik --repo https://traefik.github.io/charts --namespace kube-system";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HelmChart {
    chart: Option<String>,
    repo: Option<String>,
    version: Option<Value>,
    target_namespace: Option<String>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

/// Whether k3s or Kubernetes has made the object, so that nobody has to take it along.
pub(crate) fn is_packaged(object: &Object) -> bool {
    let metadata = ObjectMeta::deserialize(&object.content["metadata"]).unwrap_or_default();
    let value = |key: &str| metadata.labels.iter().chain(&metadata.annotations).find_map(|all| all.get(key));
    let is_built_in = match object.kind.kind.as_str() {
        "CustomResourceDefinition" => {
            object.name.ends_with(".k3s.cattle.io") || object.name.ends_with(".helm.cattle.io")
        }
        "ConfigMap" => object.name == "kube-root-ca.crt",
        "ServiceAccount" => object.name == "default",
        _ => object.kind.group == "k3s.cattle.io",
    };
    is_built_in
        || MARKS.iter().any(|mark| value(mark).is_some())
        || value("objectset.rio.cattle.io/owner-name")
            .is_some_and(|file| PACKAGED.split(' ').any(|name| name == file))
}

/// What takes the place of an object that nothing here would act on.
pub(crate) fn replacement(object: &Object) -> Option<Judgement> {
    let spec = &object.content["spec"];
    if let Some(judgement) = network::of_object(object) {
        return Some(judgement);
    }
    let advice = match (object.kind.group.as_str(), object.kind.kind.as_str()) {
        ("helm.cattle.io", _)
            if object.name.starts_with("traefik")
                && spec["chart"].as_str().is_none_or(|url| url.contains("%{KUBERNETES_API}%")) =>
        {
            TRAEFIK.to_owned()
        }
        ("helm.cattle.io", "HelmChart") => {
            helm_command(object, HelmChart::deserialize(spec).unwrap_or_default())
        }
        ("helm.cattle.io", _) => {
            "there is no Helm controller: pass its valuesContent to Helm as the last --values file".to_owned()
        }
        ("upgrade.cattle.io", "Plan")
            if spec["upgrade"]["image"].as_str().is_some_and(|image| image.contains("k3s-upgrade")) =>
        {
            "it upgrades k3s: leave it out, and upgrade with `litek8s install`".to_owned()
        }
        ("metallb.io", kind) => {
            let (verdict, advice) = load_balancers::of_metallb(kind, spec)?;
            return Some((verdict, counterparts::with_objects(&advice, &counterparts::of(object))));
        }
        _ => return None,
    };
    Some((Verdict::Edit, advice))
}

/// Values are only named, since they often hold passwords.
fn helm_command(object: &Object, mut spec: HelmChart) -> String {
    let namespace = spec.target_namespace.as_deref().or(object.namespace()).unwrap_or("default");
    let version = spec.version.as_ref().map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned));
    let chart = spec.chart.as_deref().unwrap_or("CHART");
    let mut words = vec![object.name.as_str(), chart, "--namespace", namespace, "--create-namespace"];
    words.extend(spec.repo.iter().flat_map(|repo| ["--repo", repo.as_str()]));
    words.extend(version.iter().flat_map(|version| ["--version", version.as_str()]));
    let arguments = words.into_iter().map(quoted).collect::<Vec<_>>().join(" ");
    spec.others.retain(|field, _| {
        ["values", "set", "auth", "repoCA", "chartContent"].iter().any(|it| field.starts_with(it))
    });
    let fields = spec.others.into_keys().collect::<Vec<_>>().join(", ");
    let with = if fields.is_empty() { fields } else { format!(", adding its {fields}") };
    format!("there is no Helm controller. Run this{with}:\nhelm upgrade --install {arguments}")
}

/// Whether the object is the IngressClass that Traefik's chart creates.
pub(crate) fn is_traefik(object: &Object) -> bool {
    object.kind.kind == "IngressClass"
        && object.content["spec"]["controller"] == "traefik.io/ingress-controller"
}

/// What an object expects of k3s.
pub(crate) fn dependencies(object: &Object, pod: Option<&Pod>) -> Vec<Judgement> {
    let mut found = pod.and_then(|pod| pod.spec.as_ref()).map(of_pod).unwrap_or_default();
    let annotated = &object.content["metadata"]["annotations"]["kubernetes.io/ingress.class"];
    let class = object.content["spec"].get("ingressClassName").unwrap_or(annotated);
    if matches!(object.kind.group.as_str(), "traefik.io" | "traefik.containo.us")
        || (object.kind.kind == "Ingress" && (class.is_null() || class == "traefik"))
    {
        found.push((Verdict::Note, NEEDS_TRAEFIK.to_owned()));
    }
    match object.kind.kind.as_str() {
        "Service" => found.extend(load_balancers::of_service(&object.content)),
        "ConfigMap" if object.name == "coredns" && object.namespace() == Some("kube-system") => {
            found.push(corefile::judge(&object.content))
        }
        "HorizontalPodAutoscaler" => found.extend(of_autoscaler(&object.content)),
        _ => {}
    }
    found
}

fn of_autoscaler(autoscaler: &Value) -> Option<Judgement> {
    let mut types =
        autoscaler["spec"]["metrics"].as_array()?.iter().filter_map(|metric| metric["type"].as_str());
    let other = types.find(|it| !matches!(*it, "Resource" | "ContainerResource"))?;
    Some((Verdict::Blocked, format!("metrics of the type {other} are not supported: scale by cpu or memory")))
}

fn of_pod(spec: &PodSpec) -> Vec<Judgement> {
    let paths: Vec<&str> =
        spec.volumes.iter().flatten().filter_map(|it| Some(it.host_path.as_ref()?.path.as_str())).collect();
    if network::is_installer(spec) {
        return vec![network::of_installer(spec)];
    }
    let mut found: Vec<Judgement> = spec.containers.iter().filter_map(load_balancers::of_container).collect();
    found.extend(spec.containers.iter().filter_map(longhorn::of_container));
    for path in paths.into_iter().map(excerpt) {
        if let Some((_, runtime)) = RUNTIMES.iter().find(|(part, _)| path.contains(part)) {
            found.push((Verdict::Blocked, format!("it mounts {path}, and nodes have no {runtime}")));
        } else if path.contains("/rancher/k3s") {
            found.push((
                Verdict::Edit,
                format!("it mounts {path}, which k3s' uninstall script deletes: use another path"),
            ));
        }
    }
    found.extend(labels::of_pod(spec));
    found.extend(spec.runtime_class_name.iter().map(|class| {
        (Verdict::Note, format!("its node needs the container runtime of the RuntimeClass {class}"))
    }));
    found
}
