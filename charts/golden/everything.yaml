# Source: litek8s/templates/controllers-networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: litek8s
      app.kubernetes.io/instance: suite
      app.kubernetes.io/component: controllers
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - protocol: TCP
          port: metrics
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
  egress:
    # The API server alone; its address comes from the environment, so no DNS.
    - ports:
        - protocol: TCP
          port: 443
        - protocol: TCP
          port: 6443
---
# Source: litek8s/templates/controllers-deployment.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: litek8s
      app.kubernetes.io/instance: suite
      app.kubernetes.io/component: controllers
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: litek8s-agent
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
---
# Source: litek8s/templates/extra.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: 'suite-extra'
---
# Source: litek8s/templates/metrics-dashboard.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: litek8s-dashboard
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: metrics
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
    grafana_dashboard: "1"
data:
  litek8s.json: |-
    {
     "title": "litek8s virtual IPs",
     "uid": "litek8s-vips",
     "tags": [
      "litek8s"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "timezone": "browser",
     "refresh": "30s",
     "time": {
      "from": "now-6h",
      "to": "now"
     },
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus"
       }
      ]
     },
     "panels": [
      {
       "id": 1,
       "title": "In place",
       "description": "",
       "type": "stat",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 4,
        "x": 0,
        "y": 0
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "value"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(litek8s_vip_addresses{state=\"ready\"})",
         "legendFormat": ""
        }
       ]
      },
      {
       "id": 2,
       "title": "Not in place yet",
       "description": "",
       "type": "stat",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 4,
        "x": 4,
        "y": 0
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "value"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(litek8s_vip_addresses{state=\"pending\"})",
         "legendFormat": ""
        }
       ]
      },
      {
       "id": 3,
       "title": "Without a place",
       "description": "",
       "type": "stat",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 4,
        "x": 8,
        "y": 0
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "value"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(litek8s_vip_addresses{state=\"unplaced\"})",
         "legendFormat": ""
        }
       ]
      },
      {
       "id": 4,
       "title": "Controllers at work",
       "description": "",
       "type": "stat",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 4,
        "x": 12,
        "y": 0
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "value"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(litek8s_controllers_leading)",
         "legendFormat": ""
        }
       ]
      },
      {
       "id": 5,
       "title": "Agents connected",
       "description": "",
       "type": "stat",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 4,
        "x": 16,
        "y": 0
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "value"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(litek8s_agent_api_connected)",
         "legendFormat": ""
        }
       ]
      },
      {
       "id": 6,
       "title": "VIPs with a problem",
       "description": "",
       "type": "stat",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 4,
        "w": 4,
        "x": 20,
        "y": 0
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "lastNotNull"
         ]
        },
        "colorMode": "value"
       },
       "targets": [
        {
         "refId": "A",
         "expr": "sum(litek8s_agent_vip_problems) or vector(0)",
         "legendFormat": ""
        }
       ]
      },
      {
       "id": 7,
       "title": "VIPs by node",
       "description": "",
       "type": "timeseries",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 7,
        "w": 12,
        "x": 0,
        "y": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {},
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (node) (litek8s_vip_node_addresses)",
         "legendFormat": "{{node}}"
        },
        {
         "refId": "B",
         "expr": "max(litek8s_vip_node_capacity)",
         "legendFormat": "capacity of a node"
        }
       ]
      },
      {
       "id": 8,
       "title": "Without a place, by reason",
       "description": "",
       "type": "timeseries",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 7,
        "w": 12,
        "x": 12,
        "y": 4
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {},
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (reason) (litek8s_vip_unplaced_addresses)",
         "legendFormat": "{{reason}}"
        }
       ]
      },
      {
       "id": 9,
       "title": "Assignments and moves",
       "description": "In five minutes",
       "type": "timeseries",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 7,
        "w": 8,
        "x": 0,
        "y": 11
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {},
       "targets": [
        {
         "refId": "A",
         "expr": "sum(increase(litek8s_vip_assignments_total[5m]))",
         "legendFormat": "assigned"
        },
        {
         "refId": "B",
         "expr": "sum(increase(litek8s_vip_moves_total[5m]))",
         "legendFormat": "moved"
        },
        {
         "refId": "C",
         "expr": "sum(increase(litek8s_vip_releases_unanswered_total[5m]))",
         "legendFormat": "release unanswered"
        }
       ]
      },
      {
       "id": 10,
       "title": "Time of a decision, 99 of 100",
       "description": "",
       "type": "timeseries",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 7,
        "w": 8,
        "x": 8,
        "y": 11
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0
        },
        "overrides": []
       },
       "options": {},
       "targets": [
        {
         "refId": "A",
         "expr": "histogram_quantile(0.99, sum by (le) (rate(litek8s_vip_decision_seconds_bucket[5m])))",
         "legendFormat": "decision"
        }
       ]
      },
      {
       "id": 11,
       "title": "Addresses of each VipNetwork",
       "description": "",
       "type": "timeseries",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 7,
        "w": 8,
        "x": 16,
        "y": 11
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {},
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (network) (litek8s_vip_network_used_addresses)",
         "legendFormat": "{{network}} used"
        },
        {
         "refId": "B",
         "expr": "sum by (network) (litek8s_vip_network_addresses)",
         "legendFormat": "{{network}} all"
        }
       ]
      },
      {
       "id": 12,
       "title": "Time of an agent's pass, 99 of 100",
       "description": "",
       "type": "timeseries",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 7,
        "w": 8,
        "x": 0,
        "y": 18
       },
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0
        },
        "overrides": []
       },
       "options": {},
       "targets": [
        {
         "refId": "A",
         "expr": "histogram_quantile(0.99, sum by (le, instance) (rate(litek8s_agent_pass_seconds_bucket[5m])))",
         "legendFormat": "{{instance}}"
        }
       ]
      },
      {
       "id": 13,
       "title": "Repairs and failed passes",
       "description": "In five minutes",
       "type": "timeseries",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 7,
        "w": 8,
        "x": 8,
        "y": 18
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {},
       "targets": [
        {
         "refId": "A",
         "expr": "increase(litek8s_agent_drift_repairs_total[5m])",
         "legendFormat": "{{instance}} repaired"
        },
        {
         "refId": "B",
         "expr": "increase(litek8s_agent_pass_failures_total[5m])",
         "legendFormat": "{{instance}} failed"
        }
       ]
      },
      {
       "id": 14,
       "title": "Pods of each VipGateway",
       "description": "",
       "type": "timeseries",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 7,
        "w": 8,
        "x": 16,
        "y": 18
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {},
       "targets": [
        {
         "refId": "A",
         "expr": "sum by (gateway) (litek8s_gateway_pods)",
         "legendFormat": "{{gateway}}"
        }
       ]
      },
      {
       "id": 15,
       "title": "Where every VIP is",
       "description": "",
       "type": "table",
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "gridPos": {
        "h": 9,
        "w": 24,
        "x": 0,
        "y": 25
       },
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0
        },
        "overrides": []
       },
       "options": {},
       "targets": [
        {
         "refId": "A",
         "expr": "litek8s_vip_info",
         "legendFormat": "",
         "instant": true,
         "format": "table"
        }
       ]
      }
     ]
    }
---
# CustomResourceDefinition bgppeers.netwrangler.dev, deleted at uninstall
---
# CustomResourceDefinition meshpeers.litek8s.dev, deleted at uninstall
---
# CustomResourceDefinition vipaddresses.netwrangler.dev, deleted at uninstall
---
# CustomResourceDefinition vipconfigs.netwrangler.dev, deleted at uninstall
---
# CustomResourceDefinition vipgateways.netwrangler.dev, deleted at uninstall
---
# CustomResourceDefinition vipguards.netwrangler.dev, deleted at uninstall
---
# CustomResourceDefinition vipnetworks.netwrangler.dev, deleted at uninstall
---
# CustomResourceDefinition viproutes.netwrangler.dev, deleted at uninstall
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: vips-litek8s-agent
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  - apiGroups: [netwrangler.dev]
    resources: [bgppeers, vipaddresses, vipconfigs, vipgateways, vipguards, vipnetworks, viproutes]
    verbs: [list, watch]
  - apiGroups: [netwrangler.dev]
    resources: [vipaddresses/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  # The node's own pods, for gateways and required egress. RBAC cannot limit a list to one node.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  # The clients of a gateway reach the API directly.
  - apiGroups: [""]
    resources: [services]
    resourceNames: [kubernetes]
    verbs: [list, watch]
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: vips-litek8s-controllers
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  # They wait until their kinds are served.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - meshpeers.litek8s.dev
      - bgppeers.netwrangler.dev
      - vipaddresses.netwrangler.dev
      - vipconfigs.netwrangler.dev
      - vipgateways.netwrangler.dev
      - vipguards.netwrangler.dev
      - vipnetworks.netwrangler.dev
      - viproutes.netwrangler.dev
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [netwrangler.dev]
    resources: [vipgateways]
    verbs: [list, watch]
  # Gateways lead through pods, and a pod that may leave by a VIP alone may have addresses that its Service does not name.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [services, nodes, namespaces]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [patch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
  # The .local hosts of an Ingress get names.
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [list, watch]
  - apiGroups: [netwrangler.dev]
    resources: [bgppeers, vipconfigs, vipnetworks]
    verbs: [list, watch]
  - apiGroups: [netwrangler.dev]
    resources: [vipaddresses, vipguards]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [netwrangler.dev]
    resources: [bgppeers/status, vipconfigs/status, vipnetworks/status, vipaddresses/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [services/status]
    verbs: [patch]
  # A VipAddress blocks the foreground deletion of its owners; some clusters ask for this permission then.
  - apiGroups: [""]
    resources: [services/finalizers]
    verbs: [update]
  - apiGroups: [netwrangler.dev]
    resources: [vipnetworks/finalizers]
    verbs: [update]
  # Whether the node of a gateway's pod is dead or cut off, and whether its clients' namespaces exist.
  - apiGroups: [""]
    resources: [nodes, namespaces]
    verbs: [list, watch]
  - apiGroups: [netwrangler.dev]
    resources: [viproutes]
    verbs: [list, watch, create, delete]
  - apiGroups: [netwrangler.dev]
    resources: [vipgateways/status]
    verbs: [patch]
  - apiGroups: [netwrangler.dev]
    resources: [vipgateways/finalizers]
    verbs: [update]
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: vips-litek8s-agent
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: vips-litek8s-agent
subjects:
  - kind: ServiceAccount
    name: litek8s-agent
    namespace: vips
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: vips-litek8s-controllers
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: vips-litek8s-controllers
subjects:
  - kind: ServiceAccount
    name: litek8s-controllers
    namespace: vips
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: vips-litek8s-agent
  namespace: kube-system
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, patch]
  # The passwords of BGP sessions.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [netwrangler-bgp]
    verbs: [list, watch]
---
# Source: litek8s/templates/agent-rbac.yaml
# The agent answers the clients of a gateway in place of the DNS Service, which it finds by its name or label.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: vips-litek8s-agent-dns
  namespace: kube-system
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: vips-litek8s-controllers
  namespace: kube-system
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  # The agents' Leases show which nodes are alive; the controllers' Lease elects the leader.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [netwrangler-controllers]
    verbs: [update]
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: vips-litek8s-agent
  namespace: kube-system
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: vips-litek8s-agent
subjects:
  - kind: ServiceAccount
    name: litek8s-agent
    namespace: vips
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: vips-litek8s-agent-dns
  namespace: kube-system
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: vips-litek8s-agent-dns
subjects:
  - kind: ServiceAccount
    name: litek8s-agent
    namespace: vips
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: vips-litek8s-controllers
  namespace: kube-system
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: vips-litek8s-controllers
subjects:
  - kind: ServiceAccount
    name: litek8s-controllers
    namespace: vips
---
# Source: litek8s/templates/agent-daemonset.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: litek8s-agent
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: litek8s
      app.kubernetes.io/instance: suite
      app.kubernetes.io/component: agent
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 1
    type: RollingUpdate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: litek8s
        app.kubernetes.io/instance: suite
        app.kubernetes.io/component: agent
        app.kubernetes.io/version: "0.5.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: litek8s-0.5.0
        example.org/team: network
    spec:
      serviceAccountName: litek8s-agent
      imagePullSecrets:
        - name: registry
      priorityClassName: "system-node-critical"
      # The agent configures the node's network. Traffic continues without it, so it may stop at once.
      hostNetwork: true
      terminationGracePeriodSeconds: 10
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      # Not on litek8s nodes, which have an agent of their own.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: litek8s.dev/agent
                    operator: DoesNotExist
      tolerations:
        - operator: Exists
      containers:
        - name: agent
          image: "example.org/litek8s@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
          imagePullPolicy: IfNotPresent
          args:
            - agent
            - --log=kube_client::client::tls=error,kube_client::client::builder=off,info
            - --log-format=json
            - --in-cluster
            - --agent-namespace=kube-system
            - --node-name=$(NODE_NAME)
            - --node-ip=$(NODE_IP)
            - --state-dir=/run/litek8s-agent
            - --listen=$(NODE_IP):9479
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: NODE_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            - name: KUBERNETES_SERVICE_HOST
              value: "192.0.2.250"
            - name: KUBERNETES_SERVICE_PORT
              value: "6443"
          ports:
            - name: metrics
              containerPort: 9479
              hostPort: 9479
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 32Mi
          # User 0 with two capabilities and no way to more. Another user would have neither: Kubernetes adds
          # capabilities to the bounding set only, and allowPrivilegeEscalation: false takes those of files away.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [NET_ADMIN, NET_RAW]
          volumeMounts:
            - name: state
              mountPath: /run/litek8s-agent
      volumes:
        - name: state
          hostPath:
            path: /run/litek8s-agent
            type: DirectoryOrCreate
---
# Source: litek8s/templates/controllers-deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  replicas: 2
  # A new one waits for the Lease of an old one, so both may run. On the host's network it also waits for the port.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: litek8s
      app.kubernetes.io/instance: suite
      app.kubernetes.io/component: controllers
  template:
    metadata:
      labels:
        app.kubernetes.io/name: litek8s
        app.kubernetes.io/instance: suite
        app.kubernetes.io/component: controllers
        app.kubernetes.io/version: "0.5.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: litek8s-0.5.0
      annotations:
        example.org/team: network
    spec:
      serviceAccountName: litek8s-controllers
      imagePullSecrets:
        - name: registry
      priorityClassName: "system-cluster-critical"
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: node-role.kubernetes.io/control-plane
          operator: Exists
        - key: netwrangler.dev/agent-not-ready
          operator: Exists
        - effect: NoExecute
          key: node.kubernetes.io/unreachable
          operator: Exists
          tolerationSeconds: 10
        - effect: NoExecute
          key: node.kubernetes.io/not-ready
          operator: Exists
          tolerationSeconds: 10
      topologySpreadConstraints:
        # Never together while the cluster has another node: a replica waits for a node that is drained or lost.
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: litek8s
              app.kubernetes.io/instance: suite
              app.kubernetes.io/component: controllers
      containers:
        - name: controllers
          image: "example.org/litek8s@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
          imagePullPolicy: IfNotPresent
          args:
            - controllers
            - --log=kube_client::client::tls=error,kube_client::client::builder=off,info
            - --log-format=json
            - --namespace=kube-system
            - --agent-namespace=kube-system
            - --manager-name=netwrangler
            - --vips=true
            - --startup-taint=true
            - --gateways=true
            - --no-definitions
            - --listen=[::]:9478
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # When this node dies, another replica takes over without waiting for the Lease to expire.
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: KUBERNETES_SERVICE_HOST
              value: "192.0.2.250"
            - name: KUBERNETES_SERVICE_PORT
              value: "6443"
          ports:
            - name: metrics
              containerPort: 9478
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 20m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
---
# Source: litek8s/templates/metrics-podmonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: litek8s
      app.kubernetes.io/instance: suite
      app.kubernetes.io/component: controllers
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      scheme: http
      # The namespaces and nodes that the metrics name are those of virtual IPs, not of the scraped pod.
      honorLabels: true
      interval: 30s
---
# Source: litek8s/templates/metrics-podmonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: litek8s-agent
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: litek8s
      app.kubernetes.io/instance: suite
      app.kubernetes.io/component: agent
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      scheme: http
      # The namespaces and nodes that the metrics name are those of virtual IPs, not of the scraped pod.
      honorLabels: true
      interval: 30s
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: node
---
# Source: litek8s/templates/metrics-rules.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: litek8s
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: metrics
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  groups:
    - name: litek8s
      rules:
        -
          alert: VipUnplaced
          annotations:
            description: kubectl describe service says why, in the condition netwrangler.dev/VipsReady
              and in Events.
            summary: '{{ $value }} virtual IPs have no node: {{ $labels.reason }}'
          expr: sum by (reason) (litek8s_vip_unplaced_addresses) > 0
          for: 5m
          labels:
            severity: warning
        -
          alert: VipNotInPlace
          annotations:
            description: 'Its agent does not answer, or the kernel refuses the address: see
              the VipAddress of {{ $labels.namespace }}/{{ $labels.service }}.'
            summary: '{{ $labels.address }} is placed on {{ $labels.node }} but not configured
              there'
          expr: sum by (namespace, service, address, node) (litek8s_vip_info{state="pending"})
            > 0
          for: 5m
          labels:
            severity: critical
        -
          alert: VipProblem
          annotations:
            description: 'AddressConflict: another machine has the address. docs/operate/troubleshooting.md
              lists the reasons.'
            summary: '{{ $value }} virtual IPs on {{ $labels.node }}: {{ $labels.reason }}'
          expr: sum by (node, instance, reason) (litek8s_agent_vip_problems) > 0
          for: 2m
          labels:
            severity: warning
        -
          alert: VipNetworkDisabled
          annotations:
            description: kubectl get vipnetworks -o wide says why.
            summary: VipNetwork {{ $labels.network }} is not in force
          expr: litek8s_vip_network_ready == 0
          for: 5m
          labels:
            severity: warning
        -
          alert: VipNetworkAlmostFull
          annotations:
            description: More than nine of ten addresses are in use.
            summary: VipNetwork {{ $labels.network }} has few addresses left
          expr: litek8s_vip_network_used_addresses > 0.9 * litek8s_vip_network_addresses
          for: 15m
          labels:
            severity: warning
        -
          alert: VipPoolUsedUp
          annotations:
            description: 'The next Service of type LoadBalancer that names no address waits
              for one: widen the pool.'
            summary: The pool of VipNetwork {{ $labels.network }} is used up
          expr: litek8s_vip_pool_free_addresses == 0
          for: 5m
          labels:
            severity: warning
        -
          alert: VipConfigRefused
          annotations:
            description: 'The last accepted one stays in force: kubectl describe vipconfig default.'
            summary: The VipConfig is missing or not accepted
          expr: litek8s_vip_config_accepted == 0
          for: 5m
          labels:
            severity: warning
        -
          alert: VipMarksAlmostUsedUp
          annotations:
            description: 'Each virtual IP on a node needs one: widen firewallMarkMask, or spread
              the endpoints.'
            summary: '{{ $labels.node }} has few packet marks left'
          expr: max by (node) (litek8s_vip_node_addresses) > on() group_left() (0.9 * max(litek8s_vip_node_capacity))
          for: 15m
          labels:
            severity: warning
        -
          alert: VipReleaseUnanswered
          annotations:
            description: 'Two nodes may have answered for the address: check the old node''s
              agent.'
            summary: A node did not confirm the release of a virtual IP in time
          expr: sum(increase(litek8s_vip_releases_unanswered_total[15m])) > 0
          labels:
            severity: warning
        -
          alert: VipControllersIdle
          annotations:
            description: Virtual IPs stay where they are; nothing new is placed and nothing
              moves.
            summary: No replica of the controllers leads, or several do
          expr: (sum(litek8s_controllers_leading) or vector(0)) != 1
          for: 2m
          labels:
            severity: critical
        -
          alert: VipControllersFailing
          annotations:
            description: The controllers' log has the errors.
            summary: The controllers' writes fail
          expr: sum(increase(litek8s_vip_write_failures_total[15m])) + sum(increase(litek8s_gateway_write_failures_total[15m]))
            > 5
          labels:
            severity: warning
        -
          alert: VipAgentCutOff
          annotations:
            description: The node keeps its current configuration and gets no changes.
            summary: The agent on {{ $labels.node }} does not reach the API
          expr: litek8s_agent_api_connected == 0
          for: 2m
          labels:
            severity: warning
        -
          alert: VipAgentFailing
          annotations:
            description: No pass of its agent has succeeded for two minutes; its log names what
              the kernel refuses.
            summary: The agent on {{ $labels.node }} fails to configure its node
          expr: time() - litek8s_agent_last_success_timestamp_seconds > 120
          for: 2m
          labels:
            severity: critical
        -
          alert: VipNodeTamperedWith
          annotations:
            description: 'Often a network manager or a firewall''s reload: docs/operate/troubleshooting.md.'
            summary: Something on {{ $labels.node }} keeps undoing the agent's configuration
          expr: increase(litek8s_agent_drift_repairs_total[15m]) > 10
          labels:
            severity: warning
        -
          alert: VipMarkConflict
          annotations:
            description: The agent's log lists them; choose other bits in the VipConfig.
            summary: Rules of another program on {{ $labels.node }} match the VIPs' mark bits
          expr: litek8s_agent_mark_conflicts > 0
          for: 5m
          labels:
            severity: warning
        -
          alert: GatewayClosed
          annotations:
            description: Traffic to its destination is refused on every node.
            summary: VipGateway {{ $labels.gateway }} has no usable pod
          expr: litek8s_gateway_ready == 0
          for: 5m
          labels:
            severity: warning
        -
          alert: GatewayNotEnforced
          annotations:
            description: kubectl describe vipgateway {{ $labels.gateway }} names the nodes and
              says why.
            summary: Clients of VipGateway {{ $labels.gateway }} may bypass it
          expr: litek8s_gateway_enforced == 0
          for: 5m
          labels:
            severity: warning
        -
          alert: GatewayRefused
          annotations:
            description: kubectl describe vipgateway {{ $labels.gateway }} names them and says
              why.
            summary: Not every node applies VipGateway {{ $labels.gateway }}
          expr: litek8s_gateway_applied_nodes < litek8s_gateway_nodes
          for: 5m
          labels:
            severity: warning
        -
          alert: PolicyNotEnforced
          annotations:
            description: kubectl get networkpolicystatuses -A -o wide names them and says why.
            summary: 'Network policies are not in force as written: {{ $labels.reason }}'
          expr: sum by (reason) (litek8s_policy_policies{reason!~"InForce|NoPods|Audit"}) >
            0
          for: 10m
          labels:
            severity: warning
        -
          alert: MeshPairsUnreachable
          annotations:
            description: 'litek8s tree names the nodes and says why. A relay that both reach
              helps: kubectl label node NAME litek8s.dev/relay=true'
            summary: Pods of some nodes do not reach each other
          expr: sum(litek8s_mesh_pairs{way="unreachable"}) > 0
          for: 5m
          labels:
            severity: critical
        -
          alert: MeshNodeWithoutPods
          annotations:
            description: 'No pod starts there: the cluster''s network is used up, or no controller
              assigns pod CIDRs.'
            summary: A node has no pod network
          expr: sum(litek8s_mesh_nodes_without_pod_network) > 0
          for: 5m
          labels:
            severity: critical
        -
          alert: MeshConflict
          annotations:
            description: The younger one is left out; the condition litek8s.dev/MeshConflict
              of its Node names the other.
            summary: Two nodes have the same WireGuard key or pod network
          expr: sum(litek8s_mesh_conflicts) > 0
          for: 5m
          labels:
            severity: warning
        -
          alert: ClaimWithoutBackup
          annotations:
            description: Its data is on one disk. litek8s doctor says why; the annotation litek8s.dev/backup=false
              accepts that.
            summary: The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has
              no backup
          expr: max by (namespace, persistentvolumeclaim) (litek8s_backup_claim_last_success_timestamp_seconds)
            == 0
          for: 26h
          labels:
            severity: warning
        -
          alert: ClaimBackupOverdue
          annotations:
            description: Its last good backup is of {{ $value | humanizeTimestamp }}. litek8s
              doctor says why.
            summary: The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has
              missed a whole period of backups
          expr: (max by (namespace, persistentvolumeclaim) (litek8s_backup_claim_last_success_timestamp_seconds)
            > 0) < scalar(max(litek8s_backup_overdue_before_timestamp_seconds)) - 600
          for: 15m
          labels:
            severity: critical
        -
          alert: BackupFailing
          annotations:
            description: kubectl describe backupconfig gives the cause.
            summary: The condition {{ $labels.condition }} of the BackupConfig is false
          expr: max by (condition) (litek8s_backup_condition{status="False"}) > 0
          for: 1h
          labels:
            severity: warning
        -
          alert: SnapshotFailing
          annotations:
            description: A restore would return an older state of the cluster. litek8s doctor
              says why.
            summary: The server {{ $labels.instance }} fails to take its scheduled snapshots
          expr: increase(litek8s_snapshot_failures_total[10m]) > 0
          for: 30m
          labels:
            severity: warning
---
# Source: litek8s/templates/agent-policy.yaml
# All agents share one ServiceAccount, and each token names its node. A compromised node can write only its own objects.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: vips-litek8s-agent
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [netwrangler.dev]
        apiVersions: ["*"]
        resources: [vipaddresses/status]
        operations: [UPDATE]
      - apiGroups: [coordination.k8s.io]
        apiVersions: ["*"]
        resources: [leases]
        operations: [CREATE, UPDATE]
      - apiGroups: [""]
        apiVersions: ["*"]
        resources: [events]
        operations: [CREATE]
  matchConditions:
    - name: an-agent
      expression: request.userInfo.username == "system:serviceaccount:vips:litek8s-agent"
  variables:
    - name: node
      expression: >-
        has(request.userInfo.extra) && "authentication.kubernetes.io/node-name" in request.userInfo.extra
        ? request.userInfo.extra["authentication.kubernetes.io/node-name"][0] : ""
  validations:
    - expression: variables.node != ""
      message: the token of an agent must be bound to a pod on a node
    - expression: request.resource.resource != "leases" || object.metadata.name == "netwrangler-agent." + variables.node
      messageExpression: '"the agent of node " + variables.node + " may only write its own Lease"'
    - expression: request.resource.resource != "vipaddresses" || oldObject.spec.node == variables.node
      messageExpression: '"the agent of node " + variables.node + " may only report VIPs that are placed on it"'
    - expression: >-
        request.resource.resource != "events"
        || (has(object.reportingInstance) && object.reportingInstance == variables.node)
      messageExpression: '"the agent of node " + variables.node + " may write only its own Events"'
---
# Source: litek8s/templates/node-policies.yaml
# RBAC grants a patch of a whole Node. The controllers use a few of its fields.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: vips-litek8s-controllers
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        resources: [nodes, nodes/status]
        operations: [UPDATE]
  matchConditions:
    - name: a-controller
      expression: request.userInfo.username in ["system:serviceaccount:vips:litek8s-controllers", "system:serviceaccount:vips:litek8s-cleanup"]
  validations:
    - expression: >-
        ["labels", "ownerReferences", "finalizers"].all(name, dyn(object.metadata)[?name] == dyn(oldObject.metadata)[?name])
        && [dyn(object.status), dyn(oldObject.status)].all(status,
        status.all(name, name == "conditions" || dyn(object.status)[?name] == dyn(oldObject.status)[?name])
        && status.?conditions.orValue([]).all(one, one.type == "NetworkUnavailable" || one.type.startsWith("litek8s.dev/")
        || (one in object.status.?conditions.orValue([]) && one in oldObject.status.?conditions.orValue([]))))
      message: the controllers may not change a Node's labels, owners or finalizers, and of its status only the network's conditions
---
# Source: litek8s/templates/agent-policy.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: vips-litek8s-agent
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  policyName: vips-litek8s-agent
  validationActions: [Deny]
---
# Source: litek8s/templates/node-policies.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: vips-litek8s-controllers
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  policyName: vips-litek8s-controllers
  validationActions: [Deny]
