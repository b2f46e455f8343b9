# An application with one replica and a volume, on either home machine.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 100Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      nodeSelector: {topology.kubernetes.io/zone: home}
      terminationGracePeriodSeconds: 2
      containers:
      - name: notes
        image: busybox:stable
        args: [httpd, -f, -p, "8080", -h, /data]
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: notes}}]
