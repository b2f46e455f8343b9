//! The routes below `/api/`. They are private to the page, and change with it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use kube::Client;
use litek8s_daemon::servers::SERVERS_PATH;
use litek8s_doctor::inspect::{NodeState, Scope, Snapshot, request};
use litek8s_doctor::{Diagnosis, Mode, Report};
use serde_json::Value;

use crate::connect::Target;
use crate::hidden::Hidden;
use crate::log_search::LogSearch;
use crate::manifest;
use crate::memo::Memo;
use crate::reply::{Cause, Failure, json};
use crate::view::{self, policy};
use crate::watch::Shared;

/// How long answers are kept that list several kinds.
const MAX_AGE: Duration = Duration::from_secs(10);
/// How long the answers of the nodes' probes are kept. Each round connects to a pod of every Service.
const PROBES_MAX_AGE: Duration = Duration::from_secs(30);
/// Listing them opens the backup repository, whose requests may cost money.
const RESTORE_POINTS_MAX_AGE: Duration = Duration::from_secs(60);
const LOG_LINES: &str = "500";
const LOG_BYTES: &str = "1048576";
const PROMETHEUS: &str = "/prometheus/api/v1";

pub(crate) struct Api {
    client: Client,
    target: Target,
    objects: Shared,
    hidden: Hidden,
    diagnosis: Memo<Arc<Diagnosis>>,
    latest_diagnosis: Mutex<Option<Arc<Diagnosis>>>,
    network: Memo,
    placements: Memo,
    restore_points: Memo<Arc<Value>>,
}

impl Api {
    pub(crate) fn new(client: Client, target: Target, objects: Shared) -> Self {
        Self {
            client,
            target,
            objects,
            hidden: Hidden::default(),
            diagnosis: Memo::new(MAX_AGE),
            latest_diagnosis: Mutex::default(),
            network: Memo::new(MAX_AGE),
            placements: Memo::new(MAX_AGE),
            restore_points: Memo::new(RESTORE_POINTS_MAX_AGE),
        }
    }

    /// The JSON for a route.
    pub(crate) async fn answer(&self, route: &str, query: &str) -> Result<Bytes, Failure> {
        let query = Query::parse(query);
        match route {
            "cluster" => json(&view::cluster(&self.objects.read(), &self.target, &self.hidden)),
            "workloads" => json(&view::workloads::workloads(&self.objects.read())),
            "details" => {
                let object = [query.get("kind"), query.get("namespace"), query.get("name")];
                json(&view::details::details(&self.objects.read(), object, &self.hidden))
            }
            "manifest" => {
                let path = manifest::path(query.get("kind"), query.get("namespace"), query.get("name"))?;
                json(&manifest::yaml(request::json(&self.client, &path).await?, &self.hidden)?)
            }
            "value" => {
                let gone = || Failure::new(Cause::NotFound, "this value is out of date; reload the page");
                json(&self.hidden.reveal(query.get("id")).ok_or_else(gone)?)
            }
            "log_search" => {
                let workload = [query.get("kind"), query.get("namespace"), query.get("name")];
                let search = LogSearch::new(&self.objects.read(), workload, query.get("text"))?;
                json(&search.run(&self.client).await)
            }
            "policy" => self.policy(&query).await,
            "placements" => self.placements().await,
            "findings" => self.report(&self.diagnosis().await?.report()),
            "chain" => {
                let report = self.diagnosis().await?.follow(query.get("namespace"), query.get("target"));
                self.report(&report.map_err(|error| Failure::new(Cause::NotFound, error))?)
            }
            "inventory" => {
                let diagnosis = self.diagnosis().await?;
                let silent =
                    || Failure::new(Cause::Unavailable, "the API server does not answer; see the Doctor tab");
                json(&view::inventory::inventory(
                    diagnosis.cluster().ok_or_else(silent)?,
                    diagnosis.findings(),
                ))
            }
            "restore_points" => self.restore_points(query.get("claim")).await,
            "network" => self.network().await,
            "logs" => json(&request::text(&self.client, &log_path(&query)?).await?),
            "servers" => self.get(&format!("{SERVERS_PATH}/:members")).await,
            "query" => self.get(&format!("{PROMETHEUS}/query?{}", query.encode(&["query"]))).await,
            "query_range" => {
                let parameters = query.encode(&["query", "start", "end", "step"]);
                self.get(&format!("{PROMETHEUS}/query_range?{parameters}")).await
            }
            "metric_names" => self.get(&format!("{PROMETHEUS}/label/__name__/values")).await,
            _ => Err(Failure::new(Cause::NotFound, "no such route")),
        }
    }

    fn report(&self, report: &Report) -> Result<Bytes, Failure> {
        let mut report = serde_json::to_value(report).map_err(Failure::unavailable)?;
        self.hidden.in_report(&mut report);
        json(&report)
    }

    async fn get(&self, path: &str) -> Result<Bytes, Failure> {
        Ok(request::text(&self.client, path).await?.into())
    }

    async fn policy(&self, query: &Query) -> Result<Bytes, Failure> {
        let question =
            policy::Question::parse(query.get("namespace"), query.get("port"), query.get("outside"))?;
        let input = policy::Input::gather(&self.objects.read(), &question);
        tokio::task::spawn_blocking(move || json(&input.judge())).await.map_err(Failure::unavailable)?
    }

    /// Changes with every VipAddress.
    fn vips_version(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for address in self.objects.read().addresses.sorted() {
            address.metadata.resource_version.hash(&mut hasher);
        }
        hasher.finish()
    }

    /// The output of `litek8s vip explain -o json`, for VipAddresses in which an older controller recorded no reason.
    async fn placements(&self) -> Result<Bytes, Failure> {
        let (version, client) = (self.vips_version(), self.client.clone());
        let explain = async move {
            json(&litek8s_doctor::inspect::vip_explanation(client).await.map_err(Failure::unavailable)?)
        };
        self.placements.get(version, Box::pin(explain)).await
    }

    /// Those of the claim `NAMESPACE/NAME`, and why there may be more.
    async fn restore_points(&self, claim: &str) -> Result<Bytes, Failure> {
        let listing = litek8s_cli::restore::list_points(self.client.clone());
        let list = async move { listing.await.map(Arc::new).map_err(Failure::unavailable) };
        let all = self.restore_points.get(0, Box::pin(list)).await?;
        let own = all["points"].as_array().into_iter().flatten().filter(|point| point["claim"] == claim);
        json(&serde_json::json!({"points": Vec::from_iter(own), "gaps": all["gaps"]}))
    }

    async fn network(&self) -> Result<Bytes, Failure> {
        let (version, client) = (self.vips_version(), self.client.clone());
        let describe =
            async move { json(&view::network(&Snapshot::read(&client, Scope::Workloads, None).await)) };
        self.network.get(version, Box::pin(describe)).await
    }

    async fn diagnosis(&self) -> Result<Arc<Diagnosis>, Failure> {
        let client = self.client.clone();
        let latest = || self.latest_diagnosis.lock().unwrap_or_else(PoisonError::into_inner);
        let diagnose = async move {
            let earlier = latest().clone();
            let diagnosis = Arc::new(match earlier {
                Some(earlier) => earlier.again(client, Mode::Probe, PROBES_MAX_AGE).await,
                None => Diagnosis::read(client, Mode::Probe).await,
            });
            *latest() = Some(diagnosis.clone());
            Ok(diagnosis)
        };
        // A node that fails or returns is diagnosed at once.
        let failed = self.objects.read().states.iter().filter(|node| node.state != NodeState::Ready).count();
        self.diagnosis.get(failed as u64, Box::pin(diagnose)).await
    }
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

fn log_path(query: &Query) -> Result<String, Failure> {
    let names = ["namespace", "pod", "container"].map(|parameter| query.get(parameter));
    if let Some(bad) = names.iter().find(|name| !litek8s_command::is_name(name)) {
        return Err(Failure::new(
            Cause::Invalid,
            format!("{bad:?} is not the name of a namespace, pod or container"),
        ));
    }
    let [namespace, pod, container] = names;
    let previous = query.get("previous") == "true";
    Ok(format!(
        "/api/v1/namespaces/{namespace}/pods/{pod}/log?container={container}&previous={previous}\
         &tailLines={LOG_LINES}&limitBytes={LOG_BYTES}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_browser_chooses_no_path_and_no_parameter_of_the_cluster() {
        let path = |query: &str| log_path(&Query::parse(query));
        assert_eq!(
            path("namespace=a&pod=b&container=c&previous=true%26follow=true&follow=true").unwrap(),
            "/api/v1/namespaces/a/pods/b/log?container=c&previous=false&tailLines=500&limitBytes=1048576"
        );
        for query in
            ["namespace=a&pod=..%2Fsecrets%2Fb%3F&container=c", "namespace=..&pod=b&container=c", "pod=b"]
        {
            assert_eq!(path(query).unwrap_err().cause, Cause::Invalid, "{query}");
        }
        assert_eq!(Query::parse("query=a%26b%3D1%23&watch=1").encode(&["query"]), "query=a%26b%3D1%23");
    }
}
