{{/*
Not empty on a litek8s cluster whose API servers run the controllers themselves: those label their Lease.
Other clusters are not asked, and `helm template` has no cluster to ask.
*/}}
{{- define "litek8s.hasBuiltInControllers" -}}
{{- if contains "litek8s" .Capabilities.KubeVersion.Version -}}
{{- $lease := lookup "coordination.k8s.io/v1" "Lease" "kube-system" "netwrangler-controllers" -}}
{{- dig "metadata" "labels" "litek8s.dev/built-in-controllers" "" $lease -}}
{{- end -}}
{{- end }}

{{/* Not empty if this release has installed the definitions. */}}
{{- define "litek8s.ownsCrds" -}}
{{- $crd := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "vipconfigs.netwrangler.dev" -}}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $crd) .Release.Name -}}
true
{{- end -}}
{{- end }}

{{/* Built-in controllers apply the definitions. A release that has them already keeps them, or Helm might delete them. */}}
{{- define "litek8s.installsCrds" -}}
{{- if and .Values.crds.enabled (or (not (include "litek8s.hasBuiltInControllers" .)) (include "litek8s.ownsCrds" .)) -}}
true
{{- end -}}
{{- end }}

{{/* The same for the newer definition `name`: built-in controllers may have applied it beside the release's definitions. */}}
{{- define "litek8s.installsNewerCrd" -}}
{{- $crd := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" .name -}}
{{- if or (not $crd) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $crd) .root.Release.Name) -}}
{{- include "litek8s.installsCrds" .root -}}
{{- end -}}
{{- end }}

{{/*
Not empty if policies are enforced. Older releases' values lack `policy`, or have false as their default, which therefore
counts as auto.
*/}}
{{- define "litek8s.enforcesPolicy" -}}
{{- $enabled := toString (.Values.policy).enabled -}}
{{- $isRefused := and (eq $enabled "false") .Values.defaultsVersion -}}
{{- if or (eq $enabled "true") (and .Values.mesh.enabled (not $isRefused)) -}}
true
{{- end -}}
{{- end }}

{{/* Not empty if the chart installs the policy definition `name`: nobody else has, and no built-in controller will. */}}
{{- define "litek8s.installsPolicyCrd" -}}
{{- $root := .root -}}
{{- if and (include "litek8s.enforcesPolicy" $root) $root.Values.crds.enabled -}}
{{- $crd := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" .name -}}
{{- $owned := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $crd) $root.Release.Name -}}
{{- $wanted := or (hasSuffix ".litek8s.dev" .name) (dig "clusterNetworkPolicyCrd" true ($root.Values.policy | default dict)) -}}
{{- if and $wanted (or $owned (not (or $crd (include "litek8s.hasBuiltInControllers" $root)))) -}}
true
{{- end -}}
{{- end -}}
{{- end }}

{{- define "litek8s.leaseNamespace" -}}
{{- if include "litek8s.hasBuiltInControllers" . -}}
kube-system
{{- else -}}
{{ .Values.leaseNamespace | default .Release.Namespace }}
{{- end -}}
{{- end }}

{{/* The same as an argument of a container. */}}
{{- define "litek8s.leaseNamespaceArgument" -}}
{{- $namespace := include "litek8s.leaseNamespace" . -}}
{{ eq $namespace .Release.Namespace | ternary "$(POD_NAMESPACE)" $namespace }}
{{- end }}

{{/* The variables that replace the address of the Service `kubernetes`, if any. Older releases' values lack `apiServer`. */}}
{{- define "litek8s.apiServerEnv" -}}
{{- if (.Values.apiServer).host -}}
- name: KUBERNETES_SERVICE_HOST
  value: {{ .Values.apiServer.host | quote }}
- name: KUBERNETES_SERVICE_PORT
  value: {{ .Values.apiServer.port | default 6443 | int | quote }}
{{- end -}}
{{- end }}

{{/* Not empty if a second controller could run nowhere: with the mesh each needs a port of its node. */}}
{{- define "litek8s.hasOneControllerPort" -}}
{{- if .Values.mesh.enabled -}}
{{- if eq (lookup "v1" "Node" "" "" | dig "items" list | len) 1 -}}
true
{{- end -}}
{{- end -}}
{{- end }}

{{/*
Not empty if `helm uninstall` has to stop the controllers and clean the nodes. Empty without a cluster to ask:
`helm template | kubectl apply` would run that hook at the installation.
*/}}
{{- define "litek8s.cleansNodes" -}}
{{- if and (not .Values.agent.cleanup) (lookup "v1" "Namespace" "" "kube-system") -}}
true
{{- end -}}
{{- end }}

{{- define "litek8s.controllerReplicas" -}}
{{- if .Values.agent.cleanup -}}
0
{{- else if include "litek8s.hasOneControllerPort" . -}}
{{ min 1 .Values.controllers.replicas }}
{{- else -}}
{{ .Values.controllers.replicas }}
{{- end -}}
{{- end }}

{{/* The client library logs each failed request, which the program reports itself. A later directive wins. */}}
{{- define "litek8s.logFilter" -}}
kube_client::client::tls=error,kube_client::client::builder=off,{{ .Values.log.filter }}
{{- end }}
