{{- $name := printf "%s-controllers" (include "litek8s.fullname" .) }}
{{- $clusterName := printf "%s-controllers" (include "litek8s.clusterName" .) }}
{{- $leaseNamespace := include "litek8s.leaseNamespace" . }}
{{- $roleName := eq $leaseNamespace .Release.Namespace | ternary $name $clusterName }}
{{- $labels := include "litek8s.labels" (dict "root" . "component" "controllers") }}
{{- $vip := .Values.vip.enabled }}
{{- $gateways := .Values.gateways.enabled }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- $labels | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $clusterName }}
  labels:
    {{- $labels | nindent 4 }}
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
      {{- if include "litek8s.enforcesPolicy" . }}
      - clusternetworkpolicies.policy.networking.k8s.io
      - networkpolicystatuses.litek8s.dev
      - nodepolicies.litek8s.dev
      {{- end }}
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [netwrangler.dev]
    resources: [vipgateways]
    verbs: [list, watch]
  {{- if or $vip $gateways (include "litek8s.enforcesPolicy" .) }}
  # Gateways lead through pods, and a pod that may leave by a VIP alone may have addresses that its Service does not name.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  {{- end }}
  {{- if $vip }}
  - apiGroups: [""]
    resources: [services, nodes, namespaces]
    verbs: [list, watch]
  {{- if .Values.vip.startupTaint }}
  - apiGroups: [""]
    resources: [nodes]
    verbs: [patch]
  {{- end }}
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
  {{- end }}
  {{- if .Values.mesh.enabled }}
  # Pod networks and routes; a condition for Nodes with another's key.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch, patch]
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  - apiGroups: [litek8s.dev]
    resources: [meshpeers]
    verbs: [list, watch]
  - apiGroups: [litek8s.dev]
    resources: [meshpeers/status]
    verbs: [patch]
  {{- end }}
  {{- if $gateways }}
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
  {{- end }}
  {{- if include "litek8s.enforcesPolicy" . }}
  # They read policies and what those select. They cannot change a policy.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  - apiGroups: [policy.networking.k8s.io]
    resources: [clusternetworkpolicies]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [namespaces, nodes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [services]
    resourceNames: [kube-dns]
    verbs: [list, watch]
  - apiGroups: [litek8s.dev]
    resources: [nodepolicies, networkpolicystatuses]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [policy.networking.k8s.io]
    resources: [clusternetworkpolicies/status]
    verbs: [patch]
---
# Whoever may view a namespace sees where its policies are in force.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "litek8s.clusterName" . }}-view
  labels:
    {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [litek8s.dev]
    resources: [networkpolicystatuses]
    verbs: [get, list, watch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $clusterName }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $clusterName }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
  {{- if include "litek8s.cleansNodes" . }}
  - kind: ServiceAccount
    name: {{ include "litek8s.fullname" . }}-cleanup
    namespace: {{ .Release.Namespace }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $roleName }}
  namespace: {{ $leaseNamespace }}
  labels:
    {{- $labels | nindent 4 }}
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
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $roleName }}
  namespace: {{ $leaseNamespace }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $roleName }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
  {{- if include "litek8s.cleansNodes" . }}
  - kind: ServiceAccount
    name: {{ include "litek8s.fullname" . }}-cleanup
    namespace: {{ .Release.Namespace }}
  {{- end }}
