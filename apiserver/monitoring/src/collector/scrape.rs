//! The answer of one target, and the form in which servers pass such answers to each other: JSON, compressed by gzip.

use std::io::{self, Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use litek8s_promql::Labels;
use serde::{Deserialize, Serialize};

/// The job of a server, with the controllers in its process.
pub(super) const APISERVER: &str = "apiserver";
/// The job of a node's agent.
pub(super) const AGENT: &str = "agent";
/// The job of the usage of a node and its pods.
pub(super) const KUBELET: &str = "kubelet";
/// The most JSON that one server takes from another in a round, in bytes.
pub(super) const MAX_JSON: usize = 64 << 20;

/// Servers of different releases exchange these: a new field needs a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Scrape {
    pub(super) job: String,
    /// The name of the server or the node.
    pub(super) instance: String,
    /// `None` if the scrape has failed.
    pub(super) text: Option<String>,
}

impl Scrape {
    pub(super) fn new(job: &str, instance: &str, text: Option<String>) -> Self {
        Self { job: job.to_owned(), instance: instance.to_owned(), text }
    }

    /// A server's series have no `node`: those of its controllers use that label for the nodes that they are about.
    pub(super) fn target(&self) -> Labels {
        let node = if self.job == APISERVER { "" } else { self.instance.as_str() };
        [("job", self.job.as_str()), ("instance", self.instance.as_str()), ("node", node)]
            .into_iter()
            .collect()
    }
}

pub(super) fn pack(scrapes: &[Scrape]) -> io::Result<Vec<u8>> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::new(2));
    packed.write_all(&serde_json::to_vec(scrapes)?)?;
    packed.finish()
}

pub(super) fn unpack(packed: &[u8]) -> io::Result<Vec<Scrape>> {
    let mut json = Vec::new();
    GzDecoder::new(packed).take(MAX_JSON as u64).read_to_end(&mut json)?;
    Ok(serde_json::from_slice(&json)?)
}
