apiVersion: v1
kind: ConfigMap
metadata: {name: ingress}
data:
  nginx.conf: |
    user www-data;
    pid /tmp/nginx.pid;
    error_log /dev/stderr warn;
    events {}
    http {
      access_log off;
      # A failed request is to reach the client.
      proxy_next_upstream off;
      server {
        listen 8080;
        listen 8443 ssl;
        ssl_certificate /tls/tls.crt;
        ssl_certificate_key /tls/tls.key;
        location = /client { return 200 $remote_addr; }
        location / { proxy_pass http://app; }
      }
    }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: ingress}
spec:
  selector: {matchLabels: {app: ingress}}
  # Each node serves only by its own pod, so the new one must be ready before the old one goes.
  updateStrategy: {rollingUpdate: {maxSurge: 100%, maxUnavailable: 0}}
  template:
    metadata:
      labels: {app: ingress}
      annotations: {edition: {{ .Values.edition | quote }}}
    spec:
      containers:
        - name: nginx
          image: localhost/nginx:debian
          ports: [{name: http, containerPort: 8080}, {name: https, containerPort: 8443}]
          readinessProbe: {httpGet: {port: http, path: /client}, periodSeconds: 2, timeoutSeconds: 20}
          lifecycle: {preStop: {sleep: {seconds: {{ .Values.drainSeconds }}}}}
          volumeMounts: [{name: config, mountPath: /etc/nginx}, {name: tls, mountPath: /tls}]
      volumes: [{name: config, configMap: {name: ingress}}, {name: tls, secret: {secretName: ingress}}]
{{- range $name := .Values.vip | ternary (list "ingress" "ingress-vip") (list "ingress") }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}}
spec:
  type: LoadBalancer
  {{- if eq $name "ingress-vip" }}
  loadBalancerClass: netwrangler.dev/vip
  {{- end }}
  externalTrafficPolicy: Local
  selector: {app: ingress}
  ports: [{name: http, port: 80, targetPort: http}, {name: https, port: 443, targetPort: https}]
{{- end }}
