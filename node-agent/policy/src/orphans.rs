//! Keeps a pod closed whose Pod was deleted by force. The compiler forgets it at once, but its processes still run. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use litek8s_crds::policy::{LocalPod, NodeRules, Policy, Tier};

use crate::Attachment;
use crate::compile::digest;

/// A pod that the rules no longer list, with a policy that denies it all in the directions that policies governed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unlisted {
    pod: LocalPod,
    closed: Policy,
}

/// The connected pods that have lost their policies, by UID. Each is an orphan if its Pod is gone too.
#[derive(Debug, Default)]
pub(crate) struct FormerSubjects(BTreeMap<String, Unlisted>);

impl FormerSubjects {
    /// Notes the subjects of `before` that `now` does not list.
    pub(crate) fn follow(&mut self, before: &NodeRules, now: &NodeRules) {
        self.0.retain(|uid, _| !now.pods.contains_key(uid));
        for pod in before.pods.values().filter(|pod| !now.pods.contains_key(&pod.uid)) {
            let enforced: Vec<&Policy> =
                before.policies_of(&pod.uid).filter(|policy| !policy.audit).collect();
            let Some(first) = enforced.first() else { continue };
            let closed = Policy {
                source: first.source.clone(),
                tier: Tier::NetworkPolicy,
                priority: 0,
                audit: false,
                subjects: digest([&pod.uid]),
                ingress: enforced.iter().any(|policy| policy.ingress.is_some()).then(Vec::new),
                egress: enforced.iter().any(|policy| policy.egress.is_some()).then(Vec::new),
            };
            self.0.insert(pod.uid.clone(), Unlisted { pod: pod.clone(), closed });
        }
    }

    /// Forgets those that are not connected. Returns whether any is left.
    pub(crate) fn retain(&mut self, attachments: &[Attachment]) -> bool {
        self.0.retain(|uid, _| attachments.iter().any(|pod| pod.uid.as_ref() == Some(uid)));
        !self.0.is_empty()
    }

    /// Those whose Pod does not exist.
    pub(crate) fn orphans(&self, exists: impl Fn(&str) -> bool) -> Vec<Unlisted> {
        self.0.values().filter(|former| !exists(&former.pod.uid)).cloned().collect()
    }
}

/// The rules, and those that close the orphans.
pub(crate) fn with_orphans(mut rules: Arc<NodeRules>, orphans: &[Unlisted]) -> Arc<NodeRules> {
    for Unlisted { pod, closed } in orphans {
        let rules = Arc::make_mut(&mut rules);
        rules.pods.insert(pod.uid.clone(), pod.clone());
        rules.sets.entry(closed.subjects).or_default().pods.insert((pod.uid.clone(), None));
        rules.policies.push(closed.clone());
    }
    rules
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{PODS, attachment, ip, policy, rule, rules};
    use crate::view::{Flow, View};

    #[test]
    fn a_pod_stays_closed_if_it_was_deleted_and_opens_if_its_policy_was() {
        let before =
            rules(vec![policy("web", 2, json!({"egress": [rule("Accept", &[3], &[])]}))], Vec::new());
        let (mut former, attachments) = (FormerSubjects::default(), PODS.map(attachment));
        former.follow(&before, &NodeRules::default());
        assert!(former.retain(&attachments));
        let verdicts = |exists: bool| {
            let view = View::new(with_orphans(Arc::default(), &former.orphans(|_| exists)), &attachments);
            let allows =
                |client, server| view.allows(Flow { client: ip(client), server: ip(server), port: None });
            (allows("10.42.0.2", "198.51.100.7"), allows("198.51.100.7", "10.42.0.2"))
        };
        assert_eq!(verdicts(true), (true, true));
        assert_eq!(verdicts(false), (false, true));
        assert!(!former.retain(&attachments[1..]));
    }
}
