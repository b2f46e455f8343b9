//! The file that a user gets. It replaces only an earlier file of the same user.

use std::path::Path;

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use litek8s_daemon::files;
use serde_json::json;

use crate::users::certificate::Credentials;

/// The content of a kubeconfig.
pub(crate) struct File<'a> {
    pub(crate) user: &'a str,
    pub(crate) server: &'a str,
    pub(crate) tls_server_name: Option<&'a str>,
    /// The cluster's CAs, in PEM.
    pub(crate) authorities: &'a str,
    pub(crate) namespace: Option<&'a str>,
    pub(crate) credentials: &'a Credentials,
}

fn first_line(user: &str) -> String {
    format!("# The kubeconfig of {user}. It contains a private key, so keep it to yourself.")
}

/// Fails if the kubeconfig of `user` cannot be written to `path`, or if that would destroy another file.
pub(crate) fn check_place(path: &Path, user: &str) -> anyhow::Result<()> {
    let shown = path.display();
    let absolute = std::path::absolute(path).context("--file")?;
    ensure!(
        absolute.parent().is_some_and(Path::is_dir),
        "the directory of {shown} does not exist: create it, or choose another --file"
    );
    let is_earlier = || {
        litek8s_daemon::text::read(path)
            .is_ok_and(|text| text.lines().next() == Some(first_line(user).as_str()))
    };
    ensure!(
        path.symlink_metadata().is_err() || (path.is_file() && is_earlier()),
        "{shown} exists, and is not a kubeconfig that this command wrote for {user}: choose another --file"
    );
    Ok(())
}

impl File<'_> {
    pub(crate) fn write(&self, path: &Path) -> anyhow::Result<()> {
        let Self { user, credentials, .. } = self;
        let mut cluster =
            json!({"server": self.server, "certificate-authority-data": STANDARD.encode(self.authorities)});
        if let Some(name) = self.tls_server_name {
            cluster["tls-server-name"] = name.into();
        }
        // The name stays apart from those in the user's other kubeconfigs.
        let name = format!("litek8s-{user}");
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": name, "cluster": cluster}],
            "users": [{"name": name, "user": {
                "client-certificate-data": STANDARD.encode(&credentials.certificate),
                "client-key-data": STANDARD.encode(&credentials.key),
            }}],
            "contexts": [{"name": name, "context": {
                "cluster": name, "user": name, "namespace": self.namespace.unwrap_or("default"),
            }}],
            "current-context": name,
        });
        let text = format!(
            "{}\n# It expires at {}. To renew it, an administrator runs `litek8s kubeconfig create {user}`.\n{}",
            first_line(user),
            crate::users::list::time(credentials.expires),
            serde_saphyr::to_string(&config)?
        );
        let written = files::write_private(&std::path::absolute(path)?, text.as_bytes());
        written.with_context(|| format!("failed to write {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_file_of_the_same_user_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let credentials = Credentials {
            key: "key".into(),
            certificate: "crt".into(),
            expires: jiff::Timestamp::UNIX_EPOCH,
        };
        let file = File {
            user: "alice",
            server: "https://192.0.2.1:6443",
            tls_server_name: None,
            authorities: "ca",
            namespace: None,
            credentials: &credentials,
        };
        check_place(&path, "alice").unwrap();
        file.write(&path).unwrap();
        check_place(&path, "alice").unwrap();
        assert!(check_place(&path, "al").is_err());
        std::fs::write(&path, "kind: Config\n").unwrap();
        for path in [&path, directory.path(), &directory.path().join("missing/config")] {
            assert!(check_place(path, "alice").unwrap_err().to_string().contains("another --file"));
        }
    }
}
