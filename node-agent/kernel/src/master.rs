//! The link that another one is a port of (`IFLA_MASTER`): a bridge, a bond, a team or a VRF.

use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::link::{LinkAttribute, LinkInfo, LinkMessage};

use crate::KernelError;
use crate::links::link_of;
use crate::rtnl::Rtnl;

/// The link that a port belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Master {
    /// Its name.
    pub name: String,
    /// Its kind as `ip link` writes it: `bridge`, `bond`, `team`, `openvswitch`, `vrf`.
    pub kind: String,
}

pub(crate) async fn master_of(rtnl: &Rtnl, index: u32) -> Result<Option<Master>, KernelError> {
    let master = link(rtnl, index).await?.attributes.into_iter().find_map(|attribute| {
        if let LinkAttribute::Controller(index) = attribute { Some(index) } else { None }
    });
    let Some(index) = master.filter(|index| *index != 0) else { return Ok(None) };
    let master = link(rtnl, index).await?;
    let infos = master.attributes.iter().filter_map(|attribute| {
        if let LinkAttribute::LinkInfo(infos) = attribute { Some(infos) } else { None }
    });
    let kind = infos
        .flatten()
        .find_map(|info| if let LinkInfo::Kind(kind) = info { Some(kind.to_string()) } else { None });
    Ok(link_of(&master)
        .map(|link| Master { name: link.name, kind: kind.unwrap_or_else(|| "link".to_owned()) }))
}

async fn link(rtnl: &Rtnl, index: u32) -> Result<LinkMessage, KernelError> {
    let mut request = LinkMessage::default();
    request.header.index = index;
    let answer =
        rtnl.ask(RouteNetlinkMessage::GetLink(request), || format!("link show index {index}")).await?;
    let RouteNetlinkMessage::NewLink(message) = answer else {
        return Err(KernelError::NoLink(format!("with index {index}")));
    };
    Ok(message)
}
