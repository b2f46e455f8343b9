# The pods of recovery.rs. They report in the node's /var/log/out, which a reboot keeps.
apiVersion: v1
kind: ConfigMap
metadata: {name: words}
data: {main: main}
---
apiVersion: v1
kind: Pod
metadata: {name: ordered}
spec:
  terminationGracePeriodSeconds: 1
  initContainers:
    - name: init
      image: localhost/busybox:debian
      command: [sh, -c, 'sleep 0.3; echo init >>/out/ordered']
      volumeMounts: [{name: out, mountPath: /out}]
    - name: sidecar
      image: localhost/busybox:debian
      restartPolicy: Always
      command: [sh, -c, 'sleep 0.3; echo sidecar >>/out/ordered; touch /started; sleep infinity']
      startupProbe: {exec: {command: [test, -e, /started]}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 90}
      volumeMounts: [{name: out, mountPath: /out}]
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'echo "$(cat /words/main)" >>/out/ordered; httpd -f']
      readinessProbe: {tcpSocket: {port: 80}, timeoutSeconds: 30}
      volumeMounts: [{name: out, mountPath: /out}, {name: words, mountPath: /words}]
  volumes:
    - {name: out, hostPath: {path: /var/log/out, type: DirectoryOrCreate}}
    - {name: words, configMap: {name: words}}
---
apiVersion: v1
kind: Pod
metadata: {name: ready}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'i=0; while :; do echo $((i += 1)); sleep 0.05; done']
      # Slow, so that a node which waits for its first result shows the pod unready meanwhile.
      readinessProbe: {exec: {command: [sh, -c, 'sleep 0.5; echo >>/out/probes']}, periodSeconds: 1, timeoutSeconds: 30}
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: /var/log/out, type: DirectoryOrCreate}}]
---
apiVersion: v1
kind: Pod
metadata: {name: unready}
spec:
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'trap "sleep 1; echo saved >>/out/stops; exit" TERM; touch /out/stops; sleep infinity & wait']
      readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: /var/log/out, type: DirectoryOrCreate}}]
---
apiVersion: v1
kind: Pod
metadata: {name: exits}
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -c, 'until [ -e /out/go ]; do sleep 0.1; done; echo last words; echo ran >>/out/exits; exit 42']
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: /var/log/out, type: DirectoryOrCreate}}]
