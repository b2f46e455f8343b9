# A NAS at home that pods in every site reach as "nas", through either home node. See device-through-two-nodes.md.
apiVersion: v1
kind: Service
metadata: {name: nas}
spec:
  ports: [{port: 80}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: nas
  labels: {kubernetes.io/service-name: nas}
addressType: IPv4
ports: [{name: "", port: 5000}]   # the device's port
endpoints:                        # the same device, once for each node on its LAN
- {addresses: [192.168.1.20], nodeName: home-a}
- {addresses: [192.168.1.20], nodeName: home-b}
