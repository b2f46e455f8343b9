# DNS by UDP and by TCP at one address, for the pods with the label app=dns. Needs the VipConfig and the VipNetwork.
apiVersion: v1
kind: Service
metadata:
  name: dns-udp
  annotations:
    netwrangler.dev/addresses: 203.0.113.53     # without this, both get one address of the pool
    netwrangler.dev/allow-shared-ip: dns        # any value, the same in both
spec:
  type: LoadBalancer
  loadBalancerClass: netwrangler.dev/vip
  selector: {app: dns}
  ports: [{port: 53, protocol: UDP}]
---
apiVersion: v1
kind: Service
metadata:
  name: dns-tcp
  annotations:
    netwrangler.dev/addresses: 203.0.113.53
    netwrangler.dev/allow-shared-ip: dns
spec:
  type: LoadBalancer
  loadBalancerClass: netwrangler.dev/vip
  selector: {app: dns}
  ports: [{port: 53, protocol: TCP}]
