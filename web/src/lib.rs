//! A read-only live page of a cluster, served on loopback.
