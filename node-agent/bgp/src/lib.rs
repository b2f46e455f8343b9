//! A BGP speaker that only advertises.
