# A running pod, for the files that a node keeps about it.
apiVersion: v1
kind: Namespace
metadata: {name: kept}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: default}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {}
  ingress:
    - from: [{podSelector: {}}, {ipBlock: {cidr: 198.51.100.0/24, except: [198.51.100.0/28]}}]
      ports: [{port: http}, {protocol: UDP, port: 5000, endPort: 5010}]
---
apiVersion: v1
kind: Pod
metadata: {name: running}
spec:
  automountServiceAccountToken: false
  initContainers:
    - {name: first, image: "localhost/busybox:debian", command: ["true"]}
  containers:
    - name: restarted
      image: localhost/busybox:debian
      command: [sh, -c, "test -e /data/ran || { touch /data/ran; exit 1; }; exec httpd -f -p 8080"]
      ports: [{name: http, containerPort: 8080, hostPort: 8080}]
      readinessProbe: {tcpSocket: {port: http}, periodSeconds: 1}
      resources: {limits: {memory: 32Mi}}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, emptyDir: {}}]
