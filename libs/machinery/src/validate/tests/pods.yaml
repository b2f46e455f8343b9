# The format is described in tables.rs.
- object: {apiVersion: v1, kind: Pod, spec: {containers: [{name: c, image: i}], volumes: [{name: v}]}}
  at: /spec/volumes/0
  cases:
  - [{name: a.b}, 'volumes[0].name: Invalid value: "a.b": must not contain dots']
  - [{emptyDir: {sizeLimit: -1Gi}}, 'emptyDir.sizeLimit: Forbidden']
  - [{emptyDir: {}, hostPath: {path: /a}}, 'hostPath: Forbidden: may not specify more than 1 volume type']
  - [{hostPath: {path: /a, type: directory}}, 'hostPath.type: Unsupported value']
  - [{nfs: {server: s, path: a}}, 'nfs.path: Invalid value: "a": must be an absolute path']
  - [{iscsi: {targetPortal: p, iqn: "iqn.2001-04.com.example:disk", lun: 0}}, '']
  - [{iscsi: {targetPortal: p, iqn: "iqn.2001-04.com.example", lun: 0}}, 'iscsi.iqn: Invalid value: "iqn.2001-04.com.example": must be valid format']
  - [{iscsi: {targetPortal: p, iqn: eui.0123456789abcdef, chapAuthSession: true}}, 'iscsi.secretRef: Required value']
  - [{fc: {targetWWNs: [a]}}, 'fc.lun: Required value: lun is required if targetWWNs is specified']
  - [{flocker: {datasetName: a/b}}, "must not contain '/'"]
  - [{quobyte: {registry: host, volume: v}}, 'must be a host:port pair']
  - [{flexVolume: {driver: d, options: {Kubernetes.io/a: b}}}, 'kubernetes.io and k8s.io namespaces are reserved']
  - [{azureDisk: {diskName: d, diskURI: "https://a", kind: Managed}}, 'azureDisk.diskURI: Unsupported value']
  - [{awsElasticBlockStore: {volumeID: v, partition: 256}}, 'partition: Invalid value: 256: must be between 1 and 255']
  - [{csi: {driver: Example.com}}, '']
  - [{csi: {driver: a_b}}, 'csi.driver: Invalid value']
  - [{csi: {driver: a, nodePublishSecretRef: {}}}, 'csi.nodePublishSecretRef.name: Required value']
  - [{downwardAPI: {items: [{path: a}]}}, 'downwardAPI: Required value: one of fieldRef and resourceFieldRef is required']
  - [{downwardAPI: {items: [{path: a, resourceFieldRef: {resource: limits.cpu}}]}}, 'downwardAPI.resourceFieldRef.containerName: Required value']
  - [{downwardAPI: {items: [{path: a, fieldRef: {fieldPath: spec.nodeName}}]}}, 'downwardAPI.fieldRef.fieldPath: Unsupported value']
  - [{projected: {sources: [{secret: {name: s, items: [{key: a, path: p}, {key: b, path: p}]}}]}}, 'projected: Invalid value: "s": conflicting duplicate paths']
  - [{projected: {sources: [{configMap: {}}]}}, 'sources[0].configMap.name: Required value']
  - [{ephemeral: {}}, 'ephemeral.volumeClaimTemplate: Required value']
  - [{ephemeral: {volumeClaimTemplate: {metadata: {name: a}}}}, 'volumeClaimTemplate.metadata.name: Forbidden: cannot be set']

- object: {apiVersion: v1, kind: Pod, spec: {containers: [{name: c, image: i}], volumes: [{name: v}, {name: w, persistentVolumeClaim: {claimName: w}}]}}
  at: /spec/containers/0
  cases:
  - [{ports: [{name: a}]}, 'ports[0].containerPort: Required value']
  - [{ports: [{containerPort: 80, name: a--b}]}, 'must not contain consecutive hyphens']
  - [{env: [{value: a}]}, 'env[0].name: Required value']
  - [{env: [{name: a, valueFrom: {secretKeyRef: {name: s, key: a b}}}]}, 'secretKeyRef.key: Invalid value: "a b": a valid config key']
  - [{env: [{name: a, valueFrom: {fieldRef: {fieldPath: status.podIp}}}]}, 'error converting fieldPath: field label not supported: status.podIp']
  - [{env: [{name: a, valueFrom: {fieldRef: {apiVersion: v2, fieldPath: status.podIP}}}]}, 'unsupported pod version: v2']
  - [{env: [{name: a, valueFrom: {resourceFieldRef: {resource: limits.gpu}}}]}, 'resourceFieldRef.resource: Unsupported value']
  - [{env: [{name: a, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1Mi}}}]}, "only divisor's values 1m and 1 are supported with the cpu resource"]
  - [{env: [{name: a, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}]}, '']
  - [{envFrom: [{prefix: a=, secretRef: {name: s}}]}, 'envFrom[0].prefix: Invalid value']
  - [{envFrom: [{configMapRef: {name: M}}]}, 'configMapRef.name: Invalid value']
  - [{volumeMounts: [{name: v, mountPath: /a}, {name: w, mountPath: /a}]}, 'volumeMounts[1].mountPath: Invalid value: "/a": must be unique']
  - [{volumeMounts: [{name: v, mountPath: /a, subPath: ../a}]}, 'volumeMounts.subPath: Invalid value']
  - [{volumeMounts: [{name: v, mountPath: /a, recursiveReadOnly: Enabled}]}, 'may only be specified when readOnly is true']
  - [{volumeDevices: [{name: w, devicePath: /dev/a}]}, '']
  - [{volumeDevices: [{name: v, devicePath: /dev/a}]}, 'can only use volume source type of PersistentVolumeClaim or Ephemeral']
  - [{volumeDevices: [{name: w, devicePath: /a}], volumeMounts: [{name: v, mountPath: /a}]}, 'must not already exist as a path in volumeMounts']
  - [{livenessProbe: {exec: {}}}, 'exec.command: Required value']
  - [{livenessProbe: {grpc: {port: 1}, successThreshold: 2}}, 'successThreshold: Invalid value: 2: must be 1']
  - [{readinessProbe: {grpc: {port: 1}, terminationGracePeriodSeconds: 1}}, 'must not be set for readinessProbes']
  - [{startupProbe: {httpGet: {port: 80, httpHeaders: [{name: a b, value: c}]}}}, 'httpGet.httpHeaders: Invalid value: "a b": a valid HTTP header']
  - [{lifecycle: {preStop: {sleep: {seconds: 31}}}}, 'preStop.sleep: Invalid value: 31: must be non-negative and less than terminationGracePeriodSeconds (30)']
  - [{resizePolicy: [{resourceName: disk, restartPolicy: NotRequired}]}, 'resizePolicy: Unsupported value: "disk"']
  - [{resources: {limits: {cpu: "-1"}}}, 'limits[cpu]: Invalid value: "-1": must be greater than or equal to 0']
  - [{resources: {limits: {cpu: "1"}, requests: {cpu: "2"}}}, 'resources.requests: Invalid value: "2": must be less than or equal to cpu limit of 1']
  - [{resources: {limits: {cpu: 100u}, requests: {cpu: 900u}}}, '']
  - [{resources: {limits: {example.com/gpu: 500m}}}, 'must be an integer']
  - [{resources: {limits: {hugepages-2Mi: 2Mi}}}, 'resources: Forbidden: HugePages require cpu or memory']
  - [{resources: {limits: {hugepages-2Mi: 3Mi, cpu: "1"}}}, '3Mi is not positive integer multiple of hugepages-2Mi']
  - [{resources: {claims: [{name: gpu}]}}, 'claims[0]: Not found: "gpu": must be one of the names in pod.spec.resourceClaims which is empty']
  - [{securityContext: {procMount: Unmasked}}, '`hostUsers` must be false to use `Unmasked`']
  - [{securityContext: {seccompProfile: {}}}, 'type is required when seccompProfile is set']
  - [{securityContext: {appArmorProfile: {type: Localhost}}}, 'must be set when AppArmor type is Localhost']
  - [{securityContext: {windowsOptions: {runAsUserName: 'NT AUTHORITY\SYSTEM'}}}, '']
  - [{securityContext: {windowsOptions: {runAsUserName: a*b}}}, "runAsUserName's User cannot contain the following characters"]
  - [{securityContext: {windowsOptions: {hostProcess: true}}}, 'hostNetwork must be true if pod contains any hostProcess containers']

- object: {apiVersion: v1, kind: Pod, spec: {containers: [{name: c, image: i, resources: {limits: {memory: 2Gi}}}]}}
  at: /spec
  cases:
  - [{terminationGracePeriodSeconds: -5}, '']
  - [{activeDeadlineSeconds: 0}, 'must be between 1 and 2147483647']
  - [{initContainers: [{name: c, image: i}]}, 'initContainers[0].name: Duplicate value: "c"']
  - [{os: {name: Linux}}, 'spec.os: Unsupported value: "Linux"']
  - [{os: {name: windows}, hostPID: true}, 'hostPID: Forbidden: cannot be set for a windows pod']
  - [{hostUsers: false, hostIPC: true}, 'spec.HostIPC: Forbidden']
  - [{hostNetwork: true, securityContext: {sysctls: [{name: net.core.somaxconn, value: "1"}]}}, "may not be specified when 'hostNetwork' is true"]
  - [{dnsPolicy: None}, 'dnsConfig: Required value: must provide `dnsConfig` when `dnsPolicy` is None']
  - [{dnsConfig: {searches: [_a.b_c.example., .]}}, '']
  - [{dnsConfig: {searches: [A]}}, 'searches[0]: Invalid value: "A": a lowercase RFC 1123 subdomain']
  - [{dnsConfig: {nameservers: [a]}}, 'nameservers[0]: Invalid value: "a": must be a valid IP address']
  - [{readinessGates: [{conditionType: a b}]}, 'readinessGates[0].conditionType: Invalid value']
  - [{schedulingGates: [{name: a}, {name: a}]}, 'schedulingGates[1]: Duplicate value: "a"']
  - [{resourceClaims: [{name: a}]}, 'must specify one of: `resourceClaimName`, `resourceClaimTemplateName`']
  - [{resources: {requests: {memory: 1Gi}}}, 'must be greater than or equal to aggregate container requests of 2Gi']
  - [{resources: {requests: {memory: 2Gi}, limits: {ephemeral-storage: 1Gi}}}, 'limits[ephemeral-storage]: Unsupported value']
  - [{tolerations: [{key: a, value: b c}]}, 'tolerations[0].operator: Invalid value: "b c": a valid label']
  - [{tolerations: [{key: a, effect: noschedule}]}, 'tolerations[0].effect: Unsupported value']
  - [{topologySpreadConstraints: [{maxSkew: 1, topologyKey: a}]}, 'whenUnsatisfiable: Unsupported value: ""']
  - [{topologySpreadConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: ScheduleAnyway, minDomains: 1}]}, 'can only use minDomains if whenUnsatisfiable=DoNotSchedule']
  - - topologySpreadConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule}, {maxSkew: 2, topologyKey: a, whenUnsatisfiable: DoNotSchedule}]
    - 'topologySpreadConstraints[0].{topologyKey, whenUnsatisfiable}: Duplicate value: "{a, DoNotSchedule}"'
  - [{affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {}}}}, 'must have at least one node selector term']
  - - affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: a, operator: In, values: [b c]}]}}]}}
    - ''
  - - affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchFields: [{key: a, operator: In, values: [b]}]}}]}}
    - 'not a valid field selector key'
  - - affinity: {podAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 101, podAffinityTerm: {topologyKey: a}}]}}
    - 'weight: Invalid value: 101: must be in the range 1-100'
  - - affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a, matchLabelKeys: [b]}]}}
    - 'matchLabelKeys: Forbidden: must not be specified when labelSelector is not set'
  - - affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a, labelSelector: {matchExpressions: [{key: a, operator: In, values: [b c]}]}}]}}
    - 'labelSelector.matchExpressions[0].values[0]: Invalid value'

- object: {apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: c, image: i}], securityContext: {seccompProfile: {type: RuntimeDefault}}}}
  at: /metadata
  cases:
  - [{finalizers: [mine]}, 'finalizers[0]: Invalid value: "mine": name is neither a standard finalizer name nor is it fully qualified']
  - [{finalizers: [orphan, foregroundDeletion]}, 'cannot be both set']
  - [{annotations: {controller.kubernetes.io/pod-deletion-cost: "-5"}}, '']
  - [{annotations: {controller.kubernetes.io/pod-deletion-cost: "+5"}}, 'must be a 32bit integer']
  - [{annotations: {seccomp.security.alpha.kubernetes.io/pod: unconfined}}, 'seccomp type in annotation and field must match']
  - [{annotations: {container.seccomp.security.alpha.kubernetes.io/c: other}}, 'must be a valid seccomp profile']
  - [{annotations: {container.apparmor.security.beta.kubernetes.io/d: unconfined}}, 'container not found']
  - [{annotations: {scheduler.alpha.kubernetes.io/tolerations: '[{"operator": "Equal"}]'}}, 'operator must be Exists when `key` is empty']

- object:
    apiVersion: v1
    kind: Pod
    spec: {restartPolicy: Never, containers: [{name: c, image: i}]}
    status: {containerStatuses: [{name: c, state: {terminated: {exitCode: 0}}}]}
  update: true
  cases:
  - [{metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/c: unconfined}}}, 'may not add AppArmor annotations']
  - [{status: {podIPs: [{ip: 10.0.0.1}, {ip: "fd00::1"}]}}, '']
  - [{status: {podIPs: [{ip: 10.0.0.1}, {ip: 10.0.0.2}]}}, 'may specify no more than one IP for each IP family']
  - [{status: {hostIP: 10.0.0.1, hostIPs: [{ip: 10.0.0.2}]}}, 'must be equal to `hostIP`']
  - [{status: {containerStatuses: [{name: c, state: {running: {}}}]}}, 'may not be transitioned to non-terminated state']
  - [{status: {resourceClaimStatuses: [{name: a}]}}, 'must match the name of an entry in `spec.resourceClaims`']
