//! Keeps the machine's other programs from answering at the API's VIP.
//!
//! The table is in force while the server stands by, so a takeover needs no change of it. It never matches an address
//! that the machine does not have, so the table of a killed server does no harm.

use std::net::IpAddr;
use std::time::Duration;

use litek8s_cluster::api_vip::{Report, State};
use litek8s_kernel::{API_VIP_TABLE, KernelError, Netns, PAST_SYN_CHAIN, TableWriter};
use litek8s_nft::{Chain, CtState, Hook, Match, Rule, Statement, Table, Test, Verdict, protocol};
use tokio::sync::watch;
use tokio::time::sleep;

/// After connection tracking (-200), and before node ports and host ports are translated (-100).
const PRIORITY: i32 = -120;
const CLOSED: &str = "closed";
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The ports that the cluster uses at the VIP. A machine that has joined through it dials all of them there.
#[derive(Debug, Clone)]
pub struct OpenPorts {
    /// The TCP ports of the API, which also carry joins and the relay over TLS.
    pub api: Vec<u16>,
    /// The TCP port of Raft, if this server has one.
    pub raft: Option<u16>,
    /// The UDP port of WireGuard, if this server is in the mesh.
    pub wireguard: Option<u16>,
}

/// Keeps the table in force, and never returns. Its calls block the thread.
pub(crate) async fn keep(ports: &OpenPorts, mut reports: watch::Receiver<Vec<Report>>) {
    let mut has_warned = false;
    loop {
        if let Err(error) = follow(ports, &mut reports).await
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(
                %error,
                retry = true,
                "failed to close the machine's other ports at the API's VIP, retrying"
            );
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn follow(ports: &OpenPorts, reports: &mut watch::Receiver<Vec<Report>>) -> Result<(), KernelError> {
    let mut writer = TableWriter::open(&Netns::current()?, API_VIP_TABLE)?;
    loop {
        let addresses = filtered(&reports.borrow_and_update());
        writer.sync(&table(&addresses, ports))?;
        tokio::select! {
            Ok(()) = reports.changed() => {}
            () = writer.changed() => {}
        }
    }
}

/// The addresses that this server holds or may take. One that the machine uses otherwise keeps its ports.
fn filtered(reports: &[Report]) -> Vec<IpAddr> {
    let is_ours = |report: &&Report| !matches!(report.state, State::Conflict(_) | State::Failed(_));
    reports.iter().filter(is_ours).map(|report| report.address).collect()
}

fn table(addresses: &[IpAddr], ports: &OpenPorts) -> Table {
    let enter = |address: &IpAddr| {
        let matches = [Match::destination(*address), !Match::input("lo"), Test::LocalDestination.into()];
        Rule::new(matches, [Verdict::Goto(CLOSED.to_owned()).into()])
    };
    let always = [
        Test::CtState(CtState::ESTABLISHED | CtState::RELATED).into(),
        Match::protocol(protocol::ICMP),
        // This includes neighbour discovery, which is not tracked.
        Match::protocol(protocol::ICMPV6),
    ];
    let tcp = ports.api.iter().chain(&ports.raft).map(|port| (protocol::TCP, *port));
    let open = tcp.chain(ports.wireguard.map(|port| (protocol::UDP, port)));
    let open = open.map(|(protocol, port)| vec![Match::protocol(protocol), Match::destination_port(port)]);
    let accepted = always.map(|condition| vec![condition]).into_iter().chain(open);
    let rules = accepted.map(|matches| Rule::new(matches, [Verdict::Accept.into()])).chain([
        // A server that is no node may not have tracked the connections that are older than the table.
        Rule::always(Verdict::Jump(PAST_SYN_CHAIN.to_owned())),
        Rule::new([], [Statement::Counter, Verdict::Drop.into()]),
    ]);
    let mut table = Table::new(API_VIP_TABLE);
    table.chains.extend([
        ("prerouting".to_owned(), Chain::filter(Hook::Prerouting, PRIORITY, addresses.iter().map(enter))),
        (CLOSED.to_owned(), Chain::regular(rules)),
        (PAST_SYN_CHAIN.to_owned(), Chain::default()),
    ]);
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 9));

    #[test]
    fn an_address_that_the_machine_uses_otherwise_is_not_filtered() {
        let with = |state| filtered(&[Report::new(VIP, state)]);
        assert_eq!([with(State::Holder), with(State::Standby)], [[VIP]; 2]);
        assert!(with(State::Conflict("on eth0".to_owned())).is_empty());
    }

    #[tokio::test]
    async fn a_table_that_is_in_force_is_not_written_again() {
        let mut writer = TableWriter::open(&Netns::unnamed().unwrap(), API_VIP_TABLE).unwrap();
        let ports = OpenPorts { api: vec![6443], raft: Some(6444), wireguard: Some(51820) };
        let table = table(&[VIP, "2001:db8::9".parse().unwrap()], &ports);
        assert!(!writer.sync(&table).unwrap().is_empty());
        assert_eq!(writer.sync(&table).unwrap(), []);
    }
}
