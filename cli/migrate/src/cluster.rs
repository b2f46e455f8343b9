//! Lists the objects of a running cluster. It sends only GET requests, and none for Secrets.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{
    APIResource, APIResourceList, ListMeta, OwnerReference,
};
use kube::Client;
use kube::api::ListParams;
use kube::core::Request;
use litek8s_client::transport;
use litek8s_command::ClientArgs;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::item::Item;
use crate::report::{Finding, Report, Verdict, excerpt};

pub(crate) const K3S_KUBECONFIG: &str = "/etc/rancher/k3s/k3s.yaml";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const PAGE_SIZE: u32 = 250;
/// Secrets, and the resources of Kubernetes that only record the state of one cluster.
const SKIPPED: &str = "secrets events leases csinodes endpoints endpointslices ipaddresses servicecidrs volumeattachments \
                       csistoragecapacities certificatesigningrequests controllerrevisions resourceslices";

#[derive(Deserialize)]
struct Page<T> {
    #[serde(default)]
    metadata: ListMeta,
    items: Option<Vec<T>>,
}

/// Only the owners of an object, which are much cheaper to decode than all of it.
#[derive(Deserialize)]
struct Owned {
    metadata: Owners,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Owners {
    owner_references: Option<Vec<OwnerReference>>,
}

/// The path of `v1` or of `GROUP/VERSION`.
pub(crate) fn api_path(api_version: &str) -> String {
    format!("/{}/{api_version}", if api_version.contains('/') { "apis" } else { "api" })
}

/// The resources of an API version, without subresources.
pub(crate) async fn resources(client: &Client, api_version: &str) -> kube::Result<Vec<APIResource>> {
    let request =
        http::Request::get(api_path(api_version)).body(Vec::new()).map_err(kube::Error::HttpError)?;
    let list: APIResourceList = client.request(request).await?;
    Ok(list.resources.into_iter().filter(|resource| !resource.name.contains('/')).collect())
}

/// Each object in the first version that serves it. What cannot be listed is reported as not checked.
pub(crate) async fn objects(args: &ClientArgs, report: &mut Report) -> anyhow::Result<Vec<Item>> {
    let mut config = args.config().await?;
    // An aggregated API that is down would be retried for minutes.
    (config.default_retry, config.read_timeout) = (false, Some(REQUEST_TIMEOUT));
    let source = format!("the cluster at {}", config.cluster_url);
    let client = transport::command_client(config)?;
    let groups = client.list_api_groups().await.with_context(|| format!("failed to read {source}"))?.groups;
    report.sources.push(source);
    let mut versions = vec![(String::new(), "v1".to_owned())];
    for group in groups {
        versions
            .extend(group.versions.into_iter().map(|version| (group.name.clone(), version.group_version)));
    }
    let (mut objects, mut listed) = (Vec::new(), BTreeSet::new());
    for (group, version) in versions {
        let served = resources(&client, &version).await.unwrap_or_else(|error| {
            report.add(unlisted(&version, &error.into()));
            Vec::new()
        });
        for resource in served {
            if is_wanted(&group, &resource)
                && listed.insert((group.clone(), resource.name.clone()))
                && let Err(error) = list(&client, &version, &resource, &mut objects).await
            {
                report.add(unlisted(&format!("{} of {version}", resource.name), &error));
            }
        }
    }
    Ok(objects)
}

fn is_wanted(group: &str, resource: &APIResource) -> bool {
    let is_built_in = !group.contains('.') || group.ends_with(".k8s.io");
    ["list", "create"].iter().all(|verb| resource.verbs.iter().any(|known| known == verb))
        && !(is_built_in && SKIPPED.split(' ').any(|name| name == resource.name))
}

fn unlisted(subject: &str, error: &anyhow::Error) -> Finding {
    Finding::new(Verdict::Unchecked, subject, excerpt(&format!("{error:#}")))
}

async fn list(
    client: &Client,
    version: &str,
    resource: &APIResource,
    objects: &mut Vec<Item>,
) -> anyhow::Result<()> {
    let request = Request::new(format!("{}/{}", api_path(version), resource.name));
    let mut params = ListParams::default().limit(PAGE_SIZE);
    loop {
        let text = client.request_text(request.list(&params)?).await?;
        let page: Page<Owned> = serde_json::from_str(&text)?;
        let owners = page.items.unwrap_or_default();
        if !owners.iter().all(is_derived) {
            let whole: Page<Map<String, Value>> = serde_json::from_str(&text)?;
            for (mut item, _) in
                whole.items.into_iter().flatten().zip(&owners).filter(|(_, it)| !is_derived(it))
            {
                item.insert("apiVersion".to_owned(), version.into());
                item.insert("kind".to_owned(), resource.kind.as_str().into());
                objects.push(Item::new(&litek8s_manifests::object(Value::Object(item))?));
            }
        }
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(());
        }
    }
}

/// Whether it was made from the template of a workload, which is checked in its place.
fn is_derived(item: &Owned) -> bool {
    let mut owners = item.metadata.owner_references.iter().flatten();
    owners.any(|owner| {
        owner.controller == Some(true) && matches!(owner.api_version.as_str(), "apps/v1" | "batch/v1")
    })
}
