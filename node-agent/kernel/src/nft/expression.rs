//! Translates rules into the kernel's nftables expressions, and expressions back into rules.
//!
//! A rule is a small program over registers. This module holds what both directions need to know about registers and
//! packet headers.

mod read;
mod write;

use litek8s_plan::Family;
use litek8s_plan::nft::Selector;

use super::constants::{IPV4, IPV6};

pub(super) use read::{read_rule, read_verdict};
pub(super) use write::{
    counter, dnat, from_device, immediate, in_network, is_dnat, masquerade, port_is, set_port, to_device,
    to_local_address, to_port, udp, write_rule, write_verdict,
};

/// `NFT_REG_VERDICT`
const VERDICT_REGISTER: u32 = 0;
/// `NFT_REG_1`, the first register of 16 bytes. It shares its storage with [`FIRST_WORD`].
const FIRST: u32 = 1;
/// `NFT_REG_2`
const SECOND: u32 = 2;
/// `NFT_REG32_00`, the first register of four bytes.
const FIRST_WORD: u32 = 8;

const META_MARK: u32 = 3;
const META_INPUT: u32 = 6;
const META_OUTPUT: u32 = 7;
const META_LINK_TYPE: u32 = 8;
const META_PROTOCOL: u32 = 15;
const META_TRANSPORT: u32 = 16;
const LINK_HEADER: u32 = 0;
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
const TCP: u8 = 6;
const UDP: u8 = 17;
/// `NFT_PAYLOAD_CSUM_INET`, and the offset of the checksum in a UDP header.
const CHECKSUM_INET: u32 = 1;
const UDP_CHECKSUM: u32 = 6;
/// `NFT_FIB_RESULT_ADDRTYPE` of `NFTA_FIB_F_SADDR`, and `RTN_LOCAL`.
const FIB_TYPE: u32 = 3;
const FIB_SOURCE: u32 = 1;
const LOCAL: u32 = 2;
/// `NFT_CT_STATE`, and the bits `NF_CT_STATE_INVALID_BIT` and `NF_CT_STATE_UNTRACKED_BIT`.
const CT_STATE: u32 = 0;
const NO_CONNECTION: u32 = 0x41;
/// `NFTA_FIB_F_DADDR`
const FIB_DESTINATION: u32 = 2;
/// `NFT_CT_STATUS`, and its bit `IPS_DST_NAT`.
const CT_STATUS: u32 = 2;
const DESTINATION_NAT: u32 = 0x20;
/// `NFT_NAT_DNAT`
const NAT_DESTINATION: u32 = 1;
/// The offset of the destination port in the headers of TCP, UDP and SCTP.
const DESTINATION_PORT: u32 = 2;
/// The name of the loopback interface as a register holds it.
const LOOPBACK: &[u8; 16] = b"lo\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
/// `ARPHRD_ETHER`, and the offset of the source address in an Ethernet header.
const ETHERNET: u16 = 1;
const HARDWARE_SOURCE: (u32, u32) = (6, 6);
/// `NFT_CMP_EQ` and `NFT_CMP_NEQ`.
const EQUAL: u32 = 0;
const UNEQUAL: u32 = 1;
/// `NF_NAT_RANGE_PROTO_RANDOM_FULLY`
const FULLY_RANDOM: u32 = 0x10;

/// `NFT_REJECT_TCP_RST`, `NFT_REJECT_ICMPX_UNREACH` and `NFT_REJECT_ICMPX_ADMIN_PROHIBITED`.
const REJECT_RESET: u32 = 1;
const REJECT_ICMPX: u32 = 2;
const ICMPX_PROHIBITED: u8 = 3;

/// Where the header of an address family holds its addresses.
struct Layout {
    /// `NFPROTO_…`
    protocol: u8,
    /// The size of an address in bytes.
    width: u32,
    /// The offset of the source address in the IP header.
    source: u32,
    destination: u32,
    /// `NFT_CT_SRC_IP…` and `NFT_CT_DST_IP…`
    original_source: u32,
    original_destination: u32,
    /// The protocol number of the family's ICMP, and the type of its redirect message.
    icmp: u8,
    redirect: u8,
}

const LAYOUT_V4: Layout = Layout {
    protocol: IPV4,
    width: 4,
    source: 12,
    destination: 16,
    original_source: 19,
    original_destination: 20,
    icmp: 1,
    redirect: 5,
};
const LAYOUT_V6: Layout = Layout {
    protocol: IPV6,
    width: 16,
    source: 8,
    destination: 24,
    original_source: 21,
    original_destination: 22,
    icmp: 58,
    redirect: 137,
};
const FAMILIES: [(Family, &Layout); 2] = [(Family::V4, &LAYOUT_V4), (Family::V6, &LAYOUT_V6)];

fn layout(family: Family) -> &'static Layout {
    match family {
        Family::V4 => &LAYOUT_V4,
        Family::V6 => &LAYOUT_V6,
    }
}

/// The number of four-byte registers that a column occupies.
fn words(selector: Selector) -> u32 {
    match selector {
        Selector::Source(family)
        | Selector::Destination(family)
        | Selector::OriginalSource(family)
        | Selector::OriginalDestination(family) => layout(family).width / 4,
        Selector::MaskedMark(_) => 1,
        Selector::OutputInterface => 4,
        Selector::HardwareSource => 2,
    }
}
