# The image with the litek8s binary. A published chart names its own. Otherwise, build it with scripts/image.sh and push it to your registry.
image:
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  # A digest (sha256:…), which overrides the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""

# The value of the label netwrangler.dev/managed-by on objects that the controllers create. They ignore objects with another value.
managerName: netwrangler

# The API server's address, for clusters where pods cannot reach the Service kubernetes, as without kube-proxy.
apiServer:
  # An address or name in the API server's certificate.
  host: ""
  # Used with host only.
  port: 6443

# The namespace of the controllers' and the agents' Leases; defaults to the release's. It is always kube-system in a
# litek8s cluster with built-in controllers.
leaseNamespace: ""

# vip, gateways, mesh and policy enable the parts of the suite. Disabling a part, other than policy, leaves its configuration in place.
vip:
  enabled: true
  # Remove the taint netwrangler.dev/agent-not-ready from a node once its agent is ready. The controllers then get
  # permission to patch Nodes, and tolerate the taint.
  startupTaint: false
gateways:
  enabled: true
mesh:
  # Provide the pod network over WireGuard. Nodes behind NAT connect directly or through a relay. Only for a
  # cluster without another pod network.
  enabled: false
  # WireGuard's UDP port on every node.
  port: 51820
  # The networks that Nodes without spec.podCIDRs get them from, at most one per family, as in [10.42.0.0/16]. If empty,
  # kube-controller-manager must assign them (--allocate-node-cidrs).
  clusterCIDR: []
  # The CNI configuration directory of the nodes' container runtime.
  cniConfigDir: /etc/cni/net.d
policy:
  # Enforce NetworkPolicies and ClusterNetworkPolicies (docs/networking/network-policy.md). With auto, they are enforced if mesh.enabled is set.
  # Set it to false if another program enforces them.
  enabled: auto
  # Install the ClusterNetworkPolicy CRD unless it exists. With false, the cluster must already have it.
  clusterNetworkPolicyCrd: true

crds:
  # Install the custom resource definitions, and upgrade them with the chart.
  enabled: true
  # Keep the CRDs and their objects when the release is uninstalled.
  keep: true

log:
  # A filter in the syntax of RUST_LOG, such as info or info,litek8s_controllers=debug.
  filter: info
  # The format of log lines.
  format: text

controllers:
  # One replica is active. A standby takes over at once when it exits, 3 s after its node fails, and otherwise within 15 s.
  replicas: 2
  # The address for metrics and health checks (plain HTTP). [::] means all IPv6 and IPv4 addresses.
  listenAddress: "[::]"
  port: 9478
  resources:
    requests: {cpu: 20m, memory: 32Mi}
    limits: {memory: 512Mi}
  nodeSelector: {kubernetes.io/os: linux}
  # The default lets the controllers run in a cluster that has only control plane nodes.
  tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}]
  affinity: {}
  # If empty, replicas run on different nodes. One stays Pending while only one of several nodes is schedulable.
  topologySpreadConstraints: []
  priorityClassName: system-cluster-critical
  podAnnotations: {}
  podLabels: {}
  podDisruptionBudget:
    enabled: true

# A NetworkPolicy for the controllers' pods; policy.enabled or another program must enforce it. The agents use the host's
# network, to which NetworkPolicies do not apply.
networkPolicy:
  enabled: false
  # The ports of the API server: that of its Service and that of its endpoints.
  apiPorts: [443, 6443]
  # Who may read metrics, as in the field "from" of a NetworkPolicy; everybody if empty.
  metricsFrom: []

agent:
  # The port for metrics and health checks (plain HTTP) on every node.
  port: 9479
  # Listen on the node's address, or on 127.0.0.1, where a Prometheus on another node cannot scrape it.
  listen: node
  # A host directory for state that must survive a restart of the agent. A reboot should clear it, as it clears the
  # kernel's state.
  stateDir: /run/litek8s-agent
  # Set this before removing what `helm template` or Argo CD has rendered. Each agent removes its configuration from the kernel and
  # becomes ready when it is done, and no controller runs. `helm uninstall` does the same by itself.
  cleanup: false
  # Install the admission policies that let each agent write only its own node's objects. All agents share one ServiceAccount.
  restrictToNode: true
  # Let agents list pods, which gateways and required egress need. They ask for those of their node, but RBAC can only grant all.
  listPods: true
  resources:
    requests: {cpu: 20m, memory: 32Mi}
    limits: {memory: 256Mi}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations:
    - operator: Exists
  priorityClassName: system-node-critical
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 1}
  podAnnotations: {}
  podLabels: {}

metrics:
  # podMonitor and prometheusRule need the Prometheus operator; dashboard needs Grafana's sidecar.
  podMonitor:
    enabled: false
    interval: 30s
    labels: {}
    relabelings: []
    metricRelabelings: []
  prometheusRule:
    enabled: false
    labels: {}
    # Names of alerts to leave out, as in docs/reference/metrics.md.
    disabled: []
    # Additional rule groups, as in a PrometheusRule.
    extraGroups: []
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}

# Additional objects, rendered as templates.
extraObjects: []

# Do not set this. It is missing if `helm upgrade --reuse-values` has kept the defaults of 0.4.0 or earlier.
defaultsVersion: 2
