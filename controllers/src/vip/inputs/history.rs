//! What a Service itself records about the addresses that it has had. Pure.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use litek8s_crds::names;

use super::request;
use crate::cidr;

#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    /// The addresses in its status, whichever load balancer wrote them.
    pub(crate) published: Vec<IpAddr>,
    /// The addresses that it had in the backup from which it was restored, one for each family. Anybody who can write the
    /// Service can claim any, so they give no right to an address.
    pub(crate) restored: Vec<IpAddr>,
    /// Whether this controller has reported on it before.
    pub(crate) is_known: bool,
}

impl History {
    pub(super) fn of(service: &Service) -> Self {
        let listed = service.annotations().get(names::ANNOTATION_PREVIOUS_ADDRESSES).into_iter();
        let listed = listed.flat_map(|text| text.split(',')).filter_map(|text| cidr::address(text.trim()));
        let first = |is_ipv4: bool| listed.clone().find(|ip| ip.is_ipv4() == is_ipv4);
        Self {
            published: request::ingress(service).map(|(ip, _)| ip).collect(),
            restored: first(true).into_iter().chain(first(false)).collect(),
            is_known: request::has_condition(service),
        }
    }
}
