# Source: litek8s/templates/controllers-deployment.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: suite-litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: litek8s
      app.kubernetes.io/instance: suite
      app.kubernetes.io/component: controllers
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: suite-litek8s-agent
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: suite-litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
---
# CustomResourceDefinition bgppeers.netwrangler.dev, kept at uninstall
---
# CustomResourceDefinition meshpeers.litek8s.dev, kept at uninstall
---
# CustomResourceDefinition vipaddresses.netwrangler.dev, kept at uninstall
---
# CustomResourceDefinition vipconfigs.netwrangler.dev, kept at uninstall
---
# CustomResourceDefinition vipgateways.netwrangler.dev, kept at uninstall
---
# CustomResourceDefinition vipguards.netwrangler.dev, kept at uninstall
---
# CustomResourceDefinition vipnetworks.netwrangler.dev, kept at uninstall
---
# CustomResourceDefinition viproutes.netwrangler.dev, kept at uninstall
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: vips-suite-litek8s-agent
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  - apiGroups: [netwrangler.dev]
    resources: [bgppeers, vipaddresses, vipconfigs, vipgateways, vipguards, vipnetworks, viproutes]
    verbs: [list, watch]
  - apiGroups: [netwrangler.dev]
    resources: [vipaddresses/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  # The node's own pods, for gateways and required egress. RBAC cannot limit a list to one node.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  # The clients of a gateway reach the API directly.
  - apiGroups: [""]
    resources: [services]
    resourceNames: [kubernetes]
    verbs: [list, watch]
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: vips-suite-litek8s-controllers
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  # They wait until their kinds are served.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - meshpeers.litek8s.dev
      - bgppeers.netwrangler.dev
      - vipaddresses.netwrangler.dev
      - vipconfigs.netwrangler.dev
      - vipgateways.netwrangler.dev
      - vipguards.netwrangler.dev
      - vipnetworks.netwrangler.dev
      - viproutes.netwrangler.dev
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [netwrangler.dev]
    resources: [vipgateways]
    verbs: [list, watch]
  # Gateways lead through pods, and a pod that may leave by a VIP alone may have addresses that its Service does not name.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [services, nodes, namespaces]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
  # The .local hosts of an Ingress get names.
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [list, watch]
  - apiGroups: [netwrangler.dev]
    resources: [bgppeers, vipconfigs, vipnetworks]
    verbs: [list, watch]
  - apiGroups: [netwrangler.dev]
    resources: [vipaddresses, vipguards]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [netwrangler.dev]
    resources: [bgppeers/status, vipconfigs/status, vipnetworks/status, vipaddresses/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [services/status]
    verbs: [patch]
  # A VipAddress blocks the foreground deletion of its owners; some clusters ask for this permission then.
  - apiGroups: [""]
    resources: [services/finalizers]
    verbs: [update]
  - apiGroups: [netwrangler.dev]
    resources: [vipnetworks/finalizers]
    verbs: [update]
  # Whether the node of a gateway's pod is dead or cut off, and whether its clients' namespaces exist.
  - apiGroups: [""]
    resources: [nodes, namespaces]
    verbs: [list, watch]
  - apiGroups: [netwrangler.dev]
    resources: [viproutes]
    verbs: [list, watch, create, delete]
  - apiGroups: [netwrangler.dev]
    resources: [vipgateways/status]
    verbs: [patch]
  - apiGroups: [netwrangler.dev]
    resources: [vipgateways/finalizers]
    verbs: [update]
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: vips-suite-litek8s-agent
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: vips-suite-litek8s-agent
subjects:
  - kind: ServiceAccount
    name: suite-litek8s-agent
    namespace: vips
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: vips-suite-litek8s-controllers
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: vips-suite-litek8s-controllers
subjects:
  - kind: ServiceAccount
    name: suite-litek8s-controllers
    namespace: vips
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: suite-litek8s-agent
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, patch]
  # The passwords of BGP sessions.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [netwrangler-bgp]
    verbs: [list, watch]
---
# Source: litek8s/templates/agent-rbac.yaml
# The agent answers the clients of a gateway in place of the DNS Service, which it finds by its name or label.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: vips-suite-litek8s-agent-dns
  namespace: kube-system
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: suite-litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
rules:
  # The agents' Leases show which nodes are alive; the controllers' Lease elects the leader.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [netwrangler-controllers]
    verbs: [update]
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: suite-litek8s-agent
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: suite-litek8s-agent
subjects:
  - kind: ServiceAccount
    name: suite-litek8s-agent
    namespace: vips
---
# Source: litek8s/templates/agent-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: vips-suite-litek8s-agent-dns
  namespace: kube-system
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: vips-suite-litek8s-agent-dns
subjects:
  - kind: ServiceAccount
    name: suite-litek8s-agent
    namespace: vips
---
# Source: litek8s/templates/controllers-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: suite-litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: suite-litek8s-controllers
subjects:
  - kind: ServiceAccount
    name: suite-litek8s-controllers
    namespace: vips
---
# Source: litek8s/templates/agent-daemonset.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: suite-litek8s-agent
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: litek8s
      app.kubernetes.io/instance: suite
      app.kubernetes.io/component: agent
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 1
    type: RollingUpdate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: litek8s
        app.kubernetes.io/instance: suite
        app.kubernetes.io/component: agent
        app.kubernetes.io/version: "0.5.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: litek8s-0.5.0
    spec:
      serviceAccountName: suite-litek8s-agent
      priorityClassName: "system-node-critical"
      # The agent configures the node's network. Traffic continues without it, so it may stop at once.
      hostNetwork: true
      terminationGracePeriodSeconds: 10
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      # Not on litek8s nodes, which have an agent of their own.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: litek8s.dev/agent
                    operator: DoesNotExist
      tolerations:
        - operator: Exists
      containers:
        - name: agent
          image: "example.org/litek8s:0.5.0"
          imagePullPolicy: IfNotPresent
          args:
            - agent
            - --log=kube_client::client::tls=error,kube_client::client::builder=off,info
            - --log-format=text
            - --in-cluster
            - --agent-namespace=$(POD_NAMESPACE)
            - --node-name=$(NODE_NAME)
            - --node-ip=$(NODE_IP)
            - --state-dir=/run/litek8s-agent
            - --listen=$(NODE_IP):9479
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: NODE_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
          ports:
            - name: metrics
              containerPort: 9479
              hostPort: 9479
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 32Mi
          # User 0 with two capabilities and no way to more. Another user would have neither: Kubernetes adds
          # capabilities to the bounding set only, and allowPrivilegeEscalation: false takes those of files away.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [NET_ADMIN, NET_RAW]
          volumeMounts:
            - name: state
              mountPath: /run/litek8s-agent
      volumes:
        - name: state
          hostPath:
            path: /run/litek8s-agent
            type: DirectoryOrCreate
---
# Source: litek8s/templates/controllers-deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: suite-litek8s-controllers
  namespace: vips
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  replicas: 2
  # A new one waits for the Lease of an old one, so both may run. On the host's network it also waits for the port.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: litek8s
      app.kubernetes.io/instance: suite
      app.kubernetes.io/component: controllers
  template:
    metadata:
      labels:
        app.kubernetes.io/name: litek8s
        app.kubernetes.io/instance: suite
        app.kubernetes.io/component: controllers
        app.kubernetes.io/version: "0.5.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: litek8s-0.5.0
    spec:
      serviceAccountName: suite-litek8s-controllers
      priorityClassName: "system-cluster-critical"
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - effect: NoSchedule
          key: node-role.kubernetes.io/control-plane
          operator: Exists
        - effect: NoExecute
          key: node.kubernetes.io/unreachable
          operator: Exists
          tolerationSeconds: 10
        - effect: NoExecute
          key: node.kubernetes.io/not-ready
          operator: Exists
          tolerationSeconds: 10
      topologySpreadConstraints:
        # Never together while the cluster has another node: a replica waits for a node that is drained or lost.
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: litek8s
              app.kubernetes.io/instance: suite
              app.kubernetes.io/component: controllers
      containers:
        - name: controllers
          image: "example.org/litek8s:0.5.0"
          imagePullPolicy: IfNotPresent
          args:
            - controllers
            - --log=kube_client::client::tls=error,kube_client::client::builder=off,info
            - --log-format=text
            - --namespace=$(POD_NAMESPACE)
            - --agent-namespace=$(POD_NAMESPACE)
            - --manager-name=netwrangler
            - --vips=true
            - --startup-taint=false
            - --gateways=true
            - --no-definitions
            - --listen=[::]:9478
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # When this node dies, another replica takes over without waiting for the Lease to expire.
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          ports:
            - name: metrics
              containerPort: 9478
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 20m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
---
# Source: litek8s/templates/agent-policy.yaml
# All agents share one ServiceAccount, and each token names its node. A compromised node can write only its own objects.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: vips-suite-litek8s-agent
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [netwrangler.dev]
        apiVersions: ["*"]
        resources: [vipaddresses/status]
        operations: [UPDATE]
      - apiGroups: [coordination.k8s.io]
        apiVersions: ["*"]
        resources: [leases]
        operations: [CREATE, UPDATE]
      - apiGroups: [""]
        apiVersions: ["*"]
        resources: [events]
        operations: [CREATE]
  matchConditions:
    - name: an-agent
      expression: request.userInfo.username == "system:serviceaccount:vips:suite-litek8s-agent"
  variables:
    - name: node
      expression: >-
        has(request.userInfo.extra) && "authentication.kubernetes.io/node-name" in request.userInfo.extra
        ? request.userInfo.extra["authentication.kubernetes.io/node-name"][0] : ""
  validations:
    - expression: variables.node != ""
      message: the token of an agent must be bound to a pod on a node
    - expression: request.resource.resource != "leases" || object.metadata.name == "netwrangler-agent." + variables.node
      messageExpression: '"the agent of node " + variables.node + " may only write its own Lease"'
    - expression: request.resource.resource != "vipaddresses" || oldObject.spec.node == variables.node
      messageExpression: '"the agent of node " + variables.node + " may only report VIPs that are placed on it"'
    - expression: >-
        request.resource.resource != "events"
        || (has(object.reportingInstance) && object.reportingInstance == variables.node)
      messageExpression: '"the agent of node " + variables.node + " may write only its own Events"'
---
# Source: litek8s/templates/agent-policy.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: vips-suite-litek8s-agent
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: agent
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  policyName: vips-suite-litek8s-agent
  validationActions: [Deny]
