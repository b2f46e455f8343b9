//! The routes below `/api/`. They are private to the page, and change with it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kube::Client;
use litek8s_daemon::servers::SERVERS_PATH;
use litek8s_doctor::inspect::{Access, Members, request};
use serde_json::Value;
use tokio::sync::watch::Receiver;

use crate::connect::Target;
use crate::disks::{Disks, Source};
use crate::findings::Findings;
use crate::hidden::Hidden;
use crate::log::Log;
use crate::log_search::LogSearch;
use crate::memo::{Computation, Memo};
use crate::pulse::Pulse;
use crate::reply::{Cause, Failure, json};
use crate::view::{self, policy};
use crate::watch::Shared;
use crate::{manifest, usage};

/// How long answers are kept that list several kinds, or that all nodes contribute to.
const MAX_AGE: Duration = Duration::from_secs(10);
/// How long answers are kept that take one small request.
const SHORT_MAX_AGE: Duration = Duration::from_secs(2);
/// Listing them opens the backup repository, whose requests may cost money.
const RESTORE_POINTS_MAX_AGE: Duration = Duration::from_secs(60);
const PROMETHEUS: &str = "/prometheus/api/v1";

pub(crate) struct Api {
    client: Client,
    target: Target,
    objects: Shared,
    pulse: Receiver<Pulse>,
    hidden: Hidden,
    disks: Disks,
    findings: Memo<Arc<Findings>>,
    network: Memo<Bytes>,
    servers: Memo<Bytes>,
    placements: Memo<Bytes>,
    node_usage: Memo<Bytes>,
    pod_usage: Memo<Bytes>,
    restore_points: Memo<Arc<Value>>,
}

impl Api {
    pub(crate) fn new(client: Client, target: Target, objects: Shared, pulse: Receiver<Pulse>) -> Self {
        Self {
            client,
            target,
            objects,
            pulse,
            hidden: Hidden::default(),
            disks: Disks::default(),
            findings: Memo::new(MAX_AGE),
            network: Memo::new(SHORT_MAX_AGE),
            servers: Memo::new(SHORT_MAX_AGE),
            placements: Memo::new(MAX_AGE),
            node_usage: Memo::new(MAX_AGE),
            pod_usage: Memo::new(MAX_AGE),
            restore_points: Memo::new(RESTORE_POINTS_MAX_AGE),
        }
    }

    /// The JSON for a route.
    pub(crate) async fn answer(&self, route: &str, query: &str) -> Result<Bytes, Failure> {
        let (query, client, pulse) = (Query::parse(query), self.client.clone(), self.pulse.borrow().clone());
        let object = ["kind", "namespace", "name"].map(|name| query.get(name));
        match route {
            "cluster" => json(&view::cluster(&self.objects.read(), &self.target, pulse, &self.hidden)),
            "workloads" => json(&view::workloads::workloads(&self.objects.read(), pulse.answered)),
            "inventory" => json(&view::inventory::inventory(&self.objects.read())),
            "details" => json(&view::details::details(&self.objects.read(), object, &self.hidden)),
            "manifest" => {
                json(&manifest::yaml(request::json(&client, &manifest::path(object)?).await?, &self.hidden)?)
            }
            "value" => {
                let gone = || Failure::new(Cause::NotFound, "this value is out of date; reload the page");
                json(&self.hidden.reveal(query.get("id")).ok_or_else(gone)?)
            }
            "logs" => {
                let names = ["namespace", "pod", "container"].map(|name| query.get(name));
                json(&Log::new(names, query.get("previous") == "true")?.tail(&client).await?)
            }
            "log_search" => {
                let search = LogSearch::new(&self.objects.read(), object, query.get("text"))?;
                json(&search.run(&client).await)
            }
            "policy" => self.policy(&query).await,
            "placements" => self.placements().await,
            "findings" => json(&self.findings().await?.report(&self.hidden)),
            "findings_about" => json(&self.findings().await?.about(query.get("object"), &self.hidden)),
            "chain" => json(&self.findings().await?.chain(
                query.get("namespace"),
                query.get("target"),
                &self.hidden,
            )?),
            "restore_points" => self.restore_points(query.get("claim")).await,
            "network" => self.network().await,
            "node_usage" => self.node_usage.get(0, |_| Box::pin(usage::of_nodes(client))).await,
            "pod_usage" => {
                self.pod_usage
                    .get(0, |_| Box::pin(usage::of_pods(client, self.target.namespace.clone())))
                    .await
            }
            "disks" => json(&self.disks.ask(&client, &self.objects.read(), Source::Summary)),
            "local_volumes" => json(&self.disks.ask(&client, &self.objects.read(), Source::LocalVolumes)),
            "servers" => self.servers.get(0, |_| self.get(format!("{SERVERS_PATH}/:members"))).await,
            "query" => self.get(format!("{PROMETHEUS}/query?{}", query.encode(&["query"]))).await,
            "query_range" => {
                let parameters = query.encode(&["query", "start", "end", "step"]);
                self.get(format!("{PROMETHEUS}/query_range?{parameters}")).await
            }
            "metric_names" => self.get(format!("{PROMETHEUS}/label/__name__/values")).await,
            _ => Err(Failure::new(Cause::NotFound, "no such route")),
        }
    }

    fn get(&self, path: String) -> Computation<Bytes> {
        let client = self.client.clone();
        Box::pin(async move { Ok(request::text(&client, &path).await?.into()) })
    }

    async fn policy(&self, query: &Query) -> Result<Bytes, Failure> {
        let question =
            policy::Question::parse(query.get("namespace"), query.get("port"), query.get("outside"))?;
        let input = policy::Input::gather(&self.objects.read(), &question);
        tokio::task::spawn_blocking(move || json(&input.judge())).await.map_err(Failure::unavailable)?
    }

    /// The output of `litek8s vip explain -o json`, for VipAddresses in which an older controller recorded no reason.
    async fn placements(&self) -> Result<Bytes, Failure> {
        let version =
            version_of(self.objects.read().addresses.sorted().map(|it| &it.metadata.resource_version));
        let explanation = litek8s_doctor::inspect::vip_explanation(self.client.clone());
        let explain = async move { json(&explanation.await.map_err(Failure::unavailable)?) };
        self.placements.get(version, |_| Box::pin(explain)).await
    }

    /// Those of the claim `NAMESPACE/NAME`, and why there may be more.
    async fn restore_points(&self, claim: &str) -> Result<Bytes, Failure> {
        let listing = litek8s_cli::restore::list_points(self.client.clone());
        let list = async move { Ok(Arc::new(listing.await.map_err(request::Failure::from)?)) };
        let version = {
            // A restore replaces a PersistentVolume.
            let objects = self.objects.read();
            let volumes = objects.volumes.sorted().map(|one| one.metadata.uid.clone());
            let backups = objects.claims.sorted().map(|one| Some(objects.last_backup(one)?.to_string()));
            version_of(volumes.chain(backups))
        };
        let all = self.restore_points.get(version, |_| Box::pin(list)).await?;
        let own = all["points"].as_array().into_iter().flatten().filter(|point| point["claim"] == claim);
        json(&serde_json::json!({"points": Vec::from_iter(own), "gaps": all["gaps"]}))
    }

    async fn network(&self) -> Result<Bytes, Failure> {
        let (client, objects) = (self.client.clone(), self.objects.clone());
        let describe = async move {
            let members = Members::read(&client).await;
            let mut objects = objects.read();
            objects.members = Some(members);
            json(&view::network(&objects))
        };
        if view::is_network_loading(&self.objects.read()) {
            return Err(Failure::pending());
        }
        self.network.get(0, |_| Box::pin(describe)).await
    }

    /// When a node or the server fails or returns, the cluster is diagnosed at once, and with new probes.
    async fn findings(&self) -> Result<Arc<Findings>, Failure> {
        let (namespace, nodes) = {
            let objects = self.objects.read();
            let access = objects.pods.access();
            // It would list the large kinds that are still loading a second time.
            let others = [
                objects.nodes.access(),
                objects.deployments.access(),
                objects.replica_sets.access(),
                objects.services.access(),
                objects.slices.access(),
            ];
            if access == Access::Loading || others.contains(&Access::Loading) {
                return Err(Failure::pending());
            }
            let is_confined = matches!(access, Access::Namespace(_) | Access::Forbidden(_));
            let nodes = version_of(objects.states.iter().map(|node| (&node.name, node.state as u8)));
            (is_confined.then(|| self.target.namespace.clone()), nodes)
        };
        let version = version_of([(nodes, &namespace, self.pulse.borrow().failure.is_some())]);
        self.findings
            .get(version, |earlier| {
                Findings::read(self.client.clone(), self.objects.clone(), namespace, earlier)
            })
            .await
    }
}

/// A number that changes with any of the inputs.
fn version_of(inputs: impl IntoIterator<Item: Hash>) -> u64 {
    let mut hasher = DefaultHasher::new();
    inputs.into_iter().for_each(|input| input.hash(&mut hasher));
    hasher.finish()
}

/// The parameters of a request. A missing one is empty.
struct Query(BTreeMap<String, String>);

impl Query {
    fn parse(text: &str) -> Self {
        Self(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// These parameters and no others, for the cluster.
    fn encode(&self, names: &[&str]) -> String {
        let pairs = names.iter().map(|name| (*name, self.get(name)));
        form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_browser_chooses_no_parameter_of_the_cluster() {
        assert_eq!(Query::parse("query=a%26b%3D1%23&watch=1").encode(&["query"]), "query=a%26b%3D1%23");
    }
}
