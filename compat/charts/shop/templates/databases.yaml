apiVersion: v1
kind: ConfigMap
metadata: {name: postgres}
data:
  pg_hba.conf: |
    local all all trust
    host all all all trust
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  serviceName: postgres
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      {{- with .Values.databaseNode }}
      nodeSelector: {kubernetes.io/hostname: {{ . | quote }}}
      {{- end }}
      containers:
        - name: postgres
          image: localhost/postgres:debian
          command: [start-postgres, -c, 'listen_addresses=*', -c, hba_file=/etc/postgres/pg_hba.conf]
          readinessProbe: {exec: {command: [pg_isready]}, periodSeconds: 2, timeoutSeconds: 30}
          volumeMounts: [{name: data, mountPath: /var/lib/postgresql}, {name: config, mountPath: /etc/postgres}]
      volumes: [{name: config, configMap: {name: postgres}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec: {clusterIP: None, selector: {app: postgres}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis}
spec:
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      {{- with .Values.databaseNode }}
      nodeSelector: {kubernetes.io/hostname: {{ . | quote }}}
      {{- end }}
      containers:
        - name: redis
          image: localhost/redis:debian
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 2, timeoutSeconds: 20}
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {selector: {app: redis}, ports: [{port: 6379}]}
