# A pod behind the LoadBalancer port 8080 and the host port 8081, and one on the node's port 9000 behind 8082.
# The second one also listens on 9001 and 9002, and declares only 9002.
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
  nodeName: node-1
  hostNetwork: true
  containers:
  - name: main
    image: localhost/busybox:debian
    command: [sh, -c, "mkdir -p /w; echo host >/w/index.html; httpd -p 9001 -h /w; httpd -p 9002 -h /w; exec httpd -f -p 9000 -h /w"]
    ports: [{containerPort: 9002}]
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
