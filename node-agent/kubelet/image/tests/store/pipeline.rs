//! Layers that are unpacked while they arrive, that the node has already, and that come from other nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use litek8s_image::{
    Blob, BlobStage, Digest, FailedOffer, GcPolicy, Limits, Neighbours, Offer, Progress, PullError, Store,
    StoreError,
};

use crate::archives::{Parts, gzip, noise, plain, tar, zstd};
use crate::node::{Node, content, eventually};
use crate::pull::{APP, serving};
use crate::registry::{Registry, Reply};

type Pieces = Vec<Result<Vec<u8>, String>>;
/// Gets the right rest of a blob, and returns what a neighbour sends.
type Sender = fn(&[u8]) -> Pieces;

/// Neighbours that have one blob. Each makes one offer, and is named by its position.
#[derive(Debug)]
struct Scripted(Vec<u8>, Vec<Sender>);

impl Neighbours for Scripted {
    fn offer<'a>(&'a self, _: Blob, offset: u64, failed: &'a [FailedOffer]) -> BoxFuture<'a, Option<Offer>> {
        let is_new = |(index, _): &(usize, &Sender)| failed.iter().all(|it| it.node != index.to_string());
        let offer = self.1.iter().enumerate().find(is_new).map(|(index, send)| Offer {
            node: index.to_string(),
            bytes: futures::stream::iter(send(&self.0[usize::try_from(offset).unwrap()..])).boxed(),
        });
        std::future::ready(offer).boxed()
    }
}

/// Another node's store.
#[derive(Debug)]
pub(crate) struct Neighbour(pub(crate) Store);

impl Neighbours for Neighbour {
    fn offer<'a>(&'a self, blob: Blob, offset: u64, _: &'a [FailedOffer]) -> BoxFuture<'a, Option<Offer>> {
        Box::pin(async move {
            let reader = self.0.open_blob(blob.digest, offset).await?;
            let bytes = futures::stream::unfold(reader, |mut reader| async move {
                Some((reader.next().await.map_err(|error| error.to_string()).transpose()?, reader))
            });
            Some(Offer { node: "other".into(), bytes: bytes.boxed() })
        })
    }
}

fn is_in_a_draft(node: &Node, path: &str) -> bool {
    let mut drafts = node.store.dir().join("tmp").read_dir().unwrap();
    drafts.any(|draft| draft.unwrap().path().join("fs").join(path).exists())
}

fn with_last_byte_changed(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    bytes
}

#[tokio::test]
async fn layers_are_unpacked_side_by_side_while_they_arrive_but_not_used() {
    let lower = tar().file("first", "").file("large", noise(1, 1 << 20));
    let upper = tar().dir("app", 0o755).file("app/a", "").hard_link("app/b", "app/a");
    let parts =
        Parts::new([lower, tar().file("2", ""), tar().file("3", ""), tar().file("4", ""), upper], plain);
    let (node, registry) = serving(&parts);
    let blob = parts.blobs[0].clone();
    registry
        .behave(move |request, reply| if request.is_for(&blob) { reply.stall_after(900_000) } else { reply });
    tokio::select! {
        _ = node.pull(APP) => panic!("the pull ended"),
        () = async {
            eventually("files of the lowest and the highest layer", || is_in_a_draft(&node, "first") && is_in_a_draft(&node, "app/b")).await;
            assert_eq!(node.counts(), [0, 0, 0, 5]);
        } => {}
    }
    eventually("the drafts go with the pull", || node.counts() == [0; 4]).await;
}

#[tokio::test]
async fn a_layer_that_is_wrong_only_in_its_last_byte_is_refused() {
    let (node, registry) = serving(&Parts::holding(""));
    for compress in [plain, gzip, zstd] {
        let layers = [tar().file("content", noise(1, 1 << 20)), tar().file("upper", "")];
        let parts = Parts::new(layers, compress);
        registry.push("app", &parts);
        let blob = parts.blobs[0].clone();
        registry.behave(
            move |request, reply| {
                if request.is_for(&blob) { Reply::ok(with_last_byte_changed(&blob)) } else { reply }
            },
        );
        let error = node.pull(APP).await.unwrap_err().to_string();
        assert!(error.contains("blob: wrong digest"), "{error}");
        assert_eq!(node.counts(), [0; 4]);
    }
}

#[tokio::test]
async fn a_disk_that_fills_during_a_pull_is_left_as_it_was() {
    let (node, registry) = (Node::with("size=8m", Limits::default()), Registry::start());
    node.use_mirrors(&[&registry.url]);
    let layer = |seed| {
        (0..6).fold(tar(), |layer, index| layer.file(&format!("{seed}-{index}"), noise(seed, 300_000)))
    };
    registry.push("app", &Parts::new([1, 2, 3].map(layer), plain));
    let used = node.used_bytes();
    assert!(matches!(node.pull(APP).await, Err(PullError::Store(StoreError::DiskFull(_)))));
    assert_eq!(node.counts(), [0; 4]);
    eventually("the downloads' space is freed", || node.used_bytes() == used).await;
}

#[tokio::test]
async fn a_layer_is_downloaded_once_whatever_lies_below_it_and_however_it_is_compressed() {
    let shared = tar().file("dir/content", "shared");
    let on = |base, compress| Parts::new([base, shared.clone()], compress);
    let (node, registry) = serving(&on(tar().file("one", ""), gzip as fn(&[u8]) -> Vec<u8>));
    node.pull(APP).await.unwrap();
    let is_downloaded = |parts: &Parts| registry.take_requests().iter().any(|it| it.is_for(&parts.blobs[1]));
    registry.take_requests();

    let other = on(tar().dir("real", 0o755).symlink("dir", "real"), zstd);
    registry.push("other", &other);
    let image = node.pull("r.test/other:1").await.unwrap();
    assert_eq!(image.read_file("real/content").unwrap().unwrap(), b"shared");
    assert!(!is_downloaded(&other));

    // The blob outlasts the image that it came with.
    assert_eq!(node.store.collect_garbage(GcPolicy::ALL_UNUSED).unwrap().images.len(), 1);
    let third = on(tar().file("three", ""), gzip);
    registry.push("third", &third);
    node.pull("r.test/third:1").await.unwrap();
    assert!(!is_downloaded(&third));

    // Both layers have one file for it, which now rots.
    let blob = image.layers[1].with_file_name("blob");
    std::fs::write(&blob, vec![7; std::fs::read(&blob).unwrap().len()]).unwrap();
    let fourth = on(tar().file("four", ""), gzip);
    registry.push("fourth", &fourth);
    let image = node.pull("r.test/fourth:1").await.unwrap();
    assert_eq!(image.read_file("dir/content").unwrap().unwrap(), b"shared");
    assert!(is_downloaded(&fourth));
}

#[tokio::test]
async fn whatever_a_neighbour_sends_the_layer_is_right() {
    let honest: Sender = |rest| vec![Ok(rest.to_vec())];
    let dying: Sender = |rest| vec![Ok(rest[..600_000].to_vec()), Err("it died".into())];
    let lying: Sender = |rest| vec![Ok(with_last_byte_changed(rest))];
    let garbling: Sender = |_| vec![Ok(vec![7; 600_000])];
    let endless: Sender = |rest| vec![Ok([rest, rest].concat())];
    // The neighbours, the ranges that the registry is asked for, and the neighbours whose bytes are used.
    let cases: [(Vec<Sender>, &[&str], &[&str]); 8] = [
        (vec![honest], &[], &["0"]),
        (vec![dying], &["bytes=600000-"], &["0"]),
        (vec![dying, honest], &[], &["0", "1"]),
        (vec![lying], &[""], &[]),
        (vec![lying, honest], &[], &["1"]),
        (vec![garbling], &["bytes=600000-", ""], &[]),
        (vec![endless], &[""], &[]),
        ([vec![endless; 8], vec![honest]].concat(), &[""], &[]),
    ];
    let (mut node, registry) = serving(&Parts::holding(""));
    for (seed, (senders, ranges, used)) in (0..).zip(cases) {
        let parts = Parts::holding(noise(seed, 1 << 20));
        registry.push("app", &parts);
        node.options.neighbours = Some(Arc::new(Scripted(parts.blobs[0].clone(), senders)));
        let last = Mutex::new(Progress::default());
        let (reference, report) = (APP.parse().unwrap(), |now| *last.lock().unwrap() = now);
        let image = node.store.pull(&reference, &[], &node.options, &report).await.unwrap();

        assert!(content(&image) == noise(seed, 1 << 20), "case {seed}");
        let requests = registry.take_requests();
        let asked = requests.iter().filter(|it| it.is_for(&parts.blobs[0])).map(|it| it.header("range"));
        assert_eq!(Vec::from_iter(asked), ranges, "case {seed}");
        assert_eq!(
            Vec::from_iter(last.lock().unwrap().neighbours.keys()),
            Vec::from_iter(used),
            "case {seed}"
        );
    }
}

#[tokio::test]
async fn an_imported_image_reaches_a_node_without_a_registry() {
    let node = Node::new();
    let parts = Parts::new([tar().file("base", ""), tar().file("content", noise(1, 1 << 20))], gzip);
    let id = node.import(&parts.docker_archive(&["app:1"])).unwrap()[0].id.parse().unwrap();
    let contents = node.store.contents(id).unwrap().unwrap();
    let [other, third] =
        ["other", "third"].map(|name| Store::open(&node.path(name), Limits::default()).unwrap());

    let error = other.pull_contents(&contents, Arc::new(Neighbour(third)), &|_| {}).await.unwrap_err();
    assert!(error.to_string().contains("no other node sent blob"), "{error}");
    let last = Mutex::new(Progress::default());
    let report = |now| *last.lock().unwrap() = now;
    let image =
        other.pull_contents(&contents, Arc::new(Neighbour(node.store.clone())), &report).await.unwrap();
    assert!(content(&image) == noise(1, 1 << 20));
    assert_eq!(
        last.lock().unwrap().neighbours,
        BTreeMap::from([("other".into(), parts.blobs.concat().len() as u64)])
    );
    assert_eq!(other.contents(id).unwrap(), Some(contents));
}

#[tokio::test]
async fn a_blob_is_handed_on_while_it_arrives_and_has_no_end_if_its_pull_is_given_up() {
    let parts = Parts::holding(noise(1, 1 << 20));
    let (node, registry) = serving(&parts);
    let blob = parts.blobs[0].clone();
    let digest = Digest::of(&blob);
    registry
        .behave(move |request, reply| if request.is_for(&blob) { reply.stall_after(900_000) } else { reply });
    assert!(node.store.open_blob(digest, 0).await.is_none());
    let follow = async {
        eventually("the download stalls", || registry.stalled() == 1).await;
        let mut reader = node.store.open_blob(digest, 1000).await.unwrap();
        let bytes = reader.next().await.unwrap().unwrap();
        assert!(parts.blobs[0][1000..].starts_with(&bytes) && !bytes.is_empty());
        assert_eq!(reader.stage(), BlobStage::FromRegistry);
        reader
    };
    let mut reader = tokio::select! {
        _ = node.pull(APP) => panic!("the pull ended"),
        reader = follow => reader,
    };
    // It has fewer than a million bytes to give.
    while let Ok(bytes) = reader.next().await {
        assert!(bytes.is_some_and(|bytes| !bytes.is_empty()));
    }
}
