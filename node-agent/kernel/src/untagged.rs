//! Takes over rules and routes that older agents created without a routing protocol number of their own.
//!
//! Only entries equal to a desired one are deleted, so that the plan can add them again with our protocol number. All
//! others stay.

use litek8s_plan::Desired;
use rtnetlink::packet_route::route::RouteProtocol;
use rtnetlink::packet_route::rule::{RuleAttribute, RuleMessage};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::KernelError;
use crate::error::tolerate;
use crate::links::list_links;
use crate::routing::{Names, read_any_route, read_any_rule, route_message, route_request, rule_message};
use crate::rtnl::Rtnl;

/// `RTPROT_BOOT`: what `ip route add` sets when no protocol is given.
const BY_HAND: RouteProtocol = RouteProtocol::Boot;

/// Deletes the untagged entries and returns how many there were.
pub(crate) async fn take_over(rtnl: &Rtnl, desired: &Desired) -> Result<usize, KernelError> {
    let mut count = 0;
    for message in rtnl.dump(RouteNetlinkMessage::GetRule(RuleMessage::default()), "rules").await? {
        let RouteNetlinkMessage::NewRule(message) = message else { continue };
        let Some((rule, RouteProtocol::Unspec, true)) = read_any_rule(&message) else { continue };
        if desired.rules.contains(&rule) {
            let mut message = rule_message(&rule);
            // Without a protocol in the request the kernel deletes the first match, which is the older rule.
            message.attributes.retain(|attribute| !matches!(attribute, RuleAttribute::Protocol(_)));
            let deleted = rtnl.change(RouteNetlinkMessage::DelRule(message), 0, || format!("delete {rule}"));
            tolerate(deleted.await, libc::ENOENT)?;
            count += 1;
        }
    }
    let links = list_links(rtnl).await?;
    let names: Names = links.iter().map(|link| (link.index, link.name.clone())).collect();
    let indexes = links.into_iter().map(|link| (link.name, link.index)).collect();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let mut request = route_request(family);
        request.header.protocol = BY_HAND;
        for message in rtnl.dump(RouteNetlinkMessage::GetRoute(request), "routes").await? {
            let RouteNetlinkMessage::NewRoute(message) = message else { continue };
            let Some((key, route)) = read_any_route(&message, &names) else { continue };
            if message.header.protocol == BY_HAND
                && desired.routes.get(&key) == Some(&route)
                && let Some(mut message) = route_message(&key, &route, &indexes)
            {
                message.header.protocol = BY_HAND;
                let what = || format!("delete {key} of table {}", key.table);
                let deleted = rtnl.change(RouteNetlinkMessage::DelRoute(message), 0, what).await;
                tolerate(deleted, libc::ESRCH)?;
                count += 1;
            }
        }
    }
    Ok(count)
}
