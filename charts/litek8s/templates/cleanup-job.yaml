{{- $cleansNodes := not (empty (include "litek8s.cleansNodes" .)) }}
{{- $withdraws := not (include "litek8s.hasBuiltInControllers" .) }}
{{- if or $cleansNodes (and .Values.agent.cleanup $withdraws) }}
{{- $labels := include "litek8s.labels" (dict "root" . "component" "cleanup") }}
# Runs before the release is deleted. Once the agents have cleaned up, it removes statuses and finalizers.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "litek8s.fullname" . }}-cleanup
  namespace: {{ .Release.Namespace }}
  labels:
    {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: {{ ternary 0 2 $cleansNodes }}
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
        {{- with .Values.controllers.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.controllers.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ include "litek8s.fullname" . }}-{{ ternary "cleanup" "controllers" $cleansNodes }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      priorityClassName: {{ .Values.controllers.priorityClassName | quote }}
      {{- $tolerations := .Values.controllers.tolerations | default list }}
      {{- $tolerations = append $tolerations (dict "key" "netwrangler.dev/agent-not-ready" "operator" "Exists") }}
      {{- if .Values.mesh.enabled }}
      {{- range list "not-ready" "network-unavailable" }}
      {{- $tolerations = append $tolerations (dict "key" (printf "node.kubernetes.io/%s" .) "operator" "Exists") }}
      {{- end }}
      # The pod network is gone.
      hostNetwork: true
      {{- end }}
      tolerations:
        {{- toYaml $tolerations | nindent 8 }}
      {{- with .Values.controllers.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: cleanup
          image: {{ include "litek8s.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - controllers
            - --cleanup
            {{- if $cleansNodes }}
            - --release={{ .Release.Namespace }}/{{ include "litek8s.fullname" . }}
            {{- end }}
            - --log={{ include "litek8s.logFilter" . }}
            - --log-format={{ .Values.log.format }}
            - --namespace={{ include "litek8s.leaseNamespace" . }}
            - --manager-name={{ .Values.managerName }}
            - --vips={{ and $withdraws .Values.vip.enabled }}
            - --gateways={{ and $withdraws .Values.gateways.enabled }}
            - --mesh={{ .Values.mesh.enabled }}
            - --policy={{ and $withdraws (include "litek8s.enforcesPolicy" .) | default "false" }}
          {{- with include "litek8s.apiServerEnv" . }}
          env:
            {{- . | nindent 12 }}
          {{- end }}
          resources:
            {{- toYaml .Values.controllers.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
{{- end }}
