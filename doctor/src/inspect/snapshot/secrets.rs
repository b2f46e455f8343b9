//! Whether the Secrets that Ingresses name exist. Their keys never leave the server.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Client;

use super::Listed;
use crate::inspect::objects::tls_secrets;
use crate::inspect::request::{self, Failure};

/// How many are asked for at a time.
const CONCURRENCY: usize = 32;

/// By `namespace/name`.
pub(super) type Existence = BTreeMap<String, Result<bool, Failure>>;

pub(super) async fn read(client: &Client, ingresses: &Listed<Ingress>) -> Existence {
    let keys: BTreeSet<String> = ingresses.iter().flat_map(tls_secrets).collect();
    let mut requests = Vec::new();
    for key in keys.clone() {
        requests.push(exists(client, key));
    }
    let answers =
        async { Ok(futures::stream::iter(requests).buffered(CONCURRENCY).collect::<Vec<_>>().await) };
    let answers = request::limited(answers).await.unwrap_or_else(|late| vec![Err(late); keys.len()]);
    keys.into_iter().zip(answers).collect()
}

async fn exists(client: &Client, key: String) -> Result<bool, Failure> {
    let (namespace, name) = key.split_once('/').unwrap_or_default();
    // The secretName of an old Ingress may be any text, which must not become part of a path.
    if !litek8s_command::is_name(name) {
        return Ok(false);
    }
    request::exists(client, &format!("/api/v1/namespaces/{namespace}/secrets/{name}")).await
}
