# One replica with an attached volume, away from the driver's controller. Kubernetes ignores the annotation.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: fenced}
spec: {storageClassName: $CLASS, accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: fenced}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: fenced}}
  template:
    metadata:
      labels: {app: fenced}
      annotations: {litek8s.dev/fence: "true"}
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [node-3]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: fenced}}]
      containers:
      - name: httpd
        image: localhost/csi:debian
        workingDir: /data
        command: [sh, -c, '[ -e index.html ] || hostname >index.html; sync -f .; trap exit TERM; httpd -f -p 80 & wait']
        volumeMounts: [{name: data, mountPath: /data}]
---
apiVersion: v1
kind: Service
metadata: {name: fenced}
spec: {selector: {app: fenced}, ports: [{port: 80}]}
