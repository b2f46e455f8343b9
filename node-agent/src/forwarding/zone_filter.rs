//! The table that keeps pods and the mesh from the ports that firewalld closes to others. Pure.

use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_firewall::{Opening, ZoneFilter};
use litek8s_nft::{
    Chain, CtState, CtStatus, Datum, Hook, Match, Reject, Rule, Selector, Statement, Table, Test, Verdict,
    protocol,
};

/// Its name, in family `inet`.
pub(super) const TABLE: &str = "litek8s-firewalld";
/// That of firewalld's own chain.
const PRIORITY: i32 = 10;
const FROM_CLUSTER: &str = "from-cluster";

pub(super) fn table(filter: &ZoneFilter) -> Table {
    let accept = |matches: Vec<Match>| Rule::new(matches, [Verdict::Accept.into()]);
    let always = [
        Test::CtState(CtState::ESTABLISHED | CtState::RELATED).into(),
        // firewalld passes these too.
        Test::CtStatus(CtStatus::DNAT).into(),
        Match::protocol(protocol::ICMP),
        Match::protocol(protocol::ICMPV6),
    ];
    let mut rules = Vec::from(always.map(|condition| accept(vec![condition])));
    rules.extend(filter.openings.iter().filter_map(matches).map(accept));
    // A segment outside the window must not end its connection.
    rules.push(Rule::new([Test::CtState(CtState::INVALID).into()], [Verdict::Drop.into()]));
    rules.push(Rule::new([], [Statement::Counter, Statement::Reject(Reject::AdminProhibited)]));
    let enter = |name: &&str| {
        let link = name.strip_suffix('+').map_or_else(|| Match::input(name), Match::input_prefix);
        Rule::new([link], [Verdict::Goto(FROM_CLUSTER.to_owned()).into()])
    };
    let mut table = Table::new(TABLE);
    let input = Chain::filter(Hook::Input, PRIORITY, filter.interfaces.iter().map(enter));
    table.chains.extend([("input".to_owned(), input), (FROM_CLUSTER.to_owned(), Chain::regular(rules))]);
    table
}

/// `None` for a source that is no address or network, such as an ipset.
fn matches(opening: &Opening) -> Option<Vec<Match>> {
    let mut matches = Vec::new();
    if let Some(source) = &opening.source {
        let network = source.parse::<IpNet>().or_else(|_| source.parse::<IpAddr>().map(IpNet::from));
        matches.push(Match::source(network.ok()?.trunc()));
    }
    if let Some((protocol, ports)) = &opening.ports {
        let ports = Datum::Ports(*ports.start(), *ports.end());
        matches.extend([Match::protocol(*protocol), Match::is(Selector::DestinationPort, ports)]);
    }
    Some(matches)
}

#[cfg(test)]
mod tests {
    use litek8s_kernel::{Netns, TableWriter};

    use super::*;

    #[tokio::test]
    async fn the_kernel_takes_the_openings_and_an_ipset_opens_nothing() {
        let opening = |source: &str, ports| Opening { source: Some(source.to_owned()), ports };
        let openings = vec![
            opening("10.42.0.1", Some((protocol::TCP, 22..=22))),
            opening("fd42::/56", Some((protocol::UDP, 8000..=8010))),
            opening("10.42.7.0/24", None),
        ];
        let mut filter = ZoneFilter { interfaces: vec!["litek8s0", "litek8s+"], openings };
        let mut writer = TableWriter::open(&Netns::unnamed().unwrap(), TABLE).unwrap();
        assert!(!writer.sync(&table(&filter)).unwrap().is_empty());
        filter.openings.push(opening("ipset:office", None));
        assert_eq!(writer.sync(&table(&filter)).unwrap(), []);
    }
}
