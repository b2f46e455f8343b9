//! The rules that an owner adds to a firewall in which the agent keeps no chains. Pure.

use std::collections::BTreeSet;

use crate::rules::{ICMP, Port};

/// What lets pods' packets pass, also after a reboot. Of the machine's own ports it opens only `cluster_ports`.
///
/// Only an agent that manages the firewall marks the connections of Services, so these rules go by the status `DNAT`.
pub fn manual_fix(cluster_ports: &BTreeSet<Port>) -> String {
    let [tcp, udp] = ["tcp", "udp"].map(|protocol| {
        let ports = cluster_ports.iter().filter(|port| port.protocol == protocol);
        Vec::from_iter(ports.map(|port| port.number.to_string())).join(",")
    });
    let [icmp, icmpv6] = ICMP;
    let (input, known) = ("iptables -I INPUT -i litek8s+", "-m conntrack --ctstate RELATED,ESTABLISHED,DNAT");
    let iptables = format!(
        "{input} {known} -j ACCEPT; {input} -p {icmp} -j ACCEPT; {input} -p tcp -m multiport --dports {tcp} -j ACCEPT; \
         {input} -p udp -m multiport --dports {udp} -j ACCEPT; iptables -I FORWARD -i litek8s+ -j ACCEPT; \
         iptables -I FORWARD -o litek8s+ {known} -j ACCEPT"
    );
    let (from, to) = ("iifname \"litek8s*\"", "oifname \"litek8s*\"");
    let nft_input = format!(
        "{from} ct state established,related accept; {from} ct status dnat accept; \
         {from} meta l4proto {{ {icmp},{icmpv6} }} accept; {from} tcp dport {{ {tcp} }} accept; \
         {from} udp dport {{ {udp} }} accept"
    );
    let nft_forward =
        format!("{from} accept; {to} ct state established,related accept; {to} ct status dnat accept");
    // A zone's rich rules apply only to the machine's own ports, and its target to forwarded packets too.
    let ports = Vec::from_iter(cluster_ports.iter().map(Port::to_string)).join(",");
    let firewalld = format!(
        "firewall-cmd --permanent --new-zone=pods; for option in --set-target=ACCEPT \
         --add-interface=litek8s+ --add-protocol={{icmp,ipv6-icmp}} --add-port={{{ports}}} \
         --add-rich-rule='rule priority=32767 reject'; do firewall-cmd --permanent --zone=pods \"$option\"; done; \
         firewall-cmd --reload"
    );
    format!(
        "With iptables, Docker or ufw, run `{iptables}`, and for the next boot add these rules to \
         /etc/iptables/rules.v4 (iptables-persistent) or /etc/ufw/before.rules; likewise for IPv6, with the protocol \
         {icmpv6} instead of {icmp}. With nftables, edit the firewall's configuration (/etc/nftables.conf): begin the \
         input chain with `{nft_input}`, and the forward chain with `{nft_forward}`. With firewalld, run \
         `{firewalld}` in bash. If pods need other ports of this machine, such as those of hostNetwork pods, add them \
         to these lists"
    )
}
