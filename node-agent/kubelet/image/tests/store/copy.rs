//! One store describes an image, and another copies it without a registry.

use std::sync::Arc;
use std::time::Duration;

use litek8s_image::{Credential, Description, Digest, Image, Limits, Lookup, PullError, Store};
use serde_json::json;

use crate::archives::*;
use crate::node::{Node, content, credential};
use crate::pipeline::Neighbour;
use crate::registry::{Registry, Reply};

const APP: &str = "r.test/app:1";

fn other_store(node: &Node) -> Store {
    Store::open(&node.path("other"), Limits::default()).unwrap()
}

fn look_up(store: &Store, name: &str, credentials: &[Credential]) -> Lookup {
    let reference = name.parse().unwrap();
    store.describe(&reference, &Description::fingerprints(&reference, credentials)).unwrap()
}

fn describe(store: &Store, name: &str, credentials: &[Credential]) -> Description {
    let Lookup::Found(description) = look_up(store, name, credentials) else { panic!("{name} is not found") };
    *description
}

async fn copy(
    node: &Node,
    name: &str,
    credentials: &[Credential],
    described: &Description,
) -> Result<Image, PullError> {
    let neighbour = Arc::new(Neighbour(node.store.clone()));
    other_store(node).copy(&name.parse().unwrap(), credentials, described, neighbour, &|_| {}).await
}

#[tokio::test]
async fn an_imported_image_stays_imported_and_keeps_its_age() {
    let node = Node::new();
    node.import(&Parts::holding("a").docker_archive(&["app:1"])).unwrap();
    let mut description = describe(&node.store, "app:1", &[]);
    description.age = Duration::from_secs(3600);
    assert_eq!(content(&copy(&node, "app:1", &[], &description).await.unwrap()), b"a");

    let passed_on = describe(&other_store(&node), "app:1", &[]);
    assert!(
        passed_on.is_imported && passed_on.age >= description.age && passed_on.has_contents_of(&description)
    );
    assert!(matches!(look_up(&node.store, "app:2", &[]), Lookup::Absent));
}

#[tokio::test]
async fn a_private_image_is_described_only_for_its_credential_and_stays_private() {
    let (node, registry) = (Node::new(), Registry::start());
    node.use_mirrors(&[&registry.url]);
    registry.push("app", &Parts::holding("a"));
    registry.behave(|request, reply| match request.header("authorization") {
        "" => Reply::status(401).header("WWW-Authenticate", "Basic"),
        _ => reply,
    });
    let (owner, stranger) =
        (credential(&registry.host, "secret", "1"), credential(&registry.host, "other", "2"));
    let pulled = node.pull_as(APP, &owner).await.unwrap();
    for name in [APP, pulled.image_id()] {
        assert!(matches!(look_up(&node.store, name, &[]), Lookup::Private));
        assert!(matches!(look_up(&node.store, name, &stranger), Lookup::Private));
    }

    let description = describe(&node.store, APP, &owner);
    assert!(copy(&node, APP, &stranger, &description).await.is_err());
    assert_eq!(copy(&node, APP, &owner, &description).await.unwrap().repo_digest, pulled.repo_digest);
    for name in [APP, pulled.image_id()] {
        let is_admitted =
            |credentials| other_store(&node).get_as(&name.parse().unwrap(), credentials).is_some();
        assert_eq!([&owner[..], &stranger, &[]].map(is_admitted), [true, false, false]);
    }
    assert!(!describe(&other_store(&node), APP, &owner).is_imported);
}

#[tokio::test]
async fn no_description_makes_a_digest_name_another_image() {
    let (node, [right, wrong]) = (Node::new(), ["right", "wrong"].map(Parts::holding));
    node.import(&right.oci_archive("app:right")).unwrap();
    node.import(&wrong.oci_archive("app:wrong")).unwrap();
    let digest = Digest::of(&right.manifest_blob());
    let pinned = format!("app@{digest}");
    let (honest, other) =
        (json!(describe(&node.store, &pinned, &[])), json!(describe(&node.store, "app:wrong", &[])));
    for (manifests, cause) in [
        (json!(null), "no manifest with the image's digest"),
        (other["manifests"].clone(), "no manifest with the image's digest"),
        (json!({"digest": digest, "documents": other["manifests"]["documents"]}), "manifest: wrong digest"),
        (json!({"digest": digest, "documents": []}), "do not end with its manifest"),
        (honest["manifests"].clone(), "image configuration: wrong digest"),
    ] {
        let mut lie = other.clone();
        lie["manifests"] = manifests;
        let error = copy(&node, &pinned, &[], &serde_json::from_value(lie).unwrap()).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    let mut other_layers = honest.clone();
    other_layers["blobs"] = other["blobs"].clone();
    assert!(copy(&node, &pinned, &[], &serde_json::from_value(other_layers).unwrap()).await.is_err());

    let copied = copy(&node, &pinned, &[], &serde_json::from_value(honest).unwrap()).await.unwrap();
    assert_eq!(content(&copied), b"right");
}

#[test]
fn a_blob_belongs_only_to_the_repositories_of_its_images() {
    let (node, parts) = (Node::new(), Parts::holding("a"));
    node.import(&parts.docker_archive(&[APP])).unwrap();
    let has_blob = |name: &str| {
        node.store.repository_blobs(&name.parse().unwrap()).unwrap().contains(&Digest::of(&parts.blobs[0]))
    };
    assert_eq!(["r.test/app:2", "r.test/other:1", "other.test/app:1"].map(has_blob), [true, false, false]);
}
