//! The question of a source whether its standby has taken over, and the target's answer. Neither needs a server.

use std::collections::BTreeMap;
use std::io;

use http_body_util::{BodyExt, Limited};
use litek8s_protocol::local_path::inventory::Generation;
use litek8s_protocol::local_path::standby::node::{Assignment, Member, Step};
use serde::{Deserialize, Serialize};

use super::dial;
use crate::host::Host;
use crate::standby_table::{Generations, Group, Standing};
use crate::volumes::local_path::Store;
use crate::volumes::pod_dir::blocking;

const MAX_ANSWER: usize = 1 << 20;

/// What a node knows of a group whose target it is or was.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Answer {
    /// The step for which the copies have got their names, or else that of its assignment for the same volumes. A node
    /// that has neither confirms nothing: it may have had the volumes, and passed them on.
    step: Option<Step>,
    generations: BTreeMap<String, Generation>,
}

impl Answer {
    /// What this node has recorded of `volumes`. Blocks.
    pub(super) fn recorded(store: &Store, node: &str, volumes: Generations) -> Self {
        let newest = |volume: String| store.generation(node, &volume).map(|newest| (volume, newest));
        Self { step: None, generations: volumes.into_keys().filter_map(newest).collect() }
    }

    /// The volumes that have left the source, each with its newest generation.
    pub(super) fn superseded(&self, assignment: &Assignment) -> Vec<(String, Generation)> {
        let newer = |Member { name, generation, .. }: &Member| {
            let newest = self.generations.get(name)?;
            (newest.number > *generation && newest.node != assignment.source)
                .then(|| (name.clone(), newest.clone()))
        };
        assignment.volumes.iter().filter_map(newer).collect()
    }

    fn standing(&self, assignment: &Assignment) -> Standing {
        match self.step {
            _ if !self.superseded(assignment).is_empty() => Standing::Superseded,
            None | Some(Step::Discard) => Standing::Unknown,
            Some(Step::Follow) => Standing::Following,
            Some(Step::HandOver(_)) => Standing::HandingOver,
            Some(Step::FailOver(_)) => Standing::FailingOver,
        }
    }
}

/// The source's side. It records the later generations that it learns of.
pub(super) async fn ask(host: &Host, name: &str, group: &Group) -> anyhow::Result<Standing> {
    let body = Limited::new(dial::ask_standing(host, name, group).await?.into_body(), MAX_ANSWER);
    let body = body.collect().await.map_err(anyhow::Error::from_boxed)?;
    let answer: Answer = serde_json::from_slice(&body.to_bytes())?;
    for (volume, newest) in answer.superseded(&group.assignment) {
        let (store, node) = (host.local_volumes.clone(), host.client.node_name().to_owned());
        if let Err(error) = blocking(move || store.record_generation(&node, &volume, newest)).await {
            tracing::warn!(group = name, %error, retry = true, "failed to record a volume's generation, retrying");
        }
    }
    Ok(answer.standing(&group.assignment))
}

/// The target's side. It fails if the node cannot tell.
pub(super) async fn answer(host: &Host, name: &str, volumes: Generations) -> io::Result<Answer> {
    let (store, node) = (host.local_volumes.clone(), host.client.node_name().to_owned());
    let group = host.standbys.groups.borrow().get(name).cloned();
    let assigned = group
        .filter(|it| it.assignment.target == node && it.generations() == volumes)
        .map(|it| it.assignment.step);
    let copies = super::copies(host, name);
    blocking(move || {
        // In this order, because the names are forgotten only once the generation is recorded.
        let named = copies.named()?;
        let step = assigned.clone().filter(|step| matches!(step, Step::FailOver(_))).or(named).or(assigned);
        Ok(Answer { step, ..Answer::recorded(&store, &node, volumes) })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_generation_on_another_node_supersedes_the_source() {
        let volumes = vec![Member { name: "pvc-1".to_owned(), generation: 2, ..Member::default() }];
        let assignment = Assignment { source: "a".to_owned(), volumes, ..Assignment::default() };
        for (step, newest, expected) in [
            (Step::Follow, "1:b:/data", Standing::Following),
            (Step::Follow, "3:a:/restored", Standing::Following),
            (Step::Follow, "3:b:/data", Standing::Superseded),
            (Step::HandOver("1".to_owned()), "2:a:/data", Standing::HandingOver),
            (Step::FailOver("1".to_owned()), "2:a:/data", Standing::FailingOver),
        ] {
            let generations = [("pvc-1".to_owned(), Generation::parse(newest).unwrap())].into();
            assert_eq!(Answer { step: Some(step), generations }.standing(&assignment), expected, "{newest}");
        }
        assert_eq!(Answer::default().standing(&assignment), Standing::Unknown);
    }
}
