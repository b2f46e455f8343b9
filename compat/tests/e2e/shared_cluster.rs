//! Runs scenarios that inject no fault on one cluster, because its start costs more than most of them.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, Kubectl};

/// A function that checks something on a cluster.
pub(crate) trait Scenario: Fn(&Cluster) -> Result<()> {
    fn name(&self) -> &'static str {
        std::any::type_name::<Self>()
    }
}

impl<F: Fn(&Cluster) -> Result<()>> Scenario for F {}

/// Each scenario gets a new namespace as kubectl's default, and finds no VipConfig or VipNetwork. All of them run,
/// also after a failure.
pub(crate) fn run(mut cluster: Cluster, scenarios: &[&dyn Scenario]) -> Result<()> {
    // The server rewrites its own kubeconfig, and with it the default namespace.
    let directory = tempfile::tempdir()?;
    let kubeconfig = directory.path().join("kubeconfig");
    let content = cluster.kubectl.ok(&["config", "view", "--flatten"])?;
    litek8s_daemon::files::write_private(&kubeconfig, content.as_bytes())?;
    cluster.kubectl = Kubectl::new(&kubeconfig)?;
    let (kubectl, mut failures) = (&cluster.kubectl, Vec::new());
    for (number, &scenario) in scenarios.iter().enumerate() {
        let namespace = format!("scenario-{number}");
        kubectl.ok(&["create", "namespace", &namespace])?;
        kubectl.ok(&["config", "set-context", "--current", "--namespace", &namespace])?;
        kubectl.ok(&["wait", "--for=create", "configmap/kube-root-ca.crt"])?;
        if let Err(error) = scenario(&cluster) {
            failures.push(format!("{}: {error:?}", Scenario::name(scenario)));
        }
        kubectl.ok(&["delete", "vipconfigs,vipnetworks", "--all"])?;
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    cluster.passed()
}
