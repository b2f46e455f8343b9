//! Both ends on loopback, with stock restic.

use std::io::{Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use data_encoding::HEXLOWER;
use litek8s_daemon::connections::{Limiter, Limits};
use litek8s_protocol::backup::repository::{PASSWORD, REST_PASSWORD, REST_USERNAME};
use litek8s_protocol::backup::{self, Failure, Reason};
use litek8s_restic::{Restic, Route};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::LazyConfigAcceptor;

use super::*;

/// The node `leaving` leaves once a move has begun, and `rejoined` has another Node than at its grant.
#[derive(Default)]
struct Echo {
    is_moving: AtomicBool,
}

impl Backend for Echo {
    fn membership(&self, node: &str) -> Membership {
        match node {
            "gone" => Membership::Left,
            "leaving" if self.is_moving.load(Ordering::Relaxed) => Membership::Left,
            "rejoined" => Membership::Member { uid: "successor".to_owned() },
            _ => Membership::Member { uid: node.to_owned() },
        }
    }

    fn send_volume(&self, path: &str, _: &str, _: &str, mut link: &Link) {
        link.write_all(path.as_bytes()).and_then(|()| link.flush()).unwrap();
        self.is_moving.store(true, Ordering::Relaxed);
        while path == "/endless" && link.write_all(b".").and_then(|()| link.flush()).is_ok() {
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    }
}

fn node(port: u16) -> Node {
    let status = json!({
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}, {"type": "Hostname", "address": "nas"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
    });
    let spec = json!({"podCIDRs": ["10.42.3.0/24", "fd00:3::/64"]});
    serde_json::from_value(json!({"metadata": {"name": "nas"}, "spec": spec, "status": status})).unwrap()
}

/// A ticket of a new agent.
async fn granted(holder: &str, purpose: Purpose) -> anyhow::Result<Ticket> {
    let (peers, listener) = (Arc::new(Peers::default()), TcpListener::bind("127.0.0.1:0").await?);
    let member = Membership::Member { uid: holder.to_owned() };
    let ticket =
        peers.grant(&node(listener.local_addr()?.port()), Grant::new(holder, purpose), member).await?;
    tokio::spawn(async move {
        let limiter = Limiter::new("test", Limits::of(1024));
        while let Ok((stream, from)) = listener.accept().await {
            let (peers, slot) = (peers.clone(), limiter.admit(from.ip()).await.unwrap());
            tokio::spawn(async move {
                let handshake = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
                peers.serve(handshake, slot.into(), Arc::new(Echo::default())).await
            });
        }
    });
    Ok(ticket)
}

fn append(path: &Path) -> Purpose {
    Purpose::AppendRepository { path: path.display().to_string() }
}

fn volume() -> Purpose {
    Purpose::ReadVolume { path: "/data".to_owned(), claim: "a/b".to_owned() }
}

async fn shell(directory: &Path, repository: &str, script: &str) -> String {
    let mut command = tokio::process::Command::new("sh");
    command.args(["-ec", script]).current_dir(directory);
    command.envs([
        ("RESTIC_PASSWORD", "test"),
        ("RESTIC_REPOSITORY", repository),
        ("RESTIC_CACHE_DIR", "cache"),
    ]);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The status code for a request that announces `length` bytes.
async fn code(ticket: &Ticket, line: &str, length: usize, body: &str) -> u16 {
    let credentials =
        base64::Engine::encode(&base64::prelude::BASE64_STANDARD, format!("a:{}", ticket.token));
    let text = format!(
        "{line} HTTP/1.1\r\nAuthorization: Basic {credentials}\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let (mut stream, mut status) = (dial::connect(ticket).await.unwrap(), String::new());
    stream.write_all(text.as_bytes()).await.unwrap();
    BufReader::new(stream).read_line(&mut status).await.unwrap();
    status[9..12].parse().unwrap()
}

#[tokio::test]
async fn what_restic_sends_to_a_folder_is_a_stock_repository() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    shell(root, "repo", "restic -q init; head -c 3000000 /dev/urandom >rows").await;
    let ticket = granted("n2", append(&root.join("repo"))).await.unwrap();
    let remote = RemoteRepository::open(&ticket, None).await.unwrap();
    let Route::Url(url) = remote.route() else { panic!("a folder has no URL") };
    shell(root, &url, "restic backup rows; restic --no-cache dump latest rows | cmp - rows").await;
    let own = Failure::new(Reason::Failed, "restic's own");
    assert_eq!(remote.explain(own.clone()).await, own);
    let left = "restic check --read-data >&2; find repo -perm /077; find repo/locks repo/tmp -type f";
    assert_eq!(shell(root, "repo", left).await, "");
}

#[tokio::test]
async fn another_node_only_adds_whole_files_and_learns_why_it_cannot() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("repo");
    assert!(granted("n2", append(&path)).await.unwrap_err().to_string().contains("has no restic repository"));
    shell(root.path(), "", "mkdir repo; touch repo/config").await;
    let writer = granted("n2", append(&path)).await.unwrap();
    let reader = granted("n2", Purpose::ReadRepository { path: path.display().to_string() }).await.unwrap();
    let id = HEXLOWER.encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, b"rows").as_ref());
    for (ticket, line, body, expected) in [
        (&reader, "POST /data/ID", "rows", 403),
        (&writer, "POST /data/ID", "row", 400),
        (&writer, "HEAD /data/ID", "", 404),
        (&writer, "POST /data/ID", "rows", 200),
        (&writer, "POST /data/ID", "rows", 200),
        (&writer, "POST /data/ID", "other", 400),
        (&writer, "DELETE /data/ID", "", 403),
        (&writer, "DELETE /snapshots/ID", "", 403),
        (&writer, "POST /config", "rows", 403),
        (&writer, "POST /keys/ID", "rows", 403),
        (&writer, "GET /data/../config", "", 404),
        (&reader, "POST /locks/ID", "rows", 200),
        (&reader, "DELETE /locks/ID", "", 200),
        (&writer, "GET /status", "", 200),
    ] {
        assert_eq!(code(ticket, &line.replace("ID", &id), body.len(), body).await, expected, "{line} {body}");
    }
    assert_eq!(shell(&path, "", "find . -type f -exec cat {} +").await, "rows");

    let remote = RemoteRepository::open(&writer, None).await.unwrap();
    assert_eq!(code(&writer, &format!("POST /data/{id}"), 1 << 60, "").await, 507);
    assert_eq!(remote.failed().await.reason, Reason::Full);
    std::fs::rename(&path, root.path().join("unmounted")).unwrap();
    assert_eq!(code(&reader, &format!("POST /locks/{id}"), 4, "rows").await, 503);
    assert!(!path.exists());
}

#[tokio::test]
async fn a_ticket_serves_one_purpose_of_a_member_at_one_agent() {
    let (ticket, of_former) =
        (granted("n2", volume()).await.unwrap(), granted("gone", volume()).await.unwrap());
    assert_eq!(code(&ticket, "GET /config", 0, "").await, 403);
    assert_eq!(code(&of_former, "GET /status", 0, "").await, 401);
    assert_eq!(code(&granted("rejoined", volume()).await.unwrap(), "GET /status", 0, "").await, 401);
    let mut changed = ticket.clone();
    changed.token = of_former.token;
    assert_eq!(code(&changed, "GET /status", 0, "").await, 401);

    (changed.token, changed.addresses) = (ticket.token, of_former.addresses);
    assert!(Link::connect(&changed).await.err().unwrap().to_string().contains("is not the expected one"));
    changed.addresses.extend(ticket.addresses);
    let link = Link::connect(&changed).await.unwrap();
    let read = move || {
        let mut path = Vec::new();
        ((&link).read_to_end(&mut path).is_err() && link.is_broken(), path)
    };
    assert_eq!(tokio::task::spawn_blocking(read).await.unwrap(), (true, b"/data".to_vec()));
}

#[tokio::test]
async fn a_tunnel_leads_only_to_the_repositorys_server_and_names_its_refusal() {
    let [server, other] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [port, other_port] = [&server, &other].map(|it| it.local_addr().unwrap().port());
    let location = format!("sftp://me@127.0.0.1:{port}//backups");
    let ticket = granted("n2", Purpose::ReachRepository { location: location.clone() }).await.unwrap();
    for (host, port) in [("127.0.0.1", other_port), ("127.0.0.2", port), ("localhost", port)] {
        let failure = tunnel::open(&ticket, host, port).await.err().unwrap();
        assert!(failure.message.contains("only to the repository's own server"), "{failure}");
    }
    assert!(tunnel::open(&granted("n2", volume()).await.unwrap(), "127.0.0.1", port).await.is_err());
    assert_eq!(code(&ticket, "GET /config", 0, "").await, 403);

    let remote = RemoteRepository::open(&ticket, backup::Endpoint::of(&location)).await.unwrap();
    let Route::Port(address) = remote.route() else { panic!("ssh takes no proxy") };
    // The first connection is the one by which `open` has tried the way.
    let greeter =
        std::thread::spawn(move || server.incoming().nth(1).unwrap().unwrap().write_all(b"SSH-2.0\n"));
    let greeting = async || {
        let (stream, mut line) = (tokio::net::TcpStream::connect(address).await.unwrap(), String::new());
        BufReader::new(stream).read_line(&mut line).await.map(|_| line).unwrap()
    };
    assert_eq!(greeting().await, "SSH-2.0\n");
    greeter.join().unwrap().unwrap();
    assert_eq!(greeting().await, "");
    let failure = remote.explain(Failure::new(Reason::Failed, "EOF")).await;
    assert!(
        failure.message.starts_with("on nas: ") && failure.message.contains("Connection refused"),
        "{failure}"
    );
}

#[tokio::test]
async fn restic_takes_a_tunnel_as_its_proxy() {
    let root = tempfile::tempdir().unwrap();
    shell(root.path(), "repo", "restic -q init").await;
    let ticket = granted("n2", append(&root.path().join("repo"))).await.unwrap();
    let rest_server = RemoteRepository::open(&ticket, None).await.unwrap();
    let Route::Url(url) = rest_server.route() else { panic!("a folder has no URL") };
    // The C library reads this as 127.0.0.1, and Go takes it for a name, for which it uses the proxy.
    let location = format!("rest:http://127.1:{}", url.rsplit_once(':').unwrap().1);
    let secret = [(PASSWORD, "test"), (REST_USERNAME, "me"), (REST_PASSWORD, &ticket.token)];
    let repository = backup::Repository::new(&location, Some("nas"), secret).unwrap();

    let (_, grant) = Grant::to_repository(&repository, "n2", true).unwrap();
    let ticket = granted("n2", grant.purpose).await.unwrap();
    let remote = RemoteRepository::open(&ticket, backup::Endpoint::of(&location)).await.unwrap();
    assert!(matches!(remote.route(), Route::Proxy(_)));
    let restic = Restic::through(&repository, &remote.route()).unwrap();
    assert_eq!(tokio::task::spawn_blocking(move || restic.id()).await.unwrap().unwrap().len(), 64);
}

#[tokio::test]
async fn a_target_with_another_protocol_is_told_to_upgrade() {
    let request = http::Request::get("/").header(http::header::UPGRADE, "litek8s-volume/1");
    let error = dial::request(&granted("n2", volume()).await.unwrap(), request).await.unwrap_err();
    assert!(error.to_string().contains("upgrade the older node"), "{error}");
}

#[tokio::test]
async fn a_move_ends_when_its_target_leaves_the_cluster() {
    let purpose = Purpose::ReadVolume { path: "/endless".to_owned(), claim: "a/b".to_owned() };
    let link = Link::connect(&granted("leaving", purpose).await.unwrap()).await.unwrap();
    // That is what the source sends in a minute.
    let read = move || (&link).read_exact(&mut [0; 600]);
    assert!(tokio::task::spawn_blocking(read).await.unwrap().is_err());
}

#[test]
fn the_mesh_is_preferred_where_there_is_one() {
    let mut in_mesh = node(9);
    in_mesh.annotations_mut().insert(WIREGUARD_KEY.to_owned(), String::new());
    assert_eq!(
        format!("{:?}", [in_mesh, node(9), node(0)].map(|node| addresses(&node))),
        "[Some([10.42.3.1:9, [fd00:3::1]:9, 127.0.0.1:9]), Some([127.0.0.1:9]), None]"
    );
}
