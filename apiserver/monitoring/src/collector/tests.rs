//! Two collectors and their nodes, in virtual time.

use std::sync::OnceLock;

use litek8s_promql::{Query, Value};

use super::*;

/// The nodes: `n1` at server `s1`; `n2`, which runs no containers, and `stuck` at `s2`; `off`; and `upstream`.
/// Of those that answer, only `n1` and the servers send deltas.
#[derive(Default)]
struct World {
    collectors: OnceLock<[Collector; 2]>,
    requests: std::sync::Mutex<Vec<String>>,
    n1: std::sync::Mutex<Encoder>,
    /// The value of `x` at `n1`.
    x: AtomicUsize,
    /// The lengths of the deltas of `n1` and `s1` in a round.
    deltas: std::sync::Mutex<Vec<usize>>,
}

struct Server(&'static str, Arc<World>);

impl Cluster for Server {
    fn server_name(&self) -> String {
        self.0.to_owned()
    }

    fn own_metrics(&self) -> Option<String> {
        Some("vips{node=\"n1\"} 1\n".to_owned())
    }

    fn nodes(&self) -> Vec<(String, Reach)> {
        let at = |server| if self.0 == server { Reach::Agent } else { Reach::Elsewhere };
        let nodes = [
            ("n1", at("s1")),
            ("n2", at("s2")),
            ("stuck", at("s2")),
            ("off", at("")),
            ("upstream", Reach::Kubelet),
        ];
        nodes.map(|(name, reach)| (name.to_owned(), reach)).into()
    }

    fn other_servers(&self) -> Vec<String> {
        ["s1", "s2", "dead"].into_iter().filter(|name| *name != self.0).map(String::from).collect()
    }

    fn get_from_node<'a>(
        &'a self,
        node: &'a str,
        path: &'a str,
        _: usize,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        Box::pin(async move {
            let base = delta::requested(&path.parse().unwrap());
            assert_eq!(base.is_none(), node == "upstream");
            let path = path.split("delta-base").next().unwrap().trim_end_matches(['?', '&']);
            self.1.requests.lock().unwrap().push(format!("{node}{path}"));
            match (node, path) {
                ("n1", _) => {
                    let steady: String =
                        (0..200).map(|at| format!("y{{at=\"{at}\"}} {}\n", at * at)).collect();
                    let text = format!("# {path}\nx {}\n{steady}", self.1.x.load(Ordering::Relaxed));
                    let delta = lock(&self.1.n1).encode(base.unwrap(), text.as_bytes()).unwrap();
                    lock(&self.1.deltas).push(delta.len());
                    Ok(delta.into())
                }
                ("stuck", _) => std::future::pending().await,
                ("n2", USAGE_PATH) => Err(FetchError { code: 501, message: String::new() }),
                _ => Ok(Bytes::from("x 1\n")),
            }
        })
    }

    fn scrapes_of_server_since<'a>(
        &'a self,
        server: &'a str,
        base: u64,
        _: usize,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        Box::pin(async move {
            let Some(at) = ["s1", "s2"].iter().position(|name| *name == server) else {
                return Ok(Bytes::from("not a delta"));
            };
            let delta = self.1.collectors.get().unwrap()[at].scrapes_since(base).await.unwrap();
            if server == "s1" {
                lock(&self.1.deltas).push(delta.len());
            }
            Ok(delta)
        })
    }
}

fn world() -> Arc<World> {
    let world = Arc::new(World::default());
    let collector =
        |name| Collector::new(Arc::new(Server(name, world.clone())), Arc::new(Store::new(1 << 20)));
    world.collectors.get_or_init(|| ["s1", "s2"].map(collector));
    world
}

fn query(collector: &Collector, text: &str) -> Vec<String> {
    query_at(collector, text, 0)
}

fn query_at(collector: &Collector, text: &str, time: i64) -> Vec<String> {
    let Ok(Value::Vector(samples)) = Query::parse(text).unwrap().instant(&collector.store, time, &|| false)
    else {
        panic!("{text}")
    };
    samples.iter().map(|(labels, value)| format!("{labels} {value}")).collect()
}

#[tokio::test(start_paused = true)]
async fn every_server_has_all_targets() {
    let world = world();
    let [first, second] = world.collectors.get().unwrap();
    tokio::join!(first.round(0), second.round(0));
    for collector in [first, second] {
        let expected = [
            r#"up{instance="dead", job="apiserver"} 0"#,
            r#"up{instance="n1", job="agent", node="n1"} 1"#,
            r#"up{instance="n1", job="kubelet", node="n1"} 1"#,
            r#"up{instance="n2", job="agent", node="n2"} 1"#,
            r#"up{instance="off", job="agent", node="off"} 0"#,
            r#"up{instance="s1", job="apiserver"} 1"#,
            r#"up{instance="s2", job="apiserver"} 1"#,
            r#"up{instance="stuck", job="agent", node="stuck"} 0"#,
            r#"up{instance="stuck", job="kubelet", node="stuck"} 0"#,
            r#"up{instance="upstream", job="kubelet", node="upstream"} 1"#,
        ];
        assert_eq!(query(collector, "up"), expected);
        assert_eq!(query(collector, "sum by (node) (vips)"), [r#"{node="n1"} 2"#]);
        assert_eq!(collector.warnings(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_agent_is_scraped_once_a_round() {
    let world = world();
    let [first, second] = world.collectors.get().unwrap();
    for round in 1..=2u8 {
        let (time, next) = (i64::from(round) * INTERVAL, Instant::now() + 2 * MAX_AGE);
        tokio::join!(first.round(time), second.round(time));
        first.release_local().await;
        assert!(first.local.lock().await.is_none());
        tokio::time::sleep_until(next).await;
        let requests = world.requests.lock().unwrap();
        for path in ["n1/own/metrics", "n1/metrics/resource?extended=true", "n2/own/metrics"] {
            assert_eq!(
                requests.iter().filter(|request| *request == path).count(),
                usize::from(round),
                "{path}"
            );
        }
        assert!(
            !requests.iter().any(|request| request.starts_with("off") || request == "upstream/own/metrics")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn agents_and_servers_send_what_has_changed_unless_they_have_restarted() {
    let world = world();
    let [first, second] = world.collectors.get().unwrap();
    for (round, restarts) in (0_u8..).zip([true, false, false, true, false]) {
        if restarts {
            *first.encoder.lock().await = Encoder::default();
            *lock(&world.n1) = Encoder::default();
        }
        world.x.store(round.into(), Ordering::Relaxed);
        let (time, next) = (i64::from(round) * INTERVAL, Instant::now() + 2 * MAX_AGE);
        tokio::join!(first.round(time), second.round(time));
        tokio::time::sleep_until(next).await;
        for collector in [first, second] {
            assert_eq!(query_at(collector, "sum(x{node='n1'})", time), [format!("{{}} {}", 2 * round)]);
            assert_eq!(query_at(collector, "count(y)", time), ["{} 400"]);
        }
        let deltas = std::mem::take(&mut *lock(&world.deltas));
        assert!(deltas.len() == 3 && deltas.iter().all(|length| (*length > 50) == restarts), "{deltas:?}");
    }
}

#[test]
fn joined_scrapes_come_back_and_cut_ones_do_not() {
    let texts = [Some("x 1\n"), None, Some(""), Some("{\"job\":\"agent\",\"instance\":\"n2\"} -\né")];
    let scrapes = texts.map(|text| Scrape::new(AGENT, "a \"node\"\n", text.map(String::from)));
    let joined = scrape::join(&scrapes).unwrap();
    assert_eq!(scrape::split(&joined).unwrap(), scrapes);
    for length in 0..joined.len() {
        let whole_ones = scrape::split(&joined[..length]).unwrap_or_default();
        assert!(whole_ones.len() < scrapes.len() && scrapes.starts_with(&whole_ones), "{length}");
    }
}

#[test]
fn a_round_that_is_too_large_loses_its_largest_scrapes() {
    let mut scrapes = [60, 50, 40, 5].map(|size| Scrape::new(AGENT, "node", Some("x".repeat(size))));
    drop_largest(&mut scrapes, 50);
    assert_eq!(scrapes.map(|scrape| scrape.text.is_some()), [false, false, true, true]);
}
