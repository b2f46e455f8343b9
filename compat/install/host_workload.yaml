# A confined pod with a volume behind a VIP, and a client of it on the server's node.
apiVersion: netwrangler.dev/v1
kind: VipConfig
metadata: {name: default}
spec:
  clusterCIDRs: [10.42.0.0/16, 10.43.0.0/16, "fd00:42::/56", "fd00:43::/112"]
---
apiVersion: v1
kind: Service
metadata:
  name: web
  labels: {netwrangler.dev/ingress: enabled}
spec:
  ipFamilyPolicy: PreferDualStack
  externalIPs: $vips
  selector: {app: web}
  ports: [{name: public, port: 80}, {name: private, port: 81}]
---
apiVersion: v1
kind: Service
metadata: {name: hello}
spec:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
  selector: {app: web}
  ports: [{port: 8080, targetPort: 80}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pages}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data:
  start: |
    echo web >/pages/index.html
    httpd -p 81 -h /pages
    echo serving
    exec httpd -f -p 80 -h /pages
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  nodeSelector: {kubernetes.io/hostname: $node}
  securityContext: {seccompProfile: {type: RuntimeDefault}}
  # However long the emulated machine takes to boot.
  tolerations: [{operator: Exists, effect: NoExecute}]
  volumes:
  - {name: pages, persistentVolumeClaim: {claimName: pages}}
  - {name: script, configMap: {name: web}}
  containers:
  - name: web
    image: $image
    command: [sh, /script/start]
    ports: [{containerPort: 80, hostPort: 8081}]
    resources: {limits: {memory: 32Mi}}
    readinessProbe: {httpGet: {port: 80}, timeoutSeconds: 30}
    volumeMounts: [{name: pages, mountPath: /pages}, {name: script, mountPath: /script}]
---
apiVersion: v1
kind: Pod
metadata: {name: client, labels: {app: client}}
spec:
  nodeSelector: {kubernetes.io/hostname: $server}
  tolerations: [{operator: Exists, effect: NoExecute}]
  containers: [{name: client, image: $image, command: [sleep, "100000"]}]
