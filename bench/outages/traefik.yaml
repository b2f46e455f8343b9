# Traefik with its default settings, as the Ingress of `web`. The program and its libraries are the machine's.
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: traefik}
rules:
- apiGroups: ["", discovery.k8s.io, networking.k8s.io]
  resources: [configmaps, endpointslices, ingressclasses, ingresses, namespaces, nodes, secrets, services]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: traefik}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik}
subjects: [{kind: ServiceAccount, name: traefik, namespace: default}]
---
apiVersion: v1
kind: Pod
metadata: {name: traefik, labels: {app: traefik}}
spec:
  nodeName: node-3
  serviceAccountName: traefik
  containers:
  - name: traefik
    image: localhost/busybox:debian
    args: [/traefik, --providers.kubernetesingress, "--entrypoints.web.address=:80", --global.checknewversion=false]
    volumeMounts:
    - {name: traefik, mountPath: /traefik, readOnly: true}
    - {name: lib, mountPath: /lib, readOnly: true}
    - {name: lib64, mountPath: /lib64, readOnly: true}
  volumes:
  - {name: traefik, hostPath: {path: "$TRAEFIK"}}
  - {name: lib, hostPath: {path: /lib}}
  - {name: lib64, hostPath: {path: /lib64}}
---
apiVersion: v1
kind: Service
metadata: {name: traefik}
spec: {type: NodePort, selector: {app: traefik}, ports: [{port: 80, nodePort: 30081}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - http:
      paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]
