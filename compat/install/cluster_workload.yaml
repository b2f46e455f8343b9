# A web server and an echo server on every node behind one VIP, and a pod with a volume on the server's disk.
apiVersion: netwrangler.dev/v1
kind: VipConfig
metadata: {name: default}
spec:
  clusterCIDRs: [10.42.0.0/16, 10.43.0.0/16]
---
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata: {name: home}
spec:
  interface: eth0
  networkCIDR: 192.168.1.0/24
  gatewayIP: 192.168.1.1
  pool: [192.168.1.50-192.168.1.59]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: LoadBalancer
  loadBalancerClass: netwrangler.dev/vip
  selector: {app: web}
  ports: [{name: http, port: 80}, {name: echo, port: 7}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: localhost/busybox:debian
        command: [sh, -c, "mkdir /www; echo web >/www/index.html; nc -ll -p 7 -e cat & exec httpd -f -h /www"]
        readinessProbe: {httpGet: {port: 80}, timeoutSeconds: 30}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: notes}
spec:
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      nodeSelector: {kubernetes.io/hostname: cloud}
      containers:
      - name: notes
        image: localhost/busybox:debian
        command: [sleep, "100000"]
        volumeMounts: [{name: notes, mountPath: /notes}]
  volumeClaimTemplates:
  - metadata: {name: notes}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
