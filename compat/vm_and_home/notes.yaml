# The usual application of a home: one replica that starts slowly, with a volume.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 10Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      nodeSelector: {topology.kubernetes.io/zone: home}
      containers:
      - name: redis
        image: redis:7
        args: [redis-server, --appendonly, "yes", --appendfsync, always, --protected-mode, "no"]
        readinessProbe: {tcpSocket: {port: 6379}, initialDelaySeconds: 20, periodSeconds: 2}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: notes}}]
