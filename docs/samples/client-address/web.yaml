# The pods of `web` see their clients' addresses, whichever node a client has reached.
apiVersion: v1
kind: Service
metadata:
  name: web
  annotations:
    litek8s.dev/preserve-client-address: "true"
spec:
  type: LoadBalancer
  selector: {app: web}
  ports:
    - {name: http, port: 80}
---
# So a policy can admit them by address.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: web
spec:
  podSelector:
    matchLabels: {app: web}
  ingress:
    - from:
        - ipBlock: {cidr: 198.51.100.0/24}
