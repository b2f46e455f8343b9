//! Probes against servers on loopback.

use std::convert::Infallible;
use std::time::SystemTime;

use ::http::{HeaderMap, Request, Response, Version};
use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use litek8s_daemon::pki::{Authority, Leaf, Usage};
use litek8s_daemon::tls::ServingCertificate;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

async fn answer(request: Request<Incoming>) -> Result<Response<BoxBody<Bytes, Infallible>>, Infallible> {
    let (head, body) = request.into_parts();
    let header = |name| head.headers.get(name).map(|value| value.to_str().unwrap());
    let respond = |status: u16| Response::builder().status(status);
    let response = match head.uri.path() {
        "/grpc.health.v1.Health/Check" => {
            let status =
                if body.collect().await.unwrap().to_bytes().ends_with(b"\x0a\x02db") { 2 } else { 1 };
            let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
            let body = Full::new(Bytes::from(vec![0, 0, 0, 0, 2, 8, status]))
                .with_trailers(async { Some(Ok(trailers)) });
            return Ok(respond(200).body(body.boxed()).unwrap());
        }
        "/ok" if header("user-agent").unwrap().starts_with("kube-probe/") => respond(200),
        "/host" if header("host") == Some("shop.example") && header("accept").is_none() => respond(200),
        "/h2" if head.version == Version::HTTP_2 && head.uri.host() == Some("shop.example") => respond(200),
        "/a/local" => respond(302).header("location", "broken"),
        "/foreign" => respond(302).header("location", "http://127.0.0.2:1/"),
        "/loop" => respond(302).header("location", "/loop"),
        "/silent" => std::future::pending().await,
        _ => respond(500),
    };
    Ok(response.body(Full::new(Bytes::from(vec![b'x'; 1 << 20])).boxed()).unwrap())
}

async fn serve() -> u16 {
    serve_with(None).await
}

async fn serve_with(tls: Option<TlsAcceptor>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            tokio::spawn(async move {
                let stream = match tls {
                    Some(tls) => Either::Right(tls.accept(stream).await.ok()?),
                    None => Either::Left(stream),
                };
                let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                builder.serve_connection(TokioIo::new(stream), hyper::service::service_fn(answer)).await.ok()
            });
        }
    });
    port
}

/// With a certificate for another name, by an unknown authority.
fn acceptor() -> TlsAcceptor {
    let (directory, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
    let leaf = Leaf {
        common_name: "shop".to_owned(),
        organizations: Vec::new(),
        hostnames: vec!["shop.example".to_owned()],
        addresses: Vec::new(),
        usage: Usage::Peer,
        life: Duration::from_secs(3600),
    };
    let identity = Authority::open(directory.path(), "ca", now).unwrap().issue(&leaf, now).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let certificate = Arc::new(ServingCertificate::new(&identity).unwrap());
    TlsAcceptor::from(Arc::new(config.unwrap().with_no_client_auth().with_cert_resolver(certificate)))
}

/// The probe's complaint, or its warning after `ok, `, or `ok`.
async fn probe(port: u16, mut probe: Value) -> String {
    probe.as_object_mut().unwrap().entry("timeoutSeconds").or_insert(json!(30));
    let container =
        json!({"name": "app", "ports": [{"name": "web", "containerPort": port}], "readinessProbe": probe});
    let container = &serde_json::from_value(container).unwrap();
    let target = Target { sandbox: None, container, id: "a".into(), ip: Some([127, 0, 0, 1].into()) };
    match target.probe(ProbeKind::Readiness).await {
        (ProbeResult::Success, None) => "ok".to_owned(),
        (ProbeResult::Success, Some(warning)) => format!("ok, {warning}"),
        (ProbeResult::Failure(why), _) => why,
        (ProbeResult::Error(why), _) => panic!("{why}"),
    }
}

#[tokio::test]
async fn http_probes_follow_upstreams_rules() {
    let port = serve().await;
    let headers = json!([{"name": "Host", "value": "shop.example"}, {"name": "Accept", "value": ""}]);
    for (action, expected) in [
        (json!({"path": "ok", "port": "web"}), "ok"),
        (json!({"path": "/host", "port": port, "httpHeaders": headers}), "ok"),
        (json!({"path": "/host", "port": port}), "statuscode: 500"),
        (json!({"path": "/a/local", "port": port}), "statuscode: 500"),
        (json!({"path": "/loop", "port": port}), "stopped after 10 redirects"),
        (json!({"path": "/ok", "port": "other"}), "no port named \"other\""),
    ] {
        let said = probe(port, json!({"httpGet": action})).await;
        assert!(said.ends_with(expected), "{action}: {said}");
    }
    let said = probe(port, json!({"httpGet": {"path": "/silent", "port": port}, "timeoutSeconds": 1})).await;
    assert!(said.contains("timeout of 1s"), "{said}");
}

#[tokio::test]
async fn a_redirect_to_another_host_succeeds_with_a_warning_that_quotes_only_the_pod() {
    const WARNING: &str = "ok, Readiness probe warning: Probe terminated redirects";
    let port = serve().await;
    let said = probe(port, json!({"httpGet": {"path": "/foreign", "port": port}})).await;
    assert_eq!(said, format!("{WARNING}, Response body: {}", "x".repeat(10 * 1024)));
    let said = probe(port, json!({"httpGet": {"host": "127.0.0.1", "path": "/foreign", "port": port}})).await;
    assert_eq!(said, WARNING);
}

#[tokio::test]
async fn tcp_and_grpc_probes_tell_healthy_from_not() {
    let port = serve().await;
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    assert_eq!(probe(port, json!({"tcpSocket": {"port": "web"}})).await, "ok");
    let said = probe(port, json!({"tcpSocket": {"port": closed.local_addr().unwrap().port()}})).await;
    assert!(said.contains("refused"), "{said}");
    assert_eq!(probe(port, json!({"grpc": {"port": port}})).await, "ok");
    let said = probe(port, json!({"grpc": {"port": port, "service": "db"}})).await;
    assert_eq!(said, "service unhealthy (responded with \"NOT_SERVING\")");
}

#[tokio::test]
async fn a_probe_takes_the_certificates_of_entry_scripts() {
    let short_key = "openssl req -x509 -newkey rsa:1024 -nodes -subj /CN=app -keyout key -out crt";
    let version_1 = "openssl req -new -newkey rsa:2048 -nodes -subj /CN=app -keyout key -out csr
        openssl x509 -req -in csr -signkey key -out crt";
    for (make, version) in [(short_key, "-tls1_2"), (short_key, "-tls1_3"), (version_1, "-tls1_3")] {
        let directory = tempfile::tempdir().unwrap();
        let serve = "openssl s_server -accept 127.0.0.1:0 -www -cipher DEFAULT@SECLEVEL=0 -cert crt -key key";
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-ec", &format!("{make}; exec {serve} {version}")]).current_dir(&directory);
        let mut server = shell.stdout(std::process::Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
        let port: u16 = loop {
            let line = lines.next_line().await.unwrap().expect("openssl has ended");
            if let Some(port) = line.strip_prefix("ACCEPT 127.0.0.1:") {
                break port.parse().unwrap();
            }
        };
        assert_eq!(probe(port, json!({"httpGet": {"scheme": "HTTPS", "port": port}})).await, "ok", "{make}");
    }
}

#[tokio::test]
async fn a_body_may_end_without_close_notify_unless_it_is_cut_short() {
    for (header, passes) in [("Server: app", true), ("Content-Length: 9", false)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            let stream = acceptor().accept(listener.accept().await.unwrap().0).await.unwrap();
            let mut lines = BufReader::new(stream).lines();
            while !lines.next_line().await.unwrap().unwrap().is_empty() {}
            let mut stream = lines.into_inner();
            stream.write_all(format!("HTTP/1.0 200 OK\r\n{header}\r\n\r\nup").as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        });
        let result = probe(port, json!({"httpGet": {"scheme": "HTTPS", "port": port}})).await;
        assert_eq!(result == "ok", passes, "{result}");
    }
}

#[tokio::test]
async fn probes_speak_tls_and_http_2_when_they_are_told_to() {
    let (plain, tls) = (serve().await, serve_with(Some(acceptor())).await);
    assert_eq!(probe(tls, json!({"httpGet": {"scheme": "HTTPS", "path": "/ok", "port": tls}})).await, "ok");
    assert_eq!(probe(tls, json!({"grpc": {"port": tls, "mode": "TLS"}})).await, "ok");
    let said = probe(tls, json!({"grpc": {"port": tls}})).await;
    assert!(said.starts_with("health rpc probe failed"), "{said}");
    let headers = json!([{"name": "Host", "value": "shop.example"}]);
    for (protocol, expected) in [("HTTP2", "ok"), ("HTTP1", "HTTP probe failed with statuscode: 500")] {
        let action = json!({"path": "/h2", "port": plain, "protocol": protocol, "httpHeaders": headers});
        assert_eq!(probe(plain, json!({"httpGet": action})).await, expected);
    }
}
