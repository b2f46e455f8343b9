image:
  repository: example.org/litek8s
  digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
imagePullSecrets: [{name: registry}]
fullnameOverride: litek8s
apiServer: {host: 192.0.2.250}
leaseNamespace: kube-system
crds: {keep: false}
log: {format: json}
vip: {startupTaint: true}
controllers:
  tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
  podAnnotations: {example.org/team: network}
networkPolicy:
  enabled: true
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
agent:
  podLabels: {example.org/team: network}
metrics:
  podMonitor: {enabled: true, labels: {release: prometheus}}
  prometheusRule: {enabled: true, disabled: [VipMovesOften]}
  dashboard: {enabled: true}
extraObjects:
  - apiVersion: v1
    kind: ConfigMap
    metadata: {name: "{{ .Release.Name }}-extra"}
