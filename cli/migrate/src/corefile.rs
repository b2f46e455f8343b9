//! Finds the lines that somebody has added to CoreDNS' own Corefile, which nodes do not read. Pure.

use serde_json::Value;

use crate::report::{Judgement, Verdict};

/// The plugins whose work the built-in DNS does, or that do not decide what a name resolves to.
const USUAL: &str =
    "cache debug errors health import kubernetes loadbalance log loop prometheus ready reload";
/// Other lines of the Corefiles of k3s and kubeadm, and the options of their `hosts` and `forward`.
const USUAL_LINES: [&str; 5] =
    [".:53", ".", "forward . /etc/resolv.conf", "hosts /etc/coredns/NodeHosts", "fallthrough"];
const USUAL_OPTIONS: &str = "max_concurrent ttl";
const MAX_NAMED: usize = 5;

/// For the ConfigMap `kube-system/coredns`.
pub(crate) fn judge(config_map: &Value) -> Judgement {
    let added = added_lines(config_map["data"]["Corefile"].as_str().unwrap_or_default());
    if added.is_empty() {
        let advice = "the built-in DNS does not read it, and needs nothing from it; put any additions into coredns-custom";
        return (Verdict::Note, advice.to_owned());
    }
    let more = added.len().saturating_sub(MAX_NAMED);
    let more = if more > 0 { format!(", and {more} more") } else { String::new() };
    let advice = format!(
        "the built-in DNS does not read this Corefile, so these lines would be lost: {}{more}. Move them to the ConfigMap \
         coredns-custom, which supports `forward`, `hosts` and `rewrite name` (docs/networking/services.md)",
        added[..added.len().min(MAX_NAMED)].join(", ")
    );
    (Verdict::Edit, advice)
}

fn added_lines(corefile: &str) -> Vec<String> {
    // The depth of the block whose content needs no look.
    let (mut added, mut depth, mut skipped) = (Vec::new(), 0_usize, None);
    for (line, number) in corefile.lines().zip(1..) {
        let code = line.split('#').next().unwrap_or_default();
        let words = Vec::from_iter(code.split_whitespace().filter(|word| !matches!(*word, "{" | "}")));
        if let (Some(first), None) = (words.first(), skipped) {
            let is_in = |list: &str| list.split(' ').any(|name| name == *first);
            if !USUAL_LINES.contains(&words.join(" ").as_str()) && !is_in(USUAL_OPTIONS) {
                added.extend((!is_in(USUAL)).then(|| format!("line {number} (`{first}`)")));
                skipped = Some(depth);
            }
        }
        depth = (depth + code.matches('{').count()).saturating_sub(code.matches('}').count());
        skipped = skipped.filter(|outer| depth > *outer);
    }
    added
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_added_to_the_usual_corefile_is_named() {
        let with = |line: &str, host: &str, block: &str| {
            added_lines(&format!(
                ".:53 {{\n errors\n {line}\n kubernetes cluster.local {{\n pods insecure\n }}\n hosts /etc/coredns/NodeHosts {{\n \
                 ttl 60\n {host}\n fallthrough\n }}\n forward . /etc/resolv.conf\n}}\n{block}"
            ))
        };
        assert_eq!(with("# rewrite", "reload 15s", "import /etc/coredns/custom/*.server"), [""; 0]);
        let added = with("rewrite name a.org b", "192.0.2.1 nas", "lan:53 {\n forward . 192.0.2.1\n}");
        assert_eq!(added, ["line 3 (`rewrite`)", "line 9 (`192.0.2.1`)", "line 14 (`lan:53`)"]);
        assert_eq!(with("forward . 192.0.2.1", "", ""), ["line 3 (`forward`)"]);
    }
}
