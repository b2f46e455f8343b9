# README.md says how to install it.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: loop.csi.litek8s.dev}
spec:
  podInfoOnMount: true
  volumeLifecycleModes: [Persistent, Ephemeral]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: ext4}
provisioner: loop.csi.litek8s.dev
parameters: {kind: ext4}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: xfs}
provisioner: loop.csi.litek8s.dev
parameters: {kind: xfs}
allowVolumeExpansion: true
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: directory}
provisioner: loop.csi.litek8s.dev
parameters: {kind: directory}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: loop-csi, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: loop-csi}
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [watch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes], verbs: [get]}
  - {apiGroups: [storage.k8s.io], resources: [volumeattachments], verbs: [list, watch, patch]}
  - {apiGroups: [storage.k8s.io], resources: [volumeattachments/status], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: loop-csi}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: loop-csi}
subjects: [{kind: ServiceAccount, name: loop-csi, namespace: kube-system}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: loop-csi-controller, namespace: kube-system}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: loop-csi-controller}}
  template:
    metadata: {labels: {app: loop-csi-controller}}
    spec:
      serviceAccountName: loop-csi
      nodeSelector: {kubernetes.io/hostname: $CONTROLLER_NODE}
      hostNetwork: true
      containers:
        - name: controller
          image: localhost/csi:debian
          command: [sh, /opt/loop_csi/run.sh, controller]
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            # Its address in every test cluster. The benchmark's upstream node has no Service proxy.
            - {name: API_SERVER, value: "192.0.2.250:6443"}
          volumeMounts:
            - {name: source, mountPath: /opt/loop_csi}
            - {name: storage, mountPath: /storage}
      volumes:
        - {name: source, configMap: {name: loop-csi}}
        - {name: storage, hostPath: {path: $STORAGE, type: Directory}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: loop-csi-node, namespace: kube-system}
spec:
  selector: {matchLabels: {app: loop-csi-node}}
  updateStrategy: {rollingUpdate: {maxUnavailable: 100%}}
  template:
    metadata: {labels: {app: loop-csi-node}}
    spec:
      priorityClassName: system-node-critical
      hostNetwork: true
      tolerations: [{operator: Exists}]
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: without-driver, operator: DoesNotExist}]}]
      containers:
        - name: plugin
          image: localhost/csi:debian
          command: [sh, /opt/loop_csi/run.sh, node]
          env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          securityContext: {privileged: true}
          # The default would create a file in the /dev of the machine.
          terminationMessagePath: /tmp/termination-log
          volumeMounts:
            - {name: source, mountPath: /opt/loop_csi}
            - {name: storage, mountPath: /storage}
            - {name: socket, mountPath: /csi}
            - {name: pods, mountPath: /var/lib/kubelet/pods, mountPropagation: Bidirectional}
            - {name: plugins, mountPath: /var/lib/kubelet/plugins, mountPropagation: Bidirectional}
            - {name: dev, mountPath: /dev}
        - name: registrar
          image: localhost/csi:debian
          command: [sh, /opt/loop_csi/run.sh, registrar]
          env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts:
            - {name: source, mountPath: /opt/loop_csi}
            - {name: storage, mountPath: /storage}
            - {name: socket, mountPath: /csi}
            - {name: registration, mountPath: /registration}
      volumes:
        - {name: registration, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
        - {name: pods, hostPath: {path: /var/lib/kubelet/pods, type: Directory}}
        - {name: plugins, hostPath: {path: /var/lib/kubelet/plugins, type: Directory}}
        - {name: socket, hostPath: {path: /var/lib/kubelet/plugins/loop.csi.litek8s.dev, type: DirectoryOrCreate}}
        - {name: dev, hostPath: {path: /dev, type: Directory}}
        - {name: source, configMap: {name: loop-csi}}
        - {name: storage, hostPath: {path: $STORAGE, type: Directory}}
