//! IP addresses and ranges in built-in types. They are parsed strictly (KEP-4858): programs disagree on what leading
//! zeros and IPv4-mapped IPv6 addresses mean.

use std::net::IpAddr;

use super::Checks;
use crate::validate::Field;
use crate::validate::name::IP;

pub(super) const CHECKS: Checks =
    &[("ip", ip), ("endpoint-ip", endpoint_ip), ("pod-cidrs", pod_cidrs), ("service-cidrs", service_cidrs)];

const CIDR: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";

/// A range as it was written: bits beyond the prefix may be set.
#[derive(Clone, Copy)]
pub(super) struct Cidr {
    address: IpAddr,
    length: u32,
}

impl Cidr {
    /// Whether this range is a part of `outer`, and not all of it.
    pub(super) fn is_strictly_within(self, outer: Self) -> bool {
        self.address.is_ipv4() == outer.address.is_ipv4()
            && self.length > outer.length
            && (self.bits() ^ outer.bits()) & outer.mask() == 0
    }

    /// The address in the leftmost bits.
    fn bits(self) -> u128 {
        match self.address {
            IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
            IpAddr::V6(address) => address.to_bits(),
        }
    }

    fn mask(self) -> u128 {
        u128::MAX.checked_shl(128 - self.length).unwrap_or(0)
    }
}

fn parse(text: &str) -> Result<IpAddr, &'static str> {
    match text.parse::<IpAddr>() {
        Ok(address) if address.to_canonical() != address => Err("must not be an IPv4-mapped IPv6 address"),
        Ok(address) => Ok(address),
        Err(_) if crate::validate::format::matches("ipv4", text) => Err("must not have leading 0s"),
        Err(_) => Err(IP),
    }
}

/// The address in a field; reports why there is none.
pub(super) fn address(field: Field) -> Option<IpAddr> {
    parse(field.str()).map_err(|detail| field.invalid_as(field.str(), detail)).ok()
}

/// The field is an address.
pub(super) fn ip(field: Field) {
    address(field);
}

/// The range in `text`, which is the field or a part of it; reports why there is none.
pub(super) fn cidr(field: Field, text: &str) -> Option<Cidr> {
    let parsed = text.split_once('/').ok_or(CIDR).and_then(|(address, digits)| {
        let address = parse(address).map_err(|detail| if detail == IP { CIDR } else { detail })?;
        let most = if address.is_ipv4() { 32 } else { 128 };
        let length =
            digits.parse::<u32>().ok().filter(|length| *length <= most && length.to_string() == digits);
        Ok(Cidr { address, length: length.ok_or(CIDR)? })
    });
    parsed.map_err(|detail| field.invalid_as(text, detail)).ok()
}

/// Every node forwards a Service's traffic to its endpoints. With one of these addresses, whoever may write endpoints
/// would reach what listens only on the node or its link.
pub(super) fn endpoint_ip(field: Field) {
    let Some(address) = address(field) else { return };
    let (link_local, link_multicast) = match address {
        IpAddr::V4(four) => (four.is_link_local(), matches!(four.octets(), [224, 0, 0, _])),
        IpAddr::V6(six) => (six.is_unicast_link_local(), six.segments()[0] & 0xff0f == 0xff02),
    };
    if address.is_unspecified() {
        field.invalid(format!("may not be unspecified ({})", field.str()));
    } else if address.is_loopback() {
        field.invalid("may not be in the loopback range (127.0.0.0/8, ::1/128)");
    } else if link_local {
        field.invalid("may not be in the link-local range (169.254.0.0/16, fe80::/10)");
    } else if link_multicast {
        field.invalid("may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)");
    }
}

fn has_family_twice(ranges: &[Cidr]) -> bool {
    let fours = ranges.iter().filter(|range| range.address.is_ipv4()).count();
    fours > 1 || ranges.len() - fours > 1
}

fn pod_cidrs(list: Field) {
    let ranges: Vec<Cidr> = list.items().filter_map(|item| cidr(item, item.str())).collect();
    if has_family_twice(&ranges) {
        list.invalid("may specify no more than one CIDR for each IP family");
    }
    list.unique(&[]);
}

/// Unlike older fields, these ranges have one notation only.
fn service_cidrs(list: Field) {
    if list.list().len() > 2 {
        return list.invalid("may only hold up to 2 values");
    }
    let mut ranges = Vec::new();
    for item in list.items() {
        let Some(range) = cidr(item, item.str()) else { continue };
        let canonical = format!("{}/{}", range.address, range.length);
        if range.bits() & !range.mask() != 0 {
            item.invalid("must not have bits set beyond the prefix length");
        } else if canonical != item.str() {
            item.invalid(format!("must be in canonical form ({canonical:?})"));
        }
        ranges.push(range);
    }
    if has_family_twice(&ranges) {
        list.invalid(
            "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64",
        );
    }
}
