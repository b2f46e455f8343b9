//! The names that a node answers itself: the cluster's zone, nodes, static hosts, rewrites, and the reverse names of their
//! addresses. Pure. A name in the cluster's zone is never forwarded.

mod reverse;
mod service;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, NS, SOA, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::message::Answer;
use crate::name;
use crate::objects::KUBE_DNS;
use crate::view::{Origin, View};

/// In seconds.
const TTL: u32 = 5;
/// How long a client may remember that a name does not exist: members of a StatefulSet look for each other early.
const NEGATIVE_TTL: u32 = 1;
/// The version of Kubernetes' DNS specification.
const SCHEMA_VERSION: &str = "1.1.0";
/// The longest chain of ExternalName Services.
pub(crate) const MAX_ALIASES: usize = 8;
/// This name in the cluster's zone exists only for a pod whose default route is a gateway.
const GATEWAY_LABEL: &str = "vipgateway";

#[derive(Debug)]
pub(crate) struct Zone {
    domain: String,
    soa: Record,
    name_server: Name,
}

/// How far a query could be answered.
#[derive(Debug)]
pub(crate) enum Resolution {
    Answered(Answer),
    /// The name does not exist, according to a table of this origin.
    Denied(Answer, Origin),
    /// The query is for a name outside, or these aliases lead to one.
    Forward {
        aliases: Vec<Record>,
        name: Name,
    },
}

/// What one name has.
enum Found {
    /// Records of the type that was asked for, which may be none, and additional ones.
    Records(Vec<Record>, Vec<Record>),
    Alias(Name),
    NoName(Origin),
    Outside,
}

const NO_DATA: Found = Found::Records(Vec::new(), Vec::new());

/// One name and type to look up.
#[derive(Clone, Copy)]
struct Lookup<'a> {
    domain: &'a str,
    view: &'a View,
    /// As the client spelled it.
    name: &'a Name,
    type_: RecordType,
}

impl Zone {
    /// `None` if `domain` is not a domain name, or leaves no room for names below it.
    pub(crate) fn new(domain: &str) -> Option<Self> {
        let domain = name::normalize(domain)?;
        let name_server = name::join([KUBE_DNS, "svc", &domain])?;
        // The numbers are for secondary servers, of which there are none.
        let soa = SOA::new(
            name_server.clone(),
            name::join(["hostmaster", &domain])?,
            1,
            7200,
            1800,
            86400,
            NEGATIVE_TTL,
        );
        let soa = Record::from_rdata(name::join([domain.as_str()])?, NEGATIVE_TTL, RData::SOA(soa));
        Some(Self { domain, soa, name_server })
    }

    pub(crate) fn contains(&self, name: &Name) -> bool {
        self.soa.name.zone_of(name)
    }

    /// The answer for a gateway's client, if the query is for the name that tells it that it is one.
    pub(crate) fn gateway_answer(&self, query: &Query) -> Option<Answer> {
        (name::relative(&name::text(&query.name), &self.domain)? == GATEWAY_LABEL).then(|| {
            let record = Record::from_rdata(query.name.clone(), 0, IpAddr::from([127, 0, 0, 1]).into());
            let answers = Vec::from_iter((query.query_type == RecordType::A).then_some(record));
            Answer { authoritative: true, answers, ..Answer::default() }
        })
    }

    pub(crate) fn resolve(&self, view: &View, query: &Query) -> Resolution {
        let (mut name, type_) = (query.name.clone(), query.query_type);
        let mut answer = Answer { authoritative: true, ..Answer::default() };
        while answer.answers.len() <= MAX_ALIASES {
            match self.find(Lookup { domain: &self.domain, view, name: &name, type_ }) {
                Found::Records(records, additionals) => {
                    if records.is_empty() && self.soa.name.zone_of(&name) {
                        answer.authorities = vec![self.soa.clone()];
                    }
                    answer.answers.extend(records);
                    return Resolution::Answered(Answer { additionals, ..answer });
                }
                Found::Alias(target) => {
                    answer.answers.push(Record::from_rdata(name, TTL, RData::CNAME(CNAME(target.clone()))));
                    if matches!(type_, RecordType::CNAME | RecordType::ANY) {
                        return Resolution::Answered(answer);
                    }
                    name = target;
                }
                Found::NoName(origin) => {
                    let authorities = vec![self.soa.clone()];
                    return Resolution::Denied(
                        Answer { code: ResponseCode::NXDomain, authorities, ..answer },
                        origin,
                    );
                }
                Found::Outside => return Resolution::Forward { aliases: answer.answers, name },
            }
        }
        Resolution::Answered(ResponseCode::ServFail.into())
    }

    fn find(&self, lookup: Lookup<'_>) -> Found {
        let text = name::text(lookup.name);
        match name::relative(&text, &self.domain) {
            Some(relative) => self.inside(lookup, relative),
            None => match lookup.outside(&text) {
                Found::Outside if self.is_searched(lookup, &text) => Found::NoName(Origin::Listed),
                found @ (Found::Records(..) | Found::Alias(_) | Found::NoName(_) | Found::Outside) => found,
            },
        }
    }

    /// Whether a client's search list has put another domain after the full name of a Service or pod, as in
    /// `db.shop.svc.cluster.local.home.example`. Forwarding that would make the name depend on the host's resolvers.
    fn is_searched(&self, lookup: Lookup<'_>, text: &str) -> bool {
        text.match_indices(self.domain.as_str()).any(|(at, _)| {
            let (before, after) = (&text[..at], &text[at + self.domain.len()..]);
            let relative = before
                .strip_suffix('.')
                .filter(|relative| relative.ends_with(".svc") || relative.ends_with(".pod"));
            // Another domain than the usual one may be the beginning of a real name.
            let is_ours = |relative| {
                self.domain.ends_with(".local") || !matches!(self.inside(lookup, relative), Found::NoName(_))
            };
            after.starts_with('.') && relative.is_some_and(is_ours)
        })
    }

    fn inside(&self, lookup: Lookup<'_>, relative: &str) -> Found {
        match relative.rsplit_once('.').unwrap_or(("", relative)) {
            ("", "") => lookup.records([self.soa.data.clone(), RData::NS(NS(self.name_server.clone()))]),
            ("", "dns-version") => lookup.records(TXT::try_from(SCHEMA_VERSION.to_owned()).map(RData::TXT)),
            ("", "svc" | "pod") => NO_DATA,
            (labels, "svc") => service::find(lookup, labels),
            (labels, "pod") => lookup.pod(labels),
            _ => Found::NoName(Origin::Listed),
        }
    }
}

impl Lookup<'_> {
    fn wants(self, type_: RecordType) -> bool {
        self.type_ == type_ || self.type_ == RecordType::ANY
    }

    /// The name exists, and has these data of any type.
    fn records(self, data: impl IntoIterator<Item = RData>) -> Found {
        let wanted = data.into_iter().filter(|data| self.wants(data.record_type()));
        Found::Records(
            wanted.map(|data| Record::from_rdata(self.name.clone(), TTL, data)).collect(),
            Vec::new(),
        )
    }

    fn addresses(self, addresses: impl IntoIterator<Item = IpAddr>) -> Found {
        self.records(addresses.into_iter().map(RData::from))
    }

    /// The name of a Service, or with a `label` that of one of its endpoints.
    fn service_name(self, label: Option<&str>, key: &str) -> Option<Name> {
        name::join(label.into_iter().chain([key, "svc", self.domain]))
    }

    /// `ADDRESS.NAMESPACE`. Whether there is such a pod is not checked: a node knows only its own.
    fn pod(self, labels: &str) -> Found {
        let Some((label, namespace)) = labels.split_once('.') else { return NO_DATA };
        match name::undashed(label) {
            Some(address) if !namespace.contains('.') => self.addresses([address]),
            _ => Found::NoName(Origin::Listed),
        }
    }

    /// Only the addresses of a node, a static host or a rewritten name are ours. Its other records may exist elsewhere.
    fn outside(self, text: &str) -> Found {
        if self.type_ == RecordType::PTR {
            return reverse::find(self);
        }
        if !self.wants(RecordType::A) && !self.wants(RecordType::AAAA) {
            return Found::Outside;
        }
        let View { settings, custom, nodes, .. } = self.view;
        match settings.hosts.get(text).or_else(|| custom.hosts.get(text)).or_else(|| nodes.index.get(text)) {
            Some(host) => self.addresses(host.0.iter().copied()),
            None => settings
                .rewrite_of(text, custom)
                .and_then(|target| name::join([target]))
                .map_or(Found::Outside, Found::Alias),
        }
    }
}
