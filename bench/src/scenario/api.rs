//! One server on loopback, with ConfigMaps of 1 KiB, after kube-apiserver and etcd have done the same work. Only
//! litek8s also runs its controllers and scheduler. A watch delay lasts from the writer's request until a watcher has
//! read the event.
//!
//! The client offers AES-128 first, as Go's clients do, so that both servers use the same cipher.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;

use crate::client::{Connection, Target as Peer};
use crate::processor::{Meter, Used};
use crate::report::Report;
use crate::scenario::definitions::definitions;
use crate::scenario::{fanout, throughput, watch_list};
use crate::server::{Server, resident_mib};
use crate::upstream::Upstream;
use crate::{Options, latency::Latencies};

/// The numbers of concurrent connections at which throughput is measured.
const CONNECTIONS: [usize; 3] = [1, 16, 64];
/// The numbers of watchers at which fan-out latency is measured.
const WATCHERS: [usize; 2] = [100, 1_000];
/// How many objects of 1 KiB are stored when memory is measured.
const MANY: usize = 115_000;
/// How many VipAddresses a full node has, and how many clients create them concurrently.
const VIPS: (usize, usize) = (127, 16);

/// How long after its start a server counts as idle. Ours releases the memory that only its start needed after five
/// seconds, which must not fall between two readings.
const SETTLE: Duration = Duration::from_secs(7);

/// Figures of one server.
struct Figures {
    creates: Vec<Throughput>,
    /// Creates while many clients watch another resource.
    watched: Throughput,
    gets: Vec<Throughput>,
    applies: Vec<Throughput>,
    list_ms: f64,
    /// p50 and p99 for each of [`WATCHERS`].
    fanout_ms: [(f64, f64); 2],
}

/// One throughput figure.
struct Throughput {
    connections: usize,
    /// Requests per second.
    rate: f64,
    count: usize,
    used: Used,
}

/// Figures of the reference server. Arrays hold one entry per entry of [`CONNECTIONS`], in that order.
#[derive(Default)]
struct Known {
    start_s: Option<f64>,
    idle_mib: Option<f64>,
    many_mib: Option<f64>,
    creates: [Option<f64>; 3],
    gets: [Option<f64>; 3],
    applies: [Option<f64>; 3],
    /// CPU time in µs per create, get and apply at the highest number of connections. Of all figures, load from other
    /// processes changes this one least.
    processor_us: [Option<f64>; 3],
    list_ms: Option<f64>,
    /// p50 and p99 for each of [`WATCHERS`].
    fanout_ms: [Option<(f64, f64)>; 2],
}

/// Measures a litek8s API server and the reference server, one after the other.
///
/// # Errors
/// When a server does not answer.
pub(crate) async fn api(report: &mut Report, binary: &Path, options: &Options) -> anyhow::Result<()> {
    let known = match options.reference.target()? {
        Some(peer) => reference(report, &peer, &options.reference.processes, options).await?,
        None if Upstream::is_in(&options.reference.programs) => {
            let (upstream, start) = Upstream::start(&options.reference.programs).await?;
            tokio::time::sleep(SETTLE).await;
            let known = reference(report, &upstream.target()?, &upstream.processes(), options).await?;
            Known { start_s: Some(start.as_secs_f64()), ..known }
        }
        None => Known::default(),
    };
    eprintln!("API server");
    report.note(crate::machine::disk_note()?);
    let (mut server, first) = Server::start(binary).await?;
    let mut starts = vec![first];
    for _ in 0..2 {
        starts.push(Server::start(binary).await?.1);
    }
    starts.sort_unstable();
    report.add("start to ready, empty", starts[1].as_secs_f64(), "s", known.start_s);
    settle(&server).await?;
    let resident = |server: &Server| resident_mib(&[server.process()]);
    report.add("resident memory, idle", resident(&server)?, "MiB", known.idle_mib);
    report.add(
        format!("{} VipAddresses created by {} clients", VIPS.0, VIPS.1),
        vip_addresses(&server.target()?).await?.as_secs_f64(),
        "s",
        None,
    );
    many(&server.target()?).await?;
    let what = format!("resident memory after {MANY} creates of 1 KiB");
    report.add(what, resident(&server)?, "MiB", known.many_mib);
    let restart = server.crash_and_start(binary).await?;
    let what = format!("start to ready after a crash, with {MANY} objects");
    report.add(what, restart.as_secs_f64(), "s", None);

    let peer = server.target()?;
    watch_list::run(report, &peer, "/api/v1/configmaps").await?;
    report.add("resident memory after that", resident(&server)?, "MiB", None);
    figures(&peer, options, Meter::new(&[server.process()])).await?.report(report, options, &known);
    report.add("resident memory after all that", resident(&server)?, "MiB", None);
    drop(server);
    definitions(report, binary).await
}

/// Measures the same figures on the reference server, except its start time: it runs already.
async fn reference(
    report: &mut Report,
    peer: &Peer,
    processes: &[u32],
    options: &Options,
) -> anyhow::Result<Known> {
    report.note(format!("kube-apiserver is {}.", peer.version().await?));
    let memory = || (!processes.is_empty()).then(|| resident_mib(processes)).transpose();
    let idle_mib = memory()?;
    many(peer).await?;
    let many_mib = memory()?;
    let figures = figures(peer, options, Meter::new(processes)).await?;
    let busiest =
        |rows: &Vec<Throughput>| rows.last().filter(|_| !processes.is_empty()).map(Throughput::server_micros);
    let rates = |rows: &[Throughput]| [0, 1, 2].map(|row| rows.get(row).map(|row| row.rate));
    Ok(Known {
        start_s: None,
        idle_mib,
        many_mib,
        creates: rates(&figures.creates),
        gets: rates(&figures.gets),
        applies: rates(&figures.applies),
        processor_us: [&figures.creates, &figures.gets, &figures.applies].map(busiest),
        list_ms: Some(figures.list_ms),
        fanout_ms: figures.fanout_ms.map(Some),
    })
}

impl Figures {
    fn report(&self, report: &mut Report, options: &Options, known: &Known) {
        let rows = [
            ("durable create", &self.creates, known.creates),
            ("get", &self.gets, known.gets),
            ("server-side apply", &self.applies, known.applies),
        ];
        for ((what, figures, references), processor) in rows.into_iter().zip(known.processor_us) {
            for (figure, reference) in figures.iter().zip(references) {
                figure.report(report, what, reference);
            }
            if let Some(busiest) = figures.last() {
                report.add("… the server's CPU time for each", busiest.server_micros(), "µs", processor);
            }
        }
        self.watched.report(report, &format!("create beside {} watchers of Secrets", WATCHERS[1]), None);
        let what = format!("list of {} ConfigMaps of 1 KiB", options.objects);
        report.add(what, self.list_ms, "ms", known.list_ms);
        for ((watchers, (p50, p99)), reference) in WATCHERS.iter().zip(self.fanout_ms).zip(known.fanout_ms) {
            let what = |which| format!("watch delay {which}, {watchers} watchers");
            report.add(what("p50"), p50, "ms", reference.map(|known| known.0));
            report.add(what("p99"), p99, "ms", reference.map(|known| known.1));
        }
    }
}

/// Waits until the controllers have created the ServiceAccount `default`, the last step of a cold start.
pub(super) async fn settle(server: &Server) -> anyhow::Result<()> {
    let mut connection = server.target()?.connect().await?;
    let begin = Instant::now();
    while connection.get("/api/v1/namespaces/default/serviceaccounts/default").await.is_err() {
        anyhow::ensure!(begin.elapsed() < Duration::from_secs(60), "no default ServiceAccount after 60 s");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tokio::time::sleep(SETTLE).await;
    Ok(())
}

async fn figures(peer: &Peer, options: &Options, meter: Meter<'_>) -> anyhow::Result<Figures> {
    let namespace = format!("bench-{}", std::process::id());
    let mut connection = peer.connect().await?;
    self::namespace(&mut connection, &namespace).await?;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let span = Duration::from_secs(options.seconds);
    let mut creates = Vec::new();
    let mut gets = Vec::new();
    let mut applies = Vec::new();
    for connections in CONNECTIONS {
        let create = throughput::create(&path, connections);
        creates.push(throughput(peer, connections, span, create, meter).await?);
    }
    let watches = fanout::open(peer, "/api/v1/secrets", WATCHERS[1]).await?;
    let watched = throughput(peer, 64, span, throughput::create(&path, watches.len()), meter).await?;
    drop(watches);
    for connections in CONNECTIONS {
        gets.push(throughput(peer, connections, span, throughput::get(&path), meter).await?);
    }
    for connections in CONNECTIONS {
        applies.push(throughput(peer, connections, span, throughput::apply(&path), meter).await?);
    }
    let list_ms = list(peer, &namespace, options.objects, span).await?;
    let mut fanout_ms = [(0.0, 0.0); 2];
    for (index, watchers) in WATCHERS.into_iter().enumerate() {
        let mut delays: Latencies = fanout::run(peer, &path, watchers).await?;
        fanout_ms[index] = (delays.percentile(50), delays.percentile(99));
    }
    Ok(Figures { creates, watched, gets, applies, list_ms, fanout_ms })
}

async fn throughput(
    peer: &Peer,
    connections: usize,
    span: Duration,
    make: throughput::Make,
    meter: Meter<'_>,
) -> anyhow::Result<Throughput> {
    let begin = meter.read()?;
    let (rate, latencies) = throughput::run(peer, connections, span, make).await?;
    let used = meter.since(begin)?;
    Ok(Throughput { connections, rate, count: latencies.count(), used })
}

impl Throughput {
    /// The server's processor time for one request, in µs.
    fn server_micros(&self) -> f64 {
        self.used.server * 1e6 / f64::from(u32::try_from(self.count).unwrap_or(u32::MAX)).max(1.0)
    }

    fn report(&self, report: &mut Report, what: &str, reference: Option<f64>) {
        report.add(format!("{what}, concurrency {}", self.connections), self.rate, "/s", reference);
    }
}

async fn namespace(connection: &mut Connection, name: &str) -> anyhow::Result<()> {
    let body = format!(r#"{{"apiVersion":"v1","kind":"Namespace","metadata":{{"name":"{name}"}}}}"#);
    connection.call(Method::POST, "/api/v1/namespaces", JSON, Bytes::from(body)).await?;
    Ok(())
}

/// How long creating all VipAddresses of a full node takes.
async fn vip_addresses(peer: &Peer) -> anyhow::Result<Duration> {
    let name = format!("bench-{}-vips", std::process::id());
    let mut connection = peer.connect().await?;
    namespace(&mut connection, &name).await?;
    let took = throughput::exactly(peer, VIPS.1, VIPS.0, throughput::vip_address(&name)).await?;
    Ok(took)
}

/// Creates [`MANY`] ConfigMaps.
async fn many(peer: &Peer) -> anyhow::Result<()> {
    let name = format!("bench-{}-many", std::process::id());
    namespace(&mut peer.connect().await?, &name).await?;
    let path = format!("/api/v1/namespaces/{name}/configmaps");
    throughput::exactly(peer, 32, MANY, throughput::item(&path)).await?;
    Ok(())
}

/// The median time of complete lists of a namespace with `objects` ConfigMaps during `span`, in milliseconds.
async fn list(peer: &Peer, namespace: &str, objects: usize, span: Duration) -> anyhow::Result<f64> {
    let namespace = format!("{namespace}-list");
    let mut connection = peer.connect().await?;
    self::namespace(&mut connection, &namespace).await?;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    throughput::exactly(peer, 32, objects, throughput::item(&path)).await?;
    let mut latencies = Latencies::default();
    let end = Instant::now() + span;
    while latencies.count() < 5 || Instant::now() < end {
        let begin = Instant::now();
        let length = connection.length(&path).await?;
        latencies.record(begin.elapsed());
        anyhow::ensure!(length > objects * 1024, "the list is shorter than its objects");
    }
    Ok(latencies.percentile(50))
}

/// The media type of a JSON body.
pub(super) const JSON: &str = "application/json";
