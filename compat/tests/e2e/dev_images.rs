//! How images get to the nodes of a dev cluster: by `dev load`, and from registries that only the machine reaches.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Arc, RwLock};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, HostNetwork, eventually, tool};
use litek8s_daemon::pki::{Authority, Leaf, Usage};
use litek8s_daemon::tls::ServingCertificate;
use litek8s_lab::Runtime;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use super::dev_cluster::dev;

const NAME: &str = "devimages";
const HOST: &str = "host.litek8s.internal";
/// `user:secret`.
const BASIC: &str = "Basic dXNlcjpzZWNyZXQ=";

/// Two registries on the machine's loopback, which have one index under every name. The first speaks TLS and gives a token
/// for a password, like Docker Hub. The second, a cache, speaks plain HTTP to everybody.
struct Hub {
    /// An OCI layout.
    layout: PathBuf,
    url: String,
    cache_url: String,
    /// While it is locked, the second half of a layer is held back.
    gate: RwLock<()>,
}

impl Hub {
    /// Writes its authority to `ca.crt` in `dir`, which has an OCI layout.
    fn start(dir: &Path) -> Result<Arc<Self>> {
        let authority = Authority::open(dir, "ca", SystemTime::now())?;
        let leaf = Leaf {
            common_name: HOST.to_owned(),
            organizations: Vec::new(),
            hostnames: vec![HOST.to_owned()],
            addresses: Vec::new(),
            usage: Usage::Server,
            life: Duration::from_secs(3600),
        };
        let certificate = ServingCertificate::new(&authority.issue(&leaf, SystemTime::now())?)?;
        let tls = ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(certificate));
        let (tls, secure, plain) =
            (Arc::new(tls), TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?);
        let hub = Arc::new(Self {
            layout: dir.to_owned(),
            url: format!("https://{HOST}:{}", secure.local_addr()?.port()),
            cache_url: format!("http://{HOST}:{}", plain.local_addr()?.port()),
            gate: RwLock::new(()),
        });
        let (first, second) = (Arc::clone(&hub), Arc::clone(&hub));
        std::thread::spawn(move || {
            for stream in secure.incoming().flatten() {
                let Ok(connection) = ServerConnection::new(Arc::clone(&tls)) else { return };
                let _ = first.serve(StreamOwned::new(connection, stream), true);
            }
        });
        std::thread::spawn(move || plain.incoming().flatten().for_each(|it| drop(second.serve(it, false))));
        Ok(hub)
    }

    fn serve(&self, mut stream: impl Read + Write, needs_token: bool) -> Result<()> {
        let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let path = head.first().and_then(|line| line.split([' ', '?']).nth(1)).context("no request")?;
        let has = |value: &str| head.iter().any(|line| line.ends_with(value));
        let challenge = format!("401 Unauthorized\r\nWWW-Authenticate: Bearer realm=\"{}/token\"", self.url);
        let (status, body) = if path == "/token" && has(BASIC) {
            ("200 OK".to_owned(), br#"{"token": "granted"}"#.to_vec())
        } else if needs_token && !has("Bearer granted") {
            (challenge, Vec::new())
        } else if let Some((_, hex)) = path.split_once("sha256:") {
            ("200 OK".to_owned(), fs::read(self.layout.join("blobs/sha256").join(hex))?)
        } else {
            ("200 OK".to_owned(), fs::read(self.layout.join("index.json"))?)
        };
        write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len())?;
        let (early, late) = body.split_at(body.len().min(1 << 20));
        stream.write_all(early)?;
        stream.flush()?;
        if needs_token && !late.is_empty() {
            drop(self.gate.read());
        }
        stream.write_all(late)?;
        Ok(stream.flush()?)
    }
}

fn run_pod(cluster: &Cluster, name: &str, node: &str, image: &str, secret: Option<&str>) -> Result<()> {
    let spec = json!({
        "nodeName": node,
        "containers": [{"name": "main", "image": image, "command": ["sleep", "600"]}],
        "imagePullSecrets": secret.map(|name| [json!({"name": name})]),
    });
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    eventually("the pod's creation", || cluster.kubectl.apply(&pod.to_string())).map(drop)
}

/// Runs a script in which `load` is `litek8s dev load`, `$1` an archive and `$2` the same as a directory.
fn shell(cluster: &Cluster, layout: &Path, script: &str) -> Result<Output> {
    let script = format!("load() {{ \"$0\" dev load --name {NAME} \"$@\"; }}; {script}");
    let mut command = Command::new("bash");
    command.args(["-c", &script]).arg(cluster.program()).arg(tool("images/busybox.tar")?).arg(layout);
    Ok(command.output()?)
}

#[tokio::test]
async fn nodes_get_images_from_the_machines_registries_and_from_pipes() -> Result<()> {
    let host = HostNetwork::read()?;
    let cluster = Cluster::with_pods(NAME, 2, Runtime::Auto, &[]).await?;
    let dir = tempfile::tempdir()?;
    let layout = dir.path();
    ensure!(shell(&cluster, layout, "tar -xf $1 -C $2")?.status.success());
    let hub = Hub::start(layout)?;
    let registry = hub.url.trim_start_matches("https://");
    let settings = json!({
        "mirrors": {"localhost:5000": {"endpoint": [hub.cache_url]}},
        "configs": {registry: {"tls": {"ca_file": layout.join("ca.crt")}}},
    });
    let file = layout.join("registries.yaml").display().to_string();
    let up = || dev(NAME, &["up", "--nodes", "2", "--private-registry", &file]);
    ensure!(String::from_utf8(up()?.stderr)?.contains("registries.yaml: No such file"));
    fs::write(&file, settings.to_string())?;
    let output = up()?;
    ensure!(output.status.success(), "{output:?}");

    let (server, image) = (format!("--docker-server={registry}"), format!("{registry}/app:1"));
    let login = ["--docker-username=user", "--docker-password=secret"];
    cluster.kubectl.ok(&["create", "secret", "docker-registry", "login", &server, login[0], login[1]])?;
    let gate = hub.gate.write().ok().context("the gate is poisoned")?;
    run_pod(&cluster, "anonymous", "node-1", &image, None)?;
    cluster.pod("anonymous").await_event("Failed", "failed to get a token: 401 Unauthorized")?;
    run_pod(&cluster, "private", "node-1", &image, Some("login"))?;
    run_pod(&cluster, "mirrored", "node-2", "localhost:5000/app:1", None)?;
    cluster.pod("mirrored").await_ready()?;
    cluster.pod("private").await_event("Pulling", "1.0 MiB of 2.0 MiB, 0 of 1 layers unpacked")?;
    let progress = format!("Pulling image {image:?}: 50%, 1.0 MiB of 2.0 MiB, 0 of 1 layers unpacked");
    eventually("the progress in the pod's status", || {
        let message = cluster.pod("private").get("{.status.message}")?;
        ensure!(message.replace("49%", "50%") == progress, "{message}");
        Ok(())
    })?;
    drop(gate);
    cluster.pod("private").await_ready()?;
    cluster.pod("private").await_value("{.status.message}", "")?;

    archives_are_loaded_from_pipes(&cluster, layout)?;
    ensure!(HostNetwork::read()? == host);
    cluster.passed()
}

fn archives_are_loaded_from_pipes(cluster: &Cluster, layout: &Path) -> Result<()> {
    let script = "load $1 $1 && gzip -1 <$1 | load -t piped:1 - && load -t layout:1 <(tar -cC $2 .)";
    let output = shell(cluster, layout, script)?;
    ensure!(output.status.success(), "{output:?}");
    eventually("the images on both nodes", || {
        let nodes: Value = cluster.api().get(&["nodes"])?;
        let names = ["\"localhost/busybox:debian\"", "/piped:1\"", "/layout:1\""];
        ensure!(names.iter().all(|name| nodes.to_string().matches(name).count() == 2), "{nodes}");
        Ok(())
    })?;
    for (script, expected) in [
        ("load $2", "it is a directory"),
        ("\"$0\" image import --data-dir $2/new $2", "another --data-dir will not see these images"),
        ("\"$0\" image import --data-dir $2/new $2", "it is a directory"),
        ("load -t a:1 $1 $1", "--tag needs a single archive"),
        ("head -c 200000 $1 | load -", "node-1, node-2: failed to import -: the archive is truncated"),
        ("load -t UPPER:1 - <$1", "node-1, node-2: "),
    ] {
        let output = shell(cluster, layout, script)?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && complaint.contains(expected), "{script}: {output:?}");
    }
    Ok(())
}
