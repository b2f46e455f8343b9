//! Turns on `src_valid_mark` for single links, so that their reverse path filter looks up routes with a packet's mark.
//!
//! A sysctl has no owner. So a rule without effect, `iif LINK nop proto 117`, records each link where we have set it.
//! Like the setting, it outlasts an agent and not a reboot. Another program's setting is never changed.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_plan::{Family, Interface};
use rtnetlink::packet_route::RouteNetlinkMessage as Message;
use rtnetlink::packet_route::link::{
    AfSpecInet, AfSpecUnspec, InetDevConfRequest, LinkAttribute, LinkMessage,
};
use rtnetlink::packet_route::route::RouteProtocol;
use rtnetlink::packet_route::rule::RuleMessage;

use super::{CREATE, PolicyAction, PolicyRule, messages};
use crate::KernelError;
use crate::rtnl::Rtnl;

const PROTOCOL: RouteProtocol = RouteProtocol::Other(117);
/// After the main table.
const PRIORITY: u32 = 32_768;

pub(crate) async fn sync(
    rtnl: &Rtnl,
    wanted: &BTreeSet<String>,
    interfaces: &mut BTreeMap<String, Interface>,
) -> Result<(), KernelError> {
    let all = rtnl.dump(Message::GetRule(RuleMessage::default()), "rules").await?;
    let link = |one: &Message| {
        if let Message::NewRule(rule) = one { messages::read_rule(rule, PROTOCOL)?.input } else { None }
    };
    let ours: BTreeSet<String> = all.iter().filter_map(link).collect();
    for name in ours.difference(wanted) {
        if let Some(interface) = interfaces.get_mut(name) {
            set(rtnl, name, interface.index, 0).await?;
            interface.src_valid_mark = false;
        }
        rtnl.change(Message::DelRule(record(name)), 0, || format!("rule del iif {name} nop")).await?;
    }
    for (name, interface) in interfaces {
        if wanted.contains(name) && !interface.src_valid_mark {
            if !ours.contains(name) {
                rtnl.change(Message::NewRule(record(name)), CREATE, || format!("rule add iif {name} nop"))
                    .await?;
            }
            set(rtnl, name, interface.index, 1).await?;
            interface.src_valid_mark = true;
        }
    }
    Ok(())
}

fn record(link: &str) -> RuleMessage {
    let rule = PolicyRule {
        input: Some(link.to_owned()),
        ..PolicyRule::new(Family::V4, PRIORITY, PolicyAction::Nop)
    };
    messages::rule(&rule, PROTOCOL)
}

/// By netlink, because `/proc/sys` is read-only in a container.
async fn set(rtnl: &Rtnl, name: &str, index: u32, value: u32) -> Result<(), KernelError> {
    let inet = AfSpecInet::DevConfRequest(vec![InetDevConfRequest::SrcVmark(value)]);
    let mut message = LinkMessage::default();
    message.header.index = index;
    message.attributes.push(LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet(vec![inet])]));
    let what = || format!("sysctl net.ipv4.conf.{name}.src_valid_mark={value}");
    rtnl.change(Message::SetLink(message), 0, what).await.inspect(|()| tracing::info!("{}", what()))
}
