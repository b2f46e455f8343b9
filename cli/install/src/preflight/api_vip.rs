//! Checks that this machine could hold the addresses of `--api-vip`. Whether another machine has one is for the server
//! to find out: that may be a server of the same cluster.

use std::net::IpAddr;

use litek8s_kernel::{ApiVip, ApiVipLocation, Netns};

use super::ranges::block_on;
use super::{Check, Finding};
use crate::service::Service;

pub(super) fn check(service: &Service) -> Vec<Finding> {
    let check = |vip: IpAddr| match block_on(|| locate(vip)) {
        Ok(location) => judge(vip, &location),
        Err(error) => Some(Check::Address.warns(
            format!("failed to check --api-vip {vip}: {error:#}"),
            "see `litek8s server list` afterwards",
        )),
    };
    service.api_vip.iter().copied().filter_map(check).collect()
}

async fn locate(vip: IpAddr) -> anyhow::Result<ApiVipLocation> {
    Ok(ApiVip::open(&Netns::current()?, vip)?.locate().await?)
}

fn judge(vip: IpAddr, location: &ApiVipLocation) -> Option<Finding> {
    let fix = "use an unused address on the servers' LAN";
    if let Some(subnet) = location.reserved_in {
        return Some(Check::Address.fails(format!("--api-vip {vip} is not a host address in {subnet}"), fix));
    }
    if let Some(interface) = &location.configured_on {
        let fix = format!("{fix}, or stop the keepalived or kube-vip that holds it");
        return Some(Check::Address.warns(format!("{interface} has --api-vip {vip} already"), fix));
    }
    let problem =
        format!("no interface is in the subnet of --api-vip {vip}, so this server will not hold it");
    location
        .link
        .is_none()
        .then(|| Check::Address.warns(problem, format!("unless this server is in another site, {fix}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_no_server_can_hold_prevents_the_installation() {
        let (vip, mut location) = (IpAddr::from([192, 0, 2, 255]), ApiVipLocation::default());
        assert!(judge(vip, &location).unwrap().to_string().starts_with("warning: address: no interface"));
        location.configured_on = Some("eth0".to_owned());
        assert!(judge(vip, &location).unwrap().to_string().starts_with("warning: address: eth0 has"));
        location.reserved_in = "192.0.2.0/24".parse().ok();
        assert!(judge(vip, &location).unwrap().is_failure);
    }
}
