//! The volumes of pods on a node's disk.
