//! Mappings by UPnP IGD. Some routers grant only mappings that never expire, so the agent records those, and removes
//! them itself.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use igd_next::aio::tokio::{Tokio, search_gateway};
use igd_next::{AddPortError, GetGenericPortMappingEntryError, PortMappingProtocol, SearchOptions};
use litek8s_daemon::checkpoint::Checkpoint;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{Granted, LEASE, mapped};

type Gateway = igd_next::aio::Gateway<Tokio>;

const FILE: &str = "port-mapping.json";
/// How long routers may take to answer the search.
const SEARCH: Duration = Duration::from_secs(3);
/// The time limit for a removal, which reads the router's whole list.
const REMOVAL: Duration = Duration::from_secs(20);
/// The description that users see in the router's list of mappings.
const NAME: &str = "litek8s mesh";

/// The router that has a mapping without an expiry, and where that mapping leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Permanent {
    router: IpAddr,
    own: SocketAddr,
}

pub(super) struct Upnp {
    record: Checkpoint,
}

impl Upnp {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self { record: Checkpoint::new(state_dir, FILE) }
    }

    /// Maps the first of the external `ports` that is free to `own`.
    pub(super) async fn map(
        &self,
        router: Ipv4Addr,
        own: SocketAddr,
        ports: &[u16],
    ) -> anyhow::Result<Granted> {
        self.map_at(&find(router.into(), own.ip()).await?, own, ports).await
    }

    async fn map_at(&self, gateway: &Gateway, own: SocketAddr, ports: &[u16]) -> anyhow::Result<Granted> {
        for &port in ports {
            let add = |lease| gateway.add_port(PortMappingProtocol::UDP, port, own, lease, NAME);
            let added = match add(LEASE).await {
                Err(AddPortError::OnlyPermanentLeasesSupported) => {
                    self.record(gateway, own).await?;
                    add(0).await
                }
                added => added,
            };
            if !matches!(added, Err(AddPortError::PortInUse)) {
                added?;
                return Ok((mapped(port, gateway.get_external_ip().await.ok()), LEASE));
            }
        }
        bail!("the ports {ports:?} are mapped to other hosts")
    }

    /// Comes before the request, so that a crash leaves no mapping unknown.
    async fn record(&self, gateway: &Gateway, own: SocketAddr) -> anyhow::Result<()> {
        let now = Permanent { router: gateway.addr.ip(), own };
        // A mapping to the node's former address leads to whichever machine gets that address next.
        if let Ok(Some(former)) = self.record.load::<Permanent>()
            && former.router == now.router
            && former.own != own
            && let Err(error) = unmap(gateway, former.own).await
        {
            warn_of_leftover(&error);
        }
        self.record.save(&now).context(FILE)
    }

    /// Removes the mapping that never expires. Without a record of one, the router is not asked.
    pub(super) async fn remove_permanent(&self) -> anyhow::Result<()> {
        let Some(Permanent { router, own }) = self.record.load()? else { return Ok(()) };
        // The node may no longer have the address.
        unmap(&find(router, Ipv4Addr::UNSPECIFIED.into()).await?, own).await?;
        self.forget()
    }

    pub(super) fn forget(&self) -> anyhow::Result<()> {
        self.record.remove().context(FILE)
    }
}

pub(super) fn warn_of_leftover(error: &anyhow::Error) {
    tracing::warn!(
        error = format!("{error:#}"),
        "failed to remove a port mapping that never expires; delete \"{NAME}\" in the router's list of UPnP mappings"
    );
}

/// Accepts only an answer of the router itself, because any host on the network can claim to be a UPnP gateway.
async fn find(router: IpAddr, from: IpAddr) -> anyhow::Result<Gateway> {
    let search = |unicast: Option<IpAddr>| {
        let mut options = SearchOptions::default();
        options.bind_addr = SocketAddr::new(from, 0);
        options.timeout = Some(SEARCH);
        options.broadcast_address.set_ip(unicast.unwrap_or(options.broadcast_address.ip()));
        search_gateway(options)
    };
    let mut found = search(None).await?;
    if found.addr.ip() != router {
        // Another gateway has answered first.
        found = search(Some(router)).await?;
    }
    ensure!(found.addr.ip() == router, "{} is not this node's router", found.addr);
    Ok(found)
}

/// Removes our mappings to `own`. They are looked up, because a router that has lost one may have given its port to
/// another host.
async fn unmap(gateway: &Gateway, own: SocketAddr) -> anyhow::Result<()> {
    let remove = async {
        let mut ports = Vec::new();
        for index in 0.. {
            let entry = match gateway.get_generic_port_mapping_entry(index).await {
                Err(GetGenericPortMappingEntryError::SpecifiedArrayIndexInvalid) => break,
                // Some routers end their list with another error.
                Err(_) if !ports.is_empty() => break,
                entry => entry?,
            };
            let is_ours = entry.port_mapping_description == NAME
                && entry.internal_client.parse() == Ok(own.ip())
                && entry.internal_port == own.port();
            ports.extend(is_ours.then_some(entry.external_port));
        }
        for port in ports {
            gateway.remove_port(PortMappingProtocol::UDP, port).await?;
        }
        anyhow::Ok(())
    };
    timeout(REMOVAL, remove).await.context("the router does not answer in time")?
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const FIELDS: [&str; 8] = [
        "NewExternalPort",
        "NewInternalClient",
        "NewRemoteHost",
        "NewProtocol",
        "NewInternalPort",
        "NewEnabled",
        "NewPortMappingDescription",
        "NewLeaseDuration",
    ];

    /// The requests that have added the router's mappings.
    type Mappings = Arc<Mutex<Vec<String>>>;

    fn field<'a>(request: &'a str, name: &str) -> &'a str {
        request.split(&format!("<{name}>")).nth(1).unwrap().split('<').next().unwrap()
    }

    /// The answer of a router that grants only mappings without an expiry.
    fn answer(request: &str, mappings: &mut Vec<String>) -> String {
        let fault = |code: u16| {
            format!(
                "<Fault><detail><UPnPError><errorCode>{code}</errorCode><errorDescription>no</errorDescription>\
                 </UPnPError></detail></Fault>"
            )
        };
        if request.contains("AddPortMapping") && field(request, "NewLeaseDuration") == "0" {
            mappings.push(request.to_owned());
            "<AddPortMappingResponse/>".to_owned()
        } else if request.contains("DeletePortMapping") {
            mappings.retain(|added| field(added, FIELDS[0]) != field(request, FIELDS[0]));
            "<DeletePortMappingResponse/>".to_owned()
        } else if request.contains("GetGenericPortMappingEntry") {
            let index: usize = field(request, "NewPortMappingIndex").parse().unwrap();
            let Some(added) = mappings.get(index) else { return fault(713) };
            let fields = FIELDS.map(|name| format!("<{name}>{}</{name}>", field(added, name))).concat();
            format!("<GetGenericPortMappingEntryResponse>{fields}</GetGenericPortMappingEntryResponse>")
        } else {
            fault(725)
        }
    }

    async fn router(mappings: Mappings) -> Gateway {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = String::new();
                while !request.ends_with("</s:Envelope>") {
                    request.push(stream.read_u8().await.unwrap().into());
                }
                let body = answer(&request, &mut mappings.lock().unwrap());
                let body = format!("<Envelope><Body>{body}</Body></Envelope>");
                let head =
                    format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
                stream.write_all((head + &body).as_bytes()).await.unwrap();
            }
        });
        let schema = |action: &str, fields: &[&str]| {
            (action.to_owned(), fields.iter().map(ToString::to_string).collect())
        };
        Gateway {
            addr,
            root_url: "/".to_owned(),
            control_url: "/".to_owned(),
            control_schema_url: "/".to_owned(),
            control_schema: [schema("AddPortMapping", &FIELDS), schema("DeletePortMapping", &FIELDS[..1])]
                .into(),
            service_type: "urn:schemas-upnp-org:service:WANIPConnection:1".to_owned(),
            provider: Tokio,
        }
    }

    #[tokio::test]
    async fn a_mapping_without_an_expiry_is_recorded_and_only_this_nodes_is_removed() {
        let (mappings, directories) = (Mappings::default(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
        let gateway = router(mappings.clone()).await;
        let map = async |node: usize, own: &str, port: u16| {
            Upnp::new(directories[node].path())
                .map_at(&gateway, own.parse().unwrap(), &[port])
                .await
                .unwrap();
        };
        let clients = || {
            Vec::from_iter(mappings.lock().unwrap().iter().map(|added| field(added, FIELDS[1]).to_owned()))
        };
        map(0, "192.168.1.5:51820", 50000).await;
        map(1, "192.168.1.6:51820", 50001).await;
        map(0, "192.168.1.7:51820", 50002).await;
        assert_eq!(clients(), ["192.168.1.6", "192.168.1.7"], "the first node has got another address");
        let recorded: Permanent = Upnp::new(directories[0].path()).record.load().unwrap().unwrap();
        unmap(&gateway, recorded.own).await.unwrap();
        assert_eq!(clients(), ["192.168.1.6"]);
    }

    #[test]
    fn the_file_of_the_first_release_that_has_it_is_read() {
        let saved: Permanent =
            serde_json::from_str(include_str!("../../../../compat/releases/port-mapping.json")).unwrap();
        assert_eq!(
            saved,
            Permanent { router: [10, 99, 0, 1].into(), own: "10.99.0.2:51820".parse().unwrap() }
        );
    }
}
