//! Two collectors and their nodes, in virtual time.

use std::sync::OnceLock;

use litek8s_promql::{Query, Value};

use super::*;

/// The nodes: `n1` at server `s1`; `n2`, which runs no containers, and `stuck` at `s2`; `off`; and `upstream`.
#[derive(Default)]
struct World {
    collectors: OnceLock<[Collector; 2]>,
    requests: std::sync::Mutex<Vec<String>>,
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
            self.1.requests.lock().unwrap().push(format!("{node}{path}"));
            match (node, path) {
                ("stuck", _) => std::future::pending().await,
                ("n2", USAGE_PATH) => Err(FetchError { code: 501, message: String::new() }),
                _ => Ok(Bytes::from("x 1\n")),
            }
        })
    }

    fn scrapes_of_server<'a>(
        &'a self,
        server: &'a str,
        _: usize,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        Box::pin(async move {
            let Some(at) = ["s1", "s2"].iter().position(|name| *name == server) else {
                return Ok(Bytes::from("not gzip"));
            };
            Ok(self.1.collectors.get().unwrap()[at].packed_scrapes().await.unwrap())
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
    let Ok(Value::Vector(samples)) = Query::parse(text).unwrap().instant(&collector.store, 0, &|| false)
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

#[test]
fn a_round_that_is_too_large_loses_its_largest_scrapes() {
    let mut scrapes = [60, 50, 40, 5].map(|size| Scrape::new(AGENT, "node", Some("x".repeat(size))));
    drop_largest(&mut scrapes, 50);
    assert_eq!(scrapes.map(|scrape| scrape.text.is_some()), [false, false, true, true]);
}
