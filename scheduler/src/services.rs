//! Finds the Services that select a pod, without examining the others of its namespace.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use litek8s_podspec::{Labels, matches_labels};

use crate::Key;

/// The selectors of all Services. Each is filed under one of its labels, which has the fewest others at that time.
#[derive(Debug, Default)]
pub(crate) struct Services {
    selectors: BTreeMap<Key, (LabelSelector, String)>,
    /// By `namespace/key=value`. Sets are never empty.
    by_label: BTreeMap<String, BTreeSet<Key>>,
}

fn buckets<'a>(namespace: &'a str, labels: &'a Labels) -> impl Iterator<Item = String> + use<'a> {
    labels.iter().map(move |(key, value)| [namespace, "/", key.as_str(), "=", value.as_str()].concat())
}

impl Services {
    /// Replaces the selector of a Service. One without labels selects nothing.
    pub(crate) fn set(&mut self, key: &Key, selector: Option<&LabelSelector>) {
        if let Some((_, bucket)) = self.selectors.remove(key)
            && self.by_label.get_mut(&bucket).is_some_and(|keys| keys.remove(key) && keys.is_empty())
        {
            self.by_label.remove(&bucket);
        }
        let Some(selector) = selector else { return };
        let candidates = selector.match_labels.iter().flat_map(|labels| buckets(&key.namespace, labels));
        let rarest = candidates.min_by_key(|bucket| self.by_label.get(bucket).map_or(0, BTreeSet::len));
        if let Some(bucket) = rarest {
            self.by_label.entry(bucket.clone()).or_default().insert(key.clone());
            self.selectors.insert(key.clone(), (selector.clone(), bucket));
        }
    }

    /// The selectors in `namespace` that match `labels`.
    pub(crate) fn selecting(&self, namespace: &str, labels: &Labels) -> Vec<&LabelSelector> {
        let keys = buckets(namespace, labels).filter_map(|bucket| self.by_label.get(&bucket)).flatten();
        let selectors = keys.filter_map(|key| self.selectors.get(key)).map(|(selector, _)| selector);
        selectors.filter(|selector| matches_labels(selector, labels)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn selector(pairs: &[(&str, &str)]) -> LabelSelector {
        LabelSelector { match_labels: Some(labels(pairs)), match_expressions: None }
    }

    #[test]
    fn a_pod_has_the_present_selectors_of_its_namespace_that_match() {
        let (shop, web) = (("part-of", "shop"), ("role", "web"));
        let mut services = Services::default();
        services.set(&Key::new("a", "all"), Some(&selector(&[shop])));
        services.set(&Key::new("a", "web"), Some(&selector(&[shop, web])));
        services.set(&Key::new("a", "db"), Some(&selector(&[shop, ("role", "db")])));
        services.set(&Key::new("a", "manual"), Some(&selector(&[])));
        services.set(&Key::new("b", "web"), Some(&selector(&[web])));
        let pod = labels(&[shop, web]);
        assert_eq!(services.selecting("a", &pod), [&selector(&[shop]), &selector(&[shop, web])]);
        assert!(services.selecting("a", &labels(&[web])).is_empty());

        services.set(&Key::new("a", "all"), None);
        services.set(&Key::new("a", "web"), Some(&selector(&[web])));
        assert_eq!(services.selecting("a", &pod), [&selector(&[web])]);
        assert_eq!(services.by_label.len(), 3);
    }
}
