//! Pulls from registries that ask for tokens, redirect, throttle, stall and lie.

use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use litek8s_image::{Credential, Digest, GcPolicy, Limits, Progress, PullError, StoreError};
use serde_json::json;

use crate::archives::*;
use crate::node::{Node, content, credential, eventually};
use crate::registry::{Registry, Reply, Request};

pub(crate) const APP: &str = "r.test/app:1";
/// `user:secret`.
const BASIC: &str = "Basic dXNlcjpzZWNyZXQ=";

/// A node whose mirror has `image` as [`APP`].
pub(crate) fn serving(image: &Parts) -> (Node, Registry) {
    let (node, registry) = (Node::new(), Registry::start());
    node.use_mirrors(&[&registry.url]);
    registry.push("app", image);
    (node, registry)
}

/// Has the registry ask for tokens, each good for `uses` requests. As at Docker Hub everybody gets one, but only that of
/// `user:secret` or of the refresh token `secret` opens a private repository.
fn require_tokens(registry: &Registry, is_private: bool, uses: usize) {
    let challenge = format!(r#"Bearer realm="{}/token",service="r.test""#, registry.url);
    let served = AtomicUsize::new(0);
    registry.behave(move |request, reply| {
        let generation = served.load(Ordering::SeqCst) / uses;
        if request.target.starts_with("/token") {
            let asked = format!("{}&{}", request.target, request.body);
            assert!(asked.contains("scope=repository%3Aapp%3Apull&service=r.test"), "{asked}");
            let is_known =
                request.header("authorization") == BASIC || asked.ends_with("refresh_token=secret");
            let token =
                if is_known || !is_private { format!("good-{generation}") } else { "anonymous".into() };
            return Reply::ok(json!({"access_token": token}).to_string());
        }
        if request.header("authorization") != format!("Bearer good-{generation}") {
            return Reply::status(401).header("WWW-Authenticate", &challenge);
        }
        served.fetch_add(1, Ordering::SeqCst);
        reply
    });
}

fn methods(requests: &[Request]) -> Vec<&str> {
    requests.iter().map(|request| request.method.as_str()).collect()
}

#[tokio::test]
async fn a_token_is_fetched_anonymously_and_again_when_it_has_expired() {
    let (node, registry) = serving(&Parts::holding("a"));
    require_tokens(&registry, false, 2);
    assert_eq!(content(&node.pull(APP).await.unwrap()), b"a");
    assert_eq!(
        registry.take_requests().iter().filter(|request| request.target.starts_with("/token")).count(),
        2
    );
    assert!(node.store.get_as(&APP.parse().unwrap(), &[]).is_some());
}

/// k/k#98665.
#[tokio::test]
async fn a_private_image_is_not_lent_to_a_pod_without_the_secret() {
    let parts = Parts::holding("private");
    let (node, registry) = serving(&parts);
    require_tokens(&registry, true, usize::MAX);
    let (right, wrong) =
        (credential(&registry.host, "secret", "right"), credential(&registry.host, "hunter2", "wrong"));
    let image = node.pull_as(APP, &[wrong.clone(), right.clone()].concat()).await.unwrap();

    for name in [APP, image.repo_digest.as_ref().unwrap()] {
        let is_lent =
            |credentials: &[Credential]| node.store.get_as(&name.parse().unwrap(), credentials).is_some();
        assert!(!is_lent(&[]) && !is_lent(&wrong) && is_lent(&right));
        assert!(is_lent(&credential(&registry.host, "secret", "a copy")));
        assert!(is_lent(&credential(&registry.host, "rotated", "right")));
        let error = node.pull_as(name, &wrong).await.unwrap_err().to_string();
        assert!(
            error.contains("with Secret wrong") && error.contains("401") && !error.contains("hunter2"),
            "{error}"
        );
        assert!(!is_lent(&[]), "a refused pull opens nothing");
    }
    let stored =
        node.store.names_dir().read_dir().unwrap().map(|it| std::fs::read_to_string(it.unwrap().path()));
    assert!(!stored.map(Result::unwrap).any(|text| text.contains("secret")));

    // The node's own login is for all pods, and what it proves needs no download.
    let (url, host) = (&registry.url, &registry.host);
    node.configure(&format!(
        "mirrors: {{r.test: {{endpoint: ['{url}']}}}}\nconfigs: {{'{host}': {{auth: {{identity_token: secret}}}}}}"
    ));
    registry.take_requests();
    node.pull(APP).await.unwrap();
    assert_eq!(methods(&registry.take_requests()), ["HEAD", "POST", "HEAD"]);
    assert!(node.store.get_as(&APP.parse().unwrap(), &[]).is_some());
}

#[tokio::test]
async fn credentials_do_not_follow_a_redirect_to_another_server() {
    let parts = Parts::holding("a");
    let (node, registry) = serving(&parts);
    let storage = Registry::start();
    storage.push("app", &parts);
    let url = storage.url.clone();
    registry.behave(move |request, reply| match request.header("authorization") {
        BASIC if request.target.contains("/blobs/") => {
            Reply::status(307).header("Location", format!("{url}/first{}", request.target))
        }
        BASIC => reply,
        _ => Reply::status(401).header("WWW-Authenticate", "Basic realm=x"),
    });
    // It redirects within itself, and then asks for a token of its own.
    let challenge = format!(r#"Bearer realm="{}/token""#, storage.url);
    storage.behave(move |request, reply| match request.target.strip_prefix("/first") {
        Some(target) => Reply::status(302).header("Location", target),
        None if request.target.starts_with("/token") => Reply::ok(r#"{"token": "t"}"#),
        None if request.header("authorization") == "Bearer t" => reply,
        None => Reply::status(401).header("WWW-Authenticate", &challenge),
    });

    assert_eq!(content(&node.pull_as(APP, &credential(&registry.host, "secret", "s")).await.unwrap()), b"a");
    let requests = storage.take_requests();
    assert!(
        !requests.is_empty() && requests.iter().all(|it| it.header("authorization") != BASIC),
        "{requests:?}"
    );
}

#[tokio::test]
async fn an_unchanged_image_costs_one_head_and_a_changed_one_its_new_layers() {
    let version = |text| Parts::new([tar().file("base", ""), tar().file("content", text)], gzip);
    let (node, registry) = serving(&version("old"));
    let old = node.pull(APP).await.unwrap();
    registry.take_requests();
    assert_eq!(node.pull(APP).await.unwrap().id, old.id);
    assert_eq!(methods(&registry.take_requests()), ["HEAD"]);

    let new = version("new");
    registry.push("app", &new);
    assert_eq!(content(&node.pull(APP).await.unwrap()), b"new");
    assert!(!registry.take_requests().iter().any(|request| request.is_for(&new.blobs[0])));
    assert_eq!(content(&node.get(old.repo_digest.as_ref().unwrap()).unwrap()), b"old");
}

#[tokio::test]
async fn mirrors_are_tried_in_order_and_each_failure_is_named() {
    let parts = Parts::holding("a");
    let (mut node, good) = serving(&parts);
    let (empty, lying) = (Registry::start(), Registry::start());
    lying.push("app", &parts);
    lying.behave(|request, reply| if request.target.contains("/blobs/") { Reply::ok("x") } else { reply });
    // In this test's network namespace nothing listens on port 1.
    let bad = ["http://127.0.0.1:1", &empty.url, &lying.url, &format!("https://{}", good.host)];
    node.use_mirrors(&bad);

    let PullError::Endpoints(errors) = node.pull(APP).await.unwrap_err() else { panic!() };
    let expected =
        ["Connection refused", "404 Not Found (manifest unknown)", "wrong digest", "list it with http://"];
    assert_eq!(errors.len(), 4);
    for ((error, url), expected) in errors.iter().zip(bad).zip(expected) {
        assert!(error.starts_with(&format!("{url}/v2/app: ")) && error.contains(expected), "{error}");
    }

    // The file is read again without a restart.
    node.configure(&format!(
        "mirrors: {{'*': {{endpoint: [{}, {}], rewrite: {{'^team/(.*)': $1}}}}}}",
        empty.url, good.url
    ));
    assert_eq!(content(&node.pull("r.test/team/app:1").await.unwrap()), b"a");
    assert_eq!(good.take_requests()[0].target, "/v2/app/manifests/1?ns=r.test");

    node.options.file = Some(node.path("absent.yaml"));
    assert!(
        matches!(node.pull(APP).await, Err(PullError::Config(message)) if message.contains("absent.yaml"))
    );
}

#[tokio::test]
async fn throttling_is_waited_out_unless_it_lasts() {
    let (node, registry) = serving(&Parts::holding("a"));
    for (retry_after, requests) in [("0", 4), ("3600", 1)] {
        registry.behave(move |_, _| Reply::status(429).header("Retry-After", retry_after));
        assert!(node.pull(APP).await.unwrap_err().to_string().contains("429 Too Many Requests"));
        assert_eq!(registry.take_requests().len(), requests);
    }
    let count = AtomicUsize::new(0);
    registry.behave(move |_, reply| match count.fetch_add(1, Ordering::SeqCst) % 3 {
        0 => Reply::status(429),
        1 => Reply::status(503),
        _ => reply,
    });
    assert_eq!(content(&node.pull(APP).await.unwrap()), b"a");
}

#[tokio::test]
async fn a_manifest_or_configuration_is_asked_for_five_times_if_the_connection_breaks() {
    let (mut node, registry) = serving(&Parts::holding("a"));
    registry.behave(|_, reply| Reply { cut: Some(1), ..reply });
    node.pull(APP).await.unwrap_err();
    assert_eq!(registry.take_requests().len(), 5);

    // Silence is waited out only at the last endpoint.
    node.options.stall_timeout = Duration::from_millis(300);
    node.use_mirrors(&[&format!("{}/first/v2", registry.url), &registry.url]);
    registry.behave(|_, reply| reply.stall_after(1));
    node.pull(APP).await.unwrap_err();
    eventually("the registry has seen the requests", || registry.stalled() == 0).await;
    assert!(registry.take_requests().iter().filter(|it| it.target.starts_with("/first")).count() <= 1);

    let count = AtomicUsize::new(0);
    registry.behave(move |_, reply| match count.fetch_add(1, Ordering::SeqCst) {
        0 => reply.stall_after(1),
        1 | 3 => Reply { cut: Some(1), ..reply },
        _ => reply,
    });
    node.use_mirrors(&[&registry.url]);
    assert_eq!(content(&node.pull(APP).await.unwrap()), b"a");
}

#[tokio::test]
async fn a_refusal_without_a_reason_is_not_blamed_on_the_pull_secret() {
    let (node, registry) = serving(&Parts::holding("a"));
    for (body, expected) in [
        ("<html>Access denied</html>", "127.0.0.1 gave no reason; a proxy"),
        (
            r#"{"errors": [{"message": "denied"}]}"#,
            "(denied): check the image's name, the rights of its pull secret",
        ),
    ] {
        registry.behave(move |_, _| Reply { status: 403, ..Reply::ok(body) });
        let error = node.pull(APP).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_broken_download_is_resumed_with_or_without_ranges() {
    let (node, registry) = serving(&Parts::holding(""));
    for (seed, knows_ranges) in [(1, true), (2, false)] {
        let parts = Parts::holding(noise(seed, 1 << 20));
        registry.push("app", &parts);
        let (blob, attempts) = (parts.blobs[0].clone(), AtomicUsize::new(1));
        registry.behave(move |request, reply| match request.is_for(&blob) {
            false => reply,
            true if knows_ranges => Reply { cut: Some(150_000), ..reply },
            true => Reply {
                cut: Some(attempts.fetch_add(1, Ordering::SeqCst) * 400_000),
                ..Reply::ok(blob.clone())
            },
        });
        assert!(content(&node.pull(APP).await.unwrap()) == noise(seed, 1 << 20));
        let requests = registry.take_requests();
        assert!(requests.iter().filter(|request| request.header("range").starts_with("bytes=")).count() >= 2);
    }
}

#[tokio::test]
async fn a_registry_that_stalls_is_given_up() {
    let parts = Parts::holding("a");
    let (mut node, registry) = serving(&parts);
    node.options.stall_timeout = Duration::from_millis(300);
    let blob = parts.blobs[0].clone();
    registry.behave(move |request, reply| if request.is_for(&blob) { reply.stall_after(0) } else { reply });
    // One that accepts connections, as the kernel does for it, and never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    node.use_mirrors(&[&format!("http://{}", silent.local_addr().unwrap()), &registry.url]);

    let PullError::Unavailable(errors) = node.pull(APP).await.unwrap_err() else { panic!() };
    assert!(errors.len() == 2 && errors.iter().all(|error| error.contains("timed out")), "{errors:?}");
    assert_eq!(node.counts(), [0; 4]);
}

/// k/k#83471, containerd#11650.
#[tokio::test]
async fn a_pull_that_crawls_delays_no_other_and_ends_with_its_last_pod() {
    let slow = Parts::new((0..6).map(|index| tar().file("content", noise(index, 600_000))), plain);
    let (node, registry) = serving(&slow);
    // It has a layer in common with the slow image, for which that has no turn yet.
    let quick = Parts::from_bytes(&[slow.blobs[5].clone(), tar().file("content", "quick").finish()], plain);
    registry.push("quick", &quick);
    let (first_layer, last_layer) = (slow.blobs[0].clone(), slow.blobs[5].clone());
    registry.behave(move |request, reply| {
        if reply.body.len() > 500_000 && !request.is_for(&first_layer) && !request.is_for(&last_layer) {
            reply.stall_after(400_000)
        } else {
            reply
        }
    });
    let progress = Mutex::new(Progress::default());
    let (reference, report) = (APP.parse().unwrap(), |now| *progress.lock().unwrap() = now);
    let mut first = Box::pin(node.pull(APP));
    let mut second = Box::pin(node.store.pull(&reference, &[], &node.options, &report));
    let (total_bytes, first_bytes) = (slow.blobs.concat().len() as u64, slow.blobs[0].len() as u64);
    let is_stuck = || {
        let now = progress.lock().unwrap().clone();
        now.layers == 1
            && registry.stalled() == 3
            && now.total_bytes - now.bytes == total_bytes - first_bytes - 1_200_000
    };
    tokio::select! {
        _ = &mut first => panic!("the first pull ended"),
        () = eventually("three downloads stall", || registry.stalled() == 3) => {}
    }
    tokio::select! {
        _ = futures::future::select(&mut first, &mut second) => panic!("a slow pull ended"),
        () = async {
            eventually("the second pull shows the progress of the first", is_stuck).await;
            assert_eq!(content(&node.pull("r.test/quick:1").await.unwrap()), b"quick");
        } => {}
    }
    let requests = registry.take_requests();
    let downloads: Vec<_> =
        slow.blobs.iter().map(|blob| requests.iter().filter(|it| it.is_for(blob)).count()).collect();
    assert_eq!(downloads[1..], [1, 1, 1, 0, 1], "three at a time, and each once");

    drop(first);
    node.store.collect_garbage(GcPolicy::ALL_UNUSED).unwrap();
    assert_eq!(node.counts()[..3], [0, 0, 1], "a running pull keeps its layers");
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(registry.stalled(), 3, "the second pod still wants the image");
    drop(second);
    eventually("the downloads end", || registry.stalled() == 0).await;
    // The first layer stays, with its blob.
    eventually("their space is freed", || node.used_bytes() < 1_400_000).await;

    registry.behave(|_, reply| reply);
    node.pull(APP).await.unwrap();
    assert!(!registry.take_requests().iter().any(|it| it.is_for(&slow.blobs[0])), "a finished layer is kept");
}

#[tokio::test]
async fn wrong_content_is_refused_and_leaves_nothing() {
    let parts = Parts::new([tar().file("good", ""), tar().file("content", "a")], plain);
    let (node, registry) = serving(&parts);
    let (layer, manifest) = (parts.blobs[1].clone(), parts.manifest_blob());
    let by_digest = format!("r.test/app@{}", Digest::of(&manifest));
    let with = |key: &str, value| {
        let mut manifest = parts.manifest();
        *manifest.pointer_mut(key).unwrap() = value;
        Reply::ok(manifest.to_string())
    };
    let token =
        Reply::status(401).header("WWW-Authenticate", format!("Bearer realm=\"{}/token\"", registry.url));
    for (name, replaced, reply, expected) in [
        (APP, &layer, Reply::ok(tar().file("content", "b").finish()), "blob: wrong digest"),
        (APP, &layer, Reply::ok([&layer[..100], &[0; 9000]].concat()), "blob"),
        (APP, &parts.config_blob(), Reply::ok("{}"), "image configuration: wrong digest"),
        (&by_digest, &manifest, Reply::ok(Parts::holding("b").manifest_blob()), "manifest: wrong digest"),
        (APP, &manifest, with("/layers/1", parts.manifest()["layers"][0].clone()), "layer 2: wrong digest"),
        (APP, &manifest, with("/layers/1/size", json!(1 << 20)), "sent less than it announced"),
        (APP, &manifest, with("/layers/1/digest", json!("sha256:../../x")), "a digest must be"),
        (
            APP,
            &manifest,
            with("/layers/1/mediaType", json!("application/wasm")),
            "application/wasm are not supported",
        ),
        (APP, &manifest, with("/schemaVersion", json!(1)), "schema version 1"),
        (APP, &manifest, Reply::ok(vec![b' '; 5 << 20]), "larger than the limit of 4194304"),
        (
            APP,
            &manifest,
            Reply::ok(gzip(&vec![b' '; 5 << 20])).header("Content-Encoding", "gzip"),
            "larger than the limit",
        ),
        (APP, &manifest, Reply::ok("<html>"), "invalid manifest"),
        (APP, &manifest, Reply::ok(index([parts.entry("linux", "s390x")])), "which has: linux/s390x"),
        (
            APP,
            &manifest,
            Reply::status(302).header("Location", "/v2/app/manifests/1"),
            "more than 10 redirects",
        ),
        (APP, &manifest, token, "not valid in a header"),
    ] {
        let replaced = Digest::of(replaced).to_string();
        registry.behave(move |request, honest| match honest.headers.first() {
            _ if request.target.starts_with("/token") => Reply::ok(r#"{"token": "a\nb"}"#),
            Some((_, digest)) if *digest == replaced && honest.status == 200 => reply.clone(),
            _ => honest,
        });
        let error = node.pull(name).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
        // Only after what might be a passing fault do finished layers wait for the next attempt.
        if expected.starts_with("sent less") {
            assert_eq!(node.counts(), [0, 0, 1, 0]);
            node.store.collect_garbage(GcPolicy::ALL_UNUSED).unwrap();
        }
        assert_eq!(node.counts(), [0; 4], "{expected}");
    }
}

#[tokio::test]
async fn a_blob_that_cannot_fit_is_not_downloaded() {
    let (node, registry) = (Node::with("size=4m", Limits::default()), Registry::start());
    let parts = Parts::holding(noise(1, 4 << 20));
    node.use_mirrors(&[&registry.url, &registry.url]);
    registry.push("app", &parts);
    assert!(matches!(node.pull(APP).await, Err(PullError::Store(StoreError::DiskFull(_)))));
    assert_eq!(registry.take_requests().len(), 2, "the manifest and the configuration, at the first mirror");
}

/// The variables are the process's, so the test runs itself again with them.
#[tokio::test]
async fn the_proxy_variables_apply_except_to_loopback() {
    const INNER: &str = "LITEK8S_TEST_BEHIND_PROXY";
    if let Some(dir) = std::env::var_os(INNER) {
        let dir = std::path::Path::new(&dir);
        let store = litek8s_image::Store::open(&dir.join("images"), Limits::default()).unwrap();
        let options =
            litek8s_image::RegistryOptions { file: Some(dir.join("registries.yaml")), ..Default::default() };
        for name in ["far.test/app:1", "near.test/app:1"] {
            store.pull(&name.parse().unwrap(), &[], &options, &|_| {}).await.unwrap();
        }
        return;
    }
    let (node, near) = serving(&Parts::holding("near"));
    let proxy = Registry::start();
    proxy.push("app", &Parts::holding("far"));
    let url = &near.url;
    node.configure(&format!(
        "mirrors: {{far.test: {{endpoint: ['http://far.test']}}, near.test: {{endpoint: ['{url}']}}}}"
    ));
    let mut inner = Command::new(std::env::current_exe().unwrap());
    inner.args(["--exact", "pull::the_proxy_variables_apply_except_to_loopback"]).env_clear();
    let output = inner.env(INNER, node.path("")).env("HTTP_PROXY", &proxy.url).output().unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    assert_eq!(proxy.take_requests()[0].target, "http://far.test/v2/app/manifests/1");
    assert_eq!(
        ["far", "near"].map(|it| content(&node.get(&format!("{it}.test/app:1")).unwrap())),
        [&b"far"[..], b"near"]
    );
}

#[tokio::test]
async fn replicas_fetch_a_manifest_once_and_each_shows_its_access() {
    let (node, registry) = serving(&Parts::holding("a"));
    require_tokens(&registry, true, usize::MAX);
    let secret = credential(&registry.host, "secret", "s");
    let replicas = futures::future::try_join_all((0..10).map(|_| node.pull_as(APP, &secret)));
    let (images, stranger) = tokio::join!(replicas, node.pull(APP));
    assert!(images.unwrap().iter().all(|image| content(image) == b"a") && stranger.is_err());
    let mut requests = registry.take_requests();
    requests.retain(|it| it.target.contains("/manifests/") && it.header("authorization").contains("good"));
    assert_eq!(methods(&requests), [vec!["GET"], vec!["HEAD"; 9]].concat());
    assert!(node.store.get_as(&APP.parse().unwrap(), &[]).is_none());
}

#[tokio::test]
async fn loopback_needs_no_listing_and_an_invalid_mirror_is_skipped() {
    let (node, registry) = serving(&Parts::holding("a"));
    node.use_mirrors(&["https://<your mirror>", &registry.url]);
    node.pull(APP).await.unwrap();
    node.use_mirrors(&["https://<your mirror>"]);
    assert!(
        matches!(node.pull(APP).await, Err(PullError::Config(message)) if message.contains("an endpoint of"))
    );
    node.configure("");
    node.pull(&format!("{}/app:1", registry.host)).await.unwrap();
}

#[tokio::test]
async fn a_foreign_layer_is_verified_and_its_server_gets_no_login() {
    let (node, registry, vendor, parts) =
        (Node::new(), Registry::start(), Registry::start(), Parts::holding("a"));
    let mut manifest = parts.manifest();
    manifest["layers"][0]["urls"] = json!([format!("{}/v2/{}", vendor.url, Digest::of(&parts.blobs[0]))]);
    node.use_mirrors(&[&registry.url]);
    registry.put("app", manifest.to_string().into_bytes(), vec![parts.config_blob()]);
    require_tokens(&registry, true, usize::MAX);
    vendor.push("app", &parts);
    let secret = credential(&registry.host, "secret", "s");

    let challenge = Reply::status(401).header("WWW-Authenticate", "Basic realm=x");
    for (reply, expected) in
        [(challenge, "from 127.0.0.1: 401"), (Reply::ok(vec![0; parts.blobs[0].len()]), "wrong digest")]
    {
        vendor.behave(move |_, _| reply.clone());
        let error = node.pull_as(APP, &secret).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    vendor.behave(|_, reply| reply);
    assert_eq!(content(&node.pull_as(APP, &secret).await.unwrap()), b"a");
    assert!(vendor.take_requests().iter().all(|request| request.header("authorization").is_empty()));
}
