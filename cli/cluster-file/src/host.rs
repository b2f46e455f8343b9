//! A machine that this run is connected to: its lock, transfers and jobs.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use litek8s_command::output::describe_size;
use litek8s_daemon::outln;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::release::sha256;
use crate::session::{Reply, Session};
use crate::ssh::Route;

/// Where `save_secret` of the script puts a secret, before its name.
pub(crate) const SECRETS: &str = "/run/litek8s-cluster/secret-";
/// Where uploads go.
pub(crate) const CACHE: &str = "/var/cache/litek8s";
/// The interval between renewals of the lock, which expires after 45 s.
const RENEWAL: Duration = Duration::from_secs(5);
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const PROGRESS: Duration = Duration::from_secs(10);
const PART_BYTES: usize = 1 << 20;
const MAX_DOWNLOAD_PARTS: usize = 4096;
/// How much of a failed job's log is shown.
const LOG_LINES: usize = 25;

#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) route: Route,
    session: Arc<Mutex<Session>>,
}

impl Host {
    pub(crate) fn new(name: &str, route: Route, session: Session) -> Self {
        Self { name: name.to_owned(), route, session: Arc::new(Mutex::new(session)) }
    }

    /// Prints a line of progress.
    pub(crate) fn say(&self, text: impl std::fmt::Display) {
        outln!("{}: {text}", self.name);
    }

    /// Excludes other runs from the machine, and waits for a step that an interrupted one has left running.
    pub(crate) async fn lock(&self, run: &str) -> Result<()> {
        let variable = |names: [&str; 2]| names.iter().find_map(|name| std::env::var(name).ok());
        let user = variable(["USER", "USERNAME"]).unwrap_or_else(|| "someone".to_owned());
        let user = user.replace(char::is_control, " ");
        let (started, mut first_renewal) = (Instant::now(), None);
        loop {
            let reply = self.session.lock().await.call(&["lock", run, &self.name, &user], b"").await?.output;
            let mut words = reply.trim().splitn(3, ' ');
            match (words.next(), words.next(), words.next()) {
                (Some("taken"), ..) => break,
                (Some("same"), Some(other), _) => {
                    bail!("{other} and {} are the same machine: keep one of the entries", self.name)
                }
                (_, renewed, owner) => {
                    let (renewed, owner) = (renewed.unwrap_or_default(), owner.unwrap_or_default());
                    // A run that renews its lock is alive. The lock of any other expires.
                    let is_alive = first_renewal.as_deref().is_some_and(|first| first != renewed);
                    ensure!(
                        !is_alive && started.elapsed() < LOCK_TIMEOUT,
                        "another run of `litek8s cluster`, started by {owner}, is working on this machine: \
                         try again when it has finished"
                    );
                    if first_renewal.replace(renewed.to_owned()).is_none() {
                        self.say("another run has locked it; waiting to see whether that run is still alive");
                    }
                    sleep(Duration::from_secs(1)).await;
                }
            }
        }
        let session = Arc::downgrade(&self.session);
        drop(tokio::spawn(async move {
            loop {
                sleep(RENEWAL).await;
                let Some(session) = session.upgrade() else { return };
                if session.lock().await.call(&["locked", "true"], b"").await.is_err() {
                    return;
                }
            }
        }));
        self.follow("finishing a step of an earlier run").await.map(drop)
    }

    pub(crate) async fn unlock(&self) {
        // The machine does the same when the connection ends, only later.
        let _ = timeout(RENEWAL, async { self.session.lock().await.call(&["unlock"], b"").await }).await;
    }

    /// Calls a function of `machine.sh`, and returns its output.
    pub(crate) async fn call(&self, words: &[impl AsRef<str>]) -> Result<String> {
        Ok(self.call_with(words, b"").await?.output)
    }

    pub(crate) async fn call_with(&self, words: &[impl AsRef<str>], input: &[u8]) -> Result<Reply> {
        let words: Vec<&str> = std::iter::once("locked").chain(words.iter().map(AsRef::as_ref)).collect();
        self.session.lock().await.call(&words, input).await
    }

    /// The texts of files, which are empty for those that do not exist.
    pub(crate) async fn read<const N: usize>(&self, paths: [&str; N]) -> Result<[String; N]> {
        let mut texts = parse_facts(&self.call(&[&["read_files"], &paths[..]].concat()).await?).into_iter();
        Ok(paths.map(|_| texts.next().unwrap_or_default().1))
    }

    /// Stores a secret in memory until the next job or this run ends. Returns its path.
    pub(crate) async fn save_secret(&self, name: &str, content: &[u8]) -> Result<String> {
        self.call_with(&["save_secret", name], content).await?;
        Ok(format!("{SECRETS}{name}"))
    }

    /// Puts a file with the checksum `sum` into [`CACHE`], unless it is there.
    pub(crate) async fn upload(&self, name: &str, sum: &str, content: &[u8]) -> Result<()> {
        let state = self.call(&["upload_state", name, sum]).await?;
        let Ok(mut sent) = state.trim().parse::<usize>() else { return Ok(()) };
        let (size, mut shown) = (describe_size(content.len() as u64), Instant::now());
        if content.len() > PART_BYTES {
            self.say(format_args!("uploading {name} ({size})"));
        }
        for part in content.get(sent..).unwrap_or_default().chunks(PART_BYTES) {
            self.call_with(&["upload_part", name, sum], part).await.context("the upload failed")?;
            sent += part.len();
            if shown.elapsed() > PROGRESS {
                self.say(format_args!("uploaded {} of {size}", describe_size(sent as u64)));
                shown = Instant::now();
            }
        }
        self.call(&["finish_upload", name, sum]).await.map(drop)
    }

    pub(crate) async fn upload_bytes(&self, name: &str, content: &[u8]) -> Result<()> {
        self.upload(name, &sha256(content), content).await
    }

    /// Reads a file in [`CACHE`].
    pub(crate) async fn download(&self, name: &str) -> Result<Vec<u8>> {
        let mut content = Vec::new();
        for index in 0..MAX_DOWNLOAD_PARTS {
            let part =
                BASE64_STANDARD.decode(self.call(&["download_part", name, &index.to_string()]).await?)?;
            if part.is_empty() {
                return Ok(content);
            }
            content.extend(part);
        }
        bail!("{name} is larger than {MAX_DOWNLOAD_PARTS} MiB")
    }

    /// Runs a function as a job, which finishes even if the connection is lost. Returns the end of its log.
    pub(crate) async fn run(&self, activity: &str, words: &[impl AsRef<str>]) -> Result<String> {
        let words: Vec<&str> = std::iter::once("start_job").chain(words.iter().map(AsRef::as_ref)).collect();
        self.call(&words).await?;
        let (status, log) = self.follow(activity).await?;
        let lines: Vec<&str> = log.lines().collect();
        let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
        ensure!(status != "lost", "the step was killed. Its last output:\n{end}");
        ensure!(status == "0", "its last output:\n{end}");
        Ok(log)
    }

    /// Waits until no job runs. Returns the last one's exit status and the end of its log.
    async fn follow(&self, activity: &str) -> Result<(String, String)> {
        let (started, mut shown) = (Instant::now(), Instant::now());
        loop {
            let reply = self.call(&["follow_job"]).await?;
            let (status, log) = reply.split_once('\n').unwrap_or((&reply, ""));
            if status != "running" {
                return Ok((status.to_owned(), log.to_owned()));
            }
            if shown.elapsed() > PROGRESS {
                let last = log.lines().rfind(|line| !line.trim().is_empty());
                let last = last.map(|line| format!(": {}", line.trim())).unwrap_or_default();
                self.say(format_args!("still {activity} after {} s{last}", started.elapsed().as_secs()));
                shown = Instant::now();
            }
        }
    }
}

/// The keys and values in the output of the script's `fact`.
pub(crate) fn parse_facts(output: &str) -> Vec<(String, String)> {
    let fact = |line: &str| {
        let (key, value) = line.split_once(' ')?;
        Some((key.to_owned(), String::from_utf8_lossy(&BASE64_STANDARD.decode(value).ok()?).into_owned()))
    };
    output.lines().filter_map(fact).collect()
}
