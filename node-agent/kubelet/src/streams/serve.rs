//! The HTTP/2 server on the connection that the agent dialled. It answers the request paths of a kubelet, connections
//! to pods and the node, and requests for the agent's own metrics.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::upgrade::Upgraded;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use litek8s_daemon::{serve, streams};

use super::containers::{ByteStream, ContainerName, Containers, Document, Refusal};
use super::{Services, dial, forward, log, session};

/// The interval of HTTP/2 pings on an idle connection, and the time limit for their answers.
const PING: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(15));

type Body = UnsyncBoxBody<Bytes, std::io::Error>;

/// Answers the server's requests until the connection ends.
pub(super) async fn connection(upgraded: Upgraded, services: Services) {
    let service = service_fn(move |request| {
        let services = services.clone();
        async move { Ok::<_, Infallible>(answer(&services, request).await) }
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING.0)
        .keep_alive_timeout(PING.1)
        .max_concurrent_streams(streams::MAX_STREAMS)
        .max_header_list_size(streams::MAX_HEAD)
        .initial_stream_window_size(streams::STREAM_WINDOW)
        .initial_connection_window_size(streams::CONNECTION_WINDOW);
    if let Err(error) = builder.serve_connection(upgraded, service).await {
        tracing::info!(%error, "the connection for streams broke");
    }
}

async fn answer(services: &Services, request: Request<Incoming>) -> Response<Body> {
    if let Some(own) = own(request.uri()) {
        if request.method() == Method::POST && own.path().starts_with("/volumes/") {
            let body = request.into_body().into_data_stream().map(|data| data.map_err(std::io::Error::other));
            return match services.containers.post(&own, StreamExt::boxed(body)).await {
                Ok(bytes) => response(StatusCode::OK, streamed(bytes)),
                Err(refusal) => refused(refusal).map(whole),
            };
        }
        let answer = match *request.method() {
            Method::GET | Method::HEAD => serve::answer(&own, &services.metrics, &services.ready),
            _ => refused(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "the agent is only looked at")),
        };
        // `nodes/NAME/proxy/` also leads to the paths of a kubelet.
        if answer.status() == StatusCode::NOT_FOUND {
            match services.containers.get(own.path().trim_end_matches('/')).await {
                Ok(found) => return document(found),
                Err(refusal) if refusal.code == StatusCode::NOT_FOUND => {}
                Err(refusal) => return refused(refusal).map(whole),
            }
        }
        if own.path() == "/metrics"
            && answer.status().is_success()
            && let Ok(of_pods) = services.containers.get(own.path()).await
        {
            // The agent's own series come last, because they end with `# EOF`.
            let (head, body) = answer.into_parts();
            let Ok(own) = body.collect().await;
            return Response::from_parts(head, whole([of_pods.body, own.to_bytes()].concat().into()));
        }
        return answer.map(whole);
    }
    let containers = &*services.containers;
    let path = request.uri().path().trim_end_matches('/');
    let answer = if request.method() == Method::GET && !path.starts_with("/containerLogs/") {
        containers.get(path).await.map(document)
    } else {
        begin(containers, request).await.map(|bytes| response(StatusCode::OK, streamed(bytes)))
    };
    answer.unwrap_or_else(|refusal| refused(refusal).map(whole))
}

/// The path on the agent's own HTTP listener, if the request is for the agent itself.
fn own(uri: &Uri) -> Option<Uri> {
    let rest = uri.path_and_query()?.as_str().strip_prefix(streams::OWN)?;
    if rest.starts_with('/') { rest.parse().ok() } else { None }
}

async fn begin(containers: &dyn Containers, request: Request<Incoming>) -> Result<ByteStream, Refusal> {
    let path = request.uri().path().to_owned();
    let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
    let query: HashMap<String, String> =
        form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes()).into_owned().collect();
    match (request.method(), segments.as_slice()) {
        (&Method::GET, ["containerLogs", namespace, pod, container]) => {
            log::log(containers, &named(namespace, pod, container), &query).await
        }
        (&Method::POST, [what @ ("exec" | "attach"), namespace, pod, container]) => {
            let name = named(namespace, pod, container);
            let flag = |name: &str| query.get(name).is_some_and(|text| text == "1");
            let wanted = session::Wanted {
                stdin: flag("input"),
                stdout: flag("output"),
                stderr: flag("error"),
                tty: flag("tty"),
            };
            let (io, ends) = session::pipes(wanted);
            let running = if *what == "exec" {
                let pairs = form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
                let command = pairs.filter(|(name, _)| name == "command").map(|(_, word)| word.into_owned());
                containers.exec(&name, command.collect(), io).await?
            } else {
                containers.attach(&name, io).await?
            };
            Ok(session::body(running, ends, request.into_body()))
        }
        (&Method::POST, ["portForward", namespace, pod]) => {
            let port = query.get("port").and_then(|port| port.parse().ok());
            let port = port.ok_or_else(|| Refusal::new(StatusCode::BAD_REQUEST, "no port was named"))?;
            let connection = containers.connect(namespace, pod, port).await?;
            Ok(forward::body(connection, request.into_body()))
        }
        (&Method::POST, ["dial"]) => {
            let connection = containers.dial(dial::address(&query)?).await?;
            Ok(forward::body(connection, request.into_body()))
        }
        _ => Err(Refusal::no_such_path(&path)),
    }
}

fn named(namespace: &str, pod: &str, container: &str) -> ContainerName {
    ContainerName { namespace: namespace.to_owned(), pod: pod.to_owned(), container: container.to_owned() }
}

fn streamed(bytes: ByteStream) -> Body {
    StreamBody::new(bytes.map(|bytes| bytes.map(Frame::data))).boxed_unsync()
}

fn whole(body: Full<Bytes>) -> Body {
    body.map_err(|never| match never {}).boxed_unsync()
}

fn document(Document { content_type, body }: Document) -> Response<Body> {
    let mut response = Response::new(whole(Full::new(body)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

fn refused(refusal: Refusal) -> Response<Full<Bytes>> {
    response(refusal.code, Full::new(Bytes::from(refusal.message)))
}

fn response<B>(code: StatusCode, body: B) -> Response<B> {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}
