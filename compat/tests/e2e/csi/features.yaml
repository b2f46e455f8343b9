apiVersion: v1
kind: Secret
metadata: {name: stage}
stringData: {for: stage}
---
apiVersion: v1
kind: Secret
metadata: {name: publish}
stringData: {for: publish}
---
apiVersion: v1
kind: Secret
metadata: {name: expand}
stringData: {for: expand}
---
apiVersion: v1
kind: Secret
metadata: {name: inline}
stringData: {for: inline}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: database}
provisioner: loop.csi.litek8s.dev
allowVolumeExpansion: true
mountOptions: [noatime]
parameters:
  kind: xfs
  csi.storage.k8s.io/node-stage-secret-name: stage
  csi.storage.k8s.io/node-stage-secret-namespace: default
  csi.storage.k8s.io/node-publish-secret-name: publish
  csi.storage.k8s.io/node-publish-secret-namespace: default
  csi.storage.k8s.io/node-expand-secret-name: expand
  csi.storage.k8s.io/node-expand-secret-namespace: default
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: second-node}
provisioner: loop.csi.litek8s.dev
parameters: {kind: ext4}
volumeBindingMode: WaitForFirstConsumer
allowedTopologies: [{matchLabelExpressions: [{key: loop.csi.litek8s.dev/node, values: [node-2]}]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      nodeSelector: {kubernetes.io/hostname: node-1}
      # The root of a new file system is root's. PostgreSQL refuses a directory that its group may write to.
      securityContext: {runAsNonRoot: true, fsGroup: 2000, fsGroupChangePolicy: OnRootMismatch}
      containers:
        - name: postgres
          image: localhost/postgres:debian
          readinessProbe: {exec: {command: [pg_isready]}, periodSeconds: 1, timeoutSeconds: 30}
          volumeMounts: [{name: data, mountPath: /var/lib/postgresql}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: database, accessModes: [ReadWriteOnce], resources: {requests: {storage: 300Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: ephemeral}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: localhost/busybox:debian
      args: [sleep, infinity]
      volumeMounts: [{name: inline, mountPath: /inline}, {name: generic, mountPath: /generic}]
  volumes:
    - name: inline
      csi:
        driver: loop.csi.litek8s.dev
        readOnly: true
        volumeAttributes: {content: hello}
        nodePublishSecretRef: {name: inline}
    - name: generic
      ephemeral:
        volumeClaimTemplate:
          spec: {storageClassName: second-node, accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}
