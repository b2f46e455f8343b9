apiVersion: v1
kind: Pod
metadata: {name: plugin}
spec:
  containers:
    - name: plugin
      image: localhost/csi:debian
      # A container's back-off would slow the test.
      command: [sh, -c, "while sleep 0.1; do python3 /source/plugin.py; done"]
      volumeMounts:
        - {name: source, mountPath: /source}
        - {name: control, mountPath: /control}
        - {name: cdi, mountPath: /cdi}
        - {name: sockets, mountPath: /var/lib/kubelet/device-plugins}
        - {name: registry, mountPath: /var/lib/kubelet/plugins_registry}
        - {name: resources, mountPath: /var/lib/kubelet/pod-resources}
  volumes:
    - {name: resources, hostPath: {path: /var/lib/kubelet/pod-resources, type: Directory}}
    - {name: source, configMap: {name: plugin}}
    - {name: control, hostPath: {path: /var/log/plugin, type: DirectoryOrCreate}}
    - {name: cdi, hostPath: {path: /run/cdi, type: DirectoryOrCreate}}
    - {name: sockets, hostPath: {path: /var/lib/kubelet/device-plugins, type: Directory}}
    - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
---
apiVersion: v1
kind: Pod
metadata: {name: cdi}
spec:
  securityContext: {runAsUser: 1000, runAsGroup: 1000}
  containers:
    - {name: app, image: localhost/busybox:debian, command: [sleep, "3600"], resources: {limits: {example.com/cdi: 1}}}
---
apiVersion: v1
kind: Pod
metadata: {name: stuck}
spec:
  containers:
    - {name: app, image: localhost/busybox:debian, command: [sleep, "3600"], resources: {limits: {example.com/stuck: 1}}}
---
apiVersion: v1
kind: Pod
metadata: {name: wrapped}
spec:
  runtimeClassName: nvidia-experimental
  restartPolicy: Never
  containers:
    - {name: pipes, image: localhost/busybox:debian, command: [sh, -c, "echo no-gpu; exit 3"]}
    - {name: terminal, image: localhost/busybox:debian, command: [echo, no-gpu], tty: true, stdin: true}
    - {name: missing, image: localhost/busybox:debian, command: [/missing]}
