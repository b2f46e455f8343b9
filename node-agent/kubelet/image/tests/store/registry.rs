//! A small registry on loopback, for what a real one does not do on request: tokens, redirects, throttling, stalls, lies.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use litek8s_image::Digest;

use crate::archives::Parts;

#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// With the query.
    pub(crate) target: String,
    headers: BTreeMap<String, String>,
    pub(crate) body: String,
}

impl Request {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    pub(crate) fn is_for(&self, blob: &[u8]) -> bool {
        self.target.contains(&Digest::of(blob).hex())
    }
}

#[derive(Clone, Default)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: Vec<u8>,
    /// The connection is closed after so many bytes of the body.
    pub(crate) cut: Option<usize>,
    /// Before that, it is silent until the client closes it.
    pub(crate) stalls: bool,
}

impl Reply {
    pub(crate) fn status(status: u16) -> Self {
        Self { status, ..Self::default() }
    }

    pub(crate) fn ok(body: impl Into<Vec<u8>>) -> Self {
        Self { body: body.into(), ..Self::status(200) }
    }

    pub(crate) fn header(mut self, name: &'static str, value: impl ToString) -> Self {
        self.headers.push((name, value.to_string()));
        self
    }

    pub(crate) fn stall_after(self, bytes: usize) -> Self {
        Self { cut: Some(bytes), stalls: true, ..self }
    }
}

/// Gets a request and the honest reply, and returns the reply to send.
type Behaviour = Arc<dyn Fn(&Request, Reply) -> Reply + Send + Sync>;

#[derive(Default)]
struct State {
    /// By digest, and manifests also by `REPOSITORY/manifests/TAG`.
    content: Mutex<BTreeMap<String, Vec<u8>>>,
    behaviour: Mutex<Option<Behaviour>>,
    requests: Mutex<Vec<Request>>,
    stalled: AtomicUsize,
}

#[derive(Clone)]
pub(crate) struct Registry {
    pub(crate) host: String,
    pub(crate) url: String,
    state: Arc<State>,
}

impl Registry {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (host, state) = (listener.local_addr().unwrap().to_string(), Arc::<State>::default());
        let registry = Self { url: format!("http://{host}"), host, state: Arc::clone(&state) };
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                std::thread::spawn(move || state.serve(&stream));
            }
        });
        registry
    }

    /// Serves `image` as `REPOSITORY:1`.
    pub(crate) fn push(&self, repository: &str, image: &Parts) {
        self.put(repository, image.manifest_blob(), image.all_blobs());
    }

    pub(crate) fn put(&self, repository: &str, manifest: Vec<u8>, blobs: Vec<Vec<u8>>) {
        let mut content = self.state.content.lock().unwrap();
        content.extend(
            blobs.into_iter().chain([manifest.clone()]).map(|blob| (Digest::of(&blob).to_string(), blob)),
        );
        content.insert(format!("{repository}/manifests/1"), manifest);
    }

    pub(crate) fn behave(&self, behaviour: impl Fn(&Request, Reply) -> Reply + Send + Sync + 'static) {
        *self.state.behaviour.lock().unwrap() = Some(Arc::new(behaviour));
    }

    /// The requests since the last call.
    pub(crate) fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.state.requests.lock().unwrap())
    }

    /// The connections that are stalling now.
    pub(crate) fn stalled(&self) -> usize {
        self.state.stalled.load(Ordering::SeqCst)
    }
}

impl State {
    fn serve(&self, mut stream: &TcpStream) -> Option<()> {
        let request = read_request(stream)?;
        self.requests.lock().unwrap().push(request.clone());
        let behaviour = self.behaviour.lock().unwrap().clone();
        let honest = self.honest(&request).unwrap_or_else(|| Reply {
            body: br#"{"errors": [{"code": "MANIFEST_UNKNOWN", "message": "manifest unknown"}]}"#.to_vec(),
            ..Reply::status(404)
        });
        let reply = match behaviour {
            Some(behaviour) => behaviour(&request, honest),
            None => honest,
        };
        let headers: String =
            reply.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let (status, length) = (reply.status, reply.body.len());
        let head =
            format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n");
        let sent = if request.method == "HEAD" { 0 } else { reply.cut.unwrap_or(length).min(length) };
        stream.write_all(&[head.as_bytes(), &reply.body[..sent]].concat()).ok()?;
        if reply.stalls {
            self.stalled.fetch_add(1, Ordering::SeqCst);
            let _ = stream.read(&mut [0]).map(drop);
            self.stalled.fetch_sub(1, Ordering::SeqCst);
        }
        Some(())
    }

    fn honest(&self, request: &Request) -> Option<Reply> {
        let path = request.target.split('?').next()?.split_once("/v2/")?.1;
        let content = self.content.lock().unwrap();
        let body = content.get(path).or(content.get(path.rsplit('/').next()?))?;
        let reply = match request.header("range").strip_prefix("bytes=") {
            Some(range) => {
                Reply { status: 206, ..Reply::ok(&body[range.trim_end_matches('-').parse().ok()?..]) }
            }
            None => Reply::ok(body.clone()),
        };
        Some(reply.header("Docker-Content-Digest", Digest::of(body)))
    }
}

/// `None` for what is not HTTP, such as the start of TLS, which gets the answer that Go's servers give.
fn read_request(mut stream: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    if !reader.fill_buf().ok()?.first()?.is_ascii_uppercase() {
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").ok()?;
        return None;
    }
    let lines: Vec<_> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut words = lines.first()?.split(' ').map(str::to_owned);
    let pairs = lines.iter().filter_map(|line| line.split_once(": "));
    let headers = pairs.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    let mut request = Request { method: words.next()?, target: words.next()?, headers, body: String::new() };
    reader
        .take(request.header("content-length").parse().unwrap_or(0))
        .read_to_string(&mut request.body)
        .ok()?;
    Some(request)
}
