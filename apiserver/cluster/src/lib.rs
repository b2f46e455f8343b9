//! What makes servers a cluster: peer transport, joining, the witness, backup files.
