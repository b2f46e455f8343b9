//! What the scheduler and the kubelet must read alike in a pod: requests, QoS, tolerations, node affinity, host ports.
