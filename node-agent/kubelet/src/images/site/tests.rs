//! A node among scripted neighbours, in virtual time.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use litek8s_image::{Blob, Digest, FailedOffer, Limits, Neighbours, Offer, Reference, Store};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;
use super::election::Stage;
use super::question::{Query, Question};
use super::{Origins, Site, lock};
use crate::streams::ByteStream;

const IMAGE: &str = "r.test/app:1";
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone)]
enum Neighbour {
    Empty,
    /// It never answers.
    Hanging,
    /// It is at this stage with every layer, and sends so many KiB in each second, without an end.
    Sending(Stage, usize),
    /// It has every layer, and refuses to send it.
    Busy,
    /// It has every layer, and never answers a request for it.
    Stuck,
    /// Its answers never end.
    Endless,
    /// It has a private image with this description.
    Private(Value),
}

struct Scripted {
    neighbours: BTreeMap<String, Neighbour>,
    asked: Mutex<Vec<(String, Question)>>,
}

impl Cluster for Scripted {
    fn own_name(&self) -> &str {
        "own"
    }

    fn neighbours(&self) -> Vec<String> {
        self.neighbours.keys().cloned().collect()
    }

    fn has_certificate(&self, _: &str, _: &[u8]) -> bool {
        true
    }

    fn send<'a>(&'a self, node: &'a str, uri: String) -> BoxFuture<'a, anyhow::Result<ByteStream>> {
        let question = Query::from_uri(&uri.parse().unwrap()).unwrap().question;
        lock(&self.asked).push((node.to_owned(), question.clone()));
        Box::pin(async move {
            let answer = match (&self.neighbours[node], question) {
                (Neighbour::Hanging, _) | (Neighbour::Stuck, Question::Layer { .. }) => pending().await,
                (Neighbour::Endless, _) => return Ok(endless(1024, Duration::ZERO)),
                (Neighbour::Sending(_, rate), Question::Layer { .. }) => return Ok(endless(*rate, SECOND)),
                (_, Question::Layer { .. }) => anyhow::bail!("refused"),
                (Neighbour::Private(_), Question::Describe(shown)) if shown.is_empty() => json!("private"),
                (Neighbour::Private(description), Question::Describe(_)) => json!({"found": description}),
                (_, Question::Describe(_)) => json!("absent"),
                (neighbour, Question::Pulling) => json!(!matches!(neighbour, Neighbour::Empty)),
                (Neighbour::Sending(stage, _), _) => json!(stage),
                (_, _) => json!(Stage::Complete),
            };
            Ok(stream::iter([Ok(Bytes::from(answer.to_string()))]).boxed())
        })
    }

    fn review<'a>(&'a self, node: &'a str, _: &'a str) -> BoxFuture<'a, anyhow::Result<bool>> {
        Box::pin(async move {
            anyhow::ensure!(node != "unreviewed", "no server");
            Ok(node == "needing")
        })
    }
}

fn endless(kibibytes: usize, interval: Duration) -> ByteStream {
    let next = move |()| async move {
        sleep(interval).await;
        Ok(Bytes::from(vec![b' '; kibibytes << 10]))
    };
    stream::repeat(()).then(next).boxed()
}

fn site(neighbours: &[(&str, Neighbour)]) -> (Arc<Site>, Arc<Scripted>) {
    let neighbours = neighbours.iter().map(|(name, script)| ((*name).to_owned(), script.clone())).collect();
    let cluster = Arc::new(Scripted { neighbours, asked: Mutex::default() });
    (Arc::new(Site::new(cluster.clone())), cluster)
}

fn reference() -> Reference {
    IMAGE.parse().unwrap()
}

fn blob() -> Blob {
    Blob { digest: Digest::of(b"layer"), size: 1 << 30 }
}

/// Takes offers as a download does, for up to a minute each. Returns the node that lasted, and the whole seconds until
/// it began or the registry's turn came.
async fn download(site: &Arc<Site>) -> (Option<String>, u64) {
    let (pull, start, mut failed) = (site.share(IMAGE, &reference()), Instant::now(), Vec::new());
    for _ in 0..8 {
        let Some(Offer { node, bytes }) = pull.offer(blob(), 0, &failed).await else { break };
        let began = start.elapsed().as_secs();
        match bytes.take(60).try_for_each(async |_| Ok(())).await {
            Ok(()) => return (Some(node), began),
            Err(cause) => failed.push(FailedOffer { node, cause }),
        }
    }
    (None, start.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn a_site_without_the_image_costs_one_question_to_each_node_and_no_time() {
    assert_eq!(download(&site(&[]).0).await, (None, 0));
    let (site, cluster) = site(&[("a", Neighbour::Empty), ("b", Neighbour::Empty)]);
    assert_eq!(download(&site).await, (None, 0));
    assert_eq!(lock(&cluster.asked).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn only_the_first_pull_waits_for_a_hanging_neighbour() {
    let (site, _) = site(&[("a", Neighbour::Hanging)]);
    assert_eq!([download(&site).await, download(&site).await], [(None, 1), (None, 0)]);
}

#[tokio::test(start_paused = true)]
async fn bad_neighbours_delay_the_registry_by_a_bounded_time() {
    let slow = Neighbour::Sending(Stage::Complete, 200);
    for (script, seconds) in [
        (slow, 20),
        (Neighbour::Sending(Stage::Downloading, 5), 20),
        (Neighbour::Stuck, 10),
        (Neighbour::Busy, 0),
        (Neighbour::Endless, 0),
    ] {
        let (site, _) = site(&["a", "b", "c", "d"].map(|name| (name, script.clone())));
        assert_eq!(download(&site).await, (None, seconds));
    }
}

#[tokio::test(start_paused = true)]
async fn a_neighbour_is_not_blamed_for_a_slow_internet_connection_or_for_a_busy_node() {
    let (site, _) = site(&[("a", Neighbour::Busy), ("b", Neighbour::Sending(Stage::Downloading, 20))]);
    let pull = site.share(IMAGE, &reference());
    let offer = pull.offer(blob(), 0, &[]).await.unwrap();
    let mut bytes = offer.bytes;
    assert_eq!(offer.node, "b");
    for _ in 0..60 {
        bytes.next().await.unwrap().unwrap();
    }
    // The time in which this node does not read is its own.
    sleep(60 * SECOND).await;
    bytes.next().await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_newest_meaning_of_a_tag_comes_first_and_only_its_holders_see_fingerprints() {
    let private = |configuration: &str, age: u64| {
        let age = json!({"secs": age, "nanos": 0});
        Neighbour::Private(
            json!({"configuration": configuration, "blobs": [], "isImported": false, "age": age}),
        )
    };
    let (site, cluster) = site(&[
        ("a", private("old", 900)),
        ("b", private("new", 60)),
        ("c", private("new", 30)),
        ("empty", Neighbour::Empty),
        ("endless", Neighbour::Endless),
        ("hanging", Neighbour::Hanging),
    ]);
    let login = br#"{"r.test": {"username": "user", "password": "secret"}}"#;
    let credentials = litek8s_image::Credential::parse_docker_config(login, "", None).unwrap();
    let nodes = async |credentials, origins| {
        let found = site.find((IMAGE, &reference()), credentials, origins).await;
        Vec::from_iter(found.iter().map(|found| found.nodes.join(" ")))
    };
    assert_eq!(nodes(&credentials[..], Origins::Any).await, ["c b", "a"]);
    assert!(nodes(&credentials[..], Origins::Imported).await.is_empty());
    assert!(nodes(&[], Origins::Any).await.is_empty());
    let has_seen = |node: &str| {
        lock(&cluster.asked)
            .iter()
            .any(|(to, question)| to == node && *question != Question::Describe(Vec::new()))
    };
    assert_eq!(["a", "empty"].map(has_seen), [true, false]);
}

#[tokio::test]
async fn a_layer_is_sent_only_with_a_servers_consent_and_within_its_repository() {
    let directory = tempfile::tempdir().unwrap();
    let (store, (site, _)) = (Store::open(directory.path(), Limits::default()).unwrap(), site(&[]));
    let pull = site.share(IMAGE, &reference());
    assert!(pull.offer(blob(), 0, &[]).await.is_none());
    for (node, image, code, cause) in [
        ("idle", IMAGE, StatusCode::FORBIDDEN, "no pod of idle"),
        ("unreviewed", IMAGE, StatusCode::SERVICE_UNAVAILABLE, "no server"),
        ("idle", "r.test/other:1", StatusCode::NOT_FOUND, "from this repository"),
        // This request gets as far as the store, in which nothing is downloaded.
        ("needing", IMAGE, StatusCode::NOT_FOUND, "no layer"),
    ] {
        let question = Question::Layer { digest: blob().digest, offset: 0 };
        let query = Query { node: node.to_owned(), image: image.to_owned(), question };
        let refusal = site.answer(&store, &query).await.err().unwrap();
        assert!(refusal.code == code && refusal.message.contains(cause), "{node}: {refusal:?}");
    }
}
