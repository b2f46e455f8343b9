//! The numbers of `linux/netfilter/nf_tables.h` that we use.

/// `NFNL_SUBSYS_NFTABLES`
pub(super) const SUBSYSTEM: u16 = 10;
/// `NFPROTO_INET`
pub(super) const INET: u8 = 1;
/// `NFPROTO_IPV4`
pub(super) const IPV4: u8 = 2;
/// `NFPROTO_ARP`
pub(super) const ARP: u8 = 3;
/// `NFPROTO_NETDEV`
pub(super) const NETDEV: u8 = 5;
/// `NFPROTO_BRIDGE`
pub(super) const BRIDGE: u8 = 7;
/// `NFPROTO_IPV6`
pub(super) const IPV6: u8 = 10;

pub(super) const BATCH_BEGIN: u16 = 16;
pub(super) const BATCH_END: u16 = 17;

/// `enum nf_tables_msg_types`
pub(super) mod message {
    pub(in crate::nft) const NEW_TABLE: u16 = 0;
    pub(in crate::nft) const GET_TABLE: u16 = 1;
    pub(in crate::nft) const DELETE_TABLE: u16 = 2;
    pub(in crate::nft) const NEW_CHAIN: u16 = 3;
    pub(in crate::nft) const GET_CHAIN: u16 = 4;
    pub(in crate::nft) const DELETE_CHAIN: u16 = 5;
    pub(in crate::nft) const NEW_RULE: u16 = 6;
    pub(in crate::nft) const GET_RULE: u16 = 7;
    pub(in crate::nft) const DELETE_RULE: u16 = 8;
    pub(in crate::nft) const NEW_SET: u16 = 9;
    pub(in crate::nft) const GET_SET: u16 = 10;
    pub(in crate::nft) const DELETE_SET: u16 = 11;
    pub(in crate::nft) const NEW_ELEMENTS: u16 = 12;
    pub(in crate::nft) const GET_ELEMENTS: u16 = 13;
    pub(in crate::nft) const DELETE_ELEMENTS: u16 = 14;
}

/// `enum nft_set_flags`
pub(super) mod set_flag {
    pub(in crate::nft) const ANONYMOUS: u32 = 0x1;
    pub(in crate::nft) const INTERVAL: u32 = 0x4;
    pub(in crate::nft) const MAP: u32 = 0x8;
    pub(in crate::nft) const TIMEOUT: u32 = 0x10;
    pub(in crate::nft) const DYNAMIC: u32 = 0x20;
    pub(in crate::nft) const CONCATENATION: u32 = 0x80;
}

/// `NFT_SET_ELEM_INTERVAL_END`
pub(super) const INTERVAL_END: u32 = 1;

/// `NFT_DATA_VERDICT`, as the type of a map's values.
pub(super) const VERDICT_TYPE: u32 = 0xffff_ff00;

/// `NFT_TABLE_F_DORMANT`: the table's base chains see no packets.
pub(super) const TABLE_DORMANT: u32 = 0x1;
/// `NFT_CHAIN_BINDING`: the chain is part of a rule, and goes with it.
pub(super) const CHAIN_BINDING: u32 = 0x4;

/// `NF_*` and `NFT_*` verdict codes as they appear in messages.
pub(super) mod verdict {
    pub(in crate::nft) const DROP: i32 = 0;
    pub(in crate::nft) const ACCEPT: i32 = 1;
    pub(in crate::nft) const JUMP: i32 = -3;
    pub(in crate::nft) const GOTO: i32 = -4;
    pub(in crate::nft) const RETURN: i32 = -5;
}
