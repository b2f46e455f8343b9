//! Sandboxes and containers on an OCI runtime, through one supervisor per pod.
