//! What an agent needs of a server for the kubelet's port: a serving certificate, whether a client's certificate
//! has been withdrawn, and whether another node needs an image.
//!
//! A node declares its own addresses, and one CA signs for nodes and servers. So a node's certificate has no DNS name,
//! and no address at which clients expect the API.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use ipnet::IpNet;
use litek8s_daemon::pki::{self, Leaf, Usage};
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::{GroupResource, ObjectKey, View};
use serde::Deserialize;
use serde_json::{Value, json};

use super::MAX_BODY;
use crate::api::Api;
use crate::api::route::Request;
use crate::authentication::PeerCertificate;
use crate::node_keys;
use crate::request::{MASTERS, NODE_USER_PREFIX, NODES, RequestContext, kubelet_operation};
use crate::response::{Response, failure, json_answer, method_not_allowed};
use crate::storage::newest;
use crate::strategy::service_cidr;

/// Short, because an address may become that of a server, and nothing revokes a serving certificate.
const LIFE: Duration = Duration::from_secs(3 * 24 * 60 * 60);
/// The most addresses in a certificate.
const MAX_ADDRESSES: usize = 8;

/// Asks whether `node` needs `image`. The answer is `true` or `false`.
#[derive(Deserialize)]
struct ImageReview {
    node: String,
    image: String,
}

/// Answers `POST /v1-litek8s/kubelets/NODE/certificate`, whose body is a certificate request in PEM,
/// `…/client-review`, whose body is a certificate in DER, and `…/image-review`, whose body is an [`ImageReview`].
pub(crate) async fn serve(api: &Api, ctx: RequestContext, request: Request) -> Response {
    if request.method() != http::Method::POST {
        return method_not_allowed();
    }
    match answer(api, &ctx, request).await {
        Ok(answer) => json_answer(StatusCode::OK, &answer),
        Err(status) => failure(&status),
    }
}

async fn answer(api: &Api, ctx: &RequestContext, request: Request) -> Result<Value, Status> {
    let (node, operation) = kubelet_operation(&ctx.info.path).ok_or_else(Status::unknown_resource)?;
    // A role with `nonResourceURLs: ["*"]` does not make its holder a node.
    if ctx.user.node_name() != Some(node) && !ctx.user.in_group(MASTERS) {
        return Err(Status::new(
            403,
            Reason::Forbidden,
            format!("only node {node:?} is allowed to make this request"),
        ));
    }
    let body = Limited::new(request.into_body(), MAX_BODY).collect().await;
    let body = body.map_err(|_| Status::request_entity_too_large(format!("limit is {MAX_BODY}")))?.to_bytes();
    let view = newest(&api.replica).await?;
    match operation {
        "certificate" => sign(api, &view, node, &String::from_utf8_lossy(&body)),
        "client-review" => Ok(review(api, &view, &body).unwrap_or_default()),
        "image-review" => {
            let ImageReview { node, image } =
                serde_json::from_slice(&body).map_err(|error| Status::bad_request(error.to_string()))?;
            Ok(api.authorizer.needs_image(&view, &node, &image).into())
        }
        _ => Err(Status::unknown_resource()),
    }
}

/// The user of a certificate whose chain the node's handshake has verified, as in a TokenReview.
fn review(api: &Api, view: &View, der: &[u8]) -> Option<Value> {
    let peer =
        PeerCertificate::read(der).filter(|peer| !peer.is_withdrawn(&api.pki.trust(), &api.replica, view))?;
    let user = peer.user(api.clock.now().as_second()).ok()?;
    Some(json!({"username": user.name, "groups": user.groups, "extra": user.extra}))
}

fn sign(api: &Api, view: &View, node: &str, request: &str) -> Result<Value, Status> {
    let now = api.clock.now();
    let leaf = Leaf {
        common_name: format!("{NODE_USER_PREFIX}{node}"),
        organizations: vec![NODES.to_owned()],
        hostnames: Vec::new(),
        addresses: granted(addresses_of(view, node), &reserved(api, view, node)?),
        usage: Usage::Server,
        life: LIFE,
    };
    let signed = api.pki.signer(now.into())?.sign_request(request, &leaf, now.into());
    let certificate = signed.map_err(|error| Status::bad_request(error.to_string()))?;
    Ok(json!({"certificate": certificate, "ca": &*api.pki.trust().bundle}))
}

/// The networks of pods and Services, and the servers' addresses. A server's own machine has the CA's key anyway.
fn reserved(api: &Api, view: &View, node: &str) -> Result<Vec<IpNet>, Status> {
    let (members, mut of_servers) = (api.replica.members(), Vec::new());
    let names_server = members.iter().any(|member| member.name == node && !member.witness);
    if !(names_server && node_keys::is_on_server(view, node)) {
        let own = std::fs::read_to_string(api.pki.directory.join("server.crt")).map_err(Status::internal)?;
        of_servers = pki::inspect(&own).map_err(Status::internal)?.addresses;
        of_servers.extend(api.servers.now(view, api.clock.now()).iter().map(|server| server.address.ip()));
        for member in members.iter().filter(|member| !member.witness) {
            of_servers.extend(member.address.parse::<SocketAddr>().map(|address| address.ip()));
            of_servers.extend(addresses_of(view, &member.name));
        }
    }
    let of_servers = of_servers.into_iter().map(|address| IpNet::from(address.to_canonical()));
    let services = service_cidr::ranges(&api.service_cidrs, view);
    Ok(services.iter().chain(&api.cluster_cidrs).copied().chain(of_servers).collect())
}

fn granted(declared: Vec<IpAddr>, reserved: &[IpNet]) -> Vec<IpAddr> {
    let is_free = |ip: &IpAddr| {
        !ip.is_loopback() && !ip.is_unspecified() && !reserved.iter().any(|network| network.contains(ip))
    };
    declared.into_iter().map(|ip| ip.to_canonical()).filter(is_free).take(MAX_ADDRESSES).collect()
}

fn addresses_of(view: &View, node: &str) -> Vec<IpAddr> {
    #[derive(Deserialize)]
    struct Node {
        status: NodeStatus,
    }
    #[derive(Deserialize)]
    struct NodeStatus {
        addresses: Vec<Address>,
    }
    #[derive(Deserialize)]
    struct Address {
        address: String,
    }
    let stored = view.get(&ObjectKey::new(GroupResource::new("", "nodes"), "", node));
    let node = stored.and_then(|node| serde_json::from_slice::<Node>(&node.json).ok());
    node.into_iter()
        .flat_map(|node| node.status.addresses)
        .filter_map(|one| one.address.parse().ok())
        .collect()
}
