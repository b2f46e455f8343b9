//! The tables that were written with nft, as `libnftables-json(5)` lists them.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::filter::{Chain, Change, Filter, Rule};
use crate::host::{Host, if_installed};
use crate::rules::Hook;
use crate::ssh::{Passage, nft_values};

/// iptables' tables besides `filter`. A rule of nft's would make them unreadable for it.
const OF_IPTABLES: [&str; 3] = ["mangle", "raw", "security"];

#[derive(Deserialize)]
struct Listing {
    nftables: Vec<Object>,
}

#[derive(Deserialize)]
struct Object {
    chain: Option<ListedChain>,
    rule: Option<ListedRule>,
}

#[derive(Deserialize)]
struct ListedChain {
    family: String,
    table: String,
    name: String,
    r#type: Option<String>,
    hook: Option<String>,
    policy: Option<String>,
}

#[derive(Deserialize)]
struct ListedRule {
    chain: String,
    handle: u64,
    #[serde(default)]
    comment: String,
    /// Each is an object with one key, or text where nft has no JSON for it.
    #[serde(default)]
    expr: Vec<Value>,
}

impl ListedChain {
    fn hook(&self) -> Option<Hook> {
        Hook::named(self.hook.as_deref()?).filter(|_| self.r#type.as_deref() == Some("filter"))
    }
}

/// Whether the agent writes the nftables table with this name.
pub fn is_own_table(name: &str) -> bool {
    name.starts_with("litek8s-") || name.starts_with("netwrangler")
}

/// `FAMILY NAME` of other programs' tables that filter IP packets or have a chain of ours.
pub(crate) fn tables(host: &dyn Host) -> anyhow::Result<BTreeSet<String>> {
    let Some(listing) = if_installed(host, "nft", &["--json", "list", "chains"])? else {
        return Ok(BTreeSet::new());
    };
    let chains = objects(&listing)?.into_iter().filter_map(|object| object.chain).filter(|chain| {
        let (family, table) = (chain.family.as_str(), chain.table.as_str());
        (chain.hook().is_some() || Hook::ALL.map(Hook::chain).contains(&chain.name.as_str()))
            && (family == "inet" || matches!(family, "ip" | "ip6") && !OF_IPTABLES.contains(&table))
            && !is_own_table(table)
    });
    Ok(chains.map(|chain| format!("{} {}", chain.family, chain.table)).collect())
}

pub(crate) fn read(host: &dyn Host, table: &str) -> anyhow::Result<Filter> {
    identifier(table.split_once(' ').map_or(table, |(_, name)| name))?;
    parse(&host.output("nft", &["--json", "--terse", "list", "table", table], "")?)
}

/// Commits the changes together.
pub(crate) fn write(host: &dyn Host, table: &str, changes: &[Change<'_>]) -> anyhow::Result<()> {
    let mut lines = Vec::new();
    for change in changes {
        match change {
            Change::WriteChain(chain, rules) => {
                lines.extend(["add", "flush"].map(|verb| format!("{verb} chain {table} {chain}")));
                lines.extend(rules.iter().map(|rule| format!("add rule {table} {chain} {}", rule.nft())));
            }
            Change::DeleteChain(chain) => {
                lines.extend(["flush", "delete"].map(|verb| format!("{verb} chain {table} {chain}")));
            }
            Change::InsertJump { from, to } => {
                lines.push(format!("insert rule {table} {} jump {to}", identifier(from)?))
            }
            Change::DeleteJump { from, handle } => {
                lines.push(format!("delete rule {table} {} handle {handle}", identifier(from)?));
            }
        }
    }
    host.output("nft", &["--file", "-"], &(lines.join("\n") + "\n")).map(drop)
}

/// Fails for a table that only its owner may change (`NFT_TABLE_F_OWNER`). Commits nothing.
pub(crate) fn check_writable(host: &dyn Host, table: &str) -> anyhow::Result<()> {
    host.output("nft", &["--check", "add", "chain", table, Hook::Input.chain()], "").map(drop)
}

/// The kernel takes any name, and nft has no quotes for one.
fn identifier(name: &str) -> anyhow::Result<&str> {
    ensure!(
        name.chars().all(|one| one.is_ascii_alphanumeric() || "_-./".contains(one)),
        "nft cannot name {name:?}"
    );
    Ok(name)
}

fn objects(listing: &str) -> anyhow::Result<Vec<Object>> {
    Ok(serde_json::from_str::<Listing>(listing).context("failed to read the output of nft")?.nftables)
}

fn parse(listing: &str) -> anyhow::Result<Filter> {
    let mut filter = Filter::default();
    for Object { chain, rule } in objects(listing)? {
        if let Some(chain) = chain {
            let (hook, policy_drops) = (chain.hook(), chain.policy.as_deref() == Some("drop"));
            filter.0.insert(chain.name, Chain { hook, policy_drops, rules: Vec::new() });
        }
        let Some(ListedRule { chain, handle, comment, expr }) = rule else { continue };
        let mut rule =
            Rule { handle: handle.to_string(), comment, passages: Passage::of_nft(&expr), ..Rule::default() };
        for statement in &expr {
            let entry = statement.as_object().map(Map::iter).and_then(|mut entries| entries.next());
            match entry.map(|(kind, body)| (kind.as_str(), body)) {
                Some(("counter" | "log", _)) => {}
                Some(("drop" | "reject", _)) => rule.drops = true,
                Some(("jump" | "goto", body)) => rule.target = body["target"].as_str().map(str::to_owned),
                Some(("match", body)) => rule.is_selective |= !matches_new_connections(body),
                _ => rule.is_selective = true,
            }
        }
        filter.0.entry(chain).or_default().rules.push(rule);
    }
    Ok(filter)
}

/// Whether a match is `ct state new`, or only asks for TCP or UDP.
fn matches_new_connections(condition: &Value) -> bool {
    let values = nft_values(&condition["right"]);
    condition["op"] != "!="
        && values.iter().any(|value| matches!(value.as_str(), Some("new" | "tcp" | "udp")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_last_reject_counts_and_a_list_of_addresses_does_not() {
        let test = |left: Value, right: Value| json!({"match": {"op": "in", "left": left, "right": right}});
        for (first, expected) in [
            (json!({"counter": {"packets": 0}}), true),
            (test(json!({"ct": {"key": "state"}}), json!(["new", "untracked"])), true),
            (test(json!({"ct": {"key": "state"}}), json!("invalid")), false),
            (test(json!({"payload": {"protocol": "ip", "field": "saddr"}}), json!("@banned")), false),
            (json!("unknown to JSON"), false),
        ] {
            let listing = json!({"nftables": [{"metainfo": {}},
                {"chain": {"family": "inet", "table": "t", "name": "c", "type": "filter", "hook": "input", "policy": "accept"}},
                {"rule": {"chain": "c", "handle": 2, "expr": [first, {"reject": null}]}}]});
            assert_eq!(parse(&listing.to_string()).unwrap().drops_at(Hook::Input), expected, "{listing}");
        }
        assert!(identifier("a; b").is_err());
    }

    #[test]
    fn ssh_counts_as_open_if_any_other_machine_may_connect() {
        let test = |left: &Value, right: Value| json!({"match": {"op": "==", "left": left, "right": right}});
        let header = |protocol: &str, field: &str| json!({"payload": {"protocol": protocol, "field": field}});
        let (port, state) = (header("tcp", "dport"), json!({"ct": {"key": "state"}}));
        let (link, accept) = (json!({"meta": {"key": "iifname"}}), json!({"accept": null}));
        let map = |key: &Value, elements: Value| json!([{"vmap": {"key": key, "data": {"set": elements}}}]);
        for (statements, expected) in [
            (json!([test(&link, json!("lo")), accept]), false),
            (json!([test(&state, json!(["established", "related"])), accept]), false),
            (json!([test(&header("ip", "protocol"), json!("icmp")), accept]), false),
            (json!([test(&header("udp", "dport"), json!(22)), accept]), false),
            (json!([test(&port, json!({"set": [80, 443]})), accept]), false),
            (json!([test(&port, json!(22)), {"drop": null}]), false),
            (map(&state, json!([["established", accept], ["invalid", {"drop": null}]])), false),
            (
                json!([
                    test(&link, json!("eth0")),
                    test(&port, json!({"set": [80, {"range": [20, 30]}]})),
                    accept
                ]),
                true,
            ),
            (json!([test(&port, json!("@allowed")), {"counter": {}}, accept]), true),
            (map(&link, json!([["lo", accept], ["eth0", {"jump": {"target": "lan"}}]])), true),
        ] {
            let listing = json!({"nftables": [
                {"chain": {"family": "inet", "table": "t", "name": "c", "type": "filter", "hook": "input", "policy": "drop"}},
                {"rule": {"chain": "c", "handle": 2, "expr": statements}},
                {"rule": {"chain": "lan", "handle": 3, "expr": [test(&port, json!(22)), accept]}}]});
            assert_eq!(parse(&listing.to_string()).unwrap().opens(22), expected, "{statements}");
        }
    }
}
