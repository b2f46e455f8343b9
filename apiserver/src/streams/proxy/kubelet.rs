//! Streams to a node that runs an upstream kubelet. It opens no connection to a server, so the server dials the port
//! in the Node's status, as kube-apiserver does. Upgraded connections are passed through unread.
//!
//! As with kube-apiserver's defaults, the kubelet's certificate is not verified: most kubelets sign their own.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::{HeaderValue, Request, StatusCode, header};
use litek8s_daemon::pki::{Leaf, Usage};
use litek8s_daemon::tls::ServingCertificate;
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource, ObjectKey};
use serde::Deserialize;

use super::super::nodes::refusal;
use super::head::{self, Outgoing};
use super::{dial, passed};
use crate::api::Api;
use crate::request::{RequestBody, RequestContext};
use crate::response::{self, Failure, Response};

/// The user as which servers authenticate to kubelets. It has the role `system:kubelet-api-admin` and no other.
pub(crate) const KUBELET_CLIENT: &str = "system:litek8s:kubelet-client";
/// The lifetime of that user's certificate, which is issued for each connection.
const CERTIFICATE_LIFE: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a kubelet may take to begin the answer to a `GET`.
const GET_TIMEOUT: Duration = Duration::from_secs(30);

/// The API of a node's kubelet.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::streams) struct Kubelet {
    pub(super) address: SocketAddr,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeStatus {
    addresses: Vec<NodeAddress>,
    daemon_endpoints: DaemonEndpoints,
    node_info: NodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeAddress {
    r#type: String,
    address: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DaemonEndpoints {
    kubelet_endpoint: DaemonEndpoint,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DaemonEndpoint {
    port: u16,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeInfo {
    kubelet_version: String,
}

impl Kubelet {
    /// The kubelet of a node; `None` if the node is served by a litek8s agent, or names no address and port.
    pub(in crate::streams) fn of(api: &Api, node: &str) -> Option<Self> {
        let key = ObjectKey::new(GroupResource::new("", "nodes"), "", node);
        Self::of_node(&api.replica.view().get(&key)?.json)
    }

    fn of_node(json: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Node {
            status: NodeStatus,
        }
        let status = serde_json::from_slice::<Node>(json).ok()?.status;
        let port = status.daemon_endpoints.kubelet_endpoint.port;
        if port == 0 || status.node_info.kubelet_version.contains("litek8s") {
            return None;
        }
        let ip = ["InternalIP", "ExternalIP"].into_iter().find_map(|wanted| {
            let addresses = status.addresses.iter().filter(|address| address.r#type == wanted);
            addresses.filter_map(|address| address.address.parse().ok()).find(is_host)
        })?;
        Some(Self { address: SocketAddr::new(ip, port) })
    }

    /// Gets `target`, a path and query of the kubelet's API, such as that of a log.
    pub(in crate::streams) async fn get(&self, api: &Api, target: &str) -> Result<Response, Failure> {
        let request = Request::get(target).header(header::HOST, self.address.to_string());
        let request = request.body(response::empty()).map_err(Status::internal)?;
        let answer =
            tokio::time::timeout(GET_TIMEOUT, dial::send(api, self.connect(api).await?, request)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {} s", GET_TIMEOUT.as_secs())));
        let answer = answer.map_err(|why| self.unreachable(&why))?;
        match answer.status() {
            StatusCode::OK => Ok(Response::new(dial::body(answer.into_body()))),
            // A client would take these for a refusal of its own credentials.
            code @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(self.unreachable(&format!(
                "it answered {code} to {KUBELET_CLIENT}; its authentication.x509.clientCAFile must be the cluster's CA"
            ))),
            _ => Err(refusal(answer).await),
        }
    }

    /// Passes an exec, attach or port-forward request on to `target`, a path and query of the kubelet's API.
    pub(in crate::streams) async fn upgrade(
        &self,
        api: &Arc<Api>,
        ctx: &RequestContext,
        request: Request<RequestBody>,
        target: &str,
    ) -> Result<Response, Failure> {
        let mut outgoing = head::outgoing(request, "/").map_err(Status::internal)?;
        if outgoing.ours.is_none() {
            return Err(Status::bad_request("Upgrade request required"));
        }
        *outgoing.request.uri_mut() = target.parse().map_err(Status::internal)?;
        self.forward(api, ctx, outgoing, "").await
    }

    /// Sends a request and returns the kubelet's answer. `before` is the path of the proxy, for redirects.
    pub(super) async fn forward(
        &self,
        api: &Arc<Api>,
        ctx: &RequestContext,
        mut outgoing: Outgoing,
        before: &str,
    ) -> Result<Response, Failure> {
        let host = self.address.to_string();
        let value = HeaderValue::try_from(host.as_str()).map_err(Status::internal)?;
        outgoing.request.headers_mut().insert(header::HOST, value);
        passed(api, ctx, outgoing, self.connect(api).await?, before, &host).await
    }

    async fn connect(&self, api: &Api) -> Result<dial::Stream, Failure> {
        let authority = api.pki.signer(SystemTime::now())?;
        let leaf = Leaf {
            common_name: KUBELET_CLIENT.to_owned(),
            organizations: Vec::new(),
            hostnames: Vec::new(),
            addresses: Vec::new(),
            usage: Usage::Client,
            life: CERTIFICATE_LIFE,
        };
        let identity = authority.issue(&leaf, SystemTime::now()).map_err(Status::internal)?;
        let certificate = Arc::new(ServingCertificate::new(&identity).map_err(Status::internal)?);
        let plain = dial::direct(self.address).await.map_err(|why| self.unreachable(&why))?;
        dial::encrypted(plain, self.address, Some(certificate)).await.map_err(|why| self.unreachable(&why))
    }

    fn unreachable(&self, why: &str) -> Failure {
        Status::service_unavailable(format!("failed to reach the kubelet at {}: {why}", self.address))
    }
}

/// Whether a kubelet can have this address. A node writes its own addresses, and link-local ones would lead the server
/// to the services of its cloud.
fn is_host(address: &IpAddr) -> bool {
    address.is_loopback() || super::target::allowed(Some(*address)).is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_kubelet_is_found_at_a_routed_address_of_a_node_without_an_agent() {
        let found = |version: &str, port: u16, internal: &str| {
            let node = json!({"status": {
                "addresses": [{"type": "ExternalIP", "address": "198.51.100.1"}, {"type": "InternalIP", "address": internal}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": port}}, "nodeInfo": {"kubeletVersion": version},
            }});
            Kubelet::of_node(node.to_string().as_bytes()).map(|kubelet| kubelet.address.to_string())
        };
        assert_eq!(found("v1.34.3", 10250, "192.0.2.1").unwrap(), "192.0.2.1:10250");
        assert_eq!(found("v1.34.3", 10250, "169.254.0.1").unwrap(), "198.51.100.1:10250");
        assert_eq!(found("v1.34.3", 0, "192.0.2.1"), None);
        assert_eq!(found("v0.1.0-litek8s", 10250, "192.0.2.1"), None);
    }
}
