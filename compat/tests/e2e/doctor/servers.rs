//! Faults that only one server can see, as another server reports them.

use anyhow::{Context, Result, ensure};
use litek8s_compat::eventually;
use litek8s_lab::Member;

use crate::by_hand::{Machines, prints};

const ADMIN: &str = "--kubeconfig DIR/s1/admin.kubeconfig";

/// The report and what was printed before it, whatever the exit code.
fn doctor_with_progress(machines: &Machines) -> Result<(String, String)> {
    let program = machines.cluster.program().display().to_string();
    let mut command = machines.cluster.lab.command(&Member::Node(1), &program)?;
    command.args(["doctor", "--no-probes", "--kubeconfig"]).arg(machines.path("s1/admin.kubeconfig"));
    let output = command.output()?;
    Ok((String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

fn doctor(machines: &Machines) -> Result<String> {
    Ok(doctor_with_progress(machines)?.0)
}

/// The command in the fix of a finding.
fn fix(machines: &Machines, reason: &str) -> Result<String> {
    eventually(reason, || {
        let report = doctor(machines)?;
        let fix =
            report.split_once(reason).and_then(|(_, rest)| rest.split_once("fix: ")?.1.split('`').nth(1));
        fix.map(str::to_owned).context(report)
    })
}

#[tokio::test]
async fn the_faults_of_servers_are_found_without_probes_and_without_a_quorum() -> Result<()> {
    let machines = Machines::new("doctorservers", 3).await?;
    litek8s_daemon::files::write_private(&machines.path("passphrase"), b"a long passphrase")?;
    std::fs::write(machines.path("stick"), "a file where the directory should be")?;
    let _first = machines.server(1, "--cluster-init")?;
    let second = machines.server(
        2,
        "--server https://192.0.2.1:6443 --token-file DIR/s1/server-token --snapshot-interval 5s \
         --snapshot-dir DIR/stick --snapshot-passphrase-file DIR/passphrase",
    )?;

    let report = eventually("the finding", || {
        let report = doctor(&machines)?;
        ensure!(
            report.contains("warning  Server s2: SnapshotFailed") && report.contains("/stick"),
            "{report}"
        );
        Ok(report)
    })?;
    ensure!(report.matches("SnapshotFailed").count() == 1, "{report}");
    eventually("the Event", || {
        let events =
            machines.kubectl(1, "get events -n kube-system --field-selector reason=SnapshotFailed")?;
        ensure!(events.contains("Warning") && events.contains("lease/litek8s-apiserver-s2"), "{events}");
        Ok(())
    })?;
    std::fs::remove_file(machines.path("stick"))?;
    eventually("the end of the finding", || {
        let report = doctor(&machines)?;
        ensure!(report.contains("2 of 2 live") && !report.contains("SnapshotFailed"), "{report}");
        Ok(())
    })?;

    // Without a token, the kubeconfig's credentials are used, and never without TLS.
    prints(" yes ", 2, || {
        machines.run(1, &format!("litek8s server list --server http://192.0.2.2:6443 {ADMIN}"))
    })?;

    machines.run(1, &format!("litek8s certificate rotate-ca {ADMIN}"))?;
    let finish = fix(&machines, "the CA: RotationUnfinished")?;
    eventually("all servers to have new certificates", || machines.run(1, &format!("{finish} {ADMIN}")))?;
    prints("RotationUnfinished", 0, || doctor(&machines))?;

    let join =
        "--node-name s3 --data-dir DIR/s3 --server https://192.0.2.1:6443 --token-file DIR/s1/server-token";
    let witness = machines.start(3, &format!("{} {join}", fix(&machines, "TwoVoters")?))?;
    prints("any one server can fail", 1, || doctor(&machines))?;
    prints("TwoVoters", 0, || doctor(&machines))?;
    drop(second);
    machines.run(1, &format!("{} {ADMIN}", fix(&machines, "Server s2: ServerDown")?))?;
    prints("2 of 2 live", 1, || doctor(&machines))?;

    drop(witness);
    let (report, progress) = eventually("the lost quorum", || {
        let (report, progress) = doctor_with_progress(&machines)?;
        ensure!(
            report.contains("the API: ServerNotReady") && report.contains("Server s3: ServerDown"),
            "{report}"
        );
        Ok((report, progress))
    })?;
    ensure!(report.contains("the servers: NoQuorum") && !report.contains("server remove"), "{report}");
    ensure!(progress.contains("found so far: the API: ServerNotReady"), "{progress}");
    ensure!(report.contains("runtime   ?        not checked") && !report.contains(" ok "), "{report}");
    machines.cluster.passed()
}
