//! Opens a repository with settings that are not in force yet, and finds a node that reaches it.

use anyhow::{Result, bail, ensure};
use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt};
use litek8s_crds::backup::{PASSWORD_KEY, Place};
use litek8s_daemon::{errln, outln};
use litek8s_protocol::backup::{Failure, Outcome, Reason};

use crate::repository::jobs::{Runner, Running, is_ready};
use crate::repository::reach::nodes_that_reach;
use crate::repository::recovery_file::Values;

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
/// The most nodes that get the password in the search for one that can open the repository.
const MAX_TRIED: usize = 3;

pub(super) struct Trial<'a> {
    pub(super) client: &'a Client,
    pub(super) running: &'a Running,
    /// The nodes that run pods.
    pub(super) nodes: &'a [Node],
}

/// A location that a node has answered for.
pub(super) struct Opened {
    pub(super) node: String,
    /// `None` if the location has no repository.
    pub(super) listing: Option<Outcome>,
}

impl Trial<'_> {
    pub(super) fn runner(&self, place: &Place, values: &Values, node: &str) -> Result<Runner> {
        Ok(Runner::new(self.client, self.running, place.clone(), values)?.on(node))
    }

    /// Fails unless the place names a node that exists, or needs none.
    pub(super) fn check_node(&self, place: &Place, is_given: bool) -> Result<()> {
        let names = Vec::from_iter(self.nodes.iter().map(Node::name_any));
        ensure!(!names.is_empty(), "no node can run a backup: see `kubectl get nodes`");
        match &place.node {
            Some(node) if is_given && !names.contains(node) => {
                bail!("there is no node {node:?} that runs pods; the nodes are: {}", names.join(", "))
            }
            None if place.repository.starts_with('/') => {
                bail!(
                    "add --node to say which node stores the backups in {}: {}",
                    place.repository,
                    names.join(", ")
                )
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Opens the repository on `node`, without changing it.
    pub(super) async fn open(&self, place: &Place, values: &Values, node: &str) -> Result<Opened> {
        let listing = match self.runner(place, values, node)?.list().await {
            Err(error) if reason(&error) == Some(Reason::NotFound) => None,
            Err(error) if reason(&error) == Some(Reason::WrongPassword) => bail!(
                "{} has a repository with another password. Pass that password with --credential {PASSWORD_KEY}=FILE, or \
                 choose an empty location. To get a lost cluster back, use `litek8s restore cluster`",
                place.repository
            ),
            result => Some(result?),
        };
        Ok(Opened { node: node.to_owned(), listing })
    }

    /// Opens a remote repository on a node that reaches it. `place` gets that node, unless the leader would find it too.
    pub(super) async fn search(&self, place: &mut Place, values: &Values) -> Result<Opened> {
        let ready = Vec::from_iter(self.nodes.iter().filter(|node| is_ready(node)).map(Node::name_any));
        ensure!(!ready.is_empty(), "no node is ready: see `kubectl get nodes`");
        let is_server = |name: &str| {
            self.nodes.iter().any(|node| node.name_any() == name && node.labels().contains_key(CONTROL_PLANE))
        };
        let mut found = nodes_that_reach(self.client, &place.repository, &ready).await?;
        // A server's node is trusted with the password anyway.
        found.sort_by_key(|name| (place.node.as_ref() != Some(name), !is_server(name)));
        for (tried, name) in found.iter().enumerate() {
            let is_last = tried + 1 == found.len().min(MAX_TRIED);
            let opened = match self.open(place, values, name).await {
                Err(error)
                    if !is_last
                        && matches!(reason(&error), Some(Reason::Unreachable | Reason::ResticMissing)) =>
                {
                    errln!("warning: {error:#}");
                    continue;
                }
                result => result?,
            };
            if found.len() < ready.len() {
                outln!("not all nodes reach {}, so {name} passes it on to the others", place.repository);
            }
            let is_default = found.len() == ready.len() && tried == 0 && is_server(name);
            place.node = Some(name.clone()).filter(|name| !is_default || place.node.as_ref() == Some(name));
            return Ok(opened);
        }
        bail!("no node reaches {}", place.repository)
    }
}

fn reason(error: &anyhow::Error) -> Option<Reason> {
    error.downcast_ref::<Failure>().map(|failure| failure.reason)
}
