# The format is described in tables.rs.
- object: {apiVersion: v1, kind: ReplicationController, spec: {template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}
  at: /spec
  cases:
  - [{selector: {a: c}}, '`selector` does not match template `labels`']
  - [{template: null, selector: {a: b}}, 'spec.template: Required value']
  - [{template: {metadata: null}}, 'spec.selector: Required value']
  - [{template: {spec: {restartPolicy: Never}}}, 'restartPolicy: Unsupported value: "Never": supported values: "Always"']
  - [{template: {spec: {containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /a}]}]}}}, 'Not found: "v"']

- object: &deployment
    apiVersion: apps/v1
    kind: Deployment
    spec: &spec {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}
  at: /spec
  cases:
  - [{selector: {matchLabels: null}}, 'empty selector is invalid for deployment']
  - [{minReadySeconds: 600}, 'progressDeadlineSeconds: Invalid value: 600: must be greater than minReadySeconds']
  - [{strategy: {type: recreate}}, 'spec.strategy: Unsupported value']
  - [{strategy: {rollingUpdate: {maxUnavailable: 101%}}}, 'must not be greater than 100%']
  - [{strategy: {rollingUpdate: {maxSurge: 200%}}}, '']
  - [{strategy: {rollingUpdate: {maxSurge: 0%, maxUnavailable: 0}}}, 'may not be 0 when `maxSurge` is 0']
  - [{template: {metadata: {annotations: {a b: c}}}}, 'spec.template.annotations: Invalid value: "a b"']
  - [{template: {spec: {activeDeadlineSeconds: 1}}}, 'activeDeadlineSeconds in ReplicaSet is not Supported']
  - [{template: {spec: {ephemeralContainers: [{name: e, image: i}]}}}, 'ephemeral containers not allowed in pod template']
  - [{template: {spec: {containers: [{name: c, image: " "}]}}}, '']

- object: *deployment
  update: true
  cases:
  - [{status: {replicas: 2, readyReplicas: 2, availableReplicas: 1}}, '']
  - [{status: {replicas: -1}}, 'status.replicas: Invalid value: -1']
  - [{status: {replicas: 1, updatedReplicas: 2}}, 'cannot be greater than status.replicas']
  - [{status: {replicas: 2, availableReplicas: 1}}, 'cannot be greater than readyReplicas']

- object: {apiVersion: apps/v1, kind: StatefulSet, spec: *spec}
  cases:
  - [{metadata: {name: a.b}}, 'must not contain dots']
  - [{spec: {podManagementPolicy: parallel}}, "must be 'OrderedReady' or 'Parallel'"]
  - [{spec: {ordinals: {start: -1}}}, 'spec.ordinals.start: Invalid value: -1']
  - [{spec: {updateStrategy: {rollingUpdate: {partition: -1}}}}, 'partition: Invalid value: -1']
  - [{spec: {persistentVolumeClaimRetentionPolicy: {whenScaled: delete}}}, 'whenScaled: Unsupported value']
  - [{spec: {template: {spec: {subdomain: Overwritten}}}}, '']
  - [{spec: {volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce]}}]}}, 'volumeClaimTemplates[0].spec.resources[storage]: Required value']

- object: {apiVersion: apps/v1, kind: DaemonSet, spec: *spec}
  at: /spec
  cases:
  - [{updateStrategy: {rollingUpdate: {maxSurge: 1}}}, 'may not be set when maxUnavailable is non-zero']
  - [{updateStrategy: {rollingUpdate: {maxUnavailable: 0}}}, 'cannot be 0 when maxSurge is 0']
  - [{updateStrategy: {type: OnDelete, rollingUpdate: {maxUnavailable: -1}}}, '']

- object: {apiVersion: apps/v1, kind: ControllerRevision, revision: 1, data: {a: b}}
  cases:
  - [{data: null}, 'data: Required value: data is mandatory']
  - [{revision: -1}, 'revision: Invalid value: -1']

- object: &job
    apiVersion: batch/v1
    kind: Job
    spec:
      completionMode: Indexed
      completions: 5
      manualSelector: true
      selector: {matchLabels: {a: b}}
      template: {metadata: {labels: {a: b}}, spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}
  at: /spec
  cases:
  - [{template: {spec: {restartPolicy: null}}}, 'restartPolicy: Required value: valid values: "OnFailure", "Never"']
  - [{completions: null, parallelism: 2}, 'completions: Required value: when completion mode is Indexed']
  - [{completionMode: NonIndexed, backoffLimitPerIndex: 1}, 'requires indexed completion mode']
  - [{backoffLimitPerIndex: 1, maxFailedIndexes: 6}, 'must be less than or equal to completions']
  - [{managedBy: mine}, 'must be a domain-prefixed path']
  - [{podFailurePolicy: {rules: [{action: Ignore}]}}, 'rules[0]: Invalid value: specifying one of OnExitCodes and OnPodConditions is required']
  - [{podFailurePolicy: {rules: [{action: FailIndex, onPodConditions: [{type: A}]}]}}, 'requires the backoffLimitPerIndex to be set']
  - [{podFailurePolicy: {rules: [{action: Count, onExitCodes: {operator: In, values: [2, 1]}}]}}, 'must be ordered']
  - [{podFailurePolicy: {rules: [{action: Count, onExitCodes: {operator: In, values: [1], containerName: d}}]}}, 'must be one of the container or initContainer names']
  - [{successPolicy: {rules: [{succeededIndexes: "0,2-4", succeededCount: 4}]}}, '']
  - [{successPolicy: {rules: [{succeededIndexes: "0,2-5"}]}}, 'error parsing succeededIndexes: too large index: "5"']
  - [{successPolicy: {rules: [{succeededIndexes: "2,1"}]}}, 'non-increasing order, previous: 2, current: 1']
  - [{successPolicy: {rules: [{succeededIndexes: "1", succeededCount: 2}]}}, 'must be less than or equal to 1 (the number of indexes']

- object: *job
  update: true
  cases:
  - [{spec: {completionMode: NonIndexed}}, 'spec.completionMode: Invalid value: "NonIndexed": field is immutable']
  - [{status: {active: 1, completedIndexes: "0-2"}}, '']
  - [{status: {completedIndexes: "7"}}, 'error parsing completedIndexes']
  - [{status: {active: 1, ready: 2}}, 'cannot set more ready pods than active']
  - [{status: {uncountedTerminatedPods: {failed: [a], succeeded: [a]}}}, 'failed[0]: Duplicate value']
  - [{status: {conditions: [{type: Failed, status: "True"}]}}, 'cannot set Failed=True condition without the FailureTarget=true condition']
  - [{status: {completionTime: "2024-01-01T00:00:00Z"}}, 'cannot set completionTime when there is no Complete=True condition']

- object: {apiVersion: batch/v1, kind: CronJob, spec: {schedule: "@daily", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}
  at: /spec
  cases:
  - [{startingDeadlineSeconds: -1}, 'startingDeadlineSeconds: Invalid value: -1']
  - [{jobTemplate: {spec: {selector: {matchLabels: {a: b}}}}}, '`selector` will be auto-generated']

- object:
    apiVersion: apps/v1
    kind: StatefulSet
    spec:
      selector: {matchLabels: {a: b}}
      template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}
      volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  at: /spec/volumeClaimTemplates/0/spec
  update: true
  cases:
  - [{selector: {}}, 'updates to statefulset spec for fields other than']
  - [{resources: {requests: {storage: 1024Mi}}}, '']

- object:
    apiVersion: apps/v1
    kind: StatefulSet
    spec:
      selector: {matchLabels: {a: b}}
      template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /a}]}]}}
      volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  at: /spec/template/spec
  cases:
  - [{volumes: [{name: v, persistentVolumeClaim: {}}]}, '']
  - [{volumes: [{name: w, persistentVolumeClaim: {}}]}, 'claimName: Required value']
