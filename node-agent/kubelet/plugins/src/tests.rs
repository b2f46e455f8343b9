//! Calls and registrations against servers in a temporary directory.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::UnixListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::registration::{PluginInfo, RegistrationStatus};
use crate::{Code, Endpoint, Handler, Plugin};

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
enum Reply {
    Message(Vec<u8>),
    Status(Code),
    Reset,
}

/// Gives every call the same reply. Returns the requests that are not empty.
fn serve(path: &Path, reply: Reply) -> UnboundedReceiver<Bytes> {
    let (listener, (sender, requests)) = (UnixListener::bind(path).unwrap(), unbounded_channel());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (reply, sender) = (reply.clone(), sender.clone());
            let service =
                hyper::service::service_fn(move |request| respond(request, reply.clone(), sender.clone()));
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    });
    requests
}

async fn respond(
    request: Request<Incoming>,
    reply: Reply,
    requests: UnboundedSender<Bytes>,
) -> std::io::Result<Response<tonic::body::Body>> {
    assert_eq!(request.uri().host(), Some("localhost"));
    let message = request.into_body().collect().await.unwrap().to_bytes().slice(5..);
    if !message.is_empty() {
        let _ = requests.send(message);
    }
    match reply {
        Reply::Reset => Err(std::io::Error::other("reset")),
        Reply::Status(code) => Ok(tonic::Status::new(code, "no").into_http()),
        Reply::Message(message) => {
            let length = u32::try_from(message.len()).unwrap().to_be_bytes();
            let data = Bytes::from([&[0_u8][..], &length[..], &message[..]].concat());
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
            let frames = [Frame::data(data), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
            Ok(Response::new(tonic::body::Body::new(StreamBody::new(futures::stream::iter(frames)))))
        }
    }
}

fn info(name: &str) -> Reply {
    Reply::Message(PluginInfo { name: name.to_owned(), ..PluginInfo::default() }.encode_to_vec())
}

async fn next<T>(receiver: &mut UnboundedReceiver<T>) -> T {
    tokio::time::timeout(TIMEOUT, receiver.recv()).await.unwrap().unwrap()
}

#[tokio::test]
async fn only_a_refusal_or_a_call_that_was_never_sent_is_certain() {
    let directory = tempfile::tempdir().unwrap();
    let fail = async |name: &str, timeout: Duration| {
        Endpoint::new(directory.path().join(name))
            .call::<(), PluginInfo>("/a/B", (), timeout)
            .await
            .unwrap_err()
    };
    for (name, reply, uncertain) in [
        ("refuses", Reply::Status(Code::Internal), false),
        ("busy", Reply::Status(Code::Aborted), true),
        ("empty", Reply::Status(Code::Ok), true),
        ("resets", Reply::Reset, true),
        ("malformed", Reply::Message(vec![0xff; 20]), true),
        ("long", info(&"x".repeat(5 << 20)), true),
    ] {
        serve(&directory.path().join(name), reply);
        assert_eq!(fail(name, TIMEOUT).await.uncertain, uncertain, "{name}");
    }
    assert_eq!(fail("refuses", TIMEOUT).await.to_string(), "rpc error: code = Internal desc = no");
    assert!(!fail("absent", TIMEOUT).await.uncertain);
    let _listener = UnixListener::bind(directory.path().join("hangs")).unwrap();
    let error = fail("hangs", Duration::from_millis(50)).await;
    assert_eq!((error.code, error.uncertain), (Code::DeadlineExceeded, true));
}

#[derive(Clone)]
struct Log(UnboundedSender<String>);
struct Registered(Log, String);

impl Handler for Log {
    type Registration = Registered;

    async fn register(&self, plugin: Plugin) -> Result<Registered, crate::RegisterError> {
        if plugin.name == "refused" {
            return Err(crate::RegisterError::Unsupported("not wanted".to_owned()));
        }
        self.0.send(format!("+{}", plugin.name)).unwrap();
        Ok(Registered(self.clone(), plugin.name))
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        let _ = self.0.0.send(format!("-{}", self.1));
    }
}

#[tokio::test]
async fn registrations_follow_the_sockets() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let _hangs = UnixListener::bind(path("0")).unwrap();
    let mut statuses = serve(&path("a"), info("old"));
    serve(&path(".hidden"), info("new"));
    let (sender, mut log) = unbounded_channel();
    tokio::spawn(crate::run(directory.path().to_owned(), Log(sender)));
    assert_eq!(next(&mut log).await, "+old");
    assert!(RegistrationStatus::decode(next(&mut statuses).await).unwrap().plugin_registered);

    std::fs::create_dir(path("folder")).unwrap();
    let mut statuses = serve(&path("folder/b"), info("refused"));
    for _ in 0..2 {
        assert_eq!(RegistrationStatus::decode(next(&mut statuses).await).unwrap().error, "not wanted");
    }
    std::fs::rename(path(".hidden"), path("a")).unwrap();
    assert_eq!([next(&mut log).await, next(&mut log).await], ["-old", "+new"]);
    std::fs::remove_file(path("a")).unwrap();
    assert_eq!(next(&mut log).await, "-new");
}
