//! A copy of a server's credentials, and the use of each from the first node's machine.

use std::fs;
use std::path::Path;

use anyhow::{Result, bail, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::Member;

use super::fails_with;

pub(super) const ADMIN: &str = "--client-certificate pki/admin.crt --client-key pki/admin.key";
/// A certificate that the holder of the CA's key has signed, for a name that nobody has revoked.
pub(super) const SIGNED: &str = "--client-certificate signed.crt --client-key pki/admin.key";
/// The flags of each credential, and a path that it opens.
const USES: [(&str, &str); 6] = [
    (ADMIN, "/api"),
    (SIGNED, "/api"),
    ("--client-certificate pki/peer.crt --client-key pki/peer.key", "/api"),
    ("--token $(cat server-token)", "/v1-litek8s/ranges"),
    ("--token $(cat agent-token)", "/v1-litek8s/ranges"),
    ("--token $(cat service-account-token)", "/api"),
];

pub(super) struct Credentials<'a> {
    cluster: &'a Cluster,
    directory: tempfile::TempDir,
}

impl<'a> Credentials<'a> {
    /// `token` is one that the ServiceAccount key in `data_dir` has signed.
    pub(super) fn copy(cluster: &'a Cluster, data_dir: &Path, token: &str) -> Result<Self> {
        let copy = Self { cluster, directory: tempfile::tempdir()? };
        fs::write(copy.directory.path().join("service-account-token"), token)?;
        copy.shell(&format!(
            "cp -r {0}/pki {0}/server-token {0}/agent-token .
            echo extendedKeyUsage=clientAuth >extensions
            openssl req -new -key pki/admin.key -subj /O=system:masters/CN=finder |
                openssl x509 -req -CA pki/ca.crt -CAkey pki/ca.key -set_serial 1 -extfile extensions -out signed.crt",
            data_dir.display()
        ))?;
        Ok(copy)
    }

    fn shell(&self, script: &str) -> Result<String> {
        self.cluster.run(
            &Member::Node(1),
            &["sh", "-ec", &format!("cd {}; {script}", self.directory.path().display())],
        )
    }

    pub(super) fn get(&self, address: &str, flags: &str, path: &str) -> Result<String> {
        self.shell(&format!(
            "{} --kubeconfig /dev/null --insecure-skip-tls-verify --request-timeout 30s --server https://{address} {flags} \
             get --raw {path}",
            self.cluster.kubectl.command(&[]).get_program().display()
        ))
    }

    /// Only a refusal is repeated, until it is an explicit one: a TLS alert can be overtaken by the connection's reset.
    pub(super) fn is_refused(&self, address: &str, flags: &str, path: &str) -> Result<()> {
        let answer = eventually("an answer", || {
            match self.get(address, flags, path).map_err(|error| format!("{error:#}")) {
                Err(error)
                    if !error.contains("must be logged in") && !error.contains("remote error: tls") =>
                {
                    bail!(error)
                }
                answer => Ok(answer),
            }
        })?;
        ensure!(answer.is_err(), "{address} accepts {flags}");
        Ok(())
    }

    /// Verifies the certificate `name` and its chain by these CAs.
    pub(super) fn verify(&self, name: &str, authorities: &str) -> Result<String> {
        fs::write(self.directory.path().join("trusted.crt"), authorities)?;
        self.shell(&format!("openssl verify -CAfile trusted.crt -untrusted pki/{name}.crt pki/{name}.crt"))
    }

    /// The CAs by which aggregated servers verify the front proxy.
    fn front_proxy_cas(&self, server: &str) -> Result<String> {
        let path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
        let published: serde_json::Value =
            serde_json::from_str(&self.get(&format!("{server}:6443"), ADMIN, path)?)?;
        Ok(published["data"]["requestheader-client-ca-file"].as_str().unwrap_or_default().to_owned())
    }

    pub(super) fn are_accepted(&self, server: &str) -> Result<()> {
        for (flags, path) in USES {
            self.get(&format!("{server}:6443"), flags, path)?;
        }
        self.verify("front-proxy-client", &self.front_proxy_cas(server)?).map(drop)
    }

    /// `valid` are those of a remaining server.
    pub(super) fn are_refused(&self, server: &str, valid: &Self) -> Result<()> {
        for (flags, path) in USES {
            self.is_refused(&format!("{server}:6443"), flags, path)?;
        }
        let raft = format!(
            "timeout 30 openssl s_client -quiet -connect {server}:6444 -cert pki/peer.crt -key pki/peer.key </dev/null"
        );
        eventually("the Raft port's alert", || fails_with(self.shell(&raft), "alert unknown ca"))?;
        eventually("the front proxy's new CA alone", || {
            fails_with(
                self.verify("front-proxy-client", &valid.front_proxy_cas(server)?),
                "verification failed",
            )
        })?;
        for key in ["pki/ca.key", "pki/service-account.key", "pki/front-proxy-ca.key"] {
            ensure!(
                fs::read(self.directory.path().join(key))? != fs::read(valid.directory.path().join(key))?,
                "{key}"
            );
        }
        Ok(())
    }
}
