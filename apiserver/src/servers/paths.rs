//! How the members reach each other, as they report it now, and whose loss would therefore end the quorum.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use litek8s_cluster::peers::Path;
use litek8s_cluster::quorum::{self, Edge};
use litek8s_raft::Peer;
use serde::Serialize;

use super::mesh::MeshNode;
use crate::api::Api;

/// All by the names of members.
#[derive(Default)]
pub(super) struct Survey {
    /// `direct`, `mesh`, `mesh via NODE` or `via MEMBER`, for each pair that is connected.
    pub(super) paths: BTreeMap<String, BTreeMap<String, String>>,
    pub(super) critical: BTreeSet<String>,
    /// Present if a member is critical although there are enough voters, and all are up.
    pub(super) warning: Option<Warning>,
}

#[derive(Serialize)]
pub(super) struct Warning {
    message: String,
    fix: &'static str,
}

impl Survey {
    pub(super) async fn observe(api: &Api, members: &[Peer], live: &BTreeSet<String>) -> Self {
        let live: BTreeMap<u64, &String> = members
            .iter()
            .filter(|member| live.contains(&member.name))
            .map(|member| (member.id, &member.name))
            .collect();
        let ids: BTreeSet<u64> = live.keys().copied().collect();
        let links = links(api, &ids).await;
        let (view, voters) = (api.replica.view(), api.replica.voters());
        let (mut survey, mut edges, mut is_relayed) = (Self::default(), Vec::<Edge>::new(), false);
        for ((a, b), path) in links {
            let Some((&one, &other)) = live.get(&a).zip(live.get(&b)) else { continue };
            let mesh_relay = (path == Path::Mesh).then(|| MeshNode::read(&view, one)?.relay(other)).flatten();
            is_relayed |= path.relay().is_some() || mesh_relay.is_some();
            let text = match (path.relay(), mesh_relay) {
                (Some(relay), _) => {
                    format!("via {}", live.get(&relay).map_or("another", |name| name.as_str()))
                }
                (None, Some((relay, has_standby))) => {
                    let carrier = members.iter().find(|member| member.name == relay && !has_standby);
                    edges.push((a, b, carrier.map(|member| member.id)));
                    format!("mesh via {relay}")
                }
                (None, None) => {
                    edges.push((a, b, None));
                    path.name().to_owned()
                }
            };
            for (from, to) in [(one, other), (other, one)] {
                survey.paths.entry(from.clone()).or_default().insert(to.clone(), text.clone());
            }
        }
        let critical = quorum::critical(&voters, &ids, &edges);
        let critical: Vec<String> = critical.iter().filter_map(|id| live.get(id).copied().cloned()).collect();
        let all_answer =
            voters.iter().all(|id| live.get(id).is_some_and(|name| survey.paths.contains_key(*name)));
        if is_relayed && voters.len() > 2 && all_answer && !critical.is_empty() {
            survey.warning = Some(Warning {
                message: format!(
                    "the loss of {} would break the quorum, because other servers can reach each other only \
                     through that server",
                    critical.join(" or ")
                ),
                fix: "run these servers as nodes too (--node-dir), and give them a direct path in the mesh; \
                     `litek8s tree` shows what prevents a direct path",
            });
        }
        survey.critical.extend(critical);
        survey
    }
}

/// The path of each pair that both ends report, with the lower ID first. One end alone keeps a link for seconds after
/// the other has lost its power.
async fn links(api: &Api, live: &BTreeSet<u64>) -> BTreeMap<(u64, u64), Path> {
    let Some(peers) = api.servers.peers() else { return BTreeMap::new() };
    let own = api.replica.status().node;
    let asked: Vec<_> = live.iter().map(|member| peers.paths_of(*member)).collect();
    let answers = join_all(asked).await;
    let mut reports: BTreeMap<_, _> =
        live.iter().zip(answers).filter_map(|(id, answer)| Some((*id, answer.ok()??))).collect();
    reports.insert(own, peers.paths());
    let confirms = |end: u64, other: u64| reports.get(&end).is_some_and(|paths| paths.contains_key(&other));
    let mut links = BTreeMap::new();
    for (&from, report) in &reports {
        for (&to, &path) in report {
            if to != from && confirms(to, from) {
                let worst = links.entry((from.min(to), from.max(to))).or_insert(path);
                *worst = path.max(*worst);
            }
        }
    }
    links
}
