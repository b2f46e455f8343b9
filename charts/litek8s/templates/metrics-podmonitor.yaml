{{- if .Values.metrics.podMonitor.enabled }}
{{- $root := . }}
{{- range $component := list "controllers" "agent" }}
{{- $labels := dict "root" $root "component" $component }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "litek8s.fullname" $root }}-{{ $component }}
  namespace: {{ $root.Release.Namespace }}
  labels:
    {{- include "litek8s.labels" $labels | nindent 4 }}
    {{- with $root.Values.metrics.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "litek8s.selectorLabels" $labels | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      scheme: http
      # The namespaces and nodes that the metrics name are those of virtual IPs, not of the scraped pod.
      honorLabels: true
      interval: {{ $root.Values.metrics.podMonitor.interval }}
      {{- if eq $component "agent" }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: node
        {{- with $root.Values.metrics.podMonitor.relabelings }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- else }}
      {{- with $root.Values.metrics.podMonitor.relabelings }}
      relabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- with $root.Values.metrics.podMonitor.metricRelabelings }}
      metricRelabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
