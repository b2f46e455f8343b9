//! What the kernel knows beyond the model: the values of counters, and the base chains of other programs.

use std::collections::BTreeMap;

use litek8s_nft::Hook;

use super::constants::{INET, IPV4, IPV6, message};
use super::read::{collect, list, read_hook, request};
use crate::wire::{Attributes, NLM_F_DUMP, NetfilterSocket};
use crate::{KernelError, Netns};

/// What the `counter` statements of a chain's rules have counted together. Rewriting a chain starts them at zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of the chain's rules, with or without a counter.
    pub rules: usize,
    /// Packets.
    pub packets: u64,
    /// Bytes.
    pub bytes: u64,
}

/// The counters of each chain that has rules.
pub(super) fn counters(
    socket: &mut NetfilterSocket,
    family: u8,
    table: &str,
) -> Result<BTreeMap<String, Counters>, KernelError> {
    let rules = list(socket, message::GET_RULE, family, table, |rule| {
        let expressions = rule.nest(4).into_iter().flatten().map(|(_, expression)| Attributes(expression));
        let counters = expressions.filter(|expression| expression.string(1) == Some("counter"));
        let sum = |attribute| -> u64 {
            counters.clone().filter_map(|counter| counter.nest(2)?.be64(attribute)).sum()
        };
        Some((rule.string(2)?.to_owned(), sum(2), sum(1)))
    })?;
    let mut chains = BTreeMap::<String, Counters>::new();
    for (chain, packets, bytes) in rules {
        let sum = chains.entry(chain).or_default();
        *sum = Counters { rules: sum.rules + 1, packets: sum.packets + packets, bytes: sum.bytes + bytes };
    }
    Ok(chains)
}

/// A base chain of any program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaseChain {
    /// The family of its table: `ip`, `ip6` or `inet`.
    pub family: &'static str,
    /// The name of its table.
    pub table: String,
    /// Its name.
    pub chain: String,
    /// Where packets enter it.
    pub hook: Hook,
    /// The lowest number runs first.
    pub priority: i32,
    /// Whether its policy is drop.
    pub drops: bool,
}

/// The base chains that see IP packets in this namespace, those of `iptables-nft` included. The tables of
/// `iptables-legacy` are not part of nftables.
///
/// # Errors
/// When the chains cannot be listed.
pub fn base_chains(namespace: &Netns) -> Result<Vec<BaseChain>, KernelError> {
    let every_family = request(message::GET_CHAIN, NLM_F_DUMP, 0, &[]);
    collect(&mut NetfilterSocket::open(namespace)?, &every_family, |message| {
        let family = match message.family()? {
            INET => "inet",
            IPV4 => "ip",
            IPV6 => "ip6",
            _ => return None,
        };
        let attributes = message.attributes();
        let (base, accepts) = read_hook(attributes)?;
        let (table, chain) = (attributes.string(1)?.to_owned(), attributes.string(3)?.to_owned());
        Some(BaseChain { family, table, chain, hook: base.hook, priority: base.priority, drops: !accepts })
    })
}
