//! The lines that `litek8s revoke-machine` prints.

use std::collections::BTreeSet;

use litek8s_cluster::revocation::{Machine, Report, Revocation, Stage};

/// What is left to the owner after the servers' keys were replaced.
const AFTER_ALL_KEYS: [&str; 6] = [
    "Copy admin.kubeconfig from a server again. Give other users and upstream kubelets new certificates and the new CA.",
    "Give each `litek8s lb` the new token or CA.",
    "Replace ServiceAccount tokens that are used outside of pods.",
    "Restart programs that read their token or the CA only at startup.",
    "If the machine had a --snapshot-passphrase-file, change the passphrase. Take a new snapshot, because \
     earlier snapshots contain the old keys.",
    "If someone has used the credentials, anything they created still exists: check members, nodes, role \
     bindings and workloads.",
];

/// The numbered steps.
pub(super) fn plan(Report { revocation, claims, .. }: &Report) -> Vec<String> {
    let mut lines = vec!["Plan:".to_owned()];
    for (number, stage) in (1..).zip(revocation.stages()) {
        let done = if *stage < revocation.stage { " (done)" } else { "" };
        lines.push(format!("  {number}. {}{done}", step(revocation, *stage)));
    }
    for (machine, claims) in claims {
        lines.push(format!(
            "The data of these PVCs is on {machine}, so they need a restore: {}",
            list(claims)
        ));
    }
    if !revocation.all_keys {
        lines.push(
            "A node does not have the servers' keys. If this machine had a copy of server-token or \
             admin.kubeconfig, add --all-keys."
                .to_owned(),
        );
    }
    lines
}

fn step(revocation: &Revocation, stage: Stage) -> String {
    match stage {
        Stage::ReplaceTokens => {
            "replace server-token and agent-token, and delete the tokens from `litek8s token create`"
                .to_owned()
        }
        Stage::Remove => {
            let parts = revocation.machines.iter().flat_map(roles).chain(["all bootstrap tokens".to_owned()]);
            format!("remove {}", parts.collect::<Vec<_>>().join(", "))
        }
        Stage::DistributeKeys => {
            "give the remaining servers new keys for signing ServiceAccount tokens and for \
             authenticating to aggregated API servers (the front proxy)"
                .to_owned()
        }
        Stage::SwitchKeys => {
            "sign with a new CA and the new keys, and revoke every copy of admin.kubeconfig".to_owned()
        }
        Stage::AwaitRenewals => {
            "renew the certificates of members and nodes, and the tokens of pods".to_owned()
        }
        Stage::RetireKeys => format!(
            "after {} s, reject all certificates and tokens signed with the old keys, including those of users",
            revocation.grace_seconds
        ),
        Stage::AwaitRetirement => "confirm that members and nodes no longer trust the old CA".to_owned(),
        Stage::AwaitEncryption => "encrypt the Secrets on each member's disk with a new key".to_owned(),
        Stage::Done => "done".to_owned(),
    }
}

fn roles(Machine { name, member, witness, node_uid }: &Machine) -> impl Iterator<Item = String> {
    let member = member.as_ref().map(|_| format!("{} {name}", if *witness { "witness" } else { "server" }));
    member.into_iter().chain(node_uid.as_ref().map(|_| format!("node {name} with its pods")))
}

/// The present step, and what it waits for.
pub(super) fn progress(Report { revocation, waiting, .. }: &Report) -> String {
    let number = revocation.stages().iter().filter(|stage| **stage <= revocation.stage).count();
    let waiting = waiting.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    format!("step {number} of {}{waiting}", revocation.stages().len())
}

/// What only the owner can change, and how far the cluster is.
pub(super) fn outcome(report: &Report) -> Vec<String> {
    let mut lines = afterwards(report);
    if report.revocation.begun == 0 {
        lines.extend([String::new(), "Nothing was changed. Add --yes to begin.".to_owned()]);
    } else if report.revocation.stage != Stage::Done {
        lines.extend([
            String::new(),
            format!("The revocation is at {}. Add --yes to follow its progress.", progress(report)),
        ]);
    }
    lines
}

/// What the revocation leaves to the owner.
pub(super) fn afterwards(report: &Report) -> Vec<String> {
    let is_done = report.revocation.stage == Stage::Done;
    let title = if is_done {
        "Done. You need to do the following yourself:"
    } else {
        "Afterwards, you need to do the following yourself:"
    };
    let mut lines = vec![String::new(), title.to_owned()];
    lines.extend(tasks(report).iter().map(|task| format!("  - {task}")));
    if !report.secrets.is_empty() {
        lines.push(
            "  - Change the passwords and keys in these Secrets, at the services that issued them:"
                .to_owned(),
        );
        lines.extend(report.secrets.iter().map(|secret| format!("      {secret}")));
    }
    lines
}

fn list(claims: &BTreeSet<String>) -> String {
    Vec::from_iter(claims.iter().map(String::as_str)).join(", ")
}

fn tasks(Report { revocation, backup_secret, unconfirmed, claims, .. }: &Report) -> Vec<String> {
    // First, because a new repository does not have their backups.
    let restore = |(machine, claims): (&String, &BTreeSet<String>)| match backup_secret {
        Some(_) => format!(
            "Restore {} before you change the backup repository: `litek8s restore claim --missing --from {machine} --node NODE`.",
            list(claims)
        ),
        None => format!(
            "Backups are not set up, so the data of {} may be lost with {machine}. `litek8s restore list` shows any copies \
             on other nodes.",
            list(claims)
        ),
    };
    let mut tasks = Vec::from_iter(claims.iter().map(restore));
    if !unconfirmed.is_empty() {
        tasks.push(format!(
            "These nodes may still trust the old CA: {}. Give them the new agent-token, and start or restart their agents.",
            unconfirmed.join(", ")
        ));
    }
    tasks.extend(backup_secret.as_ref().map(|secret| match revocation.all_keys {
        true => format!(
            "Put a new SNAPSHOT_PASSPHRASE into {secret}: cluster snapshots are not backed up until you do. \
             When every PVC has its data, start a new backup repository with new credentials."
        ),
        false => format!("A node that ran a backup had the password from {secret} in memory. If someone may have read that \
             memory, add --all-keys."),
    }));
    if revocation.all_keys {
        tasks.extend(AFTER_ALL_KEYS.map(str::to_owned));
    }
    tasks.push(
        "Change any other credentials that were on the machine: those in its volumes, those for image \
         registries, and those of pods that ran there earlier."
            .to_owned(),
    );
    tasks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_claims_of_a_lost_machine_are_named_before_a_new_repository() {
        let mut report = Report {
            revocation: Revocation { all_keys: true, ..Revocation::default() },
            backup_secret: Some("kube-system/backup".to_owned()),
            claims: [("node-2".to_owned(), BTreeSet::from(["default/photos".to_owned()]))].into(),
            ..Report::default()
        };
        assert!(plan(&report).iter().any(|line| line.contains("default/photos")));
        let with_backups = tasks(&report);
        assert!(with_backups[0].starts_with("Restore default/photos before"), "{with_backups:?}");
        assert!(with_backups[1].contains("start a new backup repository"), "{with_backups:?}");

        report.backup_secret = None;
        let without = tasks(&report);
        assert!(without[0].contains("default/photos may be lost with node-2"), "{without:?}");
    }
}
