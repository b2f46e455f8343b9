# A pod with its own address on the LAN. docs/networking/pod-on-lan.md explains which values to change.
apiVersion: k8s.cni.cncf.io/v1
kind: NetworkAttachmentDefinition
metadata: {name: lan}
spec:
  config: |
    {
      "cniVersion": "0.3.1",
      "plugins": [
        {
          "type": "macvlan",
          "master": "eth0",
          "capabilities": {"ips": true},
          "ipam": {"type": "static", "routes": [{"dst": "0.0.0.0/0", "gw": "192.0.2.254"}]}
        },
        {"type": "tuning", "capabilities": {"mac": true}}
      ]
    }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: home}
spec:
  strategy: {type: Recreate} # two pods must not use the address at the same time
  selector:
    matchLabels: {app: home}
  template:
    metadata:
      labels: {app: home}
      annotations:
        k8s.v1.cni.cncf.io/networks: '[{"name": "lan", "ips": ["192.0.2.50/24"], "mac": "02:00:00:00:00:50"}]'
    spec:
      nodeSelector: {kubernetes.io/hostname: node-1} # a node on that LAN
      terminationGracePeriodSeconds: 1
      containers:
        - name: home
          image: localhost/busybox:debian # built by scripts/images.py; Docker Hub's busybox works too
          command: [sh, -c, 'echo home >/tmp/index.html; httpd -f -h /tmp']
---
apiVersion: v1
kind: Service
metadata: {name: home}
spec:
  selector: {app: home}
  ports: [{port: 80}]
