//! Addresses and names in place of the lab's own, so that the manifests of a real cluster apply unchanged.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use litek8s_dev::Naming;

use super::Topology;
use crate::Member;

impl Topology {
    pub(crate) fn with_naming(self, naming: Naming) -> Self {
        Self { naming, ..self }
    }

    pub(crate) fn naming(&self) -> &Naming {
        &self.naming
    }

    /// The name by which the cluster knows a node or a server.
    pub(crate) fn node_name(&self, member: &Member) -> String {
        let own = member.to_string();
        let given = self.naming.node_names.iter().rfind(|(member, _)| *member == own);
        given.map_or(own, |(_, name)| name.clone())
    }

    pub(crate) fn check_naming(&self) -> Result<()> {
        for (member, _) in &self.naming.node_names {
            let exists = self.servers().chain(self.nodes()).any(|it| it.to_string() == *member);
            ensure!(exists, "--node-name: {member} is not a node or server of this topology");
        }
        let mut names = BTreeSet::new();
        for name in self.servers().chain(self.witness()).chain(self.nodes()).map(|it| self.node_name(&it)) {
            ensure!(names.insert(name.clone()), "--node-name: two members would be called {name}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Layout;

    fn topology(name: &str) -> Topology {
        let (member, name) = name.split_once('=').unwrap();
        let mut naming = Naming { home_network: "192.168.1.0/24".parse().ok(), ..Naming::default() };
        naming.node_names.push((member.to_owned(), name.to_owned()));
        Topology::new("demo".parse().unwrap(), Layout::homes()).with_naming(naming)
    }

    #[test]
    fn members_get_the_given_addresses_and_names() {
        let topology = topology("server=cloud-vm");
        topology.check_naming().unwrap();
        assert_eq!(
            [Member::Server, Member::Node(1)].map(|it| topology.node_name(&it)),
            ["cloud-vm", "node-1"]
        );
        assert_eq!(topology.reached_at(&Member::Node(1))[0].to_string(), "192.168.1.2");
    }

    #[test]
    fn what_cannot_work_is_refused() {
        for name in ["node-3=a", "home-1=a", "node-1=node-2"] {
            assert!(topology(name).check_naming().is_err(), "{name}");
        }
    }
}
