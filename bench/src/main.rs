//! Measures litek8s and writes the figures as data into `bench/results/`; never asserts a speed.

mod client;
mod latency;
mod machine;
mod processor;
mod report;
mod scenario;
mod server;
mod upstream;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use clap::{Parser, ValueEnum};

/// Changes the timers of the servers, which inherit this program's environment.
const HEARTBEAT: &str = "LITEK8S_RAFT_HEARTBEAT_MS";

/// A part to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The API server alone, on loopback.
    Api,
    /// The API's VIP when its holder dies, beside keepalived (needs root).
    ApiVip,
    /// Pods and custom objects in the forms that clients ask for, beside kube-apiserver and etcd.
    RealObjects,
    /// Operators' definitions and objects, Helm's releases and Leases, beside kube-apiserver and etcd.
    AddOns,
    /// The controllers beside it, with a thousand VIPs on a hundred nodes that are only in the API.
    Scale,
    /// Servers in three sites, of which the leader's is lost (needs root).
    Sites,
    /// The same servers, left alone for half an hour (needs root).
    QuietSites,
    /// Dev clusters: VIPs answered, programmed, announced, moved and repaired (needs root). Includes `failover`.
    Vip,
    /// Dev clusters whose nodes die, also with the leading controllers or API server (needs root).
    Failover,
    /// A dev cluster behind BIRD, while an agent and the router restart (needs root).
    Bgp,
    /// The same behind gobgpd.
    Gobgp,
    /// Three API servers whose leaders die and are stopped (needs root).
    Ha,
    /// Dev clusters of nodes behind NATs: pods that talk, and paths that change (needs root); a thousand nodes on paper.
    Mesh,
    /// The throughput of a Service whose pod sees its client's address, beside one with source NAT (needs root).
    ClientAddress,
    /// The compiler of network policies, with 10,000 pods and 1,000 policies on paper.
    PolicyCompiler,
}

impl Part {
    /// The headings of the values in its results.
    fn columns(self) -> &'static [&'static str] {
        match self {
            Self::Api | Self::RealObjects | Self::AddOns => &["litek8s", "kube-apiserver"],
            Self::ApiVip | Self::Sites | Self::Failover => &["median", "longest"],
            Self::Vip | Self::Ha | Self::Mesh => &["result", "longest"],
            Self::Scale | Self::QuietSites | Self::Bgp | Self::Gobgp => &["result"],
            Self::ClientAddress => &["with the client's address", "with source NAT"],
            Self::PolicyCompiler => &["result", "p99"],
        }
    }
}

/// Measure litek8s and write the figures as JSON.
#[derive(Debug, Parser)]
struct Options {
    /// A part to measure; may be repeated. All of them unless given.
    #[arg(long = "part", value_enum, default_values_t = [Part::Api, Part::RealObjects, Part::AddOns, Part::Scale, Part::Sites, Part::QuietSites, Part::Vip, Part::Bgp, Part::Gobgp, Part::Ha, Part::ApiVip, Part::Mesh, Part::ClientAddress, Part::PolicyCompiler])]
    parts: Vec<Part>,
    /// The litek8s binary to measure.
    #[arg(long, default_value = "target/dist/litek8s")]
    binary: PathBuf,
    /// Where the results are written.
    #[arg(long, default_value = "bench/results")]
    results: PathBuf,
    /// Seconds each throughput figure is measured for.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// The duration of the part `quiet-sites`.
    #[arg(long, default_value_t = 30)]
    quiet_minutes: u64,
    /// Objects in the list scenario.
    #[arg(long, default_value_t = 10_000)]
    objects: usize,
    /// Pods, and custom objects, in the part `real-objects`.
    #[arg(long, default_value_t = 1_000)]
    pods: usize,
    /// A folder with CustomResourceDefinitions and their objects for the part `add-ons`; may be repeated.
    #[arg(long, default_values = ["crds", "docs/samples"])]
    manifests: Vec<PathBuf>,
    /// Runs whose median is taken in the parts `real-objects`, `add-ons` and `client-address`.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Clusters whose median is taken in the mesh scenario.
    #[arg(long, default_value_t = 10)]
    clusters: usize,
    /// Deaths of a node in each case of the parts `failover` and `api-vip`; restarts in the parts `bgp` and `gobgp`.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    reference: Reference,
}

/// The kube-apiserver to measure in the same run: one that runs already, or else one that is started here. Without
/// either, the part `api` measures only litek8s.
#[derive(Debug, clap::Args)]
struct Reference {
    /// The directory of the programs `kube-apiserver` and `etcd`, which are started for the measurement.
    #[arg(long = "reference-programs", default_value = ".tools/upstream/bin")]
    programs: PathBuf,
    /// The kubeconfig of a running server for the part `api`, with embedded certificates.
    #[arg(long = "reference-kubeconfig", conflicts_with = "url")]
    kubeconfig: Option<PathBuf>,
    /// Its URL, instead of a kubeconfig.
    #[arg(long = "reference-url", requires_all = ["ca", "token"])]
    url: Option<String>,
    /// The file of the certificates of its CA.
    #[arg(long = "reference-ca", requires = "url")]
    ca: Option<PathBuf>,
    /// The file of a bearer token that may do everything there.
    #[arg(long = "reference-token-file", requires = "url")]
    token: Option<PathBuf>,
    /// The ids of its processes on this machine, those of its etcd too: their memory is measured.
    #[arg(long = "reference-process")]
    processes: Vec<u32>,
}

impl Reference {
    /// The running server to compare with; `None` when none is given.
    fn target(&self) -> anyhow::Result<Option<client::Target>> {
        if let Some(path) = &self.kubeconfig {
            return client::Target::from_kubeconfig(path).map(Some);
        }
        match (&self.url, &self.ca, &self.token) {
            (Some(url), Some(ca), Some(token)) => client::Target::from_url(url, ca, token).map(Some),
            _ => Ok(None),
        }
    }
}

/// The arguments without those that only choose the part, the binary or the place of the results.
fn measuring_flags(mut arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut flags = Vec::new();
    while let Some(argument) = arguments.next() {
        let name = argument.split_once('=').map_or(argument.as_str(), |(name, _)| name);
        if !["--part", "--binary", "--results"].contains(&name) {
            flags.push(argument);
        } else if name == argument {
            arguments.next();
        }
    }
    flags
}

/// Cargo puts a binary into a directory that is named after its profile.
fn origin(binary: &Path) -> anyhow::Result<report::Origin> {
    let git = Command::new("git").args(["rev-parse", "--short=8", "HEAD"]).output().context("run git")?;
    anyhow::ensure!(git.status.success(), "run the benchmarks in a Git checkout, whose commit they record");
    let profile = binary.parent().and_then(Path::file_name).context("the binary is in no directory")?;
    let heartbeat = std::env::var(HEARTBEAT).map(|value| format!("{HEARTBEAT}={value}"));
    Ok(report::Origin {
        flags: measuring_flags(std::env::args().skip(1)),
        environment: heartbeat.into_iter().collect(),
        commit: String::from_utf8(git.stdout)?.trim().to_owned(),
        build: profile.to_string_lossy().into_owned(),
    })
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> anyhow::Result<()> {
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .map_err(|_| anyhow::anyhow!("a TLS provider is already installed"))?;
    let options = Options::parse();
    let binary = options.binary.canonicalize().with_context(|| {
        format!("{}: build it with `cargo build --profile dist`", options.binary.display())
    })?;
    let mut parts = options.parts.clone();
    if parts.contains(&Part::Vip) && !parts.contains(&Part::Failover) {
        parts.push(Part::Failover);
    }
    let origin = origin(&binary)?;
    for part in parts {
        let name = part.to_possible_value().context("a part without a name")?;
        let mut report = report::Report::new(origin.clone(), machine::Machine::read(), part.columns());
        match part {
            Part::Api => scenario::api(&mut report, &binary, &options).await?,
            Part::ApiVip => scenario::api_vip(&mut report, &binary, options.rounds).await?,
            Part::RealObjects => scenario::real_objects(&mut report, &binary, &options).await?,
            Part::AddOns => scenario::add_ons(&mut report, &binary, &options).await?,
            Part::Scale => scenario::scale(&mut report, &binary).await?,
            Part::Sites => scenario::sites(&mut report, &binary, options.rounds).await?,
            Part::QuietSites => scenario::quiet_sites(&mut report, &binary, options.quiet_minutes).await?,
            Part::Vip => {
                scenario::vip(&mut report, &binary).await?;
                scenario::moves(&mut report, &binary).await?;
            }
            Part::Failover => scenario::failover(&mut report, &binary, options.rounds).await?,
            Part::Bgp => scenario::bgp(&mut report, &binary, scenario::Router::Bird, options.rounds).await?,
            Part::Gobgp => {
                scenario::bgp(&mut report, &binary, scenario::Router::Gobgp, options.rounds).await?
            }
            Part::Ha => scenario::ha(&mut report, &binary).await?,
            Part::PolicyCompiler => scenario::policy_compiler(&mut report)?,
            Part::ClientAddress => {
                scenario::client_address(&mut report, &binary, options.seconds, options.runs).await?
            }
            Part::Mesh => {
                scenario::mesh_scale(&mut report)?;
                scenario::mesh_throughput(&mut report, &binary, options.seconds).await?;
                scenario::mesh(&mut report, &binary, options.clusters).await?;
                scenario::mesh_paths(&mut report, &binary, options.seconds).await?;
            }
        }
        let path = report.write(&options.results, name.get_name())?;
        eprintln!("written to {}", path.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flags_that_change_a_measurement_are_recorded() {
        let arguments =
            "--binary b --part=vip --rounds 8 --results r --part api".split(' ').map(str::to_owned);
        assert_eq!(measuring_flags(arguments), ["--rounds", "8"]);
    }
}
