# The alerts of the PrometheusRule, as it holds them. docs/reference/metrics.md names each.
rules:
  - alert: VipUnplaced
    expr: sum by (reason) (litek8s_vip_unplaced_addresses) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $value }} virtual IPs have no node: {{ $labels.reason }}"
      description: "kubectl describe service says why, in the condition netwrangler.dev/VipsReady and in Events."
  - alert: VipNotInPlace
    expr: sum by (namespace, service, address, node) (litek8s_vip_info{state="pending"}) > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.address }} is placed on {{ $labels.node }} but not configured there"
      description: "Its agent does not answer, or the kernel refuses the address: see the VipAddress of {{ $labels.namespace }}/{{ $labels.service }}."
  - alert: VipProblem
    expr: sum by (node, instance, reason) (litek8s_agent_vip_problems) > 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "{{ $value }} virtual IPs on {{ $labels.node }}: {{ $labels.reason }}"
      description: "AddressConflict: another machine has the address. docs/operate/troubleshooting.md lists the reasons."
  - alert: VipNetworkDisabled
    expr: litek8s_vip_network_ready == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "VipNetwork {{ $labels.network }} is not in force"
      description: "kubectl get vipnetworks -o wide says why."
  - alert: VipNetworkAlmostFull
    expr: litek8s_vip_network_used_addresses > 0.9 * litek8s_vip_network_addresses
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "VipNetwork {{ $labels.network }} has few addresses left"
      description: "More than nine of ten addresses are in use."
  - alert: VipPoolUsedUp
    expr: litek8s_vip_pool_free_addresses == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The pool of VipNetwork {{ $labels.network }} is used up"
      description: "The next Service of type LoadBalancer that names no address waits for one: widen the pool."
  - alert: VipConfigRefused
    expr: litek8s_vip_config_accepted == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The VipConfig is missing or not accepted
      description: "The last accepted one stays in force: kubectl describe vipconfig default."
  - alert: VipMarksAlmostUsedUp
    expr: max by (node) (litek8s_vip_node_addresses) > on() group_left() (0.9 * max(litek8s_vip_node_capacity))
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.node }} has few packet marks left"
      description: "Each virtual IP on a node needs one: widen firewallMarkMask, or spread the endpoints."
  - alert: VipMovesOften
    expr: sum(increase(litek8s_vip_moves_total[15m])) > 20
    labels: {severity: warning}
    annotations:
      summary: Virtual IPs move often
      description: "Every move cuts connections. Events VipMoved say why; see rebalance.stabilizationSeconds."
  - alert: VipReleaseUnanswered
    expr: sum(increase(litek8s_vip_releases_unanswered_total[15m])) > 0
    labels: {severity: warning}
    annotations:
      summary: A node did not confirm the release of a virtual IP in time
      description: "Two nodes may have answered for the address: check the old node's agent."
  - alert: VipControllersIdle
    expr: (sum(litek8s_controllers_leading) or vector(0)) != 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: No replica of the controllers leads, or several do
      description: "Virtual IPs stay where they are; nothing new is placed and nothing moves."
  - alert: VipControllersFailing
    expr: sum(increase(litek8s_vip_write_failures_total[15m])) + sum(increase(litek8s_gateway_write_failures_total[15m])) > 5
    labels: {severity: warning}
    annotations:
      summary: The controllers' writes fail
      description: "The controllers' log has the errors."
  - alert: VipAgentCutOff
    expr: litek8s_agent_api_connected == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: "The agent on {{ $labels.node }} does not reach the API"
      description: "The node keeps its current configuration and gets no changes."
  - alert: VipAgentFailing
    expr: time() - litek8s_agent_last_success_timestamp_seconds > 120
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "The agent on {{ $labels.node }} fails to configure its node"
      description: "No pass of its agent has succeeded for two minutes; its log names what the kernel refuses."
  - alert: VipNodeTamperedWith
    expr: increase(litek8s_agent_drift_repairs_total[15m]) > 10
    labels: {severity: warning}
    annotations:
      summary: "Something on {{ $labels.node }} keeps undoing the agent's configuration"
      description: "Often a network manager or a firewall's reload: docs/operate/troubleshooting.md."
  - alert: VipMarkConflict
    expr: litek8s_agent_mark_conflicts > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "Rules of another program on {{ $labels.node }} match the VIPs' mark bits"
      description: "The agent's log lists them; choose other bits in the VipConfig."
  - alert: GatewayClosed
    expr: litek8s_gateway_ready == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "VipGateway {{ $labels.gateway }} has no usable pod"
      description: "Traffic to its destination is refused on every node."
  - alert: GatewayNotEnforced
    expr: litek8s_gateway_enforced == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "Clients of VipGateway {{ $labels.gateway }} may bypass it"
      description: "kubectl describe vipgateway {{ $labels.gateway }} names the nodes and says why."
  - alert: GatewayRefused
    expr: litek8s_gateway_applied_nodes < litek8s_gateway_nodes
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "Not every node applies VipGateway {{ $labels.gateway }}"
      description: "kubectl describe vipgateway {{ $labels.gateway }} names them and says why."
  - alert: PolicyNotEnforced
    expr: sum by (reason) (litek8s_policy_policies{reason!~"InForce|NoPods|Audit"}) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "Network policies are not in force as written: {{ $labels.reason }}"
      description: "kubectl get networkpolicystatuses -A -o wide names them and says why."
  - alert: MeshPairsUnreachable
    expr: sum(litek8s_mesh_pairs{way="unreachable"}) > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: Pods of some nodes do not reach each other
      description: "litek8s tree names the nodes and says why. A relay that both reach helps: kubectl label node NAME litek8s.dev/relay=true"
  - alert: MeshNodeWithoutPods
    expr: sum(litek8s_mesh_nodes_without_pod_network) > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: A node has no pod network
      description: "No pod starts there: the cluster's network is used up, or no controller assigns pod CIDRs."
  - alert: MeshConflict
    expr: sum(litek8s_mesh_conflicts) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Two nodes have the same WireGuard key or pod network
      description: "The younger one is left out; the condition litek8s.dev/MeshConflict of its Node names the other."
  - alert: ClaimWithoutBackup
    expr: max by (namespace, persistentvolumeclaim) (litek8s_backup_claim_last_success_timestamp_seconds) == 0
    for: 26h
    labels: {severity: warning}
    annotations:
      summary: The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has no backup
      description: "Its data is on one disk. litek8s doctor says why; the annotation litek8s.dev/backup=false accepts that."
  - alert: ClaimBackupOverdue
    expr: >-
      (max by (namespace, persistentvolumeclaim) (litek8s_backup_claim_last_success_timestamp_seconds) > 0)
      < scalar(max(litek8s_backup_overdue_before_timestamp_seconds)) - 600
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has missed a whole period of backups
      description: "Its last good backup is of {{ $value | humanizeTimestamp }}. litek8s doctor says why."
  - alert: BackupFailing
    expr: max by (condition) (litek8s_backup_condition{status="False"}) > 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: The condition {{ $labels.condition }} of the BackupConfig is false
      description: "kubectl describe backupconfig gives the cause."
  - alert: SnapshotFailing
    expr: increase(litek8s_snapshot_failures_total[10m]) > 0
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: "The server {{ $labels.instance }} fails to take its scheduled snapshots"
      description: "A restore would return an older state of the cluster. litek8s doctor says why."
