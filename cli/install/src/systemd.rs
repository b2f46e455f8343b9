//! Restarts a unit and waits until its daemon reports that it is ready.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::ensure;
use litek8s_daemon::println;
use tokio_util::sync::CancellationToken;

use crate::machine::Machine;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A long wait asks less often: on a slow machine `systemctl` takes the processor from the daemon.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often a wait says that it goes on.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The most lines of a log that are read at a time.
const LOG_LINES: &str = "--lines=20";

/// The properties of a unit (`org.freedesktop.systemd1(5)`).
pub(crate) struct State {
    active: String,
    sub: String,
    /// What the daemon last sent as `STATUS=`.
    status: String,
    /// Changes with every start.
    invocation: String,
    main_pid: String,
}

#[must_use]
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The daemon is ready, or was not waited for.
    Started,
    /// It ended before it was ready, with these last lines.
    Ended(String),
}

impl State {
    pub(crate) fn of(machine: &Machine, unit: &str) -> anyhow::Result<Self> {
        let properties = "--property=ActiveState,SubState,StatusText,InvocationID,MainPID";
        let text = machine.run("systemctl", &["show", properties, unit])?;
        let get =
            |key: &str| text.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default().to_owned();
        Ok(Self {
            active: get("ActiveState="),
            sub: get("SubState="),
            status: get("StatusText="),
            invocation: get("InvocationID="),
            main_pid: get("MainPID="),
        })
    }

    /// The program of a daemon that is ready, also when its file has been replaced.
    pub(crate) fn executable(&self) -> Option<String> {
        (self.active == "active").then(|| format!("/proc/{}/exe", self.main_pid))
    }

    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.active.as_str(), "inactive" | "failed")
    }
}

/// Restarts a unit, and waits for at most `timeout` until it is ready; not at all if that is zero.
pub(crate) fn restart(
    machine: &Machine,
    unit: &str,
    timeout: Duration,
    interrupt: &CancellationToken,
) -> anyhow::Result<Outcome> {
    let mut earlier = State::of(machine, unit)?;
    // A daemon that keeps ending is started again by systemd at any moment, which would be taken for this start.
    if earlier.active == "activating" {
        machine.run("systemctl", &["stop", unit])?;
        earlier = State::of(machine, unit)?;
    }
    machine.run("systemctl", &["restart", "--no-block", unit])?;
    println!("starting {unit}");
    if timeout.is_zero() {
        return Ok(Outcome::Started);
    }
    let (began, mut next_progress) = (Instant::now(), PROGRESS_INTERVAL);
    let (mut started, mut shown) = (None, BTreeSet::new());
    loop {
        let state = State::of(machine, unit)?;
        let seconds = began.elapsed().as_secs();
        if state.invocation != earlier.invocation && !state.invocation.is_empty() {
            let invocation = started.get_or_insert_with(|| state.invocation.clone());
            // systemd 254 added `auto-restart-queued`.
            if *invocation != state.invocation || state.is_stopped() || state.sub.starts_with("auto-restart")
            {
                return Ok(Outcome::Ended(log(machine, invocation)));
            }
            if state.active == "active" {
                show_warnings(log(machine, invocation).lines().filter(is_lasting), &mut shown);
                println!("{unit} is ready after {:.1} s", began.elapsed().as_secs_f32());
                return Ok(Outcome::Started);
            }
        }
        if began.elapsed() >= next_progress {
            next_progress = began.elapsed() + PROGRESS_INTERVAL;
            if let Some(invocation) = &started {
                show_warnings(
                    log(machine, invocation).lines().filter(|line| !awaits_definition(line)),
                    &mut shown,
                );
            }
            println!(
                "  {seconds} s: {}",
                if state.status.is_empty() { &state.active } else { &state.status }
            );
        }
        ensure!(
            began.elapsed() < timeout && !interrupt.is_cancelled(),
            "{unit} is not ready after {seconds} s. It stays installed and keeps trying: see \
             `journalctl -u {unit}`"
        );
        std::thread::sleep((began.elapsed() / 5).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL));
    }
}

fn log(machine: &Machine, invocation: &str) -> String {
    let filter = format!("_SYSTEMD_INVOCATION_ID={invocation}");
    let lines = machine.run("journalctl", &["--quiet", "--no-pager", "--output=cat", LOG_LINES, &filter]);
    lines.unwrap_or_else(|error| format!("{error:#}"))
}

/// Whether a line of the daemon's log has this field, given as `name=value`.
fn has_field(line: &str, field: &str) -> bool {
    line.split(' ').any(|word| word == field)
}

/// A new server's agent starts before the server has made its CustomResourceDefinitions.
fn awaits_definition(line: &str) -> bool {
    has_field(line, r#"reason="KindNotServed""#)
}

/// Whether a line still matters once the daemon is ready.
///
/// A warning about something that the daemon retries has the field `retry`.
fn is_lasting(line: &&str) -> bool {
    !has_field(line, "retry=true")
}

/// Prints each warning and error once, without its time, spans and module.
fn show_warnings<'a>(lines: impl Iterator<Item = &'a str>, shown: &mut BTreeSet<String>) {
    for line in lines {
        if let Some((_, message)) = line.split_once(" WARN ").or_else(|| line.split_once(" ERROR "))
            && shown.insert(message.to_owned())
        {
            println!("  {}", without_origin(message));
        }
    }
}

/// The message of `span{field=value}: module: message`, where the span is optional.
fn without_origin(text: &str) -> &str {
    match text.split_once(": ") {
        Some((spans, rest)) if spans.ends_with('}') => {
            rest.split_once(": ").map_or(rest, |(_, message)| message)
        }
        Some((_, message)) => message,
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fixture;

    fn wait(states: &[(&str, &str, &str)]) -> Outcome {
        let fixture = Fixture::new();
        let text = |(id, active, sub): &(&str, &str, &str)| {
            format!("InvocationID={id}\nActiveState={active}\nSubState={sub}")
        };
        fixture.answers("systemctl show", states.iter().map(text).collect());
        fixture.answer("systemctl restart", "");
        fixture.answer("systemctl stop", "");
        fixture.answer("journalctl", "litek8s: the reason");
        restart(&fixture.machine, "a.service", Duration::from_secs(60), &CancellationToken::new()).unwrap()
    }

    #[test]
    fn warnings_are_selected_by_their_fields() {
        let reworded = r#"WARN client: any words retry=true reason="KindNotServed" kind="VipConfig""#;
        assert!(awaits_definition(reworded) && !is_lasting(&reworded));
        let other = "WARN agent: the firewall drops packets";
        assert!(!awaits_definition(other) && is_lasting(&other));
        for text in ["client: a: b", r#"reconcile{controller="vip"}: client: a: b"#] {
            assert_eq!(without_origin(text), "a: b");
        }
    }

    #[test]
    fn only_the_new_process_counts() {
        let old = ("1", "active", "running");
        assert_eq!(
            wait(&[old, old, ("2", "activating", "start"), ("2", "active", "running")]),
            Outcome::Started
        );
        for end in [("2", "activating", "auto-restart"), ("3", "activating", "start")] {
            let outcome = wait(&[old, old, ("2", "activating", "start"), end]);
            assert_eq!(outcome, Outcome::Ended("litek8s: the reason".to_owned()));
        }
    }

    #[test]
    fn a_start_that_systemd_makes_meanwhile_does_not_count() {
        let (failing, stopped) = (("1", "activating", "auto-restart"), ("2", "inactive", "dead"));
        assert_eq!(wait(&[failing, stopped, stopped, ("3", "active", "running")]), Outcome::Started);
    }
}
