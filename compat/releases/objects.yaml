# What a fixture holds, in the namespace `kept`. No node matches the pods, so they stay as they were stored.
apiVersion: example.org/v1
kind: Kettle
metadata: {name: one}
spec:
  cups: [{name: a}]
  free: {big: 9007199254740993, half: 0.5, text: "é 茶 \"q\" \\ \n", list: [1, [], {}]}
---
apiVersion: example.org/v1
kind: Kettle
metadata: {name: held, finalizers: [example.org/hold]}
spec: {litres: 2}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: shared}
data: {first: "1"}
binaryData: {bytes: AAEC/w==}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: deleted-later}
---
apiVersion: v1
kind: Secret
metadata: {name: opaque}
immutable: true
stringData: {colour: green}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: robot}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: read}
rules: [{apiGroups: [""], resources: [configmaps], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: read}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: read}
subjects: [{kind: ServiceAccount, name: robot, namespace: kept}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: kept}
rules: [{apiGroups: [example.org], resources: [kettles], verbs: [list]}]
---
apiVersion: v1
kind: Service
metadata: {name: inner}
spec: {clusterIP: 10.43.7.7, selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: outer}
spec: {type: NodePort, ports: [{port: 80, nodePort: 30777}]}
---
apiVersion: v1
kind: Service
metadata: {name: headless}
spec: {clusterIP: None, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {example.org/none: "yes"}
      containers: [{name: c, image: example.org/web, resources: {requests: {cpu: 100m}}}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: headless
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {example.org/none: "yes"}
      containers: [{name: c, image: example.org/db}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  suspend: true
  schedule: "0 3 * * *"
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: example.org/job}]}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec: {minReplicas: 2, maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: few}
spec: {hard: {count/configmaps: "20"}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}}
---
apiVersion: netwrangler.dev/v1
kind: VipConfig
metadata: {name: default}
spec: {clusterCIDRs: [10.42.0.0/16, 10.43.0.0/16]}
---
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata: {name: public}
spec: {interface: eth1, networkCIDR: 203.0.113.0/24, gatewayIP: 203.0.113.254, pool: [203.0.113.200-203.0.113.200]}
---
apiVersion: v1
kind: Service
metadata: {name: vip}
spec: {type: LoadBalancer, loadBalancerClass: netwrangler.dev/vip, ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: vip-1, labels: {kubernetes.io/service-name: vip}}
addressType: IPv4
ports: [{name: "", port: 80}]
endpoints: [{addresses: [192.0.2.1], nodeName: node-1}]
---
apiVersion: netwrangler.dev/v1
kind: VipGateway
metadata: {name: office}
spec: {destinationCIDR: 198.51.100.0/24, routeTable: 200, routingPriority: 100, podSelector: {matchLabels: {app: gateway}}}
