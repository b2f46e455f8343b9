{{- $labels := dict "root" . "component" "agent" }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "litek8s.fullname" . }}-agent
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "litek8s.labels" $labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "litek8s.selectorLabels" $labels | nindent 6 }}
  updateStrategy:
    {{- if .Values.agent.cleanup }}
    # All at once, so that a node that is away keeps no other from being cleaned.
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 100%
    {{- else }}
    {{- toYaml .Values.agent.updateStrategy | nindent 4 }}
    {{- end }}
  template:
    metadata:
      labels:
        {{- include "litek8s.labels" $labels | nindent 8 }}
        {{- with .Values.agent.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.agent.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "litek8s.fullname" . }}-agent
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      priorityClassName: {{ .Values.agent.priorityClassName | quote }}
      # The agent configures the node's network. Traffic continues without it, so it may stop at once.
      hostNetwork: true
      terminationGracePeriodSeconds: 10
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.agent.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # Not on litek8s nodes, which have an agent of their own.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: litek8s.dev/agent
                    operator: DoesNotExist
      {{- with .Values.agent.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: agent
          image: {{ include "litek8s.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - agent
            - --log={{ include "litek8s.logFilter" . }}
            - --log-format={{ .Values.log.format }}
            {{- if .Values.agent.cleanup }}
            - --cleanup
            {{- else }}
            - --in-cluster
            - --agent-namespace={{ include "litek8s.leaseNamespaceArgument" . }}
            - --node-name=$(NODE_NAME)
            - --node-ip=$(NODE_IP)
            {{- if include "litek8s.enforcesPolicy" . }}
            - --policy=true
            {{- end }}
            {{- if .Values.mesh.enabled }}
            - --mesh=true
            - --wireguard-port={{ .Values.mesh.port }}
            {{- end }}
            {{- end }}
            {{- if .Values.mesh.enabled }}
            - --cni-config-dir=/run/litek8s-cni
            {{- end }}
            - --state-dir={{ .Values.agent.stateDir }}
            - --listen={{ ternary "127.0.0.1" "$(NODE_IP)" (eq .Values.agent.listen "loopback") }}:{{ .Values.agent.port }}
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
            {{- with include "litek8s.apiServerEnv" . }}
            {{- . | nindent 12 }}
            {{- end }}
          ports:
            - name: metrics
              containerPort: {{ .Values.agent.port }}
              hostPort: {{ .Values.agent.port }}
          livenessProbe:
            httpGet:
              {{- if eq .Values.agent.listen "loopback" }}
              host: 127.0.0.1
              {{- end }}
              path: /healthz
              port: metrics
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              {{- if eq .Values.agent.listen "loopback" }}
              host: 127.0.0.1
              {{- end }}
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.agent.resources | nindent 12 }}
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
              mountPath: {{ .Values.agent.stateDir }}
            {{- if .Values.mesh.enabled }}
            - name: cni
              mountPath: /run/litek8s-cni
            - name: tun
              mountPath: /dev/net
              readOnly: true
            {{- end }}
      volumes:
        - name: state
          hostPath:
            path: {{ .Values.agent.stateDir }}
            type: DirectoryOrCreate
        {{- if .Values.mesh.enabled }}
        - name: cni
          hostPath:
            path: {{ .Values.mesh.cniConfigDir }}
            type: DirectoryOrCreate
        # /dev/net/tun, for a kernel without WireGuard. The directory, so that a node without the device starts the pod too.
        - name: tun
          hostPath:
            path: /dev/net
            type: DirectoryOrCreate
        {{- end }}
