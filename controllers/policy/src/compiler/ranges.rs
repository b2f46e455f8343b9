//! Unions and differences of ranges of addresses and ports.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use litek8s_crds::policy::{AddressRange, PortRange};

/// The addresses of `network` that are in none of `except`.
pub(super) fn without(network: IpNet, except: impl Iterator<Item = IpNet>) -> Vec<AddressRange> {
    let range = |network: IpNet| AddressRange { first: network.network(), last: network.broadcast() };
    let whole = range(network);
    // Addresses are ordered by family first, so a hole of the other family overlaps nothing.
    let holes = except.map(range).filter(|hole| hole.first <= whole.last && whole.first <= hole.last);
    let mut ranges = Vec::new();
    let mut next = Some(whole.first);
    for hole in merge_addresses(holes.collect()) {
        if let (Some(first), Some(last)) = (next, step(hole.first, -1)) {
            ranges.push(AddressRange { first, last });
        }
        next = step(hole.last, 1);
    }
    ranges.extend(next.map(|first| AddressRange { first, last: whole.last }));
    ranges.retain(|range| range.first <= range.last);
    ranges
}

/// The same addresses as sorted ranges that neither overlap nor touch.
pub(super) fn merge_addresses(mut ranges: Vec<AddressRange>) -> Vec<AddressRange> {
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let joins = next.first <= step(kept.last, 1).unwrap_or(kept.last);
        if joins {
            kept.last = kept.last.max(next.last);
        }
        joins
    });
    ranges
}

/// The same ports as sorted ranges that neither overlap nor touch.
pub(super) fn merge_ports(mut ranges: Vec<PortRange>) -> Vec<PortRange> {
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let joins = next.protocol == kept.protocol && next.first <= kept.last.saturating_add(1);
        if joins {
            kept.last = kept.last.max(next.last);
        }
        joins
    });
    ranges
}

/// The address `by` further on, if the family has one.
fn step(address: IpAddr, by: i32) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits().checked_add_signed(by)?).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits().checked_add_signed(by.into())?).into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(network: &str, except: &[&str]) -> Vec<String> {
        let ranges = without(network.parse().unwrap(), except.iter().map(|text| text.parse().unwrap()));
        ranges.iter().map(|range| format!("{}-{}", range.first, range.last)).collect()
    }

    #[test]
    fn exceptions_may_overlap_repeat_and_lie_at_the_ends() {
        let except = ["10.1.0.0/16", "10.0.0.0/8", "10.0.0.0/8", "0.0.0.0/8", "255.0.0.0/8", "::/0"];
        assert_eq!(left("0.0.0.0/0", &except), ["1.0.0.0-9.255.255.255", "11.0.0.0-254.255.255.255"]);
        assert_eq!(left("10.0.0.7/24", &["10.0.0.0/25"]), ["10.0.0.128-10.0.0.255"]);
        assert_eq!(left("fd00::/126", &["fd00::1/128"]), ["fd00::-fd00::", "fd00::2-fd00::3"]);
        assert!(left("10.0.0.0/24", &["10.0.0.0/8"]).is_empty());
    }
}
