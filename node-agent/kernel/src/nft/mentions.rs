//! Finds the cluster's links in the nftables rules of other programs, which include those of `iptables-nft`. It changes
//! nothing, and needs neither `nft` nor a model of those rules.

use std::collections::BTreeSet;

use litek8s_plan::mesh::LINK_PREFIX;
use nix::net::if_::if_nametoindex;

use super::constants::{ARP, BRIDGE, INET, IPV4, IPV6, NETDEV, message};
use super::read::{collect, dump, list, request};
use crate::wire::{Attributes, NLM_F_DUMP, NetfilterSocket};
use crate::{KernelError, Netns};

/// `NFT_META_IIF` and `NFT_META_OIF`.
const INDEX_KEYS: [u32; 2] = [4, 5];
/// `NFT_META_IIFNAME`, `NFT_META_OIFNAME`, and the two for a bridge's name.
const NAME_KEYS: [u32; 4] = [6, 7, 17, 18];
const FAMILIES: [(u8, &str); 6] =
    [(INET, "inet"), (IPV4, "ip"), (IPV6, "ip6"), (ARP, "arp"), (BRIDGE, "bridge"), (NETDEV, "netdev")];

/// A link of the cluster that a chain of another program names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkMention {
    /// The chain's table, as in `table inet filter`.
    pub table: String,
    /// The chain's name.
    pub chain: String,
    /// The link's name, or the text before a wildcard.
    pub link: String,
}

/// What the tables that `is_own` does not select say about the cluster's links. A link's index is recognised only for
/// `indexed`.
///
/// # Errors
/// When the tables cannot be listed.
pub fn link_mentions(
    namespace: &Netns,
    is_own: fn(&str) -> bool,
    indexed: &str,
) -> Result<BTreeSet<LinkMention>, KernelError> {
    let mut socket = NetfilterSocket::open(namespace)?;
    let tables = collect(&mut socket, &request(message::GET_TABLE, NLM_F_DUMP, 0, &[]), |table| {
        let family = FAMILIES.into_iter().find(|(number, _)| table.family() == Some(*number))?;
        Some((family, table.attributes().string(1).filter(|name| !is_own(name))?.to_owned()))
    })?;
    let scanner = Scanner { indexed, index: namespace.within(|| if_nametoindex(indexed).ok())? };
    let mut mentions = BTreeSet::new();
    for ((family, family_name), name) in tables {
        let links = scanner.table(&mut socket, family, &name)?.into_iter();
        let table = format!("table {family_name} {name}");
        mentions.extend(links.map(|(chain, link)| LinkMention { table: table.clone(), chain, link }));
    }
    Ok(mentions)
}

/// What a rule compares a packet's link with.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Operand {
    Value(Vec<u8>),
    Set(String),
}

/// How a rule identifies a link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Name,
    Index,
}

struct Scanner<'a> {
    indexed: &'a str,
    /// The index of `indexed`, if that link exists.
    index: Option<u32>,
}

impl Scanner<'_> {
    /// The chains of a table, each with a link that it names.
    fn table(
        &self,
        socket: &mut NetfilterSocket,
        family: u8,
        table: &str,
    ) -> Result<Vec<(String, String)>, KernelError> {
        // The hook of a chain in the family `netdev` has its links.
        let hooks = list(socket, message::GET_CHAIN, family, table, |chain| {
            Some((chain.string(3)?.to_owned(), Key::Name, Operand::Value(chain.get(4)?.to_vec())))
        })?;
        let rules = list(socket, message::GET_RULE, family, table, |rule| {
            let chain = rule.string(2)?;
            let operands = operands(rule.nest(4)?).into_iter();
            Some(Vec::from_iter(operands.map(|(key, operand)| (chain.to_owned(), key, operand))))
        })?;
        let mut found = Vec::new();
        for (chain, key, operand) in BTreeSet::from_iter(rules.into_iter().flatten().chain(hooks)) {
            let mut scan =
                |value: &[u8]| found.extend(self.links(key, value).map(|link| (chain.clone(), link)));
            match operand {
                Operand::Value(value) => scan(&value),
                Operand::Set(set) => {
                    let elements = request(message::GET_ELEMENTS, NLM_F_DUMP, family, &[table, &set]);
                    dump(socket, &elements, |message| {
                        let elements = message.attributes().nest(3).into_iter().flatten();
                        let keys = elements.filter_map(|(_, element)| Attributes(element).nest(1)?.get(1));
                        keys.for_each(&mut scan);
                    })?;
                }
            }
        }
        Ok(found)
    }

    /// The cluster's links in a value. Each field of a concatenation begins at a multiple of four bytes.
    fn links(&self, key: Key, value: &[u8]) -> impl Iterator<Item = String> {
        let fields = (0..value.len()).step_by(4).map(|start| &value[start..]);
        fields.filter_map(move |field| match key {
            Key::Index => field.starts_with(&self.index?.to_ne_bytes()).then(|| self.indexed.to_owned()),
            Key::Name => {
                let name = field.split(|byte| *byte == 0).next()?;
                name.starts_with(LINK_PREFIX.as_bytes()).then(|| String::from_utf8_lossy(name).into_owned())
            }
        })
    }
}

/// The operands of a rule's tests of links. Comments and the prefixes of logs are not among them.
fn operands(expressions: Attributes<'_>) -> Vec<(Key, Operand)> {
    let (mut loaded, mut found) = (BTreeSet::new(), Vec::new());
    for expression in expressions.map(|(_, expression)| Attributes(expression)) {
        let Some(data) = expression.nest(2) else { continue };
        let value = |bytes: Option<&[u8]>| Operand::Value(bytes.unwrap_or_default().to_vec());
        match expression.string(1) {
            Some("meta") => {
                let key = data.be32(2).unwrap_or_default();
                loaded.extend(NAME_KEYS.contains(&key).then_some(Key::Name));
                loaded.extend(INDEX_KEYS.contains(&key).then_some(Key::Index));
            }
            Some("cmp") => {
                let compared = data.nest(3).and_then(|compared| compared.get(1));
                found.extend(std::mem::take(&mut loaded).into_iter().map(|key| (key, value(compared))));
            }
            Some("lookup") => {
                let set = || Operand::Set(data.string(1).unwrap_or_default().to_owned());
                found.extend(std::mem::take(&mut loaded).into_iter().map(|key| (key, set())));
            }
            Some("match") if data.string(1) == Some("physdev") => found.push((Key::Name, value(data.get(3)))),
            _ => {}
        }
    }
    found
}
