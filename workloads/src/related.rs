//! An index of references between objects. It saves searching all objects for the referring ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litek8s_store::{Object, ObjectKey};

use crate::kind::Kind;
use crate::pod::Summary;
use crate::{secret, service};

/// The kind of a reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Relation {
    /// From an EndpointSlice to the Service in its label `kubernetes.io/service-name`.
    SliceOfService,
    /// From a pod to the node it is bound to.
    PodOnNode,
    /// From a pod that has a node to the PersistentVolumeClaims of its volumes.
    PodUsesClaim,
    /// From a token Secret to its ServiceAccount.
    SecretOfAccount,
}

/// The target of a reference: relation, namespace and name.
pub(crate) type Target = (Relation, Arc<str>, Arc<str>);

/// The objects that refer to each target.
#[derive(Debug, Default)]
pub(crate) struct Related(BTreeMap<Target, BTreeSet<ObjectKey>>);

impl Related {
    /// Replaces the references of an object.
    pub(crate) fn update(&mut self, key: &ObjectKey, before: Vec<Target>, after: Vec<Target>) {
        if before == after {
            return;
        }
        for target in before {
            if self.0.get_mut(&target).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
                self.0.remove(&target);
            }
        }
        for target in after {
            self.0.entry(target).or_default().insert(key.clone());
        }
    }

    /// The objects that refer to the one of this name.
    pub(crate) fn to(
        &self,
        relation: Relation,
        namespace: &str,
        name: &str,
    ) -> impl Iterator<Item = &ObjectKey> + use<'_> {
        self.0.get(&(relation, Arc::from(namespace), Arc::from(name))).into_iter().flatten()
    }
}

/// The references of an object that is not a pod.
pub(crate) fn of_object(kind: Kind, object: &Object) -> Vec<Target> {
    let target = if kind == Kind::EndpointSlice {
        object.meta.labels.get(service::NAME_LABEL).map(|name| (Relation::SliceOfService, name.clone()))
    } else if kind == Kind::Secret {
        secret::account_name(object).map(|name| (Relation::SecretOfAccount, name))
    } else {
        None
    };
    target.map(|(relation, name)| (relation, object.key.namespace.clone(), name.into())).into_iter().collect()
}

/// The references of a pod.
pub(crate) fn of_pod(key: &ObjectKey, pod: &Summary) -> Vec<Target> {
    let Some(node) = pod.node() else { return Vec::new() };
    let claims =
        pod.claims.iter().map(|claim| (Relation::PodUsesClaim, key.namespace.clone(), claim.as_str().into()));
    claims.chain([(Relation::PodOnNode, "".into(), node.into())]).collect()
}
