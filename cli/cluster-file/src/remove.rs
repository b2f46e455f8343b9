//! `litek8s cluster remove`: drains a machine, takes it out of the cluster and uninstalls it. Each step can be repeated.

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use http::Method;
use litek8s_cli::Consent;
use litek8s_daemon::{errln, outln};
use serde_json::{Value, json};

use crate::api::{Api, BACKUP_CONFIG};
use crate::file::ClusterFile;
use crate::health::retry;
use crate::state::{self, State};
use crate::survey::Survey;
use crate::{context, tokens};

pub(crate) async fn run(path: &Path, name: &str, consent: Consent, kubeconfig: Option<&Path>) -> Result<()> {
    ensure!(litek8s_command::is_name(name), "{name:?} is not the name of a machine");
    let file = ClusterFile::read(path)?;
    let mut survey = Survey::new(&file).await?;
    let result = remove(&mut survey, name, consent, kubeconfig).await;
    survey.unlock().await;
    if result? && file.position(name).is_some() {
        outln!("You can now delete its entry from {}.", path.display());
    }
    Ok(())
}

/// Returns false after a dry run.
async fn remove(
    survey: &mut Survey<'_>,
    name: &str,
    consent: Consent,
    kubeconfig: Option<&Path>,
) -> Result<bool> {
    let index = survey.file.position(name);
    let (mut api, state) = survey.take().await??;
    let (node, member) = (state.nodes.get(name), state.members.get(name));
    let facts = index.and_then(|index| survey.facts[index].as_ref());
    let installed =
        index.filter(|_| facts.is_some_and(|facts| facts.role().is_some() || facts.record.is_some()));
    ensure!(
        index.is_some() || node.is_some() || member.is_some(),
        "neither the file nor the cluster has a machine named {name}"
    );
    check(&api, &state, name).await.map_err(|error| anyhow!("{error:#}\nNothing was changed."))?;
    if Some(api.index) == index {
        api = survey.connect(index).await?;
    }

    let is_up = node.is_some_and(|node| node.is_ready) && facts.is_none_or(|facts| facts.role().is_some());
    let steps = [
        (is_up, "move its pods to other nodes"),
        (member.is_some(), "remove it from the servers and witnesses"),
        (installed.is_some(), "uninstall litek8s, and keep the data on its disk"),
        (node.is_some(), "delete its Node"),
    ];
    let steps: Vec<&str> = steps.iter().filter(|(applies, _)| *applies).map(|(_, step)| *step).collect();
    if steps.is_empty() {
        outln!("{name} is not in the cluster.");
        return Ok(true);
    }
    outln!("Remove {name} from the cluster {}:", survey.file.name);
    steps.iter().for_each(|step| outln!("  - {step}"));
    if facts.is_none() {
        errln!(
            "warning: {name} is {}, so litek8s stays installed on it. If it was lost or stolen, run `litek8s \
             revoke-machine {name}` instead",
            if index.is_some() { "unreachable" } else { "not in the file" }
        );
    }
    if member.is_some() && state.members.len() == 3 {
        errln!("warning: two voters remain, so the API then stops when either one fails");
    }
    if !consent.ask().await? {
        return Ok(false);
    }

    if is_up {
        drain(&api, name).await?;
        // A pod may have begun to use a volume here since the first check.
        check(&api, &state, name).await?;
    }
    // Neither the next `apply` nor a token that the machine still has may bring it back.
    api.set_removed(state.removed.union(&[name.to_owned()].into())).await?;
    tokens::delete_all(&api).await?;
    if member.is_some() {
        api.litek8s(&format!("server remove {name}")).await?;
        retry("the removal", async || {
            ensure!(!api.state().await?.members.contains_key(name), "{name} is still a member");
            Ok(())
        })
        .await?;
        context::merge(survey, &api, kubeconfig, index, false).await?;
    }
    // Before the Node is deleted, because the machine may be reachable only through the mesh.
    if let Some(index) = installed {
        let host = survey.host(index)?;
        host.say("uninstalling");
        match host.run("uninstalling", &["uninstall"]).await {
            // The connection went through the mesh, which the machine has now left.
            Err(error) if error.is::<crate::session::Lost>() && host.route.is_detour() => {
                host.say("it has left the mesh, and finishes by itself");
            }
            result => drop(result.with_context(|| format!("failed to uninstall {name}"))?),
        }
    }
    api.request(Method::DELETE, &format!("/api/v1/nodes/{name}"), None)
        .await
        .context("failed to delete the Node")?;
    outln!("{name} is removed.");
    if member.is_some_and(|member| !member.witness) {
        outln!("Its disk still has the cluster's keys. Erase it before you give the machine away.");
    }
    Ok(true)
}

/// Refuses a machine without which the cluster would lose something.
async fn check(api: &Api, state: &State, name: &str) -> Result<()> {
    ensure!(
        state.members.values().any(|member| member.name != name && !member.witness),
        "{name} is the cluster's only server. Add another one first, or run `litek8s uninstall` on each machine to \
         end the cluster"
    );
    let (volumes, _) = api.volumes().await?;
    let claims: Vec<String> =
        volumes.iter().filter(|volume| is_only_copy(volume, name)).map(claim_of).collect();
    let advice = match state.nodes.get(name).is_some_and(|node| node.is_ready) {
        true => "Move each one with `litek8s volume move NAME -n NAMESPACE --to NODE`, or delete its claim",
        false => {
            "Switch the machine on and move them, or restore them to another node with `litek8s restore claim \
                  NAMESPACE/NAME --node NODE`"
        }
    };
    ensure!(
        claims.is_empty(),
        "{name} holds the only copy of these volumes: {}. {advice}",
        claims.join(", ")
    );
    check_backups(&api.get(BACKUP_CONFIG).await?, name)
}

/// Refuses a node that the BackupConfig names, or that has a repository which is still in force.
fn check_backups(config: &Value, name: &str) -> Result<()> {
    let (spec, status) = (&config["spec"], &config["status"]);
    let (first, second) = ([spec, &status["inForce"]], [&spec["copy"], &status["copy"]["inForce"]]);
    let mut places = first.map(|it| (it, "")).into_iter().chain(second.map(|it| (it, " --copy")));
    let Some((place, flag)) = places.find(|(place, _)| place["node"] == name) else { return Ok(()) };
    let repository = state::text(&place["repository"]);
    ensure!(
        !repository.starts_with('/'),
        "the backup repository {repository} is on {name}. Move the backups with `litek8s backup init{flag} \
         REPOSITORY`, or copy the directory to another node and run `litek8s backup init{flag} --node NODE`"
    );
    bail!(
        "{name} maintains the backup repository {repository}. Put another node that reaches it in charge with \
         `litek8s backup init{flag} --node NODE`"
    )
}

/// A node that does not answer may have the data. A volume in the trash has been deleted by its owner.
fn is_only_copy(volume: &Value, node: &str) -> bool {
    volume["node"] == node
        && volume["superseded"] != true
        && (volume["data"] == "Present" || volume["data"] == "Unknown")
}

fn claim_of(volume: &Value) -> String {
    state::text(if volume["claim"].is_string() { &volume["claim"] } else { &volume["name"] })
}

/// Evicts the node's pods as `kubectl drain` does, within their disruption budgets.
async fn drain(api: &Api, name: &str) -> Result<()> {
    outln!("{name}: moving its pods to other nodes");
    api.patch(&format!("/api/v1/nodes/{name}"), &json!({"spec": {"unschedulable": true}})).await?;
    let drained = retry("its pods to leave", async || {
        let mut left = Vec::new();
        for pod in api.pods_on(name).await?.iter().filter(|pod| needs_eviction(pod)) {
            let [namespace, pod_name] =
                ["namespace", "name"].map(|field| state::text(&pod["metadata"][field]));
            left.push(match api.evict(&namespace, &pod_name).await {
                Ok(()) => format!("{namespace}/{pod_name} is stopping"),
                Err(error) => format!("{namespace}/{pod_name}: {error:#}"),
            });
        }
        ensure!(left.is_empty(), "{}", left.join("; "));
        Ok(())
    });
    drained.await.with_context(|| {
        format!("{name} stays in the cluster, and takes no new pods until `kubectl uncordon {name}`")
    })
}

fn needs_eviction(pod: &Value) -> bool {
    let is_daemon =
        state::items(&pod["metadata"]["ownerReferences"]).any(|owner| owner["kind"] == "DaemonSet");
    !is_daemon && pod["status"]["phase"] != "Succeeded" && pod["status"]["phase"] != "Failed"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_is_said_to_be_on_the_node() {
        let check = |repository, name| {
            check_backups(&serde_json::json!({"spec": {"repository": repository, "node": "pi"}}), name)
        };
        assert!(
            check("/backups", "pi")
                .unwrap_err()
                .to_string()
                .starts_with("the backup repository /backups is on pi")
        );
        assert!(check("sftp:nas:/backups", "pi").unwrap_err().to_string().starts_with("pi maintains"));
        assert!(check("/backups", "vm").is_ok() && check_backups(&Value::Null, "pi").is_ok());
        let copy =
            serde_json::json!({"status": {"copy": {"inForce": {"repository": "s3:host/b", "node": "pi"}}}});
        assert!(check_backups(&copy, "pi").unwrap_err().to_string().contains("backup init --copy --node"));
    }
}
