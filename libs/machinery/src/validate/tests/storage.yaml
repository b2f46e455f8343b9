# The format is described in tables.rs.
- object: {apiVersion: v1, kind: PersistentVolume, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /}}}
  at: /spec
  cases:
  - [{accessModes: [ReadWriteOncePod, ReadOnlyMany]}, 'may not use ReadWriteOncePod with other access modes']
  - [{accessModes: [RWO]}, 'spec.accessModes: Unsupported value: "RWO"']
  - [{capacity: {storage: "0"}}, 'capacity[storage]: Invalid value: "0": must be greater than zero']
  - [{capacity: {cpu: "1"}}, 'spec.capacity: Unsupported value']
  - [{persistentVolumeReclaimPolicy: Recycle}, "may not be 'recycle' for a hostPath mount of '/'"]
  - [{hostPath: null, local: {path: /a}}, 'Local volume requires node affinity']
  - [{hostPath: null, csi: {driver: d, volumeHandle: h, nodePublishSecretRef: {name: s}}}, 'nodePublishSecretRef.namespace: Required value']
  - [{nodeAffinity: {}}, 'must specify required node constraints']

- object:
    apiVersion: v1
    kind: PersistentVolume
    spec:
      accessModes: [ReadWriteOnce]
      capacity: {storage: 1Gi}
      csi: {driver: d, volumeHandle: h}
      nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: beta.kubernetes.io/os, operator: Exists}]}]}}
  at: /spec
  update: true
  cases:
  - [{capacity: {storage: 2Gi}, csi: {controllerExpandSecretRef: {name: s, namespace: a}}}, '']
  - [{csi: {volumeHandle: g}}, 'spec.persistentvolumesource is immutable after creation']
  - [{nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}}, '']
  - [{nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}}, 'field is immutable']

- object: &claim {apiVersion: v1, kind: PersistentVolumeClaim, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
  at: /spec
  cases:
  - [{resources: {requests: {storage: -5Gi}}}, 'spec.resources[storage]: Invalid value: "-5Gi": must be greater than zero']
  - [{selector: {matchLabels: {a b: c}}}, 'selector.matchLabels: Invalid value']
  - [{dataSourceRef: {kind: Secret, name: a}}, "must be 'PersistentVolumeClaim' when referencing the default apiGroup"]
  - [{dataSource: {kind: PersistentVolumeClaim, name: a}, dataSourceRef: {kind: PersistentVolumeClaim, name: b}}, 'must match dataSourceRef']

- object: *claim
  update: true
  cases:
  - [{spec: {volumeName: v, storageClassName: s, resources: {requests: {storage: "1073741824"}}}}, '']
  - [{spec: {selector: {}}}, 'spec is immutable after creation']
  - [{spec: {resources: {limits: {}}}}, '']
  - [{spec: {resources: {requests: {storage: 2Gi}}}}, 'spec is immutable after creation except resources.requests']
  - [{metadata: {annotations: {volume.beta.kubernetes.io/storage-class: s}}}, 'field is immutable']
  - [{status: {allocatedResources: {cpu: "1"}}}, 'status.allocatedResources: Unsupported value: "cpu"']

- object: {apiVersion: v1, kind: PersistentVolumeClaim, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 9Gi}}}, status: {phase: Bound, capacity: {storage: 1Gi}}}
  at: /spec/resources/requests
  update: true
  cases:
  - [{storage: 2Gi}, '']
  - [{storage: 1Gi}, 'field can not be less than status.capacity']

- object: {apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: Example.com/Disk}
  cases:
  - [{provisioner: a b}, 'provisioner: Invalid value']
  - [{reclaimPolicy: Recycle}, 'reclaimPolicy: Unsupported value']
  - [{allowedTopologies: [{matchLabelExpressions: [{key: a}]}]}, 'values: Required value']
  - [{allowedTopologies: [{matchLabelExpressions: [{key: a, values: [b, c]}]}, {matchLabelExpressions: [{key: a, values: [c, b]}]}]}, 'allowedTopologies[1].matchLabelExpressions: Duplicate value']

- object: {apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, driverName: d, parameters: {a: b}}
  update: true
  cases:
  - [{parameters: null}, 'must contain at least one key/value pair']
  - [{driverName: e}, 'updates to driverName are forbidden.']

- object: {apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, spec: {attacher: d, nodeName: a, source: {persistentVolumeName: v}}}
  at: /spec/source
  cases:
  - [{persistentVolumeName: null}, 'must specify exactly one of inlineVolumeSpec and persistentVolumeName']
  - [{persistentVolumeName: null, inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: d, volumeHandle: h}}}, '']
  - [{persistentVolumeName: null, inlineVolumeSpec: {accessModes: [ReadWriteOnce], hostPath: {path: /a}}}, 'csi: Required value: has to be specified in the context of inline volumes']

- object: {apiVersion: storage.k8s.io/v1, kind: CSIDriver, spec: {}}
  at: /spec
  cases:
  - [{volumeLifecycleModes: [persistent]}, 'spec.volumeLifecycleModes: Unsupported value']
  - [{tokenRequests: [{audience: a}, {audience: a}]}, 'tokenRequests[1].audience: Duplicate value']
  - [{tokenRequests: [{audience: a, expirationSeconds: 1}]}, 'less than 10 minutes']

- object: {apiVersion: storage.k8s.io/v1, kind: CSINode, spec: {drivers: [{name: d, nodeID: a}]}}
  at: /spec/drivers/0
  update: true
  cases:
  - [{allocatable: {count: 3}}, '']
  - [{nodeID: b}, 'field is immutable']
  - [{topologyKeys: [a, a]}, 'drivers[0]: Duplicate value: "a"']

- object: {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, value: 1}
  cases:
  - [{value: 1000000001}, 'maximum allowed value of a user defined priority is 1000000000']
  - [{metadata: {name: system-mine}}, 'system-mine is not a known system priority class']

- object: {apiVersion: node.k8s.io/v1, kind: RuntimeClass, handler: h}
  cases:
  - [{overhead: {podFixed: {cpu: "-1"}}}, 'overhead.limits[cpu]: Invalid value']
  - [{scheduling: {tolerations: [{key: a}, {key: a}]}}, 'tolerations[1]: Duplicate value']

- object: {apiVersion: resource.k8s.io/v1, kind: ResourceClaim, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: c}}]}}}
  at: /spec/devices
  cases:
  - [{requests: [{name: r}]}, 'exactly one of `exactly` or `firstAvailable` is required']
  - [{requests: [{name: r, exactly: {deviceClassName: c, allocationMode: All, count: 2}}]}, "must not be specified when allocationMode is 'All'"]
  - [{constraints: [{requests: [r], matchAttribute: example.com/a}]}, '']
  - [{constraints: [{requests: [s], matchAttribute: example.com/a}]}, 'must be the name of a request in the claim']
  - [{constraints: [{matchAttribute: a}]}, 'must include a domain']
  - [{config: [{opaque: {driver: d}}]}, 'opaque.parameters: Required value']

- object: {apiVersion: resource.k8s.io/v1, kind: ResourceSlice, spec: {driver: d, nodeName: a, pool: {name: a/b, generation: 0, resourceSliceCount: 1}}}
  at: /spec
  cases:
  - [{allNodes: true}, 'but multiple fields are set']
  - [{pool: {resourceSliceCount: 0}}, 'must be greater than zero']
  - [{devices: [{name: a, attributes: {v: {version: 1.2.3-rc.1+b}}}]}, '']
  - [{devices: [{name: a, attributes: {v: {version: "1.2"}}}]}, 'must be a string compatible with semver.org spec 2.0.0']
  - [{devices: [{name: a, attributes: {a-b: {int: 1}}}]}, 'a valid C identifier']

- object: {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, storageClassName: s, nodeTopology: {}}
  update: true
  cases:
  - [{nodeTopology: null}, 'nodeTopology: Invalid value']
  - [{nodeTopology: {matchLabels: {}}}, '']
