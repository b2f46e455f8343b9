# An application that answers requests on port 80 and echoes on port 7, once it has started.
apiVersion: apps/v1
kind: Deployment
metadata: {name: $APP}
spec:
  replicas: $REPLICAS
  selector: {matchLabels: {app: $APP}}
  template:
    metadata: {labels: {app: $APP}}
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-1]}]}}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: $APP}}}
      containers:
      - name: httpd
        image: localhost/busybox:debian
        args: [sh, -c, 'trap exit TERM; sleep $START; hostname >/tmp/index.html; nc -ll -p 7 -e /bin/cat & httpd -f -p 80 -h /tmp & wait']
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: $APP}
spec: {selector: {app: $APP}, ports: [{name: web, port: 80}, {name: echo, port: 7}]}
