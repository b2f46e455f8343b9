{{/* What the schema cannot say, or not in words that help. */}}
{{- if not (or .Values.vip.enabled .Values.gateways.enabled .Values.mesh.enabled (include "litek8s.enforcesPolicy" .)) }}
{{- fail "vip.enabled, gateways.enabled, mesh.enabled and policy.enabled are all false: there is nothing to install" }}
{{- end }}
{{- if and .Values.mesh.enabled .Values.networkPolicy.enabled }}
{{- fail "networkPolicy.enabled: with mesh.enabled the controllers are on the host's network, where none applies" }}
{{- end }}
{{- if and .Values.metrics.podMonitor.enabled (eq .Values.agent.listen "loopback") }}
{{- fail "metrics.podMonitor.enabled needs agent.listen: node, Prometheus cannot read 127.0.0.1 of the nodes" }}
{{- end }}
{{- if and .Values.mesh.enabled (include "litek8s.hasBuiltInControllers" .) }}
{{- fail "mesh.enabled: the API servers of this cluster run the mesh controller. Leave it off, or start them with --controllers=false and delete the Lease kube-system/netwrangler-controllers" }}
{{- end }}
{{- if and (include "litek8s.enforcesPolicy" .) (semverCompare "<1.31.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail "enforcing network policies needs Kubernetes 1.31 or newer. To do without, set policy.enabled=false, in an upgrade together with --reset-then-reuse-values" }}
{{- end }}
{{- if and .Values.gateways.enabled (eq (toString .Values.agent.listPods) "false") }}
{{- fail "agent.listPods=false needs gateways.enabled=false: an agent finds a gateway's clients among its node's pods" }}
{{- end }}
