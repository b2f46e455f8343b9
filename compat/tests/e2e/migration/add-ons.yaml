apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: wiki, namespace: kube-system}
spec: {chart: wiki, repo: "https://charts.example", targetNamespace: docs, valuesContent: "password: hunter2"}
---
apiVersion: helm.cattle.io/v1
kind: HelmChartConfig
metadata: {name: traefik, namespace: kube-system}
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: network}
spec: {chart: {spec: {chart: cilium}}}
---
apiVersion: batch/v1beta1
kind: CronJob
metadata: {name: old}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns-custom, namespace: kube-system}
data: {a.override: template IN A}
---
apiVersion: example.org/v1
kind: Widget
metadata: {name: wrong, namespace: shop}
size: large
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer}}}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: on-servers}
spec:
  selector: {matchLabels: {app: on-servers}}
  template:
    metadata: {labels: {app: on-servers}}
    spec:
      nodeSelector: {node-role.kubernetes.io/control-plane: "true"}
      containers: [{name: app, image: busybox}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: exported, annotations: {volume.kubernetes.io/storage-provisioner: rancher.io/local-path}}
spec: {volumeName: pvc-2, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: pihole, annotations: {metallb.universe.tf/loadBalancerIPs: 192.0.2.53}}
spec: {type: LoadBalancer, ports: [{port: 53}]}
---
apiVersion: v1
kind: Service
metadata: {name: ssh, annotations: {kube-vip.io/loadbalancerIPs: 192.0.2.22, kube-vip.io/egress: "true"}}
spec: {type: LoadBalancer, ports: [{port: 22}]}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: router}
spec: {myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.1}
---
apiVersion: v1
kind: Pod
metadata: {name: kube-vip}
spec:
  containers: [{name: main, image: kube-vip, env: [{name: cp_enable, value: "true"}, {name: address, value: 192.0.2.10}]}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: by-queue}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: worker}
  maxReplicas: 3
  metrics: [{type: External, external: {metric: {name: queue}, target: {type: Value, value: "9"}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: gpu-exporter}
spec:
  volumes: [{name: api, hostPath: {path: /var/lib/kubelet/pod-resources}}]
  containers: [{name: app, image: busybox}]
