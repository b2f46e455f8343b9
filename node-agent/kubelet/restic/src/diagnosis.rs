//! Finds the cause of a failure in restic's output. Only text can tell: before 0.17, every failure has the exit status 1.

use std::collections::VecDeque;
use std::process::ExitStatus;
use std::time::Duration;

use litek8s_protocol::backup::{Failure, Reason};
use serde_json::Value;

use crate::access::Access;

const MAX_LINES: usize = 40;
const MAX_LINE_LENGTH: usize = 400;
/// Since 0.17, restic retries any request for 15 minutes. That is right only for a line that fails in the middle of a run.
const MAX_FUTILE_RETRIES: usize = 4;
const RETRY: &str = "returned error, retrying";

/// A reason, its summary, and phrases in lower case. The first match counts.
const CAUSES: [(Reason, &str, &[&str]); 9] = [
    (Reason::ResticMissing, "ssh is not installed", &["executable file not found"]),
    (Reason::Locked, "the repository is locked", &["already locked"]),
    (
        Reason::Full,
        "the repository is full",
        &[
            "no space left",
            "quota exceeded",
            "insufficient storage",
            "(507)",
            "minimum free d",
            "cap exceeded",
        ],
    ),
    (
        Reason::AccessDenied,
        "access to the repository is denied",
        &[
            "permission denied",
            "access denied",
            "401 unauthorized",
            "403 forbidden",
            "access key id",
            "signature we calculated",
            "host key verification failed",
            "x509:",
            "read-only file system",
        ],
    ),
    (
        Reason::Unreachable,
        "the repository is unreachable",
        &[
            "dial tcp",
            "connection refused",
            "connection reset",
            "connection lost",
            "connection closed",
            "broken pipe",
            "timed out",
            "i/o timeout",
            "handshake timeout",
            "request timeout",
            "no route to host",
            "is unreachable",
            "could not resolve",
            "bad gateway",
            "service unavailable",
            "gateway timeout",
            "\": eof",
            "ssh command exited",
            "unable to start the sftp session",
        ],
    ),
    (Reason::WrongPassword, "the password does not open the repository", &["wrong password"]),
    (
        Reason::NotFound,
        "there is no repository",
        &[
            "repository does not exist",
            "bucket does not exist",
            "config: no such file",
            "<config/> does not exist",
            "config file: lstat: file does not exist",
            "config file: stat: the specified",
        ],
    ),
    (
        Reason::Damaged,
        "the repository is damaged",
        &[
            "contains errors",
            "verification failed",
            "invalid data returned",
            "is damaged",
            "not found in",
            "hash does not match",
            "config cannot be loaded",
            "config file has zero size",
            "loadindex returned errors",
            "could not be loaded",
            "is too short",
        ],
    ),
    (Reason::Damaged, "a file of the repository cannot be read", &["load(<"]),
];

/// The last lines of a run that may say why it fails.
pub(crate) struct Diagnosis<'a> {
    access: &'a Access,
    lines: VecDeque<String>,
    futile_retries: usize,
}

impl<'a> Diagnosis<'a> {
    pub(crate) fn new(access: &'a Access) -> Self {
        Self { access, lines: VecDeque::new(), futile_retries: 0 }
    }

    /// Fails when there is no use in letting restic go on.
    pub(crate) fn observe(&mut self, line: &str) -> Result<(), Failure> {
        let Some(line) = message(line) else { return Ok(()) };
        if line.contains(RETRY)
            && let Some(failure) = self.classify(&[&line])
            && (line.contains("<config/") || matches!(failure.reason, Reason::Full | Reason::AccessDenied))
        {
            self.futile_retries += 1;
            if self.futile_retries >= MAX_FUTILE_RETRIES {
                return Err(failure);
            }
        }
        // When the storage refuses to delete a snapshot or a pack, restic 0.18 prints this and still exits with 0.
        if line.starts_with("Remove(<")
            && !line.starts_with("Remove(<lock/")
            && line.contains(">) failed: ")
            && let Some(failure) = self.classify(&[&line]).filter(|it| it.reason == Reason::AccessDenied)
        {
            return Err(failure);
        }
        if self.lines.len() == MAX_LINES {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
        Ok(())
    }

    pub(crate) fn exited(&self, status: ExitStatus) -> Failure {
        // A request that was retried may have succeeded, so it counts only if nothing else does.
        let (retries, others): (Vec<&str>, Vec<&str>) =
            self.newest_first().partition(|line| line.contains(RETRY));
        self.classify(&others).or_else(|| self.classify(&retries)).unwrap_or_else(|| {
            let line = others.iter().find(|line| line.starts_with("Fatal:")).or(others.first());
            let line = line.map(|line| format!(": {}", self.quote(line))).unwrap_or_default();
            Failure::new(Reason::Failed, format!("restic has failed ({status}){line}"))
        })
    }

    pub(crate) fn stalled(&self, timeout: Duration) -> Failure {
        self.classify(&self.newest_first().take(1).collect::<Vec<_>>()).unwrap_or_else(|| {
            Failure::new(
                Reason::Unreachable,
                format!("restic has made no progress for {} s", timeout.as_secs()),
            )
        })
    }

    fn newest_first(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().rev().map(String::as_str)
    }

    pub(crate) fn classify(&self, lines: &[&str]) -> Option<Failure> {
        CAUSES.into_iter().find_map(|(reason, summary, phrases)| {
            let line = lines.iter().find(|line| phrases.iter().any(|it| line.to_lowercase().contains(it)))?;
            let is_local =
                ["restic-temp-pack", "/cache/", "ignoring error for"].iter().any(|it| line.contains(it));
            Some(if reason == Reason::Full && is_local {
                Failure::new(Reason::NodeDiskFull, format!("the node's disk is full: {}", self.quote(line)))
            } else {
                Failure::new(reason, format!("{summary}: {}", self.quote(line)))
            })
        })
    }

    fn quote(&self, line: &str) -> String {
        let cause = line
            .split_once(RETRY)
            .and_then(|(_, rest)| rest.split_once(": "))
            .map_or(line, |(_, cause)| cause);
        self.access.redact(cause.trim_start_matches("Fatal: ")).chars().take(MAX_LINE_LENGTH).collect()
    }
}

/// The text of a line, unless it is data, progress, part of a stack trace, or about a file that is being backed up.
fn message(line: &str) -> Option<String> {
    if !line.starts_with(['{', '[']) {
        let is_trace = !line.contains(' ');
        // `restic check` quotes the name of a damaged file, and a name such as `timed out` must not pass for a cause.
        let unnamed =
            || Some(format!("{}: blob {}", line.split_once(": file \"")?.0, line.rsplit_once("\" blob ")?.1));
        return (!is_trace).then(|| unnamed().unwrap_or_else(|| line.to_owned()));
    }
    line.strip_prefix(r#"{"message_type":""#)
        .filter(|it| it.starts_with("error") || it.starts_with("exit_error"))?;
    let json: Value = serde_json::from_str(line).ok()?;
    if json["during"] == "restore" {
        return Some(format!("ignoring error for {}: {}", json["item"], json["error"]["message"].as_str()?));
    }
    json["message"].as_str()?.lines().next().map(str::to_owned)
}
