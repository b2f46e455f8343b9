{{- $name := printf "%s-agent" (include "litek8s.fullname" .) }}
{{- $clusterName := printf "%s-agent" (include "litek8s.clusterName" .) }}
{{- $leaseNamespace := include "litek8s.leaseNamespace" . }}
{{- $roleName := eq $leaseNamespace .Release.Namespace | ternary $name $clusterName }}
{{- $labels := include "litek8s.labels" (dict "root" . "component" "agent") }}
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
  {{- if and (ne (toString .Values.agent.listPods) "false") (or .Values.vip.enabled .Values.gateways.enabled) }}
  # The node's own pods, for gateways and required egress. RBAC cannot limit a list to one node.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  {{- end }}
  {{- if .Values.gateways.enabled }}
  # The clients of a gateway reach the API directly.
  - apiGroups: [""]
    resources: [services]
    resourceNames: [kubernetes]
    verbs: [list, watch]
  {{- end }}
  {{- if include "litek8s.enforcesPolicy" . }}
  - apiGroups: [litek8s.dev]
    resources: [nodepolicies]
    verbs: [list, watch]
  - apiGroups: [litek8s.dev]
    resources: [nodepolicies/status]
    verbs: [patch]
  {{- end }}
  {{- if .Values.mesh.enabled }}
  # How others reach the node, in annotations and conditions.
  - apiGroups: [""]
    resources: [nodes, nodes/status]
    verbs: [patch]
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $roleName }}
  namespace: {{ $leaseNamespace }}
  labels:
    {{- $labels | nindent 4 }}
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
{{- if .Values.gateways.enabled }}
---
# The agent answers the clients of a gateway in place of the DNS Service, which it finds by its name or label.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $clusterName }}-dns
  namespace: kube-system
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $clusterName }}-dns
  namespace: kube-system
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $clusterName }}-dns
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
{{- end }}
