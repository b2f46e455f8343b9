//! A table of the host in terms that both back ends share, and the changes that it needs. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::rules::{Accept, Access, Hook};
use crate::ssh::Passage;

/// The chains of a table, by name.
#[derive(Debug, Default)]
pub(crate) struct Filter(pub(crate) BTreeMap<String, Chain>);

#[derive(Debug, Default)]
pub(crate) struct Chain {
    /// Only a base chain has one.
    pub(crate) hook: Option<Hook>,
    pub(crate) policy_drops: bool,
    pub(crate) rules: Vec<Rule>,
}

#[derive(Debug, Default)]
pub(crate) struct Rule {
    /// What deletes it: nftables' handle, or iptables' specification.
    pub(crate) handle: String,
    pub(crate) comment: String,
    /// Whether it spares some new connections for another reason than their protocol.
    pub(crate) is_selective: bool,
    /// Whether it drops or rejects.
    pub(crate) drops: bool,
    /// The chain to which it jumps or goes.
    pub(crate) target: Option<String>,
    pub(crate) passages: Vec<Passage>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change<'a> {
    /// Creates a chain of ours, or replaces its rules.
    WriteChain(&'static str, Vec<Accept>),
    DeleteChain(&'static str),
    InsertJump {
        from: &'a str,
        to: &'static str,
    },
    DeleteJump {
        from: &'a str,
        handle: &'a str,
    },
}

impl Filter {
    /// Whether a base chain of this hook drops by default.
    pub(crate) fn drops_at(&self, hook: Hook) -> bool {
        self.0.values().any(|chain| chain.hook == Some(hook) && self.drops_by_default(chain))
    }

    /// A chain that drops only chosen addresses or ports, as fail2ban's does, is not in the way and stays in force.
    fn drops_by_default(&self, base: &Chain) -> bool {
        let (mut pending, mut visited) = (vec![base], BTreeSet::new());
        while let Some(chain) = pending.pop() {
            for rule in chain.rules.iter().filter(|rule| !rule.is_selective) {
                if rule.drops {
                    return true;
                }
                let target = rule.target.as_deref().filter(|target| visited.insert(*target));
                pending.extend(target.and_then(|target| self.0.get(target)));
            }
        }
        base.policy_drops
    }

    /// Whether the owner's rules accept connections to this TCP port from any other machine.
    pub(crate) fn opens(&self, port: u16) -> bool {
        let bases = self.0.values().filter(|chain| chain.hook == Some(Hook::Input));
        let mut pending: Vec<_> = bases.filter(|chain| self.drops_by_default(chain)).collect();
        let mut visited = BTreeSet::from([Hook::Input.chain()]);
        while let Some(chain) = pending.pop() {
            let passages = chain.rules.iter().flat_map(|rule| &rule.passages);
            for passage in passages.filter(|passage| passage.has_port(port)) {
                let Some(target) = passage.target.as_deref() else { return true };
                pending.extend(self.0.get(target).filter(|_| visited.insert(target)));
            }
        }
        false
    }

    /// What lets our traffic and `access` pass. A jump is never moved, so a rule that is put before it takes precedence.
    /// It also stays while its chain accepts everything, as during a reload.
    pub(crate) fn additions(&self, access: &Access, ssh_ports: &BTreeSet<u16>) -> Vec<Change<'_>> {
        let ssh_ports: Vec<u16> = ssh_ports.iter().copied().filter(|port| self.opens(*port)).collect();
        let mut changes = Vec::new();
        for hook in Hook::ALL {
            let (to, rules) = (hook.chain(), hook.rules(access, &ssh_ports));
            let lacking = self.0.iter().filter(|(_, chain)| {
                chain.hook == Some(hook) && chain.jumps(to).next().is_none() && self.drops_by_default(chain)
            });
            let jumps: Vec<_> = lacking.map(|(from, _)| Change::InsertJump { from, to }).collect();
            let is_outdated = self.0.get(to).map_or(!jumps.is_empty(), |ours| {
                let comments = ours.rules.iter().map(|rule| rule.comment.as_str());
                comments.ne(rules.iter().map(|rule| rule.comment()))
            });
            changes.extend(is_outdated.then_some(Change::WriteChain(to, rules)));
            changes.extend(jumps);
        }
        changes
    }

    /// What removes our chains, and every jump to them.
    pub(crate) fn removals(&self) -> Vec<Change<'_>> {
        let mut changes = Vec::new();
        for ours in Hook::ALL.map(Hook::chain).into_iter().filter(|ours| self.0.contains_key(*ours)) {
            for (from, chain) in &self.0 {
                changes
                    .extend(chain.jumps(ours).map(|rule| Change::DeleteJump { from, handle: &rule.handle }));
            }
            changes.push(Change::DeleteChain(ours));
        }
        changes
    }
}

impl Chain {
    fn jumps(&self, to: &'static str) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| rule.target.as_deref() == Some(to))
    }
}
