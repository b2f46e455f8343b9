//! Finds the nodes that reach the server of a remote repository. They are sent no credential.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kube::Client;
use litek8s_daemon::errln;
use litek8s_daemon::message::readable;
use litek8s_protocol::backup::{Endpoint, PROBE_PATH, Probe};
use tokio::time::{Instant, sleep};

use crate::agent::{self, Unsupported};

/// A node answers earlier, after it has waited for a server that is asleep.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long the other nodes are waited for once one has connected.
const AFTER_CONNECTION: Duration = Duration::from_secs(2);
/// How long they are waited for once one was refused. A refusal may come from a firewall on that node's way.
const AFTER_REFUSAL: Duration = Duration::from_secs(8);
const NOTICE_DELAY: Duration = Duration::from_secs(10);
/// Nodes whose round trips differ by less, such as those of one LAN, keep their order.
const SAME_DISTANCE_MILLISECONDS: u64 = 5;

/// Returns those of `nodes` that connect to `location`, the nearest first, and then those that cannot tell. For a directory, it
/// returns all. If there is none, the error has each node's cause.
pub(crate) async fn nodes_that_reach(
    client: &Client,
    location: &str,
    nodes: &[String],
) -> Result<Vec<String>> {
    let Some(endpoint) = Endpoint::of(location) else { return Ok(nodes.to_vec()) };
    let ask = async |(index, node): (usize, &String)| match agent::call(client, node, PROBE_PATH, &location)
        .await
    {
        Ok(probe) => (index, probe),
        // An agent of 0.4.0 does not know the request.
        Err(error) if error.is::<Unsupported>() => (index, Probe::Untested),
        Err(error) => (index, Probe::Unreached(format!("its agent does not answer: {error:#}"))),
    };
    let mut asked = FuturesUnordered::from_iter(nodes.iter().enumerate().map(ask));
    let mut probes = vec![Probe::Unreached(format!("no answer from {endpoint}")); nodes.len()];
    let (mut deadline, mut notice) = (pin!(sleep(TIMEOUT)), pin!(sleep(NOTICE_DELAY)));
    loop {
        let (index, probe) = tokio::select! {
            answer = asked.next() => match answer {
                Some(answer) => answer,
                None => break,
            },
            () = &mut notice, if !notice.is_elapsed() => {
                errln!("waiting for {endpoint}, which may be asleep");
                continue;
            }
            () = &mut deadline => break,
        };
        let patience = match probe {
            Probe::Connected(_) => AFTER_CONNECTION,
            Probe::Refused(_) => AFTER_REFUSAL,
            Probe::Untested | Probe::Unreached(_) => TIMEOUT,
        };
        let end = deadline.deadline().min(Instant::now() + patience);
        deadline.as_mut().reset(end);
        probes[index] = probe;
    }
    rank(nodes, &probes)
}

fn rank(nodes: &[String], probes: &[Probe]) -> Result<Vec<String>> {
    let (mut found, mut causes) = (Vec::new(), Vec::new());
    for (node, probe) in nodes.iter().zip(probes) {
        match probe {
            Probe::Connected(milliseconds) => found.push((milliseconds / SAME_DISTANCE_MILLISECONDS, node)),
            Probe::Untested => found.push((u64::MAX, node)),
            Probe::Refused(cause) | Probe::Unreached(cause) => {
                causes.push(format!("\n  {node}: {}", readable(cause)))
            }
        }
    }
    ensure!(!found.is_empty(), "no node reaches the repository:{}", causes.concat());
    found.sort_by_key(|(distance, _)| *distance);
    Ok(found.into_iter().map(|(_, node)| node.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_node_is_first_and_without_any_each_cause_is_named() {
        let nodes = ["vm", "old", "far", "home-a", "home-b"].map(str::to_owned);
        let unreached = Probe::Unreached("no route".to_owned());
        let probes = [
            unreached.clone(),
            Probe::Untested,
            Probe::Connected(30),
            Probe::Connected(2),
            Probe::Connected(0),
        ];
        assert_eq!(rank(&nodes, &probes).unwrap(), ["home-a", "home-b", "far", "old"]);
        let error = rank(&nodes[..2], &[unreached, Probe::Refused("closed".to_owned())]).unwrap_err();
        assert_eq!(error.to_string(), "no node reaches the repository:\n  vm: no route\n  old: closed");
    }
}
