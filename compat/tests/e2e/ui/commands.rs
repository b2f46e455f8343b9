//! Runs the commands that the page offers, exactly as it shows them, in a terminal that knows no cluster.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, tool, within};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::HANG_GUARD;
use super::chromium::Chromium;
use crate::manifests::list;

const EDITOR: &str = "sed -i 's/^  annotations:$/&\\n    edited: by-hand/'";

/// Has `kubectl` and `litek8s` in its PATH, and an empty home directory.
pub(super) struct Terminal(TempDir);

impl Terminal {
    pub(super) fn new(cluster: &Cluster) -> Result<Self> {
        let home = tempfile::tempdir()?;
        std::os::unix::fs::symlink(tool("bin/kubectl")?, home.path().join("kubectl"))?;
        std::os::unix::fs::symlink(cluster.program(), home.path().join("litek8s"))?;
        Ok(Self(home))
    }

    fn command(&self, line: &str) -> Command {
        let (home, mut command) = (self.0.path(), Command::new("script"));
        command.args([
            "--quiet",
            "--return",
            "--flush",
            "--command",
            r#"timeout --foreground 300 sh -c "$LINE""#,
        ]);
        command.arg(home.join("typescript")).current_dir(home).env_clear().env("HOME", home);
        command
            .env("PATH", format!("{}:/usr/bin:/bin", home.display()))
            .envs([("EDITOR", EDITOR), ("LINE", line)]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command
    }

    /// Runs a line with this input, and returns what it printed.
    pub(super) fn run(&self, line: &str, input: &str) -> Result<String> {
        let mut child = self.command(line).spawn().context("start script, of util-linux")?;
        let mut keyboard = child.stdin.take().context("no pipe")?;
        keyboard.write_all(input.as_bytes())?;
        let output = child.wait_with_output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{line}: {}\n{text}", output.status);
        Ok(text)
    }

    /// Runs a `kubectl port-forward`, and returns the page that its port serves.
    fn fetch_through(&self, line: &str) -> Result<String> {
        let _forwarding = Background::start(self.command(line))?;
        within(HANG_GUARD, line, || {
            let printed = std::fs::read_to_string(self.0.path().join("typescript"))?;
            let address = printed.split_whitespace().find(|word| word.starts_with("127.0.0.1:"));
            let url = format!("http://{}/etc/hostname", address.with_context(|| printed.clone())?);
            let output =
                Command::new("curl").args(["-fsS", "--noproxy", "*", "--max-time", "10", &url]).output()?;
            ensure!(output.status.success(), "{output:?}\n{printed}");
            Ok(String::from_utf8(output.stdout)?)
        })
    }
}

/// Waits until the panel offers an action, and returns its command.
pub(super) fn offered(browser: &mut Chromium, action: &str) -> Result<String> {
    let selector = format!("aside code.command[data-action='{action}']");
    browser.sees(&selector, "")?;
    browser.text(&selector)
}

/// Presses an action's button, and returns what the clipboard then has.
fn copy(browser: &mut Chromium, action: &str) -> Result<Value> {
    browser.call(
        "Browser.grantPermissions",
        &json!({"permissions": ["clipboardReadWrite", "clipboardSanitizedWrite"]}),
    )?;
    browser.call("Emulation.setFocusEmulationEnabled", &json!({"enabled": true}))?;
    browser.click(&format!("button[aria-label='Copy: {action}']"), "")?;
    browser.sees(".commands button", "Copied")?;
    browser.evaluate("navigator.clipboard.readText()")
}

/// Runs the panel's commands other than those for `checked`, and then the one that deletes the object.
fn run_the_rest(browser: &mut Chromium, terminal: &Terminal, checked: &[&str]) -> Result<()> {
    offered(browser, "Edit")?;
    let mut actions = browser.all("aside code.command", "dataset.action")?;
    actions.retain(|action| !checked.contains(&action.as_str()));
    actions.sort_by_key(|action| action == "Delete");
    for action in actions {
        let input = if action == "Open a shell" { "exit\n" } else { "" };
        terminal.run(&offered(browser, &action)?, input)?;
    }
    Ok(())
}

/// It needs the Deployment `wiki` and its Service, and deletes them.
pub(super) fn work_on_workloads(
    browser: &mut Chromium,
    cluster: &Cluster,
    terminal: &Terminal,
) -> Result<()> {
    let (api, wiki) = (cluster.api().within(HANG_GUARD), ["deployment", "wiki"]);
    browser.go("#/services?object=Service/default/wiki")?;
    let answer = terminal.fetch_through(&offered(browser, "Forward port 80")?)?;
    ensure!(answer.starts_with("wiki-"), "{answer}");
    run_the_rest(browser, terminal, &["Forward port 80"])?;
    browser.sees("aside .banner", "was not found")?;

    browser.go("#/workloads?workload=Deployment/default/wiki")?;
    let printed = terminal.run(&offered(browser, "Open a shell")?, "echo mode=$MODE; exit\n")?;
    ensure!(printed.contains("mode=fast"), "{printed}");
    terminal.run(&offered(browser, "Edit")?, "")?;
    api.await_value(&wiki, "{.metadata.annotations.edited}", "by-hand")?;
    terminal.run(&offered(browser, "Scale")?, "")?;
    browser.sees("tr.selected .pill", "3/3")?;
    browser.lacks("code.command", "rollout undo")?;
    for (action, revision) in [("Restart", "2"), ("Roll back", "3")] {
        terminal.run(&offered(browser, action)?, "")?;
        api.await_value(&wiki, r"{.metadata.annotations.deployment\.kubernetes\.io/revision}", revision)?;
    }
    cluster.kubectl.ok(&["rollout", "pause", "deployment/wiki"])?;
    terminal.run(&offered(browser, "Resume")?, "")?;
    cluster.kubectl.ok(&["rollout", "status", "deployment/wiki", "--timeout=2m"])?;
    offered(browser, "Restart")?;
    browser.click("summary", "Commands")?;
    browser.evaluate("document.querySelector('.commands').scrollIntoView({block: 'center'})")?;
    browser.fits_a_phone("commands")?;
    run_the_rest(browser, terminal, &["Open a shell", "Edit", "Scale", "Restart", "Roll back"])?;
    browser.sees("aside .banner", "was not found")?;

    // A CronJob's name has at most 52 characters, and a Job's 63.
    let name = "c".repeat(52);
    let image = "--image=localhost/busybox:debian";
    cluster.kubectl.ok(&["create", "cronjob", &name, image, "--schedule=0 0 29 2 *", "--", "true"])?;
    browser.go(&format!("#/workloads?workload=CronJob/default/{name}"))?;
    let run_now = offered(browser, "Run now")?;
    ensure!(copy(browser, "Run now")? == run_now, "the button copies another command than is shown");
    for _ in 0..2 {
        terminal.run(&run_now, "")?;
    }
    api.await_value(&["jobs"], "{.items[*].status.succeeded}", "1 1")?;
    browser.sees("aside tbody tr:nth-child(2)", "")?;
    browser.sees("aside tbody:not(:has(.pill:not(.idle)))", "")?;
    run_the_rest(browser, terminal, &["Run now"])?;
    browser.sees("aside .banner", "was not found")
}

/// A plain `kubectl drain` refuses this node's pod twice: it has no controller, and it has an emptyDir.
pub(super) fn drain_a_node(browser: &mut Chromium, cluster: &Cluster, terminal: &Terminal) -> Result<()> {
    let mut spec = super::deployment(
        "bare",
        "exec sleep 3600",
        json!({"nodeName": "node-3",
        "volumes": [{"name": "data", "emptyDir": {}}]}),
    );
    let spec = spec["spec"]["template"]["spec"].take();
    cluster.kubectl.apply(&list(&[
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "bare"}, "spec": spec}),
    ]))?;
    browser.go("#/mesh?node=node-3")?;
    browser.sees("aside .commands", "default/bare")?;
    terminal.run(&offered(browser, "Drain")?, "")?;
    let left =
        cluster.kubectl.ok(&["get", "pods", "--field-selector=spec.nodeName=node-3", "--output=name"])?;
    ensure!(left.is_empty(), "{left}");
    browser.sees("aside .facts", "cordoned")?;
    terminal.run(&offered(browser, "End a drain")?, "")?;
    cluster.api().await_value(&["node", "node-3"], "{.spec.unschedulable}", "")?;
    run_the_rest(browser, terminal, &["Drain", "End a drain"])
}
