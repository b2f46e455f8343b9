//! Builds UPDATE messages. Each has one route, because routes seldom have the same metric. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netgauze_bgp_pkt::BgpMessage;
use netgauze_bgp_pkt::community::{Community as StandardCommunity, LargeCommunity};
use netgauze_bgp_pkt::nlri::{Ipv4Unicast, Ipv4UnicastAddress, Ipv6Unicast, Ipv6UnicastAddress};
use netgauze_bgp_pkt::path_attribute::{
    As2PathSegment, As4Path, As4PathSegment, AsPath, AsPathSegmentType, Communities, LargeCommunities,
    LocalPreference, MpReach, MpUnreach, MultiExitDiscriminator, NextHop, Origin, PathAttribute,
    PathAttributeValue as Value,
};
use netgauze_bgp_pkt::update::BgpUpdateMessage;

use crate::config::{Attributes, Community, Peer};
use crate::message::AS_TRANS;

const DEFAULT_LOCAL_PREFERENCE: u32 = 100;

/// What all routes of a session have in common.
pub(crate) struct Path<'a> {
    pub(crate) peer: &'a Peer,
    pub(crate) next_hop: IpAddr,
    pub(crate) has_four_byte_as: bool,
}

impl Path<'_> {
    /// `None` if the address is no unicast address of the next hop's family.
    pub(crate) fn advertise(&self, address: IpAddr, attributes: &Attributes) -> Option<BgpMessage> {
        let (as_path, as4_path) = self.as_path();
        let mut values = vec![Value::Origin(Origin::IGP), Value::AsPath(as_path)];
        let mut reachable = Vec::new();
        match (address, self.next_hop) {
            (IpAddr::V4(address), IpAddr::V4(next_hop)) => {
                values.push(Value::NextHop(NextHop::new(next_hop)));
                reachable.push(ipv4(address)?);
            }
            (IpAddr::V6(address), IpAddr::V6(next_hop_global)) => {
                let reach = MpReach::Ipv6Unicast {
                    next_hop_global,
                    next_hop_local: None,
                    nlri: [ipv6(address)?].into(),
                };
                // It comes first (RFC 7606, section 5.1).
                values.insert(0, Value::MpReach(reach));
            }
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return None,
        }
        values.push(Value::MultiExitDiscriminator(MultiExitDiscriminator::new(attributes.metric)));
        if self.peer.is_internal() {
            let preference = attributes.local_preference.unwrap_or(DEFAULT_LOCAL_PREFERENCE);
            values.push(Value::LocalPreference(LocalPreference::new(preference)));
        }
        let (mut standard, mut large) = (Vec::new(), Vec::new());
        for community in &attributes.communities {
            match *community {
                Community::Standard(value) => standard.push(StandardCommunity::new(value)),
                Community::Large(global, first, second) => {
                    large.push(LargeCommunity::new(global, first, second))
                }
            }
        }
        values.extend((!standard.is_empty()).then(|| Value::Communities(Communities::new(standard))));
        values.extend(as4_path.map(Value::As4Path));
        values.extend((!large.is_empty()).then(|| Value::LargeCommunities(LargeCommunities::new(large))));
        update(Vec::new(), values, reachable)
    }

    /// The End-of-RIB marker is an empty withdrawal (RFC 4724, section 2).
    pub(crate) fn end_of_rib(&self) -> Option<BgpMessage> {
        if self.next_hop.is_ipv4() {
            update(Vec::new(), Vec::new(), Vec::new())
        } else {
            withdraw_ipv6(Vec::new())
        }
    }

    /// AS_PATH, and AS4_PATH for a router that cannot read our number in it (RFC 6793, section 4.2.2).
    fn as_path(&self) -> (AsPath, Option<As4Path>) {
        let long = [As4PathSegment::new(AsPathSegmentType::AsSequence, [self.peer.local_as])];
        let short = |number: u16| {
            AsPath::as2_path_segments([As2PathSegment::new(AsPathSegmentType::AsSequence, [number])])
        };
        if self.peer.is_internal() {
            (AsPath::As4PathSegments(Box::default()), None)
        } else if self.has_four_byte_as {
            (AsPath::as4_path_segments(long), None)
        } else if let Ok(number) = u16::try_from(self.peer.local_as) {
            (short(number), None)
        } else {
            (short(AS_TRANS), Some(As4Path::new(long)))
        }
    }
}

pub(crate) fn withdraw(address: IpAddr) -> Option<BgpMessage> {
    match address {
        IpAddr::V4(address) => update(vec![ipv4(address)?], Vec::new(), Vec::new()),
        IpAddr::V6(address) => withdraw_ipv6(vec![ipv6(address)?]),
    }
}

fn withdraw_ipv6(routes: Vec<Ipv6UnicastAddress>) -> Option<BgpMessage> {
    update(Vec::new(), vec![Value::MpUnreach(MpUnreach::Ipv6Unicast { nlri: routes.into() })], Vec::new())
}

fn update(
    withdrawn: Vec<Ipv4UnicastAddress>,
    values: Vec<Value>,
    reachable: Vec<Ipv4UnicastAddress>,
) -> Option<BgpMessage> {
    let attributes: Vec<PathAttribute> = values.into_iter().map(attribute).collect::<Option<_>>()?;
    Some(BgpMessage::Update(BgpUpdateMessage::new(withdrawn, attributes, reachable)))
}

/// Adds the flags that the attribute's type demands.
fn attribute(value: Value) -> Option<PathAttribute> {
    let may_be_long = matches!(value, Value::Communities(_) | Value::LargeCommunities(_));
    PathAttribute::from(value.can_be_optional()?, value.can_be_transitive()?, false, may_be_long, value).ok()
}

fn ipv4(address: Ipv4Addr) -> Option<Ipv4UnicastAddress> {
    Some(Ipv4UnicastAddress::new(None, Ipv4Unicast::from_net(address.into()).ok()?))
}

fn ipv6(address: Ipv6Addr) -> Option<Ipv6UnicastAddress> {
    Some(Ipv6UnicastAddress::new(None, Ipv6Unicast::from_net(address.into()).ok()?))
}
