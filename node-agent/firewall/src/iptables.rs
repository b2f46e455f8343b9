//! The table `filter` of iptables and ip6tables, with either back end. Docker and ufw keep their rules there.

use crate::filter::{Chain, Change, Filter, Rule};
use crate::host::{Host, if_installed};
use crate::rules::Hook;
use crate::ssh::Passage;

/// The table of one family and back end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Variant {
    /// `ip` or `ip6`, as nftables calls them too.
    pub(crate) family: &'static str,
    pub(crate) is_legacy: bool,
}

/// Whether `iptables-legacy` has a table. The kernel reports no change of its rules.
pub fn has_legacy_tables(host: &dyn Host) -> bool {
    Variant::all().any(|variant| variant.has_legacy_tables(host))
}

/// The name of each legacy program that is installed and has tables, and what it saves of them.
///
/// # Errors
/// When such a program fails.
pub fn legacy_rules(host: &dyn Host) -> anyhow::Result<Vec<(String, String)>> {
    let in_use = Variant::all().filter(|variant| variant.has_legacy_tables(host));
    in_use.filter_map(|variant| variant.save(host, &[]).transpose()).collect()
}

impl Variant {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        ["ip", "ip6"].into_iter().flat_map(|family| [false, true].map(|is_legacy| Self { family, is_legacy }))
    }

    fn has_legacy_tables(self, host: &dyn Host) -> bool {
        self.is_legacy && !self.legacy_tables(host).is_empty()
    }

    /// The names of the family's legacy tables, one in each line.
    fn legacy_tables(self, host: &dyn Host) -> String {
        let path = format!("/proc/net/{}_tables_names", self.family);
        std::fs::read_to_string(host.file(&path)).unwrap_or_default()
    }

    /// The name of the program, and its table; `None` without the program, or if nft has written to the table.
    pub(crate) fn read(self, host: &dyn Host) -> anyhow::Result<Option<(String, Filter)>> {
        // Listing a legacy table would create it.
        if self.is_legacy && !self.legacy_tables(host).lines().any(|name| name == "filter") {
            return Ok(None);
        }
        let saved = self.save(host, &["-t", "filter"])?;
        Ok(saved.and_then(|(program, listing)| Some((program, parse(&listing)?))))
    }

    /// The name of the program, and what it saves with these arguments; `None` without the program.
    fn save(self, host: &dyn Host, arguments: &[&str]) -> anyhow::Result<Option<(String, String)>> {
        let save = |program: &str| if_installed(host, &format!("{program}-save"), arguments);
        let plain = format!("{}tables", self.family);
        let mut program = format!("{plain}-{}", if self.is_legacy { "legacy" } else { "nft" });
        let mut listing = save(&program)?;
        // A distribution with one back end may have only the plain names.
        if listing.is_none()
            && let Some(version) = if_installed(host, &plain, &["--version"])?
            && version.contains("nf_tables") != self.is_legacy
        {
            listing = save(&plain)?;
            program = plain;
        }
        Ok(listing.map(|listing| (program, listing)))
    }
}

/// Commits the changes together.
pub(crate) fn write(host: &dyn Host, program: &str, changes: &[Change<'_>]) -> anyhow::Result<()> {
    host.output(&format!("{program}-restore"), &["--noflush", "--wait", "5"], &script(changes)).map(drop)
}

fn script(changes: &[Change<'_>]) -> String {
    let mut lines = Vec::new();
    for change in changes {
        match change {
            Change::WriteChain(chain, rules) => {
                // Declaring a chain empties it, even with --noflush.
                lines.push(format!(":{chain} - [0:0]"));
                lines.extend(rules.iter().map(|rule| format!("-A {chain} {}", rule.iptables())));
            }
            Change::DeleteChain(chain) => lines.extend([format!("-F {chain}"), format!("-X {chain}")]),
            Change::InsertJump { from, to } => lines.push(format!("-I {from} -j {to}")),
            Change::DeleteJump { from, handle } => lines.push(format!("-D {from} {handle}")),
        }
    }
    format!("*filter\n{}\nCOMMIT\n", lines.join("\n"))
}

fn parse(listing: &str) -> Option<Filter> {
    let mut filter = Filter::default();
    for line in listing.lines() {
        if line.starts_with("# Table") && line.contains("incompatible") {
            return None;
        } else if let Some((name, policy)) = line.strip_prefix(':').and_then(|rest| rest.split_once(' ')) {
            let hook = Hook::named(name).filter(|_| !policy.starts_with('-'));
            let chain = Chain { hook, policy_drops: policy.starts_with("DROP"), rules: Vec::new() };
            filter.0.insert(name.to_owned(), chain);
        } else if let Some((name, rule)) = line.strip_prefix("-A ").and_then(|rest| rest.split_once(' ')) {
            filter.0.entry(name.to_owned()).or_default().rules.push(parse_rule(rule));
        }
    }
    Some(filter)
}

fn parse_rule(specification: &str) -> Rule {
    let words = split(specification);
    let passages = Passage::of_iptables(&words).into_iter().collect();
    let mut rule = Rule { handle: specification.to_owned(), passages, ..Rule::default() };
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let mut value = || words.next().unwrap_or_default();
        match word.as_str() {
            "-p" => rule.is_selective |= !["tcp", "udp"].contains(&value().as_str()),
            "-m" => {
                rule.is_selective |=
                    !["comment", "conntrack", "state", "tcp", "udp"].contains(&value().as_str())
            }
            "--state" | "--ctstate" => rule.is_selective |= !value().contains("NEW"),
            "--comment" => rule.comment = value(),
            "-j" | "-g" => {
                rule.target = Some(value());
                rule.drops = matches!(rule.target.as_deref(), Some("DROP" | "REJECT"));
                break;
            }
            _ => rule.is_selective = true,
        }
    }
    rule
}

/// The words of a rule, which `xtables_save_string` has quoted.
fn split(text: &str) -> Vec<String> {
    let (mut words, mut word, mut is_quoted, mut characters) =
        (Vec::new(), String::new(), false, text.chars());
    while let Some(character) = characters.next() {
        match character {
            '\\' => word.extend(characters.next()),
            '"' => is_quoted = !is_quoted,
            ' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            other => word.push(other),
        }
    }
    words.push(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Access;

    #[test]
    fn only_a_chain_that_drops_by_default_gets_a_jump() {
        for (rules, expected) in [
            ("", false),
            ("-A INPUT -j REJECT --reject-with icmp-host-prohibited", true),
            ("-A INPUT -p tcp -m state --state NEW -m comment --comment \"\\\" -j x\" -j DROP", true),
            ("-A INPUT -j last\n-A last -j DROP", true),
            ("-A INPUT -s 192.0.2.7/32 -j last\n-A last -j DROP", false),
            ("-A INPUT -j f2b\n-A f2b -s 192.0.2.7/32 -j REJECT", false),
            ("-A INPUT -m conntrack --ctstate INVALID -j DROP\n-A INPUT -p icmp -j DROP", false),
        ] {
            let filter = parse(&format!(":INPUT ACCEPT [0:0]\n{rules}")).unwrap();
            assert_eq!(!filter.additions(&Access::default(), &[].into()).is_empty(), expected, "{rules}");
        }
        assert!(parse("# Table `filter' is incompatible, use 'nft' tool.").is_none());
    }

    fn access() -> Access {
        Access {
            open_ports: vec!["6443/tcp".parse().unwrap()],
            cluster_ports: ["9100/tcp".parse().unwrap()].into(),
            servers: ["10.42.0.1".parse().unwrap()].into(),
        }
    }

    #[test]
    fn servers_reach_ssh_only_if_a_rule_of_the_owner_lets_somebody() {
        let closed = ":INPUT DROP [0:0]\n-A INPUT -i lo -j ACCEPT\n-A INPUT -p icmp -j ACCEPT\n\
            -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n-A INPUT -j user\n-A limit -j ACCEPT";
        for (rule, expected) in [
            ("user -p tcp -m tcp --dport 80 -j ACCEPT", false),
            ("user -p udp -m udp --dport 22 -j ACCEPT", false),
            ("user -p tcp -m tcp --dport 22 -j DROP", false),
            ("user -j LITEK8S-INPUT\n-A LITEK8S-INPUT -i litek8s0 -j ACCEPT", false),
            ("user -s 192.168.1.0/24 -p tcp -m tcp --dport 22 -j ACCEPT", true),
            ("user -i eth0 -p tcp -m multiport --dports 80,20:30 -j limit", true),
            ("user ! -i lo -s 192.168.1.0/24 -j ACCEPT", true),
        ] {
            let filter = parse(&format!("{closed}\n-A {rule}")).unwrap();
            let written = script(&filter.additions(&access(), &[22].into()));
            let ssh = "-A LITEK8S-INPUT -i litek8s-wg -s 10.42.0.1 -p tcp --dport 22 ";
            assert_eq!(written.contains(ssh), expected, "{rule}");
        }
    }

    #[test]
    fn only_what_differs_is_written_and_a_chain_that_accepts_all_pods_is_replaced() {
        let (before, ssh) = (":INPUT DROP [0:0]\n-A INPUT -j f2b\n", [22].into());
        let written = script(&parse(before).unwrap().additions(&access(), &ssh)).replace("-I ", "-A ");
        let after = parse(&format!("{before}{written}")).unwrap();
        assert!(after.additions(&access(), &ssh).is_empty());
        let of_0_4_0 = "-A INPUT -j LITEK8S-INPUT\n\
            -A LITEK8S-INPUT -i litek8s0 -m comment --comment \"from litek8s0\" -j ACCEPT";
        let replaced = script(&parse(&format!("{before}{of_0_4_0}")).unwrap().additions(&access(), &ssh));
        assert!(replaced.contains("-i litek8s+ -p tcp --dport 9100") && !replaced.contains("-i litek8s0"));
        let removal = "*filter\n-D INPUT -j LITEK8S-INPUT\n-F LITEK8S-INPUT\n-X LITEK8S-INPUT\nCOMMIT\n";
        assert_eq!(script(&after.removals()), removal);
    }
}
