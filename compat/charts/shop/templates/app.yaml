apiVersion: v1
kind: ConfigMap
metadata: {name: app-{{ .Values.edition }}}
data:
  index.html: {{ .Values.edition | quote }}
  # Counts a visit in Redis, and lists what the hooks have written into PostgreSQL.
  visit: |
    #!/bin/sh
    visits=$(printf 'INCR visits\r\nQUIT\r\n' | nc redis.{{ .Release.Namespace }}.svc.cluster.local 6379 | head -1 | tr -d ':\r')
    body="$visits $(/usr/local/bin/psql -h postgres-0.postgres -Atc "select string_agg(name, ',' order by name) from hooks")"
    printf 'Content-Type: text/plain\r\nContent-Length: %s\r\n\r\n%s' "${#body}" "$body"
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  replicas: 2
  selector: {matchLabels: {app: app}}
  strategy: {rollingUpdate: {maxSurge: 2, maxUnavailable: 0}}
  template:
    metadata: {labels: {app: app}}
    spec:
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector: {matchLabels: {app: app}}
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: app
          # For its psql.
          image: localhost/postgres:debian
          # The files are copied, because the volume's ConfigMap is deleted by the next upgrade.
          command: [sh, -c, 'cp -rL /app /tmp/www; trap exit INT; httpd -f -p 8080 -h /tmp/www & wait']
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {port: http}, periodSeconds: 2, timeoutSeconds: 20}
          lifecycle: {preStop: {sleep: {seconds: {{ .Values.drainSeconds }}}}}
          volumeMounts: [{name: app, mountPath: /app}]
      volumes:
        - name: app
          configMap:
            name: app-{{ .Values.edition }}
            items: [{key: index.html, path: index.html}, {key: visit, path: cgi-bin/visit, mode: 0755}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: app}
spec: {minAvailable: 1, selector: {matchLabels: {app: app}}}
---
apiVersion: v1
kind: Service
metadata: {name: app}
spec: {selector: {app: app}, ports: [{port: 80, targetPort: http}]}
