//! Collects the cluster's metrics, and answers the query API of Prometheus.
