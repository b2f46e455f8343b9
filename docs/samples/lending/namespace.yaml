# A namespace for the user alice. docs/security/users.md explains how to use it.
apiVersion: v1
kind: Namespace
metadata:
  name: alice
  labels: {pod-security.kubernetes.io/enforce: baseline}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: share, namespace: alice}
spec:
  hard:
    services.loadbalancers: "0"
    services.nodeports: "0"
    requests.cpu: "1"
    limits.cpu: "4"
    limits.memory: 2Gi
    limits.ephemeral-storage: 2Gi
    requests.storage: 10Gi
    persistentvolumeclaims: "5"
    count/pods: "30"
    services: "10"
    configmaps: "50"
    secrets: "50"
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: no-system-priority, namespace: alice}
spec:
  hard: {pods: "0"}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-cluster-critical, system-node-critical]}
---
apiVersion: v1
kind: LimitRange
metadata: {name: defaults, namespace: alice}
spec:
  limits:
    - type: Container
      defaultRequest: {cpu: 50m, memory: 64Mi, ephemeral-storage: 64Mi}
      default: {cpu: 500m, memory: 256Mi, ephemeral-storage: 256Mi}
      # A limit of zero would mean no limit, and would cost no quota.
      min: {cpu: 1m, memory: 1Mi, ephemeral-storage: 1Mi}
---
apiVersion: policy.networking.k8s.io/v1alpha2
kind: ClusterNetworkPolicy
metadata: {name: alice}
spec:
  tier: Admin
  priority: 100
  subject:
    namespaces: {matchLabels: {kubernetes.io/metadata.name: alice}}
  egress:
    - name: own-pods-and-dns
      action: Pass
      to:
        - namespaces: {matchLabels: {kubernetes.io/metadata.name: alice}}
        - pods:
            namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
            podSelector: {matchLabels: {k8s-app: kube-dns}}
    - name: cluster-and-private-networks
      action: Deny
      to:
        - namespaces: {}
        - nodes: {}
        # Add the public ranges of your LANs, such as their IPv6 prefixes.
        - networks: [10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16, "fc00::/7", "fe80::/10"]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: alice-hosts}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [networking.k8s.io], apiVersions: [v1], resources: [ingresses], operations: [CREATE, UPDATE]}
      - {apiGroups: [""], apiVersions: [v1], resources: [services], operations: [CREATE, UPDATE]}
  variables:
    - {name: suffix, expression: "'.alice.example.org'"}
  validations:
    - expression: >-
        !has(object.spec.defaultBackend)
        && object.spec.?rules.orValue([]).all(rule, rule.?host.orValue('').endsWith(variables.suffix))
        && object.spec.?tls.orValue([]).all(tls, tls.?hosts.orValue(['']).all(host, host.endsWith(variables.suffix)))
      messageExpression: "'an Ingress may serve only hosts that end in ' + variables.suffix"
    - expression: size(object.spec.?externalIPs.orValue([])) == 0
      message: the use of external IPs is denied in this namespace
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: alice-hosts}
spec:
  policyName: alice-hosts
  validationActions: [Deny]
  matchResources:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: alice}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: alice, namespace: alice}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: alice}
