# A pod behind the LoadBalancer port 8080 and the host port 8081, and one on the node's port 9000 behind 8082.
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  nodeName: node-1
  containers:
  - name: main
    image: localhost/busybox:debian
    command: [sh, -c, "mkdir -p /w; echo web >/w/index.html; exec httpd -f -h /w"]
    ports: [{containerPort: 80, hostPort: 8081}]
---
apiVersion: v1
kind: Pod
metadata: {name: host, labels: {app: host}}
spec:
  hostNetwork: true
  containers:
  - name: main
    image: localhost/busybox:debian
    command: [sh, -c, "mkdir -p /w; echo host >/w/index.html; httpd -p 9001 -h /w; exec httpd -f -p 9000 -h /w"]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8080, targetPort: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: host}
spec: {type: LoadBalancer, selector: {app: host}, ports: [{port: 8082, targetPort: 9000}]}
