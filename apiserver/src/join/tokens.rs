//! Join tokens. Two are permanent, one for servers and one for nodes; every server has them in files, which are created
//! if they do not exist. The cluster stores them too, together with the tokens that expire, so that all servers agree.

mod bearer;
mod serve;
mod stored;
mod sync;

use std::path::{Path, PathBuf};

use litek8s_daemon::join_token::{JoinToken, JoinTokenError};
use litek8s_daemon::{files, text};

pub(crate) use bearer::{admits_node, joining_server, verify_again};
pub(crate) use litek8s_cluster::join_tokens::TOKENS;
pub(crate) use serve::{replace_all, reseal, serve};
pub(crate) use sync::{keep, write_files};

/// Another name of the token for servers in the data directory. That token lets nodes join as well.
const JOIN_TOKEN: &str = "join-token";
/// A chosen secret with fewer characters gets a warning.
const MIN_SAFE_SECRET: usize = 16;

/// Why a token file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    /// The file cannot be read or written.
    #[error("token file {path}: {source}")]
    File {
        /// The token file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file does not contain a token.
    #[error("token file {path}: {source}")]
    Content {
        /// The token file.
        path: PathBuf,
        /// Why it cannot be parsed.
        #[source]
        source: JoinTokenError,
    },
    /// The token is for another cluster or another purpose.
    #[error("token file {path} holds a token for {found}, expected one for {expected}")]
    Other {
        /// The token file.
        path: PathBuf,
        /// The user and the CA of the token.
        found: String,
        /// The expected user and CA.
        expected: String,
    },
}

/// Reads the token for `user` from `path`, or creates it with mode 0600. `ca_hash` is the hash of the cluster's CA
/// certificate, which the token must contain.
pub fn open(path: &Path, user: &str, ca_hash: &str) -> Result<JoinToken, TokenFileError> {
    let file = |source| TokenFileError::File { path: path.to_owned(), source };
    if path.try_exists().map_err(file)? {
        let text = text::read(path).map_err(file)?;
        let token: JoinToken =
            text.parse().map_err(|source| TokenFileError::Content { path: path.to_owned(), source })?;
        if token.user() != user || token.ca_hash() != ca_hash {
            return Err(TokenFileError::Other {
                path: path.to_owned(),
                found: format!("{:?} of the CA {}", token.user(), token.ca_hash()),
                expected: format!("{user:?} of the CA {ca_hash}"),
            });
        }
        return Ok(token);
    }
    let token = JoinToken::generate(ca_hash, user).map_err(file)?;
    write(path, &token).map_err(file)?;
    Ok(token)
}

/// As [`open`], but a new file gets the secret of the short token `chosen`. An existing file wins, so that a restart does
/// not undo a rotation.
pub(crate) fn open_chosen(path: &Path, chosen: &JoinToken, ca_hash: &str) -> anyhow::Result<JoinToken> {
    let (user, secret) = (chosen.user(), chosen.reveal_secret());
    if !path.try_exists()? {
        let token = JoinToken::generate(ca_hash, user)?.with_secret(secret)?;
        write(path, &token).map_err(|source| TokenFileError::File { path: path.to_owned(), source })?;
    }
    let (token, path) = (open(path, user, ca_hash)?, path.display());
    if !token.matches(chosen) {
        tracing::warn!(%path, "failed to use the chosen token, keeping the cluster's existing token; to replace the existing \
             token, delete this file and restart");
    } else if secret.len() < MIN_SAFE_SECRET {
        tracing::warn!(%path, "the chosen token has fewer than {MIN_SAFE_SECRET} characters: anyone who guesses it can join the \
             cluster, so use a longer token");
    }
    Ok(token)
}

fn write(path: &Path, token: &JoinToken) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), files::private_directory)?;
    files::write_private(path, format!("{}\n", token.reveal()).as_bytes())
}

/// Makes `DIR/join-token` a link to the token for servers. A file of that name is the operator's, and stays.
pub(crate) fn link(data_dir: &Path, server_token: &Path) -> std::io::Result<()> {
    let link = data_dir.join(JOIN_TOKEN);
    let target = server_token
        .strip_prefix(data_dir)
        .map(Path::to_owned)
        .or_else(|_| std::path::absolute(server_token))?;
    match std::fs::read_link(&link) {
        Ok(found) if found != target => std::fs::remove_file(&link)?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Ok(_) | Err(_) => return Ok(()),
    }
    std::os::unix::fs::symlink(target, link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_made_once_and_belongs_to_one_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("agent-token");
        let hash = "ab".repeat(32);
        let first = open(&path, "node", &hash).unwrap();
        assert!(open(&path, "node", &hash).unwrap().matches(&first));
        assert!(matches!(open(&path, "node", &"cd".repeat(32)), Err(TokenFileError::Other { .. })));
        assert!(matches!(open(&path, "server", &hash), Err(TokenFileError::Other { .. })));
        std::fs::write(&path, "hello").unwrap();
        assert!(matches!(open(&path, "node", &hash), Err(TokenFileError::Content { .. })));
    }
}
