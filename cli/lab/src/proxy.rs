//! The nodes' way to registries: an HTTP proxy that listens on the lab's router and connects from the host's network,
//! which needs no route or rule for it. It tunnels HTTPS (RFC 9110 §9.3.6) and forwards plain HTTP (RFC 9112 §3.2.2).
//!
//! It reaches whatever the host reaches, so it demands a password that only the agents are given, not their pods.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use litek8s_dev::ENGINE_HOST;
use subtle::ConstantTimeEq;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::egress::HOST_ALIAS;
use crate::state::{Directory, State};
use crate::up::Wanted;
use crate::{ClusterName, Member, Running, Topology, faults, network};

const PORT: u16 = 3128;
const USER: &str = "node";
const PASSWORD_FILE: &str = "proxy-password";
/// What nodes reach directly: themselves, pods, Services and the networks of the lab.
const NO_PROXY: &str = "localhost,127.0.0.0/8,::1,.svc,.cluster.local,10.42.0.0/15,10.99.0.0/24,fd42::/15,\
    192.0.2.0/24,198.18.0.0/16,198.51.100.0/24,203.0.113.0/24,2001:db8::/32";
/// The longest head of a request, in bytes.
const MAX_HEAD: u64 = 8192;
/// The time limit for the head of a request, and then for the connection to its target.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts the cluster's proxy unless it is running. `down` finds it in the router's namespace.
pub(crate) fn start(wanted: &Wanted, directory: &Directory, state: &mut State) -> Result<()> {
    if state.proxy.is_some_and(|proxy| proxy.alive()) {
        return Ok(());
    }
    directory.password(PASSWORD_FILE)?;
    let log = fs::File::options().create(true).append(true).open(directory.path().join("logs/proxy.log"))?;
    let mut command = Command::new(&wanted.program);
    command.args(["dev", "proxy", "--name", state.name.as_str()]).current_dir("/").process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    state.proxy = Some(Running::of(command.spawn().context("start the proxy")?.id()));
    directory.save(state)
}

/// The variables that make an agent use the proxy. Both spellings are set, to override those of the host.
pub(crate) fn environment(topology: &Topology, directory: &Directory) -> Result<Vec<(&'static str, String)>> {
    let password = directory.password(PASSWORD_FILE)?;
    let url = format!("http://{USER}:{password}@{}", address(topology)?);
    let proxy = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"].map(|name| (name, url.clone()));
    Ok(proxy.into_iter().chain(["NO_PROXY", "no_proxy"].map(|name| (name, NO_PROXY.to_owned()))).collect())
}

/// `dev proxy`: serves until `stop` is cancelled.
pub(crate) async fn run(name: &ClusterName, stop: CancellationToken) -> Result<()> {
    let (directory, state) = faults::load(name)?;
    let topology = state.topology();
    let password = directory.password(PASSWORD_FILE)?;
    // Only the main thread moves. The runtime's workers, and the threads that they start to resolve names, stay on the
    // host, and a socket belongs to the namespace of the thread that created it.
    network::open(&topology, &Member::Outside)?.enter()?;
    let listener = TcpListener::bind(address(&topology)?).await.context("listen")?;
    let own_host = if state.reach.in_container { ENGINE_HOST } else { "localhost" };
    let serving =
        tokio::spawn(serve(listener, BASE64_STANDARD.encode(format!("{USER}:{password}")), own_host));
    stop.run_until_cancelled(serving).await.unwrap_or(Ok(Ok(())))?
}

fn address(topology: &Topology) -> Result<SocketAddr> {
    let router = topology.reached_at(&Member::Outside);
    Ok(SocketAddr::new(*router.first().context("the router has no address")?, PORT))
}

async fn serve(listener: TcpListener, credentials: String, own_host: &'static str) -> Result<()> {
    loop {
        let (client, _) = listener.accept().await.context("accept a connection")?;
        let credentials = credentials.clone();
        tokio::spawn(async move {
            if let Err(error) = tunnel(client, &credentials, own_host).await {
                tracing::warn!("failed to serve a node: {error:#}");
            }
        });
    }
}

async fn tunnel(client: TcpStream, credentials: &str, own_host: &str) -> Result<()> {
    let mut client = BufReader::new(client);
    let head = timeout(TIMEOUT, read_head(&mut client)).await.context("read the request")??;
    let Route { target, forwarded } = match route(&head, credentials, own_host) {
        Ok(route) => route,
        Err(status) => return respond(&mut client, status).await,
    };
    let connected =
        timeout(TIMEOUT, TcpStream::connect(&target)).await.unwrap_or_else(|late| Err(late.into()));
    match connected {
        Ok(mut server) => {
            match forwarded {
                Some(head) => server.write_all(head.as_bytes()).await?,
                None => respond(&mut client, "200 OK").await?,
            }
            // A reset by either side is theirs to report.
            let _ = copy_bidirectional(&mut client, &mut server).await;
            Ok(())
        }
        Err(error) => {
            respond(&mut client, "502 Bad Gateway").await?;
            Err(error).with_context(|| format!("connect to {target}"))
        }
    }
}

/// Reads up to the first empty line, or [`MAX_HEAD`] bytes.
async fn read_head(client: &mut BufReader<TcpStream>) -> Result<String> {
    let (mut head, mut limited) = (String::new(), client.take(MAX_HEAD));
    while !head.ends_with("\r\n\r\n") && limited.read_line(&mut head).await? > 0 {}
    Ok(head)
}

async fn respond(client: &mut BufReader<TcpStream>, status: &str) -> Result<()> {
    Ok(client.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await?)
}

/// Where a request goes.
#[derive(Debug, PartialEq, Eq)]
struct Route {
    /// `HOST:PORT`.
    target: String,
    /// The head that the target gets; `None` for a tunnel.
    forwarded: Option<String>,
}

/// Reads the head of a request. `own_host` is what [`HOST_ALIAS`] stands for. The error is the status with which it is refused.
fn route(head: &str, credentials: &str, own_host: &str) -> Result<Route, &'static str> {
    const BAD_REQUEST: &str = "400 Bad Request";
    let mut lines = head.strip_suffix("\r\n\r\n").ok_or(BAD_REQUEST)?.lines();
    let words: Vec<_> = lines.next().unwrap_or_default().split(' ').collect();
    let [method, uri, version] = words[..] else { return Err(BAD_REQUEST) };
    let headers: Vec<_> = lines.filter_map(|line| line.split_once(':')).collect();
    let authorized = headers.iter().any(|(name, value)| {
        let given = value.trim().strip_prefix("Basic ").unwrap_or_default();
        name.eq_ignore_ascii_case("proxy-authorization")
            && given.as_bytes().ct_eq(credentials.as_bytes()).into()
    });
    if !authorized {
        return Err("407 Proxy Authentication Required\r\nProxy-Authenticate: Basic");
    }
    let uri: http::Uri = uri.parse().map_err(|_| BAD_REQUEST)?;
    let host = uri.host().ok_or(BAD_REQUEST)?;
    let host = if host.eq_ignore_ascii_case(HOST_ALIAS) { own_host } else { host };
    if method == "CONNECT" {
        return Ok(Route {
            target: format!("{host}:{}", uri.port_u16().ok_or(BAD_REQUEST)?),
            forwarded: None,
        });
    }
    if uri.scheme_str() != Some("http") {
        return Err("501 Not Implemented");
    }
    // One request a connection: a second one would pass unread, with the proxy's password.
    let path = uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
    let mut forwarded = format!("{method} {path} {version}\r\nConnection: close\r\n");
    for (name, value) in headers {
        if !["proxy-authorization", "connection"].iter().any(|own| name.eq_ignore_ascii_case(own)) {
            forwarded.extend([name, ":", value, "\r\n"]);
        }
    }
    Ok(Route {
        target: format!("{host}:{}", uri.port_u16().unwrap_or(80)),
        forwarded: Some(forwarded + "\r\n"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWORD: &str = "proxy-authorization: Basic a2V5\r\n";

    #[test]
    fn only_a_whole_request_with_the_password_is_served() {
        let target = |head: &str| {
            route(head, "a2V5", "localhost").map(|route| route.target).map_err(|status| &status[..3])
        };
        let authorized = |line: &str| target(&format!("{line}\r\n{PASSWORD}\r\n"));
        assert_eq!(authorized("CONNECT registry.test:443 HTTP/1.1"), Ok("registry.test:443".to_owned()));
        assert_eq!(authorized("CONNECT [2001:db8::1]:443 HTTP/1.1"), Ok("[2001:db8::1]:443".to_owned()));
        assert_eq!(
            authorized("CONNECT host.litek8s.internal:5000 HTTP/1.1"),
            Ok("localhost:5000".to_owned())
        );
        assert_eq!(authorized("CONNECT registry.test:443"), Err("400"));
        assert_eq!(authorized("CONNECT registry.test HTTP/1.1"), Err("400"));
        assert_eq!(authorized("GET /v2/ HTTP/1.1"), Err("400"));
        assert_eq!(authorized("GET ftp://registry.test/ HTTP/1.1"), Err("501"));
        assert_eq!(target(&format!("CONNECT registry.test:443 HTTP/1.1\r\n{PASSWORD}")), Err("400"));
        assert_eq!(target("CONNECT registry.test:443 HTTP/1.1\r\n\r\n"), Err("407"));
        assert_eq!(target("GET http://registry.test/ HTTP/1.1\r\n\r\n"), Err("407"));
        assert_eq!(target("CONNECT a:1 HTTP/1.1\r\nProxy-Authorization: Basic a2V\r\n\r\n"), Err("407"));
    }

    #[test]
    fn plain_http_is_forwarded_without_the_password() {
        let head = format!(
            "GET http://r.test/v2/a?ns=b HTTP/1.1\r\nHost: r.test\r\n{PASSWORD}Connection: keep-alive\r\n\r\n"
        );
        let forwarded = "GET /v2/a?ns=b HTTP/1.1\r\nConnection: close\r\nHost: r.test\r\n\r\n";
        let expected = Route { target: "r.test:80".to_owned(), forwarded: Some(forwarded.to_owned()) };
        assert_eq!(route(&head, "a2V5", "localhost"), Ok(expected));
    }
}
