//! Port forwarding to a real listener, with kubectl and with the WebSocket channels that other clients use.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use futures::{SinkExt, StreamExt};
use http::StatusCode;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::both;
use super::place::{ClientKind, Place};
use crate::client::{Client, Port};

/// Starts a listener that reads each connection to its end and then echoes everything. Returns its port.
pub(crate) async fn echo() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut all = Vec::new();
                stream.read_to_end(&mut all).await.unwrap();
                stream.write_all(&all).await.unwrap();
            });
        }
    });
    port
}

pub(crate) async fn through(port: u16, text: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_all(text).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut back = Vec::new();
    stream.read_to_end(&mut back).await.unwrap();
    back
}

/// The local port in kubectl's output.
pub(crate) fn local_port(line: &str) -> u16 {
    let local = line.strip_prefix("Forwarding from 127.0.0.1:").and_then(|rest| rest.split(' ').next());
    local.unwrap_or_else(|| panic!("{line}")).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_port_forward_carries_connections_side_by_side() {
    let place = Place::start().await;
    let port = echo().await;
    both(async |client| {
        let mut forwarding = place.start_with(client, &["port-forward", "pod/web", &format!(":{port}")]);
        let local = local_port(&forwarding.line().await);
        let long = vec![b'x'; 3 << 20];
        let (first, second, third) =
            tokio::join!(through(local, b"one"), through(local, &long), through(local, b"three"));
        assert_eq!((first.as_slice(), third.as_slice()), (&b"one"[..], &b"three"[..]));
        assert!(second == long, "{} bytes came back", second.len());
        forwarding.stop().await;
    })
    .await;
    place.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_that_nobody_listens_on_is_told_of() {
    let place = Place::start().await;
    let held = Port::new();
    let closed = held.address.port();
    both(async |client: ClientKind| {
        let mut forwarding = place.start_with(client, &["port-forward", "pod/web", &format!(":{closed}")]);
        let line = forwarding.line().await;
        let local = line.rsplit_once(" -> ").unwrap().0.rsplit_once(':').unwrap().1.parse().unwrap();
        assert_eq!(through(local, b"").await, b"");
        let ended = forwarding.interrupt().await;
        assert!(
            ended.stderr.contains(&format!("error forwarding port {closed} to pod web")),
            "{}",
            ended.stderr
        );
    })
    .await;
    place.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_websocket_around_spdy_answers_a_ping_and_a_close() {
    let place = Place::start().await;
    let mut socket = websocket(&place, "portforward", "SPDY/3.1+portforward.k8s.io").await;
    socket.send(Message::Ping("there?".into())).await.unwrap();
    assert_eq!(socket.next().await.unwrap().unwrap(), Message::Pong("there?".into()));
    socket.send(Message::Close(None)).await.unwrap();
    assert_eq!(socket.next().await.unwrap().unwrap(), Message::Close(None));
    place.stop().await;
}

/// A `SYN_STREAM` of SPDY, with its headers in a stored block of deflate.
fn open_stream(id: u32, kind: &str, port: u16) -> Message {
    /// RFC 1950's header, which names SPDY's dictionary.
    const ZLIB: &[u8] = &[0x78, 0x20, 0xe3, 0xc6, 0xa7, 0xc2];
    let mut headers = 3_u32.to_be_bytes().to_vec();
    for text in ["streamtype", kind, "requestid", "0", "port", &port.to_string()] {
        headers.extend(u32::try_from(text.len()).unwrap().to_be_bytes());
        headers.extend(text.bytes());
    }
    let length = u16::try_from(headers.len()).unwrap();
    let start: &[u8] = if id == 1 { ZLIB } else { &[] };
    let block = [start, &[0], &length.to_le_bytes(), &(!length).to_le_bytes(), &headers].concat();
    let head = [0x8003_0001, u32::try_from(10 + block.len()).unwrap(), id, 0].map(u32::to_be_bytes).concat();
    Message::binary([&head[..], &[0, 0], &block].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_stream_ends_after_a_reset_of_the_data_stream() {
    let place = Place::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let mut socket = websocket(&place, "portforward", "SPDY/3.1+portforward.k8s.io").await;
    for (id, kind) in [(1, "error"), (3, "data")] {
        socket.send(open_stream(id, kind, port)).await.unwrap();
        assert_eq!(next(&mut socket).await[..4], [0x80, 3, 0, 2], "SYN_REPLY");
    }
    let _connection = listener.accept().await.unwrap();
    let reset = [0x8003_0003, 8, 3, 5].map(u32::to_be_bytes).concat();
    socket.send(Message::binary(reset)).await.unwrap();
    let frame = tokio::time::timeout(std::time::Duration::from_secs(30), next(&mut socket)).await;
    assert_eq!(frame.unwrap(), [0, 0, 0, 1, 1, 0, 0, 0], "FIN of stream 1");
    drop(socket);
    place.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn channels_of_a_websocket_forward_a_port_too() {
    let place = Place::start().await;
    let port = {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut five = [0; 5];
            stream.read_exact(&mut five).await.unwrap();
            five.make_ascii_uppercase();
            stream.write_all(&five).await.unwrap();
        });
        port
    };
    let mut socket = websocket(&place, &format!("portforward?ports={port}"), "v4.channel.k8s.io").await;
    let [low, high] = port.to_le_bytes();
    assert_eq!(next(&mut socket).await, [0, low, high]);
    assert_eq!(next(&mut socket).await, [1, low, high]);
    socket.send(Message::binary(b"\0hello".to_vec())).await.unwrap();
    assert_eq!(next(&mut socket).await, b"\0HELLO");
    drop(socket);
    place.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_knows_text_only_gets_base64() {
    let place = Place::start().await;
    let path = "exec?container=app&stdin=1&stdout=1&command=head&command=-n1";
    let mut socket = websocket(&place, path, "v4.base64.channel.k8s.io").await;
    socket.send(Message::text("0aGkK")).await.unwrap();
    assert_eq!(next(&mut socket).await, b"1aGkK");
    let status = next(&mut socket).await;
    assert_eq!(status[0], b'3');
    drop(socket);
    place.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_the_first_protocol_gets_a_message_instead_of_a_status() {
    let place = Place::start().await;
    let path = |command: &str| format!("exec?container=app&stdout=1&command={command}");
    let mut socket = websocket(&place, &path("echo&command=hi"), "channel.k8s.io").await;
    assert_eq!(next(&mut socket).await, b"\x01hi\n");
    assert!(socket.next().await.unwrap().unwrap().is_close(), "success is not reported");
    drop(socket);
    let mut socket = websocket(&place, &path("false"), "channel.k8s.io").await;
    assert_eq!(next(&mut socket).await, b"\x03command terminated with non-zero exit code: 1");
    drop(socket);
    let mut socket = websocket(&place, &path("echo&command=hi"), "base64.channel.k8s.io").await;
    assert_eq!(next(&mut socket).await, b"1aGkK");
    drop(socket);
    place.stop().await;
}

/// A browser can send neither a client certificate nor headers with a WebSocket, only subprotocols; they carry the
/// token.
#[tokio::test(flavor = "multi_thread")]
async fn a_browser_watches_and_reads_logs_with_a_token() {
    let place = Place::start().await;
    let admin = place.server.admin(true).await;
    let namespace = "/api/v1/namespaces/default";
    let token = admin.post(&format!("{namespace}/serviceaccounts/default/token"), &json!({})).await.json();
    let binding = json!({"metadata": {"name": "all"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": "default"}]});
    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
    assert_eq!(admin.post(bindings, &binding).await.code, StatusCode::CREATED);
    let token = BASE64_URL_SAFE_NO_PAD.encode(token["status"]["token"].as_str().unwrap());
    let protocols = format!("base64.binary.k8s.io, base64url.bearer.authorization.k8s.io.{token}");
    let stranger = || place.server.anonymous();

    let watch = format!("{namespace}/pods?watch=1&resourceVersion=0");
    let mut events = open(stranger().await, &watch, &protocols, "base64.binary.k8s.io").await;
    let event: Value = serde_json::from_slice(&next(&mut events).await).unwrap();
    assert_eq!((&event["type"], &event["object"]["metadata"]["name"]), (&json!("ADDED"), &json!("web")));
    let label = json!({"metadata": {"name": "two"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(admin.post(&format!("{namespace}/pods"), &label).await.code, StatusCode::CREATED);
    let event: Value = serde_json::from_slice(&next(&mut events).await).unwrap();
    assert_eq!(event["object"]["metadata"]["name"], "two");
    drop(events);

    place.containers.write("one");
    let log = format!("{namespace}/pods/web/log?container=app");
    let mut log = open(stranger().await, &log, &protocols, "base64.binary.k8s.io").await;
    assert_eq!(next(&mut log).await, b"b25lCg==");
    assert!(log.next().await.unwrap().unwrap().is_close());
    let forged = "base64.binary.k8s.io, base64url.bearer.authorization.k8s.io.eHg";
    let forger = stranger().await.with_header("sec-websocket-protocol", forged);
    assert_eq!(forger.get(&watch).await.code, StatusCode::UNAUTHORIZED);
    drop(log);
    place.stop().await;
}

type Socket = WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>;

async fn websocket(place: &Place, path: &str, protocol: &str) -> Socket {
    let path = format!("/api/v1/namespaces/default/pods/web/{path}");
    open(place.server.admin(false).await, &path, protocol, protocol).await
}

async fn open(client: Client, path: &str, protocols: &str, chosen: &str) -> Socket {
    let client = [
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ("sec-websocket-protocol", protocols),
    ]
    .into_iter()
    .fold(client, |client, (name, value)| client.with_header(name, value));
    let response = client.open(path).await;
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    assert_eq!(response.headers()["sec-websocket-protocol"], chosen);
    let upgraded = hyper::upgrade::on(response).await.unwrap();
    WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, None).await
}

async fn next(socket: &mut Socket) -> Vec<u8> {
    socket.next().await.unwrap().unwrap().into_data().to_vec()
}
