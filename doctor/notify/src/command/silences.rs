//! `litek8s notify silence` and `unsilence`. Both also remove the silences that have ended.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Client;
use litek8s_crds::notification::Silence;
use litek8s_daemon::outln;
use serde_json::json;

use crate::silence::{covers, is_active};
use crate::status::{State, Status};

const OBJECT_HELP: &str = "The object as messages name it, such as 'Node pi-2', node/pi-2 or deployment/shop/web. A * matches any text";

#[derive(Debug, clap::Args)]
pub(super) struct Add {
    #[arg(help = OBJECT_HELP, value_parser = object)]
    object: String,
    /// Silence only the problems with this reason, such as CrashLoopBackOff
    #[arg(long)]
    reason: Option<String>,
    /// How long the silence lasts, such as 30m, 12h or 7d; until you remove it by default
    #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
    duration: Option<Duration>,
}

impl Add {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let now = Timestamp::now();
        let until = self.duration.map(|duration| now.checked_add(duration).map(Time)).transpose();
        let silence = Silence::new(&self.object, self.reason.as_deref(), until.context("--for is too long")?);
        let object = super::edit(client, |mut spec| {
            let is_replaced = |old: &Silence| {
                old.object.eq_ignore_ascii_case(&silence.object) && old.reason == silence.reason
            };
            spec.silences.retain(|old| is_active(old, now) && !is_replaced(old));
            spec.silences.push(silence.clone());
            Ok(json!({"silences": spec.silences}))
        })
        .await?;
        match &silence.until {
            Some(until) => outln!("silenced {} until {:.0}", silence.object, until.0),
            None => outln!("silenced {} until you run `litek8s notify unsilence`", silence.object),
        }
        let problems = Status::of(&object).problems;
        let mut covered = problems
            .iter()
            .filter(|it| it.state != State::Ended && covers(&silence, &it.problem, now))
            .peekable();
        if covered.peek().is_none() {
            outln!("no present problem matches; `litek8s doctor` shows how objects are named");
        }
        covered
            .for_each(|tracked| outln!("this covers {}: {}", tracked.problem.object, tracked.problem.reason));
        Ok(())
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Remove {
    /// The object, as it was given to `silence`
    #[arg(value_parser = object)]
    object: String,
}

impl Remove {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let is_named = |silence: &Silence| silence.object.eq_ignore_ascii_case(&self.object);
        super::edit(client, |mut spec| {
            ensure!(
                spec.silences.iter().any(is_named),
                "there is no silence for {}: see `litek8s notify status`",
                self.object
            );
            spec.silences.retain(|silence| is_active(silence, Timestamp::now()) && !is_named(silence));
            Ok(json!({"silences": spec.silences}))
        })
        .await?;
        outln!("problems of {} are reported again", self.object);
        Ok(())
    }
}

/// Turns `KIND/NAME` and `KIND/NAMESPACE/NAME` into the form of messages. A name alone would match nothing.
fn object(text: &str) -> Result<String, &'static str> {
    match text.split_once('/').filter(|_| !text.contains(' ')) {
        Some((kind, name)) => Ok(format!("{kind} {name}")),
        None if text.contains([' ', '*']) => Ok(text.to_owned()),
        None => Err("expected a kind and a name, such as node/pi-2 or deployment/shop/web"),
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u16>().ok());
    let seconds =
        days.map(|days| u64::from(days) * 86_400).or_else(|| litek8s_daemon::duration::seconds(text).ok());
    seconds
        .filter(|seconds| *seconds > 0)
        .map(Duration::from_secs)
        .ok_or("expected a duration such as 30m, 12h or 7d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_and_durations_are_understood_or_refused() {
        for (given, stored) in [
            ("node/pi-2", "node pi-2"),
            ("deployment/shop/web", "deployment shop/web"),
            ("Deployment shop/web", "Deployment shop/web"),
            ("*/shop/*", "* shop/*"),
            ("*", "*"),
        ] {
            assert_eq!(object(given).unwrap(), stored);
        }
        assert!(object("pi-2").is_err() && object("").is_err());
        assert_eq!(["7d", "1h30m"].map(|text| duration(text).unwrap().as_secs()), [604_800, 5400]);
        assert!(["", "0d", "-1h", "soon"].iter().all(|text| duration(text).is_err()));
    }
}
