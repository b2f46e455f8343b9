{{- $labels := dict "root" . "component" "controllers" }}
{{- $replicas := include "litek8s.controllerReplicas" . | int }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "litek8s.fullname" . }}-controllers
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "litek8s.labels" $labels | nindent 4 }}
spec:
  replicas: {{ $replicas }}
  # A new one waits for the Lease of an old one, so both may run. On the host's network it also waits for the port.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: {{ or .Values.mesh.enabled (gt $replicas 1) | ternary 1 0 }}
  selector:
    matchLabels:
      {{- include "litek8s.selectorLabels" $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "litek8s.labels" $labels | nindent 8 }}
        {{- with .Values.controllers.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.controllers.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "litek8s.fullname" . }}-controllers
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      priorityClassName: {{ .Values.controllers.priorityClassName | quote }}
      {{- if .Values.mesh.enabled }}
      # There is no pod network before they gave nodes their parts of it.
      hostNetwork: true
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.controllers.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- $tolerations := .Values.controllers.tolerations | default list }}
      {{- if .Values.vip.startupTaint }}
      {{- $tolerations = append $tolerations (dict "key" "netwrangler.dev/agent-not-ready" "operator" "Exists") }}
      {{- end }}
      {{- if .Values.mesh.enabled }}
      {{- range list "not-ready" "network-unavailable" }}
      {{- $key := printf "node.kubernetes.io/%s" . }}
      {{- $tolerations = append $tolerations (dict "key" $key "operator" "Exists" "effect" "NoSchedule") }}
      {{- end }}
      {{- end }}
      {{- /* A replica on a lost node is replaced after these seconds instead of 300. A node without its mesh is not ready. */}}
      {{- range ternary (list "unreachable") (list "unreachable" "not-ready") .Values.mesh.enabled }}
      {{- $key := printf "node.kubernetes.io/%s" . }}
      {{- $tolerations = append $tolerations (dict "key" $key "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 10) }}
      {{- end }}
      {{- with $tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.controllers.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- if .Values.controllers.topologySpreadConstraints }}
        {{- toYaml .Values.controllers.topologySpreadConstraints | nindent 8 }}
        {{- else }}
        # Never together while the cluster has another node: a replica waits for a node that is drained or lost.
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              {{- include "litek8s.selectorLabels" $labels | nindent 14 }}
        {{- end }}
      containers:
        - name: controllers
          image: {{ include "litek8s.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - controllers
            - --log={{ include "litek8s.logFilter" . }}
            - --log-format={{ .Values.log.format }}
            - --namespace={{ include "litek8s.leaseNamespaceArgument" . }}
            - --agent-namespace={{ include "litek8s.leaseNamespaceArgument" . }}
            - --manager-name={{ .Values.managerName }}
            - --vips={{ .Values.vip.enabled }}
            - --startup-taint={{ .Values.vip.startupTaint }}
            - --gateways={{ .Values.gateways.enabled }}
            {{- if .Values.mesh.enabled }}
            - --mesh=true
            {{- if .Values.mesh.clusterCIDR }}
            - --cluster-cidr={{ join "," .Values.mesh.clusterCIDR }}
            {{- else }}
            - --allocate-node-cidrs=false
            {{- end }}
            {{- end }}
            {{- if include "litek8s.enforcesPolicy" . }}
            - --policy=true
            {{- end }}
            - --no-definitions
            - --listen={{ .Values.controllers.listenAddress }}:{{ .Values.controllers.port }}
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
            {{- with include "litek8s.apiServerEnv" . }}
            {{- . | nindent 12 }}
            {{- end }}
          ports:
            - name: metrics
              containerPort: {{ .Values.controllers.port }}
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
            {{- toYaml .Values.controllers.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
{{- if .Values.controllers.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "litek8s.fullname" . }}-controllers
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "litek8s.labels" $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "litek8s.selectorLabels" $labels | nindent 6 }}
{{- end }}
