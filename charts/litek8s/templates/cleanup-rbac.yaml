{{- define "litek8s.cleanupMetadata" -}}
metadata:
  name: {{ include "litek8s.fullname" . }}-cleanup
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "litek8s.labels" (dict "root" . "component" "cleanup") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- if include "litek8s.cleansNodes" . }}
{{- $name := include "litek8s.fullname" . }}
# Created by `helm uninstall`. It has the controllers' rights too.
apiVersion: v1
kind: ServiceAccount
{{ include "litek8s.cleanupMetadata" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "litek8s.cleanupMetadata" . }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [{{ $name }}-agent]
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [{{ $name }}-controllers]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "litek8s.cleanupMetadata" . }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-cleanup
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-cleanup
    namespace: {{ .Release.Namespace }}
{{- end }}
