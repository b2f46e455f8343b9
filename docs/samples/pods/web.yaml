# nginx on each of three nodes, behind four virtual IPs from the pool of ../2-vipnetwork.yaml. It replaces ../3-service.yaml.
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
          # Built by scripts/images.py from Debian's package. Docker Hub's nginx uses the same paths.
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
  annotations:
    # Without this annotation, the Service gets one free address from the pool.
    netwrangler.dev/addresses: 203.0.113.10,203.0.113.11,203.0.113.12,203.0.113.13
spec:
  type: LoadBalancer
  loadBalancerClass: netwrangler.dev/vip
  # Virtual IPs are placed on nodes that have a ready pod, and move away when that pod is no longer ready.
  selector: {app: web}
  # The pod on the node that holds a virtual IP answers its requests, and sees the client's source IP.
  externalTrafficPolicy: Local
  ports:
    - port: 80
      protocol: TCP
