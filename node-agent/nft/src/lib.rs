//! The model of an nftables table, and the difference between two; never I/O.
