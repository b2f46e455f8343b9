# A virtual IP for Traefik on your home network. Change the value that has a comment.
apiVersion: netwrangler.dev/v1
kind: VipConfig
metadata: {name: default}
spec: {}
---
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata: {name: home}
spec:
  pool: [192.168.1.50]   # an unused address outside the router's DHCP range
  nodeSelector: {matchLabels: {topology.kubernetes.io/zone: home}}
---
apiVersion: v1
kind: Service
metadata: {name: traefik-home}
spec:
  type: LoadBalancer
  loadBalancerClass: netwrangler.dev/vip
  selector: {app: traefik}
  ports: [{name: http, port: 80}, {name: https, port: 443}]
