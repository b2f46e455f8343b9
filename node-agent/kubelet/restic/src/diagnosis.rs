//! Explains a failure of restic, and ends a run that only repeats a refused request.
//!
//! The message always quotes what restic, ssh or the storage has said, whether or not its words are known here. The reason comes
//! from the exit status if that has one. Otherwise only phrases can tell: before 0.17, every failure has the status 1.

use std::collections::{BTreeMap, VecDeque};
use std::process::ExitStatus;
use std::time::Duration;

use litek8s_protocol::backup::repository::{SSH_KEY, SSH_KNOWN_HOSTS};
use litek8s_protocol::backup::{Failure, Reason};
use serde_json::Value;

use crate::access::Access;
use crate::ssh;

const MAX_LINES: usize = 40;
const MAX_LINE_LENGTH: usize = 400;
/// Since 0.17, restic retries any request for 15 minutes. That is right only for a line that fails in the middle of a run.
/// These are the failures, in a few seconds, after which a run ends: of its first request, and of a later one.
const MAX_OPENING_FAILURES: usize = 3;
const MAX_FAILURES: usize = 4;
const RETRY: &str = " returned error, retrying";
/// The exit statuses that restic 0.17 and later have for a cause.
const STATUSES: [(i32, Reason); 3] =
    [(10, Reason::NotFound), (11, Reason::Locked), (12, Reason::WrongPassword)];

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
            "socks connect",
            "closed network connection",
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
    /// How often each request has failed, by restic's name for it.
    failures: BTreeMap<String, usize>,
    /// The length of each ssh's log before the run.
    logged: Vec<usize>,
}

impl<'a> Diagnosis<'a> {
    pub(crate) fn new(access: &'a Access) -> Self {
        let logged = access.ssh_logs().iter().map(String::len).collect();
        Self { access, lines: VecDeque::new(), failures: BTreeMap::new(), logged }
    }

    /// Fails when there is no use in letting restic go on.
    pub(crate) fn observe(&mut self, line: &str) -> Result<(), Failure> {
        let Some(line) = message(line) else { return Ok(()) };
        if let Some((request, _)) = line.split_once(RETRY) {
            self.count_failure(request, &line)?;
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

    fn count_failure(&mut self, request: &str, line: &str) -> Result<(), Failure> {
        let failure = self.classify(&[line]).unwrap_or_else(|| {
            Failure::new(
                Reason::Failed,
                format!("the storage keeps refusing a request: {}", self.quote(line)),
            )
        });
        // A line may come back, and a check must get past a file that it cannot read.
        let is_refusal = matches!(failure.reason, Reason::Full | Reason::AccessDenied)
            || (["Save(", "List(", "Remove("].iter().any(|it| request.starts_with(it))
                && failure.reason != Reason::Unreachable);
        let limit = match request.contains("<config/") {
            true => MAX_OPENING_FAILURES,
            false if is_refusal => MAX_FAILURES,
            false => return Ok(()),
        };
        let count = self.failures.entry(request.to_owned()).or_default();
        *count += 1;
        if *count < limit { Ok(()) } else { Err(self.with_ssh(failure)) }
    }

    pub(crate) fn exited(&self, status: ExitStatus) -> Failure {
        // A request that was retried may have succeeded, so it counts only if nothing else does.
        let (retries, others): (Vec<&str>, Vec<&str>) =
            self.newest_first().partition(|line| line.contains(RETRY));
        let last_words =
            others.iter().find(|line| line.starts_with("Fatal:")).or(others.first()).or(retries.first());
        let last_words = last_words.map(|line| format!(": {}", self.quote(line))).unwrap_or_default();
        let stated = STATUSES.into_iter().find(|(code, _)| status.code() == Some(*code));
        if let Some((reason, summary, _)) =
            stated.and_then(|(_, reason)| CAUSES.into_iter().find(|it| it.0 == reason))
        {
            let known = self.classify(&others).filter(|failure| failure.reason == reason);
            return known.unwrap_or_else(|| Failure::new(reason, format!("{summary}{last_words}")));
        }
        let unknown = || Failure::new(Reason::Failed, format!("restic has failed ({status}){last_words}"));
        self.with_ssh(self.classify(&others).or_else(|| self.classify(&retries)).unwrap_or_else(unknown))
    }

    pub(crate) fn stalled(&self, timeout: Duration) -> Failure {
        let last = self.newest_first().next();
        let failure = last.and_then(|line| self.classify(&[line])).unwrap_or_else(|| {
            let last =
                last.map(|line| format!("; its last message was: {}", self.quote(line))).unwrap_or_default();
            Failure::new(
                Reason::Unreachable,
                format!("restic has made no progress for {} s{last}", timeout.as_secs()),
            )
        });
        self.with_ssh(failure)
    }

    /// When ssh fails, restic sees only that its pipe has closed.
    fn with_ssh(&self, failure: Failure) -> Failure {
        let logs = self.access.ssh_logs();
        let said = logs.iter().zip(&self.logged).find_map(|(log, from)| ssh::summarize(log.get(*from..)?));
        let may_be_ssh =
            matches!(failure.reason, Reason::Unreachable | Reason::AccessDenied | Reason::Failed);
        let Some(said) = said.filter(|_| may_be_ssh) else { return failure };
        match self.classify(&[&said]) {
            Some(Failure { reason: Reason::AccessDenied, message }) => Failure::new(
                Reason::AccessDenied,
                format!(
                    "{}. Check the credentials {SSH_KNOWN_HOSTS} and {SSH_KEY}",
                    message.trim_end_matches('.')
                ),
            ),
            Some(known) => known,
            None => Failure::new(failure.reason, format!("{failure}; ssh said: {}", self.quote(&said))),
        }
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

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    /// The number of failures of `request` that end the run, and the failure.
    fn retried(request: &str, cause: &str) -> Option<(usize, Failure)> {
        let (access, line) =
            (Access::default(), format!("{request} returned error, retrying after 1.5s: {cause}"));
        let mut diagnosis = Diagnosis::new(&access);
        (1..100).find_map(|count| Some((count, diagnosis.observe(&line).err()?)))
    }

    #[test]
    fn a_refusal_ends_the_run_and_is_quoted_whatever_its_words() {
        for (request, cause, expected) in [
            ("Stat(<config/>)", "Stat: Signature validation failed", 3),
            (
                "Stat(<config/>)",
                "The difference between the request time and the current time is too large.",
                3,
            ),
            ("Load(<config/0000000000>, 0, 0)", "x509: certificate has expired or is not yet valid", 3),
            ("List(key)", "The token has expired", 4),
            ("Save(<data/0123456789>)", "client.PutObject: Kontingent erschöpft", 4),
        ] {
            let (count, failure) = retried(request, cause).unwrap();
            assert!(count == expected && failure.message.ends_with(cause), "{count} {failure:?}");
        }
    }

    #[test]
    fn a_broken_line_an_unreadable_file_and_scattered_failures_are_left_to_restic() {
        assert_eq!(retried("Save(<data/0123456789>)", "dial tcp 192.0.2.1:443: i/o timeout"), None);
        assert_eq!(retried("Load(<data/0123456789>, 9, 0)", "input/output error"), None);
        let access = Access::default();
        let mut diagnosis = Diagnosis::new(&access);
        for pack in 0..100 {
            diagnosis
                .observe(&format!("Save(<data/{pack}>) returned error, retrying after 1s: try again"))
                .unwrap();
        }
        assert!(diagnosis.stalled(Duration::ZERO).message.ends_with("its last message was: try again"));
    }

    #[test]
    fn an_exit_status_outweighs_the_words() {
        let access = Access::default();
        let mut diagnosis = Diagnosis::new(&access);
        diagnosis.observe("Fatal: nothing is at /mnt/timed out").unwrap();
        let failure = diagnosis.exited(ExitStatus::from_raw(10 << 8));
        assert_eq!(
            failure,
            Failure::new(Reason::NotFound, "there is no repository: nothing is at /mnt/timed out")
        );
    }
}
