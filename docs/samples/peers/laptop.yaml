# A laptop that generated its own WireGuard key, and a NetworkPolicy that lets only this laptop reach the wiki.
# See docs/networking/home-devices.md.
apiVersion: litek8s.dev/v1
kind: MeshPeer
metadata:
  name: work-laptop
spec:
  publicKey: ReplaceThisWithTheDevicesOwnPublicKey000000=
  address: 10.42.255.10
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: wiki
spec:
  podSelector:
    matchLabels: {app: wiki}
  ingress:
    - from:
        - ipBlock: {cidr: 10.42.255.10/32}
