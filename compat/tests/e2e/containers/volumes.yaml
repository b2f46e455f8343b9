# The pods of volumes.rs.
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {level: one}
---
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: hunter2}
---
apiVersion: v1
kind: Pod
metadata: {name: projected, labels: {tier: front}}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, fsGroup: 2000}
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sleep, "3600"]
      volumeMounts:
        - {name: all, mountPath: /all}
        - {name: all, mountPath: /fixed, subPath: level}
        - {name: memory, mountPath: /all/memory}
        - {name: image, mountPath: /image}
  volumes:
    - name: all
      projected:
        defaultMode: 256
        sources:
          - configMap: {name: settings}
          - configMap: {name: later, optional: true}
          - secret: {name: login}
          - downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}
          - serviceAccountToken: {path: token, audience: vault}
    - {name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
    - {name: image, image: {reference: "localhost/busybox:debian"}}
---
apiVersion: v1
kind: Pod
metadata: {name: claim}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, runAsNonRoot: true, fsGroup: 2000}
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sleep, "3600"]
      env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
      volumeMounts: [{name: data, mountPath: /data, subPathExpr: "of/$(POD)"}]
  volumes:
    - name: data
      ephemeral:
        volumeClaimTemplate:
          spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: link}
spec:
  initContainers:
    - name: plant
      image: localhost/busybox:debian
      command: [ln, -s, /etc, /shared/out]
      volumeMounts: [{name: shared, mountPath: /shared}]
  containers:
    - name: main
      image: localhost/busybox:debian
      volumeMounts: [{name: shared, mountPath: /out, subPath: out}]
  volumes: [{name: shared, emptyDir: {}}]
---
apiVersion: v1
kind: Pod
metadata: {name: propagation}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: mounter
      image: localhost/busybox:debian
      command: [sleep, "3600"]
      securityContext: {privileged: true}
      volumeMounts: [{name: shared, mountPath: /shared, mountPropagation: Bidirectional}]
    - name: reader
      image: localhost/busybox:debian
      command: [sleep, "3600"]
      volumeMounts: [{name: shared, mountPath: /shared, mountPropagation: HostToContainer}]
  volumes: [{name: shared, emptyDir: {}}]
