# The image with the litek8s binary. None is published: scripts/image.sh builds it, you push it to a registry of yours.
image:
  repository: ""
  # The chart's appVersion unless given.
  tag: ""
  # sha256:…; wins over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""

# The value of the label netwrangler.dev/managed-by of what the controllers make. What has another is left alone.
managerName: netwrangler

# Where pods reach the API server when the address of the Service kubernetes leads nowhere, as without kube-proxy.
apiServer:
  # An address or name in the API server's certificate.
  host: ""
  # Used with host only.
  port: 6443

# The namespace of the controllers' and the agents' Leases; the release's unless given. Always kube-system beside the
# controllers that are built into litek8s API servers.
leaseNamespace: ""

# What the suite does. Switching a part off leaves what it did in place, except for policy.
vip:
  enabled: true
  # The controllers take the taint netwrangler.dev/agent-not-ready off a node once its agent is ready. They may patch Nodes
  # then, and tolerate it.
  startupTaint: false
gateways:
  enabled: true
mesh:
  # The cluster's pod network, over WireGuard: nodes behind routers find each other, directly or through others. Only for a
  # cluster without another one.
  enabled: false
  # WireGuard's UDP port on every node.
  port: 51820
  # What Nodes without spec.podCIDRs get theirs from, one network of a family, as in [10.42.0.0/16]. Without any
  # kube-controller-manager gives them (--allocate-node-cidrs).
  clusterCIDR: []
  # Where the container runtime of a node looks for the configuration of its network.
  cniConfigDir: /etc/cni/net.d
policy:
  # Enforce NetworkPolicies and ClusterNetworkPolicies (docs/policy.md). Not beside another program that enforces them.
  enabled: false
  # Install the definition of ClusterNetworkPolicy, unless Helm finds one. With false the cluster must have it.
  clusterNetworkPolicyCrd: true

crds:
  # Install the custom resource definitions, and upgrade them with the chart.
  enabled: true
  # Leave them, and with them every object of theirs, when the release is uninstalled.
  keep: true

log:
  # As in RUST_LOG: info, or info,litek8s_controllers=debug
  filter: info
  # text or json
  format: text

controllers:
  # One of them works, by a Lease; another takes over at once when it ends, 3 s after its node died, else within 15 s.
  replicas: 2
  # Metrics and health, plain HTTP. [::] is everywhere, by IPv4 too.
  listenAddress: "[::]"
  port: 9478
  resources:
    requests: {cpu: 20m, memory: 32Mi}
    limits: {memory: 512Mi}
  nodeSelector: {kubernetes.io/os: linux}
  # A new cluster may have no other nodes than those of its control plane.
  tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}]
  affinity: {}
  # Unless something else is given, replicas are on different nodes. One stays Pending while only one of several nodes takes pods.
  topologySpreadConstraints: []
  priorityClassName: system-cluster-critical
  podAnnotations: {}
  podLabels: {}
  podDisruptionBudget:
    enabled: true

# A NetworkPolicy (policy.enabled is what enforces them): who may connect to the controllers' pods, and where they may connect to. The agents are on the host's
# network, where none says anything.
networkPolicy:
  enabled: false
  # The ports of the API server, behind its Service and in front of it.
  apiPorts: [443, 6443]
  # Who may read metrics, as in the field "from" of a NetworkPolicy; everybody unless given.
  metricsFrom: []

agent:
  # Metrics and health, plain HTTP, on every node.
  port: 9479
  # node: on the node's address; loopback: on 127.0.0.1, where no Prometheus of another node reaches it.
  listen: node
  # A directory of the node for what the agent must know after its restart. It should go with a reboot, as the kernel's
  # state does.
  stateDir: /run/litek8s-agent
  # Instead of doing its work, every agent removes all it has put into its node's kernel, and is ready when that is done:
  # the step before the release is uninstalled. No controller runs, and `helm uninstall` withdraws statuses and finalizers.
  cleanup: false
  # A ValidatingAdmissionPolicy: an agent writes only what belongs to its own node, though all have one ServiceAccount.
  restrictToNode: true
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
  # These three need the Prometheus operator, or for the dashboard Grafana's sidecar.
  podMonitor:
    enabled: false
    interval: 30s
    labels: {}
    relabelings: []
    metricRelabelings: []
  prometheusRule:
    enabled: false
    labels: {}
    # Names of alerts to leave out, as in docs/metrics.md.
    disabled: []
    # More groups, as in a PrometheusRule.
    extraGroups: []
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}

# More objects of yours, rendered as templates.
extraObjects: []
