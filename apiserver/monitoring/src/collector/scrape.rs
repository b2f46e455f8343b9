//! The answer of one target, and the text in which servers pass such answers to each other as deltas.

use std::io::{self, Write};

use litek8s_daemon::metrics::delta::Base;
use litek8s_promql::Labels;
use serde::{Deserialize, Serialize};

/// The job of a server, with the controllers in its process.
pub(super) const APISERVER: &str = "apiserver";
/// The job of a node's agent.
pub(super) const AGENT: &str = "agent";
/// The job of the usage of a node and its pods.
pub(super) const KUBELET: &str = "kubelet";
/// The most that one server takes from another in a round, in bytes.
pub(super) const MAX_RELAYED: usize = 64 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Scrape {
    pub(super) job: String,
    /// The name of the server or the node.
    pub(super) instance: String,
    /// `None` if the scrape has failed.
    pub(super) text: Option<String>,
    /// What the next delta of an agent may refer to.
    pub(super) base: Base,
}

impl Scrape {
    pub(super) fn new(job: &str, instance: &str, text: Option<String>) -> Self {
        Self { job: job.to_owned(), instance: instance.to_owned(), text, base: Base::default() }
    }

    /// A server's series have no `node`: those of its controllers use that label for the nodes that they are about.
    pub(super) fn target(&self) -> Labels {
        let node = if self.job == APISERVER { "" } else { self.instance.as_str() };
        [("job", self.job.as_str()), ("instance", self.instance.as_str()), ("node", node)]
            .into_iter()
            .collect()
    }
}

/// Precedes a scrape in the joined text. Its line looks like a series, so that a delta finds it again.
#[derive(Serialize, Deserialize)]
struct Heading {
    job: String,
    instance: String,
}

/// For each scrape a line with its [`Heading`] and the length of its text, or `-`; then the text and a line feed.
pub(super) fn join(scrapes: &[Scrape]) -> io::Result<Vec<u8>> {
    let mut joined = Vec::new();
    for Scrape { job, instance, text, .. } in scrapes {
        serde_json::to_writer(&mut joined, &Heading { job: job.clone(), instance: instance.clone() })?;
        match text {
            Some(text) => writeln!(joined, " {}\n{text}", text.len())?,
            None => writeln!(joined, " -")?,
        }
    }
    Ok(joined)
}

/// Undoes [`join`]; `None` if the text is malformed.
pub(super) fn split(joined: &[u8]) -> Option<Vec<Scrape>> {
    let (mut rest, mut scrapes) = (str::from_utf8(joined).ok()?, Vec::new());
    while !rest.is_empty() {
        let (line, after) = rest.split_once('\n')?;
        let (heading, length) = line.rsplit_once(' ')?;
        let (text, after) = if length == "-" {
            (None, after)
        } else {
            let (text, after) = after.split_at_checked(length.parse().ok()?)?;
            (Some(text.to_owned()), after.strip_prefix('\n')?)
        };
        let Heading { job, instance } = serde_json::from_str(heading).ok()?;
        scrapes.push(Scrape::new(&job, &instance, text));
        rest = after;
    }
    Some(scrapes)
}
