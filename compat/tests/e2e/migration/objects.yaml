apiVersion: batch/v1
kind: Job
metadata:
  name: exported
  uid: 7b0c3a52-0000-4000-8000-000000000001
  resourceVersion: "99999"
  ownerReferences: [{apiVersion: batch/v1, kind: CronJob, name: gone, uid: 7b0c3a52-0000-4000-8000-000000000002}]
  managedFields: [{manager: k3s, operation: Update}]
spec:
  suspend: true
  selector: {matchLabels: {controller-uid: 7b0c3a52-0000-4000-8000-000000000001}}
  template:
    metadata: {labels: {controller-uid: 7b0c3a52-0000-4000-8000-000000000001}}
    spec: {restartPolicy: Never, containers: [{name: main, image: localhost/none}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: san}
spec:
  replicas: 0
  selector: {matchLabels: {app: san}}
  template:
    metadata: {labels: {app: san}}
    spec:
      containers: [{name: main, image: localhost/none, volumeMounts: [{name: disk, mountPath: /disk}]}]
      volumes: [{name: disk, fc: {wwids: [a]}}]
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: pvc-1, uid: of-k3s, annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  claimRef: {namespace: default, name: photos, uid: of-k3s}
  local: {path: /var/lib/rancher/k3s/storage/pvc-1_default_photos}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [pi]}]}]}
