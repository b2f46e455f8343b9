apiVersion: v1
kind: ConfigMap
metadata: {name: settings, finalizers: [example.com/hold]}
immutable: true
data: {app.conf: text}
binaryData: {logo: YWJj}
---
apiVersion: v1
kind: Secret
metadata: {name: web}
type: kubernetes.io/tls
data: {tls.crt: "YWJj\nZGVm\n", tls.key: YWJj}
stringData: {note: text}
---
apiVersion: v1
kind: Namespace
metadata: {name: team}
spec: {finalizers: [example.com/hold]}
---
apiVersion: v1
kind: Node
metadata: {name: node-1}
spec:
  podCIDR: 10.42.7.0/24
  podCIDRs: [10.42.7.0/24, "2001:db8:7::/64"]
  providerID: example://one
  unschedulable: true
  taints: [{key: example.com/spot, value: "yes", effect: NoSchedule}]
status:
  capacity: {cpu: "2", pods: "110", example.com/device: "1"}
  addresses: [{type: InternalIP, address: 192.0.2.1}]
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: leader}
spec: {holderIdentity: one, leaseDurationSeconds: 15, leaseTransitions: 1, renewTime: "2024-01-01T00:00:00.000001Z"}
---
apiVersion: v1
kind: Event
metadata: {name: old}
involvedObject: {kind: Pod, namespace: $NAMESPACE, name: web}
reason: Started
type: Normal
count: 2
lastTimestamp: "2124-01-01T00:00:00Z"
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: new}
regarding: {kind: Pod, namespace: $NAMESPACE, name: web}
eventTime: "2124-01-01T00:00:00.000000Z"
series: {count: 2, lastObservedTime: "2124-01-01T00:00:01.000000Z"}
reportingController: example.com/agent
reportingInstance: one
action: Start
reason: Started
note: started
type: Normal
---
apiVersion: v1
kind: LimitRange
metadata: {name: limits}
spec:
  limits:
  - {type: Container, min: {cpu: 100m}, defaultRequest: {cpu: 200m}, default: {cpu: 500m}, max: {cpu: "1"}, maxLimitRequestRatio: {cpu: "4"}}
  - {type: Pod, max: {memory: 2Gi}}
  - {type: PersistentVolumeClaim, min: {storage: 1Gi}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: compute}
spec:
  hard: {pods: "10", requests.cpu: "2", example.com/device: "1"}
  scopes: [NotTerminating]
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}
status: {hard: {pods: "10"}, used: {pods: "1"}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 50%, selector: {matchLabels: {app: web}}, unhealthyPodEvictionPolicy: AlwaysAllow}
status:
  expectedPods: 2
  conditions: [{type: Ready, status: "True", reason: Done, message: done, lastTransitionTime: "2024-01-01T00:00:00Z"}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 5
  metrics:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
  - {type: ContainerResource, containerResource: {name: memory, container: web, target: {type: AverageValue, averageValue: 1Gi}}}
  - {type: Pods, pods: {metric: {name: requests}, target: {type: AverageValue, averageValue: "10"}}}
  - {type: Object, object: {describedObject: {kind: Service, name: web}, metric: {name: hits}, target: {type: Value, value: "10"}}}
  - {type: External, external: {metric: {name: queue, selector: {matchLabels: {a: b}}}, target: {type: Value, value: "10"}}}
  behavior:
    scaleDown: {stabilizationWindowSeconds: 60, selectPolicy: Min, policies: [{type: Pods, value: 1, periodSeconds: 30}]}
status: {currentReplicas: 2, desiredReplicas: 3}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: old}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 5
  targetCPUUtilizationPercentage: 50
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets, singular: widget, listKind: WidgetList, shortNames: [wd], categories: [toys]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
    additionalPrinterColumns: [{name: Size, type: integer, format: int32, jsonPath: .spec.size}]
    selectableFields: [{jsonPath: .spec.color}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [size]
            x-kubernetes-validations:
            - rule: "!has(self.wait) || duration(self.wait) < duration('1h')"
            - rule: "!has(self.memory) || quantity(self.memory).isLessThan(quantity('2Gi'))"
            - rule: "!has(self.range) || isCIDR(self.range)"
            properties:
              size: {type: integer, minimum: 1, maximum: 100}
              color: {type: string, enum: [red, blue], default: red}
              wait: {type: string, maxLength: 20}
              every: {type: string, format: duration}
              memory: {type: string, maxLength: 20}
              range: {type: string, maxLength: 50}
              address: {type: string, format: ipv4}
              tags: {type: array, items: {type: string, pattern: "^[a-z]+$"}, x-kubernetes-list-type: set}
          status:
            type: object
            default: {size: 0}
            properties: {size: {type: integer, minimum: 0}}
---
apiVersion: example.com/v1
kind: Widget
metadata: {name: one}
spec: {size: 2, color: blue, wait: 1m30s, every: 2 days, memory: 1Gi, range: 10.0.0.0/8, address: 192.0.2.1, tags: [a]}
status: {size: 1}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.unused.example.com}
spec:
  group: unused.example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 10
  service: {namespace: default, name: absent, port: 8443}
  insecureSkipTLSVerify: true
