//! Before anything changes: uploads the release to the machines that need it, and has its installer check each of them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use tokio::time::{Duration, Instant, sleep};

use crate::api::Api;
use crate::arguments::arguments;
use crate::facts::Facts;
use crate::file::{Machine, Role};
use crate::host::Host;
use crate::plan::{Install, Kind, Plan, Situation};
use crate::release;
use crate::survey::Survey;

const INSTALL_SCRIPT: &str = include_str!("../../../install.sh");
/// A Node stays `Ready` for up to 40 s after its machine is gone.
const NODE_GRACE: Duration = Duration::from_secs(75);
/// The installer also remarks on these settings of a server, but only to say that the agents need them too.
const PER_NODE: [&str; 5] =
    ["cluster-domain", "default-local-storage-path", "disable-kube-proxy", "disable", "no-deploy"];

/// Leaves the release in the cache of each of these machines.
pub(crate) async fn upload(
    survey: &Survey<'_>,
    situation: &Situation<'_>,
    indexes: BTreeSet<usize>,
) -> Result<()> {
    let architecture = |index: usize| survey.facts[index].as_ref().map(|facts| facts.architecture);
    let mut archives = BTreeMap::new();
    for name in BTreeSet::from_iter(indexes.iter().filter_map(|&index| architecture(index))) {
        archives.insert(name, situation.release.archive(name).await?);
    }
    let upload = async |index: usize, host: &Host| {
        let (name, archive) =
            architecture(index).and_then(|it| archives.get_key_value(it)).context("no archive")?;
        // A checkout on Windows may have other line endings.
        host.upload_bytes("install.sh", INSTALL_SCRIPT.replace('\r', "").as_bytes()).await?;
        host.upload("release.tar.gz", situation.release.sum(name)?, archive).await
    };
    survey.on_each(&Vec::from_iter(indexes), upload).await.map(drop)
}

/// Runs the installer's checks with the arguments of each step, and returns their warnings.
pub(crate) async fn check(
    survey: &Survey<'_>,
    situation: &Situation<'_>,
    plan: &Plan,
    server: usize,
) -> Result<Vec<String>> {
    let installs: BTreeMap<usize, &Install> =
        plan.installs().map(|install| (install.machine, install)).collect();
    let check = async |index: usize, host: &Host| {
        let (install, facts) = (installs[&index], survey.facts[index].as_ref().context("it is unreachable")?);
        // What the step itself will put right is not held against the machine.
        let mut excused = vec!["restic", "membership"];
        let mut words = arguments(situation, install, facts, server);
        let not_yet = [
            ("runtime", !facts.has_runtime),
            ("server", situation.state.is_none()),
            // This check needs a real token. The survey has already seen that the machine is of this cluster.
            ("membership", install.kind == Kind::ChangeRole),
        ];
        for (check, applies) in not_yet {
            if applies {
                words.push(format!("--skip-check={check}"));
                excused.push(check);
            }
        }
        // No real token exists yet, and without one the installer can only guess the cluster's address ranges.
        excused.extend(install.kind.needs_token().then_some("ranges"));
        let user = if situation.role(install) == Role::Agent { "node" } else { "server" };
        let token = format!("K10{0}::{user}:{0}", "0".repeat(64));
        let sum = situation.release.sum(facts.architecture)?;
        words.splice(0..0, ["check_installation".to_owned(), token, sum.to_owned()]);
        host.say("checking");
        let output = match host.call(&words).await {
            Ok(output) => output,
            Err(error) => return Err(explain(error, host, situation).await),
        };
        refuse_ignored_settings(&output, &situation.file.machines[index], facts)?;
        Ok(warnings(&output, &excused).map(|warning| format!("{}: {warning}", host.name)).collect::<Vec<_>>())
    };
    Ok(survey.on_each(&Vec::from_iter(installs.keys().copied()), check).await?.concat())
}

/// Puts a failed check into the terms of the cluster file.
async fn explain(error: anyhow::Error, host: &Host, situation: &Situation<'_>) -> anyhow::Error {
    let mut text = without_banner(&format!("{error:#}"))
        .replace("--skip-check CHECK", "`skipChecks: [CHECK]` in the file");
    if situation.release.is_this_program() && host.call(&["is_foreign"]).await.is_ok() {
        text += &format!(
            "\nThis program does not run there, probably because it was built for a newer C library. Build it with \
             `make install`, or {}",
            release::ADVICE
        );
    }
    anyhow::anyhow!(text)
}

/// The daemons accept some settings of k3s that mean nothing here, and the installer lists those under a warning. They are
/// errors in the file, unless the machine has them already, as it may from 0.4.0.
fn refuse_ignored_settings(output: &str, machine: &Machine, facts: &Facts) -> Result<()> {
    let remarks = output.lines().take_while(|line| !line.is_empty());
    for (subject, advice) in remarks.filter_map(|line| line.strip_prefix("  `")?.split_once("`: ")) {
        let key = subject.split(':').next().unwrap_or_default();
        let earlier = facts.record.as_ref().and_then(|(record, _)| record.settings.get(key));
        if machine.settings.get(key).is_some_and(|values| Some(values) != earlier) && !PER_NODE.contains(&key)
        {
            bail!("the setting `{subject}` has no effect: {advice}");
        }
    }
    Ok(())
}

/// Drops the lines in which `install.sh` names the archive and the version.
fn without_banner(output: &str) -> String {
    let is_banner = |line: &&str| line.starts_with("verified ") || line.starts_with("litek8s ");
    output.lines().skip_while(is_banner).collect::<Vec<_>>().join("\n")
}

/// Each warning on one line with its advice, except those of the `excused` checks.
fn warnings<'a>(output: &'a str, excused: &'a [&str]) -> impl Iterator<Item = String> + 'a {
    let findings = output.split("\n\n").next().unwrap_or_default().split("\nwarning: ").skip(1);
    findings.filter(|finding| !excused.contains(&finding.split(':').next().unwrap_or_default())).map(
        |finding| {
            let mut lines = finding.lines();
            let parts = lines
                .next()
                .into_iter()
                .chain(lines.map_while(|line| line.strip_prefix("  ").map(str::trim_start)));
            parts.collect::<Vec<_>>().join("; ")
        },
    )
}

/// An empty machine may take the name of a Node only if no other machine is using it.
pub(crate) async fn check_names_are_free(api: &Api, situation: &Situation<'_>, plan: &Plan) -> Result<()> {
    let is_empty = |install: &&Install| {
        install.kind == Kind::Join
            && situation.facts[install.machine].as_ref().is_some_and(|it| it.data.is_empty())
    };
    let names: Vec<&String> =
        plan.installs().filter(is_empty).map(|it| &situation.file.machines[it.machine].name).collect();
    let (started, mut has_said) = (Instant::now(), false);
    let mut state = situation.state.cloned().unwrap_or_default();
    loop {
        let is_alive = |name: &str| {
            state.nodes.get(name).is_some_and(|node| node.is_ready)
                || state.members.get(name).is_some_and(|it| it.live)
        };
        let Some(name) = names.iter().find(|name| is_alive(name)) else { return Ok(()) };
        ensure!(
            started.elapsed() < NODE_GRACE,
            "{name}: litek8s is not installed on this machine, but another one is running under that name. Check the \
             entry's `ssh`, or give it another name"
        );
        if !std::mem::replace(&mut has_said, true) {
            litek8s_daemon::outln!(
                "{name}: waiting for the cluster to notice that its former installation is gone"
            );
        }
        sleep(Duration::from_secs(1)).await;
        state = api.state().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::ClusterFile;
    use crate::record::Record;

    #[test]
    fn a_setting_without_an_effect_is_an_error_unless_the_machine_has_it() {
        let text = "{name: x, machines: [{name: a, ssh: a, role: server, settings: {vmodule: 2, cluster-domain: b}}]}";
        let machine = &ClusterFile::parse(text, "".as_ref()).unwrap().machines[0];
        let output = "litek8s 0.5.0\nwarning: these settings:\n  `cluster-domain`: only here\n  `vmodule`: use `log`\n\n";
        let refusal = refuse_ignored_settings(output, machine, &Facts::default()).unwrap_err();
        assert_eq!(refusal.to_string(), "the setting `vmodule` has no effect: use `log`");
        let record = r#"{"role": "server", "archive": "", "settings": {"vmodule": ["2"]}, "skipChecks": []}"#;
        let facts = Facts { record: Record::parse(record, |_| ""), ..Facts::default() };
        refuse_ignored_settings(output, machine, &facts).unwrap();
        assert!(warnings(output, &[]).next().unwrap().ends_with("only here; `vmodule`: use `log`"));
    }

    #[test]
    fn warnings_keep_their_advice() {
        let output = "verified a\nlitek8s 0.4.0\nwarning: clock: it is not synchronized\n    turn on NTP\n\
                      warning: restic: it is missing\n    install it\nthe machine passed the checks\n\n# a unit\nwarning: no";
        assert_eq!(
            Vec::from_iter(warnings(output, &["restic"])),
            ["clock: it is not synchronized; turn on NTP"]
        );
    }
}
