//! A single server on a small file system that fills up or refuses writes, and with a data directory of which a part is missing.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role};
use serde_json::json;

/// The size of the disk in MiB, and of one large object in bytes.
const DISK: u32 = 64;
const LARGE: usize = 900_000;
const REFUSAL: &str = "too little disk space is left";

/// Creates a ConfigMap. Returns false if the server refuses it for lack of space.
fn create(cluster: &Cluster, name: &str, size: usize, finalizers: &[&str]) -> Result<bool> {
    let metadata = json!({"name": name, "namespace": "much", "finalizers": finalizers});
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"x": "x".repeat(size)}});
    let done = cluster.kubectl.run(&["create", "--validate=false", "-f", "-"], &object.to_string())?;
    ensure!(done.code == 0 || done.stderr.contains(REFUSAL), "{name}: {}", done.stderr);
    Ok(done.code == 0)
}

fn delete_everything(cluster: &Cluster) -> Result<()> {
    let kubectl = &cluster.kubectl;
    kubectl.ok(&["delete", "namespace", "much", "--wait=false"])?;
    kubectl.ok(&["-n", "much", "delete", "configmap", "held", "--wait=false"])?;
    kubectl.ok(&[
        "-n",
        "much",
        "patch",
        "configmap",
        "held",
        "--type=merge",
        "-p",
        r#"{"metadata":{"finalizers":null}}"#,
    ])?;
    eventually("the namespace to be gone", || {
        ensure!(kubectl.ok(&["get", "namespace", "much", "--ignore-not-found"])?.is_empty());
        Ok(())
    })
}

fn begin(cluster: &Cluster) -> Result<()> {
    eventually("a new namespace", || cluster.kubectl.ok(&["create", "namespace", "much"]))?;
    eventually("space for an object", || {
        ensure!(create(cluster, "held", LARGE, &["example.com/hold"])?);
        Ok(())
    })
}

#[tokio::test]
async fn a_full_disk_takes_deletions_and_a_missing_file_is_refused() -> Result<()> {
    let cluster = Cluster::with_servers("disks", 1, DISK).await?;
    let server = cluster.lab.topology().servers().next().context("no server")?;

    // The objects fill the disk.
    begin(&cluster)?;
    let mut made = 0;
    while create(&cluster, &format!("m{made}"), LARGE, &[])? {
        made += 1;
        ensure!(made < DISK, "more objects than the disk holds");
    }
    ensure!(made >= 4, "only {made} objects fit");
    ensure!(cluster.kubectl.ok(&["get", "--raw", "/readyz"])?.trim() == "ok");
    delete_everything(&cluster)?;
    begin(&cluster)?;
    for number in 0..made / 2 {
        eventually("the space of the deleted objects", || {
            ensure!(create(&cluster, &format!("m{number}"), LARGE, &[])?);
            Ok(())
        })?;
    }

    // Something else fills it.
    let disk = cluster.lab.disk(&server);
    disk.fill()?;
    let mut number = 0;
    eventually("a refusal", || {
        number += 1;
        ensure!(!create(&cluster, &format!("small{number}"), 1, &[])?);
        Ok(())
    })?;
    for (namespace, admitted) in [("much", false), ("kube-node-lease", true)] {
        let metadata = json!({"name": "new", "namespace": namespace});
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata});
        let done = cluster.kubectl.run(&["create", "--validate=false", "-f", "-"], &lease.to_string())?;
        let expected = if admitted { done.code == 0 } else { done.stderr.contains(REFUSAL) };
        ensure!(expected, "a Lease in {namespace}: {}", done.stderr);
    }
    delete_everything(&cluster)?;
    disk.free()?;
    begin(&cluster)?;
    ensure!(cluster.lab.process(Role::Apiserver, &server)?.alive(), "all of it without a restart");

    starts_without_a_free_block(&cluster, &server).await?;
    ends_when_it_cannot_write(&cluster, &server)?;
    refuses_what_is_incomplete(&cluster, &server)?;
    cluster.passed()
}

/// The server needs new certificates. It saves them if its store has a reserve, and starts without one too.
async fn starts_without_a_free_block(cluster: &Cluster, server: &Member) -> Result<()> {
    let (directory, disk) = (cluster.lab.data_dir(server), cluster.lab.disk(server));
    for has_reserve in [true, false] {
        let name = format!("old-{has_reserve}");
        eventually("space for an object", || {
            ensure!(create(cluster, &name, 1, &[])?);
            Ok(())
        })?;
        cluster.lab.kill(Role::Apiserver, server)?;
        for certificate in ["server.crt", "peer.crt", "admin.crt"] {
            std::fs::write(directory.join("pki").join(certificate), "")?;
        }
        for entry in std::fs::read_dir(directory.join("raft"))?.flatten() {
            if !has_reserve && entry.file_name().to_string_lossy().starts_with("reserve-") {
                std::fs::remove_file(entry.path())?;
            }
        }
        disk.fill()?;
        cluster.lab.revive().await?;
        eventually("a read", || cluster.kubectl.ok(&["-n", "much", "get", "configmap", &name]))?;
        cluster.kubectl.ok(&["-n", "much", "delete", "configmap", &name])?;
        let is_saved = directory.join("pki/server.crt").metadata()?.len() > 0;
        ensure!(is_saved || !has_reserve, "the certificate was not saved");
        disk.free()?;
    }
    Ok(())
}

/// Makes the files of the store immutable, so that a write fails with an error that does not pass.
fn ends_when_it_cannot_write(cluster: &Cluster, server: &Member) -> Result<()> {
    let chattr = |change: &str| {
        eventually("chattr to change every file", || {
            let store = cluster.lab.data_dir(server).join("raft");
            let output = Command::new("chattr").args(["-R", change]).arg(store).output()?;
            ensure!(output.status.success(), "{output:?}");
            Ok(())
        })
    };
    chattr("+i")?;
    // The renewal of its Lease is the next write.
    eventually("the server to end", || {
        ensure!(!cluster.lab.process(Role::Apiserver, server)?.alive());
        Ok(())
    })?;
    let log = std::fs::read_to_string(cluster.lab.log(Role::Apiserver, server))?;
    ensure!(log.contains("can no longer write to its disk and is exiting: Operation not permitted"), "{log}");
    chattr("-i")
}

/// Takes away one part of the data directory of a stopped server at a time.
fn refuses_what_is_incomplete(cluster: &Cluster, server: &Member) -> Result<()> {
    let directory = cluster.lab.data_dir(server);
    let files = std::fs::read_dir(directory.join("raft"))?.flatten().map(|entry| entry.path());
    let newest = files.filter(|path| path.extension().is_some_and(|end| end == "seg")).max();
    let parts = ["raft", "raft/vote", "raft/identity", "pki/ca.crt", "pki/service-account.key"];
    for part in parts.iter().map(|part| directory.join(part)).chain(newest) {
        let aside = directory.join("aside");
        std::fs::rename(&part, &aside)?;
        let mut command: Command = cluster.lab.command(server, "timeout")?;
        command.arg("60").arg(cluster.program()).args(["apiserver", "--node-name", &server.to_string()]);
        let output = command.args(["--listen", "0.0.0.0:6443", "--data-dir"]).arg(&directory).output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        let advice = format!("restore cluster --snapshot FILE --data-dir {}`", directory.display());
        ensure!(
            output.status.code() == Some(1) && said.contains("restore a snapshot") && said.contains(&advice),
            "without {part:?}: {said}"
        );
        std::fs::rename(&aside, &part)?;
    }
    Ok(())
}
