//! The zone and region labels of a PersistentVolume, which older provisioners set in place of a node affinity.

use litek8s_podspec::Labels;

/// Each label, and the one that a node may have instead.
const LABELS: [(&str, &str); 4] = [
    (ZONE, ZONE),
    (REGION, REGION),
    ("failure-domain.beta.kubernetes.io/zone", ZONE),
    ("failure-domain.beta.kubernetes.io/region", REGION),
];
const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";

/// Whether a node is where a volume's labels say; these separate alternatives by `__`. A node without any of the labels
/// is everywhere.
pub(super) fn matches(volume: &Labels, node: &Labels) -> bool {
    let holds = |(key, successor): (&str, &str)| {
        let value = node.get(key).or_else(|| node.get(successor)).map(String::as_str);
        volume.get(key).is_none_or(|allowed| allowed.split("__").any(|one| Some(one) == value))
    };
    LABELS.into_iter().all(holds) || LABELS.iter().all(|(key, _)| !node.contains_key(*key))
}
