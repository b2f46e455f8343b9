//! kube-apiserver and etcd for measurements: on the loopback interface, with a temporary directory, stopped when
//! dropped.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use crate::client::Target;

/// The timeout after which a start counts as hung.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const PROGRAMS: [&str; 2] = ["etcd", "kube-apiserver"];

/// A running kube-apiserver with its etcd.
pub(crate) struct Upstream {
    /// In the order of [`PROGRAMS`].
    processes: Vec<Child>,
    directory: tempfile::TempDir,
    port: u16,
}

impl Upstream {
    /// Whether a directory has both programs.
    pub(crate) fn is_in(programs: &Path) -> bool {
        PROGRAMS.iter().all(|name| programs.join(name).exists())
    }

    /// Starts the programs of a directory. Also returns the time until the API was ready.
    ///
    /// # Errors
    /// If a process does not start, or the API does not become ready.
    pub(crate) async fn start(programs: &Path) -> anyhow::Result<(Self, Duration)> {
        let programs = programs.canonicalize().with_context(|| {
            format!("no {}: `scripts/tools.sh upstream` brings kube-apiserver and etcd", programs.display())
        })?;
        let directory = tempfile::tempdir()?;
        let (key, token) =
            (rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?, uuid::Uuid::new_v4().to_string());
        fs::write(directory.path().join("issuer.key"), key.serialize_pem())?;
        fs::write(directory.path().join("issuer.pub"), key.public_key_pem())?;
        fs::write(directory.path().join("users.csv"), format!("{token},admin,1,system:masters\n"))?;
        fs::write(directory.path().join("token"), token)?;
        let [port, client, peer] = free_ports()?;
        let mut upstream = Self { processes: Vec::new(), directory, port };
        let etcd = format!(
            "--data-dir=etcd --listen-client-urls=http://127.0.0.1:{client} \
             --advertise-client-urls=http://127.0.0.1:{client} --listen-peer-urls=http://127.0.0.1:{peer}"
        );
        let apiserver = format!(
            "--etcd-servers=http://127.0.0.1:{client} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
             --secure-port={port} --cert-dir=. --endpoint-reconciler-type=none --token-auth-file=users.csv \
             --authorization-mode=Node,RBAC --service-cluster-ip-range=10.43.0.0/16 \
             --service-account-key-file=issuer.pub --service-account-signing-key-file=issuer.key \
             --service-account-issuer=https://kubernetes.default.svc"
        );
        let begin = Instant::now();
        for (name, flags) in PROGRAMS.into_iter().zip([etcd, apiserver]) {
            let process = Command::new(programs.join(name))
                .args(flags.split_whitespace())
                .current_dir(upstream.directory.path())
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(fs::File::create(upstream.directory.path().join(format!("{name}.log")))?)
                .spawn();
            upstream.processes.push(process.with_context(|| format!("start {name}"))?);
        }
        upstream.ready().await?;
        Ok((upstream, begin.elapsed()))
    }

    /// The API with an administrator's token.
    ///
    /// # Errors
    /// If the server has not written its certificate yet.
    pub(crate) fn target(&self) -> anyhow::Result<Target> {
        let (url, directory) = (format!("https://127.0.0.1:{}", self.port), self.directory.path());
        Target::from_url(&url, &directory.join("apiserver.crt"), &directory.join("token"))
    }

    /// The IDs of both processes.
    pub(crate) fn processes(&self) -> Vec<u32> {
        self.processes.iter().map(Child::id).collect()
    }

    async fn ready(&mut self) -> anyhow::Result<()> {
        let begin = Instant::now();
        loop {
            for (name, process) in PROGRAMS.into_iter().zip(&mut self.processes) {
                if let Some(status) = process.try_wait()? {
                    let log = fs::read_to_string(self.directory.path().join(format!("{name}.log")));
                    bail!("{name} ended with {status}:\n{}", log.unwrap_or_default());
                }
            }
            let answer = async { self.target()?.connect().await?.get("/readyz").await };
            match answer.await {
                Ok(_) => return Ok(()),
                Err(error) if begin.elapsed() > START_TIMEOUT => {
                    return Err(
                        error.context(format!("kube-apiserver was not ready after {START_TIMEOUT:?}"))
                    );
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }
}

/// Different ports of the loopback interface that were free a moment ago.
fn free_ports() -> anyhow::Result<[u16; 3]> {
    let bind = || TcpListener::bind("127.0.0.1:0");
    let (a, b, c) = (bind()?, bind()?, bind()?);
    Ok([a.local_addr()?.port(), b.local_addr()?.port(), c.local_addr()?.port()])
}

impl Drop for Upstream {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // It may have ended already. Its data is in a temporary directory.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
