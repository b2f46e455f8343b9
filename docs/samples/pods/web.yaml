# The Service of ../3-service.yaml with real pods behind it: nginx on each of three nodes. It takes the place of that file.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      # One pod on each node.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app: web}
          matchLabelKeys: [pod-template-hash]
      initContainers:
        - name: page
          # Made by scripts/images.py from Debian's package. Docker Hub's nginx has the same paths.
          image: localhost/nginx:debian
          command: [sh, -c, 'echo "$POD on $NODE" >/html/index.html']
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          volumeMounts:
            - {name: html, mountPath: /html}
      containers:
        - name: nginx
          image: localhost/nginx:debian
          ports:
            - {name: http, containerPort: 80}
          readinessProbe:
            httpGet: {port: http}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 64Mi}
          volumeMounts:
            - {name: html, mountPath: /usr/share/nginx/html, readOnly: true}
      volumes:
        - name: html
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: web
  labels:
    netwrangler.dev/ingress: enabled
spec:
  # Virtual IPs go to the nodes with a ready pod, and leave a node whose pod is no longer ready.
  selector: {app: web}
  # A virtual IP is answered by the pod on its own node, which sees the client's address.
  externalTrafficPolicy: Local
  externalIPs:
    - 203.0.113.10
    - 203.0.113.11
    - 203.0.113.12
    - 203.0.113.13
  ports:
    - port: 80
      protocol: TCP
