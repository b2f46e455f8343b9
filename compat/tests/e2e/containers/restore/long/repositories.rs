//! Moving the backups to another repository, and keeping them in two.

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::Runtime;

use crate::containers::NODE;
use crate::containers::restore::Owner;

const RESTORE: &str = "litek8s restore claim data log --yes";

impl Owner {
    /// A directory of the first node, at the same path as on the host.
    fn directory(&self, name: &str) -> String {
        self.cluster.lab.state_dir(&NODE).with_file_name(name).display().to_string()
    }

    fn await_reason(&self, type_: &str, reason: &str) -> Result<()> {
        let path = format!(r#"{{.status.conditions[?(@.type=="{type_}")].reason}}"#);
        self.cluster.api().await_value(&["backupconfig", "default"], &path, reason)
    }

    /// The ID of the newest backup of the claim `data`.
    fn newest_backup(&self) -> Result<String> {
        let listed =
            self.run("litek8s restore list data 2>/dev/null | awk '$3 == \"backup\" {print $2; exit}'")?;
        Ok(listed.trim().to_owned())
    }
}

#[tokio::test]
async fn backups_move_only_to_a_repository_that_works_and_the_former_one_still_restores() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restoremove", 2, Runtime::Auto, &["busybox"]).await?)?;
    owner.turn_backups_on()?;
    let (saved, new) = (owner.newest_backup()?, owner.directory("new"));
    owner.run("cp litek8s-recovery.yaml before.yaml")?;
    owner.refused("litek8s backup init /proc/backups --node node-1", "backups still go to node-2:")?;
    owner.run("cmp before.yaml litek8s-recovery.yaml")?;

    owner.write("today")?;
    owner.run(&format!("litek8s backup init {new} --node node-1 | grep 'backups now go to'"))?;
    owner.run(&format!("cmp before.yaml litek8s-recovery.yaml.1; grep -F {new} litek8s-recovery.yaml"))?;
    ensure!(!owner.run("litek8s doctor || true")?.contains("RecoveryFileOutdated"));
    owner.run(&format!("{RESTORE} --point {saved}"))?;
    owner.await_rows("saved saved")?;

    owner.run("litek8s backup init --forget-former")?;
    ensure!(!owner.run("litek8s backup list")?.contains(&saved));
    owner.cluster.passed()
}

#[tokio::test]
async fn either_of_two_repositories_takes_backups_and_restores_them() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restoretwo", 2, Runtime::Auto, &["busybox"]).await?)?;
    owner.turn_backups_on()?;
    let (first, second) = (owner.folder().display().to_string(), owner.directory("second"));
    owner.run(&format!("litek8s backup init --copy {second} --node node-1"))?;
    owner.await_reason("Copied", "Copied")?;
    let polynomial = |repository: &str, indent: &str| {
        owner.run(&format!(
            r#"export RESTIC_PASSWORD=$(sed -n 's/^{indent}RESTIC_PASSWORD: "\(.*\)"/\1/p' litek8s-recovery.yaml)
            restic --no-cache --no-lock -r {repository} cat config | grep chunker_polynomial"#
        ))
    };
    ensure!(polynomial(&first, "  ")? == polynomial(&second, "    ")?);
    let listed = owner.run("litek8s restore list data")?;
    ensure!(listed.matches(&format!(" and node-1:{second}")).count() == 2, "{listed}");

    // The first repository still lists its backups, but a file in them is damaged.
    let saved = owner.newest_backup()?;
    owner.write("broken")?;
    owner.run(&format!(
        "dd if=/dev/zero of=$(ls -S {first}/data/*/* | head -n 1) bs=1k seek=100 count=1 conv=notrunc"
    ))?;
    ensure!(owner.run(RESTORE)?.contains("trying the next repository"));
    owner.await_rows("saved saved")?;

    owner.run(&format!("rm -r {first}"))?;
    ensure!(owner.newest_backup()? == saved);
    owner.write("today")?;
    ensure!(owner.run("litek8s backup run")?.contains("in the second repository"));
    owner.await_reason("Copied", "StandingIn")?;
    owner.write("broken")?;
    owner.run(RESTORE)?;
    owner.await_rows("today today")?;

    owner.run("litek8s backup init --recreate")?;
    owner.await_reason("Copied", "Copied")?;
    ensure!(polynomial(&first, "  ")? == polynomial(&second, "    ")?);
    owner.run("litek8s backup check; litek8s backup init --no-copy; ! grep ^copy: litek8s-recovery.yaml")?;
    owner.cluster.passed()
}
