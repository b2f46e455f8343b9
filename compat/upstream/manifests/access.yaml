apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader}
rules: [{apiGroups: [apps], resources: [deployments], resourceNames: [web], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prober}
rules: [{nonResourceURLs: [/healthz], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: gathered}
aggregationRule: {clusterRoleSelectors: [{matchLabels: {example.com/gather: "true"}}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: readers}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: ann}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: probers}
roleRef: {kind: ClusterRole, name: prober}
subjects: [{kind: ServiceAccount, namespace: default, name: prober}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: builder}
automountServiceAccountToken: false
imagePullSecrets: [{name: registry}]
secrets: [{name: token}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: unused}
webhooks:
- name: unused.example.com
  clientConfig: {service: {namespace: default, name: hook, path: /mutate, port: 8443}, caBundle: "YWJj\nZGVm\n"}
  rules: [{operations: [CREATE], apiGroups: [unused.example.com], apiVersions: [v1], resources: [things], scope: Namespaced}]
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Ignore
  matchPolicy: Exact
  reinvocationPolicy: IfNeeded
  timeoutSeconds: 5
  namespaceSelector: {matchLabels: {hooked: "yes"}}
  objectSelector: {matchExpressions: [{key: skip, operator: DoesNotExist}]}
  matchConditions: [{name: named, expression: "object.metadata.name != ''"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: unused}
webhooks:
- name: unused.example.com
  clientConfig: {url: "https://127.0.0.1:1/validate"}
  rules: [{operations: ["*"], apiGroups: [unused.example.com], apiVersions: ["*"], resources: ["*/*"]}]
  admissionReviewVersions: [v1beta1, v1]
  sideEffects: NoneOnDryRun
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: unused}
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    matchPolicy: Exact
    resourceRules: [{operations: [UPDATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments], resourceNames: [a]}]
  matchConditions: [{name: named, expression: "object.metadata.name != ''"}]
  variables: [{name: replicas, expression: "(object.spec.replicas)"}]
  validations: [{expression: "(object.spec.replicas < 5)", message: too many, messageExpression: "'too many'", reason: Forbidden}]
  auditAnnotations: [{key: size, valueExpression: "'large'"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: unused}
spec:
  policyName: absent
  validationActions: [Deny, Audit]
  paramRef: {name: settings, namespace: default, parameterNotFoundAction: Allow}
  matchResources: {namespaceSelector: {matchLabels: {checked: "yes"}}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: batch}
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: 5
    lendablePercent: 10
    borrowingLimitPercent: 20
    limitResponse: {type: Queue, queuing: {queues: 16, handSize: 4, queueLengthLimit: 10}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: batch}
spec:
  matchingPrecedence: 5000
  priorityLevelConfiguration: {name: workload-low}
  distinguisherMethod: {type: ByUser}
  rules:
  - subjects:
    - {kind: ServiceAccount, serviceAccount: {namespace: batch, name: worker}}
    - {kind: User, user: {name: ann}}
    - {kind: Group, group: {name: batch}}
    resourceRules: [{verbs: [list], apiGroups: ["*"], resources: [pods], namespaces: [batch]}]
    nonResourceRules: [{verbs: [get], nonResourceURLs: [/logs/*]}]
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: ann}
spec:
  signerName: example.com/people
  expirationSeconds: 3600
  usages: [client auth]
  request: |
    LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISU1IQUNBUUF3RGpFTU1Bb0dBMVVFQXd3RFlXNXVNRmt3RXdZ
    SEtvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRApRZ0FFREQyNWhaTUloamsxdTZzb29jTW1lMTlMbFlzcmdsWkpsL1lLVkZaQ0lKdFp1
    d3Bzam1RR0dUMnhmS0gxCjMwcG93bUltbVpGZ3JaZTNoRHd3aWZnS21xQUFNQW9HQ0NxR1NNNDlCQU1DQTBnQU1FVUNJRmNaZU00
    TjVSSVgKY0paRGs0OFpwZVFmcm1YSlJXdnNyWFJLL2VGa2FMOGFBaUVBZ2IwMTFJTHVaUVppOWNYZlQveEs3UDkrTzhyLwpsdERa
    ZXRBMk1sYUtHWGs9Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=
