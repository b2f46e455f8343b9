//! The API server alone on loopback: start, memory, throughput, lists and watches.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;

use crate::client::{Connection, Target as Peer};
use crate::processor::{Meter, Used};
use crate::report::{Reference, Report, Target};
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
    p99: f64,
    count: usize,
    used: Used,
}

/// Figures of the reference server. Arrays hold one entry per entry of [`CONNECTIONS`], in that order.
struct Known {
    start_s: Option<Reference>,
    idle_mib: Option<Reference>,
    many_mib: Option<Reference>,
    creates: [Option<Reference>; 3],
    gets: [Option<Reference>; 3],
    applies: [Option<Reference>; 3],
    /// CPU time in µs per create, get and apply at the highest number of connections. Of all figures, load from other
    /// processes changes this one least.
    processor_us: [Option<Reference>; 3],
    list_ms: Option<Reference>,
    /// p50 and p99 for each of [`WATCHERS`].
    fanout_ms: [Option<(Reference, Reference)>; 2],
}

const fn recorded(value: f64) -> Option<Reference> {
    Some(Reference::Recorded(value))
}

/// Recorded once, from kube-apiserver 1.36 with etcd 3.6 on two cores.
const RECORDED: Known = Known {
    start_s: recorded(4.2),
    idle_mib: recorded(312.0),
    many_mib: recorded(1_900.0),
    creates: [recorded(230.0), None, recorded(1_340.0)],
    gets: [recorded(560.0), None, recorded(2_200.0)],
    applies: [recorded(200.0), None, recorded(770.0)],
    processor_us: [recorded(1_400.0), recorded(800.0), recorded(2_500.0)],
    list_ms: recorded(257.0),
    fanout_ms: [Some((Reference::Recorded(8.0), Reference::Recorded(23.0))), None],
};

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
            Known { start_s: Some(Reference::Measured(start.as_secs_f64())), ..known }
        }
        None => RECORDED,
    };
    eprintln!("API server");
    report.note("Watch delay: from the writer's request until a watcher has read the event from its own TLS connection, before it decrypts it.".to_owned());
    let (mut server, first) = Server::start(binary).await?;
    let mut starts = vec![first];
    for _ in 0..2 {
        starts.push(Server::start(binary).await?.1);
    }
    starts.sort_unstable();
    report.add("start to ready, empty", starts[1].as_secs_f64(), "s", Target::Times(7.0), known.start_s);
    settle(&server).await?;
    let resident = |server: &Server| resident_mib(&[server.process()]);
    report.add("resident memory, idle", resident(&server)?, "MiB", Target::Times(5.0), known.idle_mib);
    report.add(
        format!("{} VipAddresses created by {} clients", VIPS.0, VIPS.1),
        vip_addresses(&server.target()?).await?.as_secs_f64(),
        "s",
        Target::AtMost(1.0),
        None,
    );
    many(&server.target()?).await?;
    let what = format!("resident memory after {MANY} creates of 1 KiB");
    report.add(what, resident(&server)?, "MiB", Target::Times(5.0), known.many_mib);
    let restart = server.crash_and_start(binary).await?;
    let what = format!("start to ready after a crash, with {MANY} objects");
    report.add(what, restart.as_secs_f64(), "s", Target::None, None);

    let peer = server.target()?;
    watch_list::run(report, &peer, "/api/v1/configmaps").await?;
    report.add("resident memory after that", resident(&server)?, "MiB", Target::None, None);
    figures(&peer, options, Meter::new(&[server.process()])).await?.report(report, options, &known);
    report.add("resident memory after all that", resident(&server)?, "MiB", Target::None, None);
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
    report.note(format!("The reference server is {}.", peer.version().await?));
    let memory = |recorded| match processes {
        [] => anyhow::Ok(recorded),
        processes => Ok(Some(Reference::Measured(resident_mib(processes)?))),
    };
    let idle_mib = memory(RECORDED.idle_mib)?;
    many(peer).await?;
    let many_mib = memory(RECORDED.many_mib)?;
    let figures = figures(peer, options, Meter::new(processes)).await?;
    let busiest = |rows: &Vec<Throughput>| {
        rows.last().filter(|_| !processes.is_empty()).map(|row| Reference::Measured(row.server_micros()))
    };
    let rates =
        |rows: &[Throughput]| [0, 1, 2].map(|row| rows.get(row).map(|row| Reference::Measured(row.rate)));
    Ok(Known {
        start_s: RECORDED.start_s,
        idle_mib,
        many_mib,
        creates: rates(&figures.creates),
        gets: rates(&figures.gets),
        applies: rates(&figures.applies),
        processor_us: [&figures.creates, &figures.gets, &figures.applies].map(busiest),
        list_ms: Some(Reference::Measured(figures.list_ms)),
        fanout_ms: figures
            .fanout_ms
            .map(|(p50, p99)| Some((Reference::Measured(p50), Reference::Measured(p99)))),
    })
}

impl Figures {
    fn report(&self, report: &mut Report, options: &Options, known: &Known) {
        let rows = [
            ("create of 1 KiB, durable", &self.creates, known.creates, 8.0),
            ("get", &self.gets, known.gets, 8.0),
            ("server-side apply that changes", &self.applies, known.applies, 8.0),
        ];
        for ((what, figures, references, times), processor) in rows.into_iter().zip(known.processor_us) {
            for (figure, reference) in figures.iter().zip(references) {
                // Only the figures at 64 connections have a target; the others are for orientation.
                let busy = figure.connections == 64;
                let target = if busy { Target::Times(times) } else { Target::None };
                figure.report(report, what, target, reference, processor.filter(|_| busy));
            }
        }
        let what = format!("create beside {} watchers of Secrets", WATCHERS[1]);
        self.watched.report(report, &what, Target::None, None, None);
        let what = format!("list of {} ConfigMaps of 1 KiB", options.objects);
        report.add(what, self.list_ms, "ms", Target::Times(10.0), known.list_ms);
        for ((watchers, (p50, p99)), reference) in WATCHERS.iter().zip(self.fanout_ms).zip(known.fanout_ms) {
            let what = |which| format!("watch delay {which}, {watchers} watchers");
            report.add(what("p50"), p50, "ms", Target::None, reference.map(|known| known.0));
            report.add(what("p99"), p99, "ms", Target::AtMost(20.0), reference.map(|known| known.1));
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
    let (rate, mut latencies) = throughput::run(peer, connections, span, make).await?;
    let used = meter.since(begin)?;
    Ok(Throughput { connections, rate, p99: latencies.percentile(99), count: latencies.count(), used })
}

impl Throughput {
    /// The server's processor time for one request, in µs.
    fn server_micros(&self) -> f64 {
        self.used.server * 1e6 / f64::from(u32::try_from(self.count).unwrap_or(u32::MAX)).max(1.0)
    }

    fn report(
        &self,
        report: &mut Report,
        what: &str,
        target: Target,
        reference: Option<Reference>,
        processor: Option<Reference>,
    ) {
        let what = format!("{what}, {} connections", self.connections);
        report.add(what.clone(), self.rate, "/s", target, reference);
        report.add(format!("{what}: p99"), self.p99, "ms", Target::None, None);
        let micros = self.server_micros();
        report.add(format!("{what}: server's processor time each"), micros, "µs", Target::None, processor);
        let share = self.used.client_share();
        report.add(format!("{what}: client's part of the processor time"), share, "%", Target::None, None);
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
