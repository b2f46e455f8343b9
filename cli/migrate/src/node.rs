//! Asks the code of the kubelet and of DNS about an object that the server has accepted, and says how a volume's data moves.

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, PodTemplateSpec};
use kube::ResourceExt;
use litek8s_codec::decode_value;
use litek8s_protocol::local_path;
use serde_json::Value;

use crate::report::{Judgement, Verdict};

/// k3s' uninstall script deletes it.
const K3S_STORAGE: &str = "/var/lib/rancher/k3s/storage";
/// Where docs/install/migration.md moves it to.
const KEPT_STORAGE: &str = "/var/lib/k3s-volumes";

/// The pod that an object is, or makes.
pub(crate) fn pod_of(object: &Value) -> Option<Pod> {
    let template = match (object["apiVersion"].as_str()?, object["kind"].as_str()?) {
        ("v1", "Pod") => object,
        ("batch/v1", "CronJob") => object.pointer("/spec/jobTemplate/spec/template")?,
        ("v1" | "apps/v1" | "batch/v1", _) => object.pointer("/spec/template")?,
        _ => return None,
    };
    let PodTemplateSpec { metadata, spec } = decode_value::<PodTemplateSpec>(template).ok()?;
    Some(Pod { metadata: metadata.unwrap_or_default(), spec, status: None })
}

pub(crate) fn judge(object: &Value) -> Vec<Judgement> {
    let judgement = match object["kind"].as_str() {
        Some("PersistentVolume") => decode_value::<PersistentVolume>(object).ok().and_then(|it| volume(&it)),
        Some("PersistentVolumeClaim") => {
            decode_value::<PersistentVolumeClaim>(object).ok().and_then(|it| claim(&it))
        }
        Some("RuntimeClass") => {
            let refusal =
                object["handler"].as_str().and_then(|it| litek8s_runtime::handler_program(it).err());
            refusal.map(|why| (Verdict::Blocked, why.to_string()))
        }
        Some("ConfigMap") => decode_value::<ConfigMap>(object).ok().and_then(|it| config_map(&it)),
        _ => pod_of(object).and_then(|it| pod(&it)),
    };
    Vec::from_iter(judgement)
}

fn pod(pod: &Pod) -> Option<Judgement> {
    Some(match litek8s_kubelet::config::unsupported(pod)? {
        ("SysctlForbidden", why) => {
            (Verdict::Note, format!("its node needs --allowed-unsafe-sysctls: {why}"))
        }
        ("AppArmor", why) => (Verdict::Note, format!("a node like this machine would reject it: {why}")),
        (_, why) => (Verdict::Blocked, why),
    })
}

fn config_map(map: &ConfigMap) -> Option<Judgement> {
    let data = map.data.as_ref().filter(|_| map.name_any() == "coredns-custom")?;
    let skipped = litek8s_dns::check_coredns_custom(data)?;
    Some((
        Verdict::Edit,
        format!(
            "{skipped}. Use `forward`, `hosts` and `rewrite name`, or a DNS server of your own (docs/networking/services.md)"
        ),
    ))
}

fn claim(claim: &PersistentVolumeClaim) -> Option<Judgement> {
    let provisioner = claim.annotations().get("volume.kubernetes.io/storage-provisioner")?;
    let advice = "the imported volume gets a different name: in the exported manifest of this PVC, remove \
     spec.volumeName and the annotations pv.kubernetes.io/*";
    let is_bound = claim.spec.as_ref()?.volume_name.is_some();
    (is_bound && provisioner == local_path::PROVISIONER).then(|| (Verdict::Note, advice.to_owned()))
}

fn volume(volume: &PersistentVolume) -> Option<Judgement> {
    if let Some(why) = litek8s_kubelet::volumes::unsupported(volume) {
        return Some((Verdict::Blocked, format!("{why}: use a CSI driver")));
    }
    let spec = volume.spec.as_ref()?;
    let path = spec.local.as_ref().map(|it| &it.path).or(spec.host_path.as_ref().map(|it| &it.path));
    let Some(provisioner) = volume.annotations().get("pv.kubernetes.io/provisioned-by") else {
        // One that a person wrote is applied again as it is.
        let path = path.filter(|path| path.contains("/rancher/k3s"))?;
        return Some((
            Verdict::Edit,
            format!("k3s' uninstall script deletes {path}: move it first, and use the new path"),
        ));
    };
    let claim = spec
        .claim_ref
        .as_ref()
        .and_then(|it| Some(format!("{}/{}", it.namespace.as_ref()?, it.name.as_ref()?)));
    let claim = claim.unwrap_or_else(|| "NAMESPACE/NAME".to_owned());
    let Some(path) = path.filter(|_| provisioner == local_path::PROVISIONER) else {
        let advice = format!(
            "{provisioner} has the data of {claim}: use its backup, or apply this volume again with the policy Retain \
             and without spec.claimRef.uid"
        );
        return Some((Verdict::Data, advice));
    };
    let terms = spec.node_affinity.iter().flat_map(|it| &it.required).flat_map(|it| &it.node_selector_terms);
    let mut requirements =
        terms.flat_map(|term| term.match_expressions.iter().chain(&term.match_fields)).flatten();
    let node = requirements.find_map(|it| it.values.as_ref()?.first()).map_or("NODE", String::as_str);
    let import = |path: &str| format!("litek8s volume import {} --node {node} --claim {claim}", quoted(path));
    let advice = match path.strip_prefix(K3S_STORAGE) {
        Some(rest) => format!(
            "before k3s is uninstalled on {node}, move {K3S_STORAGE} to {KEPT_STORAGE}; after the \
             migration, run:\n{}",
            import(&format!("{KEPT_STORAGE}{rest}"))
        ),
        None => format!(
            "if it is in k3s' data-dir, move it out before k3s is uninstalled; after the migration, \
             run:\n{}",
            import(path)
        ),
    };
    Some((Verdict::Data, advice))
}

/// One word for a shell.
pub(crate) fn quoted(word: &str) -> String {
    // Only a NUL byte cannot be quoted, and `printable` leaves none.
    shlex::try_quote(&litek8s_command::output::printable(word)).unwrap_or_default().into_owned()
}
