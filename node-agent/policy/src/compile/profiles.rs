//! Keeps the [`Profile`]s of one view for the next, so that only the pods whose policies have changed are compiled again.
//!
//! Nothing has to be invalidated: a profile is used again only if all arguments of [`Profile::compile`] are equal.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use litek8s_crds::policy::{NodeRules, Policy};

use super::classes::Profile;
use super::lane::Lane;
use super::peers::SetKinds;
use crate::view::View;

/// The profiles of one view.
#[derive(Default)]
pub(super) struct Profiles {
    rules: Arc<NodeRules>,
    kinds: SetKinds,
    /// By lane and first pod, each with the indexes of its policies in `rules`.
    compiled: BTreeMap<(Lane, IpAddr), (Vec<usize>, Profile)>,
    /// How many profiles could not be taken from the earlier view.
    #[cfg(test)]
    pub(super) misses: usize,
}

impl Profiles {
    pub(super) fn new(view: &View) -> Self {
        Self { rules: view.rules.clone(), kinds: SetKinds::of(view), ..Self::default() }
    }

    /// Adds the profile of `pod` and the later pods that have the policies at these `indexes`.
    pub(super) fn add(
        &mut self,
        lane: Lane,
        pod: IpAddr,
        indexes: Vec<usize>,
        earlier: &mut Self,
    ) -> &Profile {
        let (key, own) = ((lane, pod), policies(&self.rules, &indexes));
        let profile = match earlier.compiled.remove(&key) {
            Some((old, profile)) if earlier.kinds == self.kinds && policies(&earlier.rules, &old) == own => {
                profile
            }
            Some(_) | None => {
                #[cfg(test)]
                {
                    self.misses += 1;
                }
                Profile::compile(lane, &own, &self.kinds)
            }
        };
        &self.compiled.entry(key).insert_entry((indexes, profile)).into_mut().1
    }
}

fn policies<'a>(rules: &'a NodeRules, indexes: &[usize]) -> Vec<&'a Policy> {
    indexes.iter().filter_map(|index| rules.policies.get(*index)).collect()
}
