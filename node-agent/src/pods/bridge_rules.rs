//! Decides whether the host's firewall needs pods on the bridge. Pure.
//!
//! A rule that names the bridge would no longer apply to a pod with its own link, whether it admits or restricts that
//! pod. What the rule does is therefore never examined.
//!
//! # Reasons: Nodes
//!
//! - `OwnLinks`, `FirewallNamesBridge`, `FirewallUnreadable`: Each new pod gets its own link, or pods are on the slower
//!   bridge because of a firewall rule, or because the rules cannot be read.

use std::collections::BTreeSet;

use litek8s_client::Condition;
use litek8s_crds::names::CONDITION_PODS_ON_BRIDGE;
use litek8s_kernel::LinkMention;
use litek8s_plan::mesh::LINK_PREFIX;

use super::BRIDGE;

/// A wildcard after this text matches the links of pods, and not the bridge.
const POD_LINK_PREFIX: &str = "litek8s-";

/// What the host's firewall means for the links of pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BridgeNeed {
    /// No rule tells a pod's own link from the bridge.
    None,
    /// This rule does.
    Rule(LinkMention),
    /// The rules could not be read, for this reason.
    Unknown(String),
}

impl BridgeNeed {
    pub(super) fn of(mentions: BTreeSet<LinkMention>) -> Self {
        // firewalld lists every link of a zone, and the agent's zone has the bridge beside the wildcard.
        let zones_have_all = mentions.iter().any(|mention| is_zone(mention) && mention.link == LINK_PREFIX);
        let tells_apart = |mention: &LinkMention| {
            [BRIDGE, POD_LINK_PREFIX].contains(&mention.link.as_str())
                && !(zones_have_all && is_zone(mention))
        };
        mentions.into_iter().find(tells_apart).map_or(Self::None, Self::Rule)
    }

    pub(super) fn condition(&self) -> Condition {
        let slower = "pods are on a bridge, where their packets take more processor time,";
        let (reason, message) = match self {
            Self::None => ("OwnLinks", "no firewall rule needs pods on the bridge".to_owned()),
            Self::Unknown(error) => {
                ("FirewallUnreadable", format!("new {slower} because the firewall cannot be read: {error}"))
            }
            Self::Rule(mention) => {
                let LinkMention { table, chain, link } = mention;
                let wildcard = if link == BRIDGE { "" } else { "*" };
                let fix = if is_zone(mention) {
                    format!(
                        "add the interface {LINK_PREFIX}+ to the zone that has {BRIDGE} with `firewall-cmd --permanent \
                         --zone=ZONE --add-interface={LINK_PREFIX}+`, and reload firewalld"
                    )
                } else {
                    format!(
                        "write {LINK_PREFIX}+ (with nftables, \"{LINK_PREFIX}*\") instead in all such rules"
                    )
                };
                let message = format!(
                    "{slower} because chain {chain} of {table} names {link}{wildcard}. To give each new pod its own link, \
                     {fix}. That name also matches the mesh, so add the pod network as an address to a rule that is \
                     only for this node's pods"
                );
                ("FirewallNamesBridge", message)
            }
        };
        Condition::new(CONDITION_PODS_ON_BRIDGE, *self != Self::None, reason, message)
    }
}

/// The cluster's links in what `program`, a legacy iptables, has saved.
pub(super) fn legacy_mentions(program: &str, saved: &str) -> Vec<LinkMention> {
    const OPTIONS: [&str; 4] = ["-i", "-o", "--physdev-in", "--physdev-out"];
    let mut mentions = Vec::new();
    for line in saved.lines() {
        // Comments are in quotes.
        let words = Vec::from_iter(line.split('"').step_by(2).flat_map(str::split_whitespace));
        let ["-A", chain, rule @ ..] = words.as_slice() else { continue };
        let links = rule.array_windows().filter(|[option, _]| OPTIONS.contains(option));
        mentions.extend(links.filter(|[_, link]| link.starts_with(LINK_PREFIX)).map(|[_, link]| {
            LinkMention {
                table: program.to_owned(),
                chain: (*chain).to_owned(),
                link: link.trim_end_matches('+').to_owned(),
            }
        }));
    }
    mentions
}

/// Whether firewalld finds a link's zone in that chain, with either of its back ends.
fn is_zone(mention: &LinkMention) -> bool {
    mention.table.ends_with(" firewalld")
        || ["_ZONES", "_POLICIES"].iter().any(|part| mention.chain.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_need_the_bridge_if_a_rule_tells_it_from_their_links() {
        for (rules, expected) in [
            ("-A INPUT -i litek8s+ -j ACCEPT\n-A INPUT -i litek8s-wg -j ACCEPT", None),
            ("-A INPUT -i eth0 -m comment --comment \"not -i litek8s0 \" -j ACCEPT", None),
            ("-A FORWARD -o litek8s0 -j ACCEPT", Some("FORWARD")),
            ("-A POSTROUTING ! -o litek8s0 -j MASQUERADE", Some("POSTROUTING")),
            ("-A INPUT -i litek8s0 -p tcp --dport 22 -j DROP\n-A INPUT -i litek8s+ -j ACCEPT", Some("INPUT")),
            ("-A INPUT -i litek8s-+ -j ACCEPT", Some("INPUT")),
            ("-A INPUT_ZONES -i litek8s0 -g IN_trusted", Some("INPUT_ZONES")),
            ("-A INPUT_ZONES -i litek8s0 -g IN_litek8s\n-A INPUT_ZONES -i litek8s+ -g IN_litek8s", None),
            (
                "-A INPUT_ZONES -i litek8s+ -g IN_litek8s\n-A INPUT_direct -i litek8s0 -j DROP",
                Some("INPUT_direct"),
            ),
        ] {
            let need = BridgeNeed::of(legacy_mentions("iptables-legacy", rules).into_iter().collect());
            let chain = if let BridgeNeed::Rule(rule) = &need { Some(rule.chain.as_str()) } else { None };
            assert_eq!(chain, expected, "{rules}");
        }
    }
}
