//! How a command is given a join token: in a file, in the environment or as an argument.

use std::io::{Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::{env, fmt, fs};

use anyhow::Context;

use super::{JoinToken, JoinTokenError};

/// The environment variable that may hold a join token.
pub const VARIABLE: &str = "LITEK8S_TOKEN";
const FILE_VARIABLE: &str = "LITEK8S_TOKEN_FILE";
/// The flags whose value is a token, with k3s' spellings.
const SECRET_FLAGS: [&str; 5] = ["--token", "-token", "-t", "--agent-token", "-agent-token"];

/// The flags for a join token. Either of them takes precedence over the environment.
#[derive(Clone, Default, clap::Args)]
pub struct TokenSource {
    /// File with the join token, mode 0600 (or set LITEK8S_TOKEN_FILE)
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The join token: either K10..., or the secret that the first server was given with this flag
    /// (or set LITEK8S_TOKEN). A token file is safer, because other users can see the arguments
    /// while the program starts, and shells and sudo record them
    // Not parsed here, because clap's error would repeat a mistyped secret.
    #[arg(long, value_name = "TOKEN", conflicts_with = "token_file")]
    token: Option<String>,
}

impl TokenSource {
    /// The names of the flags, for a `clap::ArgGroup`.
    pub const FLAGS: [&str; 2] = ["token_file", "token"];

    /// The token in this file.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self { token_file: Some(path.into()), token: None }
    }

    /// Whether a flag or the environment names a token.
    pub fn is_given(&self) -> bool {
        let is_set = |name: &str| env::var_os(name).is_some_and(|value| !value.is_empty());
        self.token.is_some() || self.token_file.is_some() || is_set(FILE_VARIABLE) || is_set(VARIABLE)
    }

    /// Reads the token.
    ///
    /// # Errors
    /// When none is given, its file cannot be read, or it is malformed.
    pub fn read(&self) -> anyhow::Result<JoinToken> {
        self.parse(str::parse)
    }

    /// Reads the token with which a machine joins. A short one is taken as a token for `user`.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub fn read_for(&self, user: &str) -> anyhow::Result<JoinToken> {
        self.parse(|text| text.parse().or_else(|_| JoinToken::short(user, text)))
    }

    /// The short token that was chosen for a server without `--server`, if there is one.
    ///
    /// # Errors
    /// When a flag has anything else. The environment may have a full token for other commands.
    pub fn read_chosen(&self) -> anyhow::Result<Option<JoinToken>> {
        let token = self.read_for("server");
        if self.token.is_none() && self.token_file.is_none() {
            return Ok(token.ok().filter(JoinToken::is_short));
        }
        let token = token?;
        anyhow::ensure!(
            token.is_short(),
            "--token needs --server, because this token belongs to an existing cluster. To choose the \
             token of a new cluster, give only the part after its last colon"
        );
        Ok(Some(token))
    }

    fn parse(&self, parse: impl Fn(&str) -> Result<JoinToken, JoinTokenError>) -> anyhow::Result<JoinToken> {
        let file = self
            .token_file
            .clone()
            .or_else(|| env::var_os(FILE_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from));
        let (text, from) = match (&self.token, file) {
            (Some(text), _) => (text.clone(), "--token".to_owned()),
            (None, Some(path)) => {
                let from = path.display().to_string();
                (crate::text::read(&path).with_context(|| format!("read {from}"))?, from)
            }
            (None, None) => {
                let missing =
                    || format!("the join token is needed: give --token-file, --token or {VARIABLE}");
                (env::var(VARIABLE).ok().with_context(missing)?, VARIABLE.to_owned())
            }
        };
        parse(&text).with_context(|| {
            format!(
                "{from} does not contain a valid token; use a server's agent-token or server-token, or \
                 `litek8s token create`"
            )
        })
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenSource").field("token_file", &self.token_file).finish_non_exhaustive()
    }
}

/// Overwrites the value of `--token` in the arguments of this process, which `ps` shows to every user. To be called once
/// they are parsed. It does nothing on a system without `/proc`.
///
/// # Errors
/// When there is such a value and `/proc/self` cannot be used.
pub fn hide_in_arguments() -> anyhow::Result<()> {
    let given = fs::read("/proc/self/cmdline").unwrap_or_default();
    let (mut shown, mut after_flag) = (given.clone(), false);
    for argument in shown.split_mut(|byte| *byte == 0) {
        let name_end = argument.iter().position(|byte| *byte == b'=').unwrap_or(argument.len());
        let is_secret = SECRET_FLAGS.iter().any(|flag| flag.as_bytes() == &argument[..name_end]);
        if std::mem::replace(&mut after_flag, is_secret && name_end == argument.len()) {
            argument.fill(b'*');
        } else if is_secret && let Some(value) = argument.get_mut(name_end + 1..) {
            value.fill(b'*');
        }
    }
    if shown != given {
        let mut memory = fs::File::options().write(true).open("/proc/self/mem")?;
        memory.seek(SeekFrom::Start(arguments_start()?))?;
        memory.write_all(&shown)?;
    }
    Ok(())
}

/// The address of the arguments: `arg_start`, field 48 in `proc_pid_stat(5)`. Field 2 is a name in parentheses.
fn arguments_start() -> anyhow::Result<u64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let field = stat.rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().nth(48 - 3));
    Ok(field.context("no arg_start in /proc/self/stat")?.parse()?)
}
