//! `litek8s doctor`: its flags, its output and its exit status.

use std::time::Duration;

use crate::inspect::{first_line, print_wrapped, request};
use anyhow::bail;
use clap::Args;
use futures::future::BoxFuture;
use litek8s_command::output::{Format, Output};
use litek8s_command::{AllNamespaces, ClientArgs};

use crate::diagnosis::Source;
use crate::progress::Progress;
use crate::{Area, Finding, Mode, Report, Severity, chain, examine, local};

/// How long the API may take to say that it is ready before this machine's agent is asked.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// Flags of `litek8s doctor`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Check only this target and what it depends on: KIND/NAME, such as deploy/web, or the URL of
    /// an Ingress or a Service
    #[arg(conflicts_with_all = ["local", "all_namespaces"])]
    pub target: Option<String>,
    /// The target's namespace; the context's namespace by default. Without a target, only this
    /// namespace is checked
    #[arg(long, short, value_name = "NAME", conflicts_with = "local")]
    pub namespace: Option<String>,
    /// The flag `-A`.
    #[command(flatten)]
    pub all_namespaces: AllNamespaces,
    /// Which cluster to ask.
    #[command(flatten)]
    pub client: ClientArgs,
    /// The namespace of the agents' Leases; by default all namespaces are searched
    #[arg(long, value_name = "NAME")]
    pub agent_namespace: Option<String>,
    /// Only read the API; do not have the nodes probe Services, DNS and their VIPs
    #[arg(long)]
    pub no_probes: bool,
    /// Also connect from this machine to the TCP ports of all VIPs, as a client would
    #[arg(long, conflicts_with = "no_probes")]
    pub connect: bool,
    /// Ask only the agent on this machine. This also happens when there is no kubeconfig or no
    /// server is reachable
    #[arg(long, conflicts_with_all = ["kubeconfig", "context", "agent_namespace", "connect"])]
    pub local: bool,
    /// Exit with code 1 on warnings too, such as a workload whose pods are not running
    #[arg(long)]
    pub strict: bool,
    /// How to print
    #[command(flatten)]
    pub output: Output,
}

/// Prints the diagnosis of the kubeconfig's cluster, or else what this machine's agent knows.
///
/// # Errors
/// When there is neither a kubeconfig nor an agent, or something is wrong. Checks that could not be made are no
/// error, and warnings only with `--strict`.
pub fn run(options: Options) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let report = diagnose(&options).await?;
        print_wrapped(options.output.format, &report)?;
        let warnings = if options.strict { report.count(Severity::Warning) } else { 0 };
        match report.count(Severity::Error) + warnings {
            0 => Ok(()),
            1 => bail!("found 1 problem"),
            count => bail!("found {count} problems"),
        }
    })
}

async fn diagnose(options: &Options) -> anyhow::Result<Report> {
    let of_agent = |asked| {
        let mut report = Report::default();
        local::check(asked, Severity::Error, &mut report);
        report
    };
    if options.local {
        anyhow::ensure!(
            cfg!(target_os = "linux"),
            "`litek8s doctor --local` needs Linux: run it on a node, or leave out --local to check the cluster"
        );
        return Ok(of_agent(local::ask().await));
    }
    let is_narrow = options.target.is_some() || options.namespace.is_some();
    let client = match crate::inspect::client(&options.client, options.namespace.as_deref()).await {
        Ok(client) => client,
        Err(error) if is_narrow => return Err(error),
        Err(error) if error.is::<litek8s_command::Expired>() => {
            let mut report = Report::default();
            report.add(Finding::new(
                Severity::Error,
                Area::Servers,
                "the API",
                "Unauthorized",
                error.to_string(),
            ));
            return Ok(report.finish());
        }
        Err(error) if options.client.names_cluster() => return Err(error),
        Err(error) => match local::ask().await {
            Ok(None) => bail!("{}, and {error:#}", local::NO_AGENT),
            asked => return Ok(of_agent(asked)),
        },
    };
    let ready = tokio::time::timeout(READY_TIMEOUT, request::text(&client, "/readyz")).await;
    let is_unready = matches!(&ready, Ok(Err(failure)) if failure.code == Some(500));
    let answers = ready.is_ok_and(|ready| ready.err().is_none_or(|failure| failure.is_forbidden()));
    let asked = if answers { None } else { Some(local::ask().await) };
    // A silent API is waited for, unless the agent has no server either.
    if let Some(Ok(Some(status))) = &asked
        && !is_unready
        && local::lacks_server(status)
    {
        return Ok(of_agent(Ok(Some(status.clone()))));
    }
    let mode = match (options.no_probes, options.connect) {
        (true, _) => Mode::ReadOnly,
        (false, false) => Mode::Probe,
        (false, true) => Mode::Connect,
    };
    let namespace = options.namespace.clone().unwrap_or_else(|| client.default_namespace().to_owned());
    let of_target = is_narrow.then_some(namespace.as_str());
    let progress = if options.output.format == Format::Text {
        Progress::start(is_narrow.then(|| (namespace.clone(), options.target.clone())))
    } else {
        Progress::default()
    };
    let source = Source { agent_namespace: options.agent_namespace.clone(), watched: None };
    let (report, cluster) = examine(client, mode, source, of_target, &mut None, &progress).await;
    if let Some(cluster) = cluster.as_ref().filter(|_| is_narrow) {
        return chain::follow(report, cluster, &namespace, options.target.as_deref());
    }
    let mut report = report.finish();
    if cluster.is_some_and(|cluster| cluster.pods.complete().is_err_and(|failure| failure.is_forbidden())) {
        for finding in report.findings.iter_mut().filter(|found| found.reason == "Forbidden") {
            finding.cure.push_str(", or check one namespace with -n NAME");
        }
    }
    if let (Some(target), Some(why)) = (&options.target, report.findings.first()) {
        bail!("failed to check {}: {}; {}", first_line(target), why.message, why.cure);
    }
    let is_unreachable = report.findings.iter().any(|found| found.reason == "ApiUnreachable");
    let is_useful = |asked: &anyhow::Result<_>| is_unreachable || is_unready && matches!(asked, Ok(Some(_)));
    if let Some(asked) = asked.filter(is_useful) {
        local::check(asked, Severity::Unchecked, &mut report);
    }
    Ok(report)
}
