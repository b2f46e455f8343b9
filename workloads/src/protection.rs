//! Keeps PersistentVolumeClaims and PersistentVolumes that are deleted while in use, by a finalizer, as the pvc- and
//! pv-protection controllers of kube-controller-manager do. Admission adds the finalizer to new objects.

use std::sync::Arc;

use litek8s_machinery::object::metadata;
use litek8s_store::Object;
use serde_json::Value;

use crate::action::{Action, Decision};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::read;
use crate::related::Relation;

/// The finalizer of a PersistentVolumeClaim.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// The finalizer of a PersistentVolume.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// The finalizer of a VolumeAttributesClass.
pub const ATTRIBUTES_CLASS_PROTECTION: &str = "kubernetes.io/vac-protection";

/// The writes that a claim needs. It is in use while a scheduled pod of its namespace refers to it.
pub(crate) fn of_claim(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    let key = &object.key;
    let used = || facts.index.related(Relation::PodUsesClaim, &key.namespace, &key.name).next().is_some();
    keep(object, Kind::PersistentVolumeClaim, CLAIM_PROTECTION, used)
}

/// The writes that a volume needs. It is in use while it is bound.
pub(crate) fn of_volume(object: &Arc<Object>) -> Decision {
    let bound = || read::value(object).is_some_and(|volume| volume["status"]["phase"] == "Bound");
    keep(object, Kind::PersistentVolume, VOLUME_PROTECTION, bound)
}

/// Adds the finalizer to objects that lack it, and removes it from deleted ones that are no longer in use.
fn keep(object: &Arc<Object>, kind: Kind, finalizer: &str, used: impl Fn() -> bool) -> Decision {
    let held = object.meta.finalizers.iter().any(|known| known == finalizer);
    let terminating = object.meta.is_terminating();
    if held != terminating || (terminating && used()) {
        return Decision::nothing();
    }
    let Some(mut value) = read::value(object) else { return Decision::nothing() };
    let others = object.meta.finalizers.iter().filter(|known| *known != finalizer).cloned();
    let finalizers: Vec<String> = others.chain((!terminating).then(|| finalizer.to_owned())).collect();
    metadata::set(&mut value, "finalizers", (!finalizers.is_empty()).then(|| Value::from(finalizers)));
    vec![Action::update(kind, value)].into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::World;

    fn pod(node: &str, volume: Value) -> Value {
        json!({"spec": {"nodeName": node, "volumes": [volume], "containers": [{"name": "c", "image": "i"}]}})
    }

    fn claim() -> Value {
        json!({"metadata": {"finalizers": [CLAIM_PROTECTION]},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
    }

    #[test]
    fn a_claim_goes_with_the_last_pod_on_a_node_that_uses_it() {
        let by_name = json!({"name": "v", "persistentVolumeClaim": {"claimName": "p-v"}});
        let own = json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}});
        for volume in [by_name, own] {
            let mut world = World::new();
            world.add(Kind::PersistentVolumeClaim, "p-v", claim());
            world.add(Kind::Pod, "p", pod("n", volume));
            world.delete(Kind::PersistentVolumeClaim, "p-v");
            world.settle();
            assert_eq!(world.names(Kind::PersistentVolumeClaim), ["p-v"]);
            world.gone(Kind::Pod, "p");
            world.settle();
            assert!(world.names(Kind::PersistentVolumeClaim).is_empty());
        }
    }

    #[test]
    fn an_ephemeral_claim_does_not_wait_for_a_pod_that_waits_for_it() {
        let mut world = World::new();
        world.add(Kind::PersistentVolumeClaim, "p-v", claim());
        world.add(
            Kind::Pod,
            "p",
            pod("n", json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}})),
        );
        world.delete(Kind::Pod, "p");
        world.delete(Kind::PersistentVolumeClaim, "p-v");
        world.settle();
        assert_eq!(world.names(Kind::PersistentVolumeClaim), ["p-v"]);
        world.edit(Kind::Pod, "p", |pod| {
            pod["metadata"]["finalizers"] = json!(["foregroundDeletion"]);
            pod["metadata"]["deletionGracePeriodSeconds"] = json!(0);
        });
        world.settle();
        assert!(world.names(Kind::PersistentVolumeClaim).is_empty());
    }

    #[test]
    fn a_claim_that_nobody_uses_goes_at_once() {
        let mut world = World::new();
        world.add(Kind::PersistentVolumeClaim, "c", claim());
        // The pod is not scheduled yet, and no kubelet would start it with a claim that is being deleted.
        world.add(Kind::Pod, "p", pod("", json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}})));
        world.delete(Kind::PersistentVolumeClaim, "c");
        world.settle();
        assert!(world.names(Kind::PersistentVolumeClaim).is_empty());
    }

    #[test]
    fn one_from_before_is_protected_too() {
        let mut world = World::new();
        world.add(
            Kind::PersistentVolumeClaim,
            "c",
            json!({"metadata": {"finalizers": ["example.com/other"]}}),
        );
        world.settle();
        let claim = world.get(Kind::PersistentVolumeClaim, "c");
        assert_eq!(claim["metadata"]["finalizers"], json!(["example.com/other", CLAIM_PROTECTION]));
        world.delete(Kind::PersistentVolumeClaim, "c");
        world.settle();
        let claim = world.get(Kind::PersistentVolumeClaim, "c");
        assert_eq!(claim["metadata"]["finalizers"], json!(["example.com/other"]));
    }
}
