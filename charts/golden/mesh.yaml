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
  - apiGroups: [litek8s.dev]
    resources: [nodepolicies]
    verbs: [list, watch]
  - apiGroups: [litek8s.dev]
    resources: [nodepolicies/status]
    verbs: [patch]
  # How others reach the node, in annotations and conditions.
  - apiGroups: [""]
    resources: [nodes, nodes/status]
    verbs: [patch]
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
      - clusternetworkpolicies.policy.networking.k8s.io
      - networkpolicystatuses.litek8s.dev
      - nodepolicies.litek8s.dev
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
  # Pod networks and routes; a condition for Nodes with another's key.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch, patch]
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  - apiGroups: [litek8s.dev]
    resources: [meshpeers]
    verbs: [list, watch]
  - apiGroups: [litek8s.dev]
    resources: [meshpeers/status]
    verbs: [patch]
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
  # They read policies and what those select. They cannot change a policy.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  - apiGroups: [policy.networking.k8s.io]
    resources: [clusternetworkpolicies]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [namespaces, nodes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [services]
    resourceNames: [kube-dns]
    verbs: [list, watch]
  - apiGroups: [litek8s.dev]
    resources: [nodepolicies, networkpolicystatuses]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [policy.networking.k8s.io]
    resources: [clusternetworkpolicies/status]
    verbs: [patch]
---
# Source: litek8s/templates/controllers-rbac.yaml
# Whoever may view a namespace sees where its policies are in force.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: vips-suite-litek8s-view
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [litek8s.dev]
    resources: [networkpolicystatuses]
    verbs: [get, list, watch]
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
            - --policy=true
            - --mesh=true
            - --wireguard-port=51820
            - --cni-config-dir=/run/litek8s-cni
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
            - name: cni
              mountPath: /run/litek8s-cni
            - name: tun
              mountPath: /dev/net
              readOnly: true
      volumes:
        - name: state
          hostPath:
            path: /run/litek8s-agent
            type: DirectoryOrCreate
        - name: cni
          hostPath:
            path: /etc/cni/net.d
            type: DirectoryOrCreate
        # /dev/net/tun, for a kernel without WireGuard. The directory, so that a node without the device starts the pod too.
        - name: tun
          hostPath:
            path: /dev/net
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
      # There is no pod network before they gave nodes their parts of it.
      hostNetwork: true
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
        - effect: NoSchedule
          key: node.kubernetes.io/not-ready
          operator: Exists
        - effect: NoSchedule
          key: node.kubernetes.io/network-unavailable
          operator: Exists
        - effect: NoExecute
          key: node.kubernetes.io/unreachable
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
            - --mesh=true
            - --cluster-cidr=10.42.0.0/16,fd42::/56
            - --policy=true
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
      - apiGroups: [litek8s.dev]
        apiVersions: ["*"]
        resources: [nodepolicies/status]
        operations: [UPDATE]
      - apiGroups: [""]
        apiVersions: ["*"]
        resources: [nodes, nodes/status]
        operations: [UPDATE]
  matchConditions:
    - name: an-agent
      expression: request.userInfo.username == "system:serviceaccount:vips:suite-litek8s-agent"
  variables:
    - name: node
      expression: >-
        has(request.userInfo.extra) && "authentication.kubernetes.io/node-name" in request.userInfo.extra
        ? request.userInfo.extra["authentication.kubernetes.io/node-name"][0] : ""
    - name: annotations
      expression: "has(object.metadata.annotations) ? object.metadata.annotations : {}"
    - name: annotationsBefore
      expression: "oldObject != null && has(oldObject.metadata.annotations) ? oldObject.metadata.annotations : {}"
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
    - expression: request.resource.resource != "nodepolicies" || oldObject.spec.node == variables.node
      messageExpression: '"the agent of node " + variables.node + " may only acknowledge its own NodePolicies"'
    - expression: request.resource.resource != "nodes" || object.metadata.name == variables.node
      messageExpression: '"the agent of node " + variables.node + " may only write its own Node"'
    - expression: >-
        request.resource.resource != "nodes"
        || (object.spec == oldObject.spec
        && variables.annotations.all(name, name.matches("^litek8s[.]dev/wireguard-(public-key|endpoint|peers|punch|paths|external-sessions)$")
        || (name in variables.annotationsBefore && variables.annotationsBefore[name] == variables.annotations[name]))
        && variables.annotationsBefore.all(name, name in variables.annotations
        || name.matches("^litek8s[.]dev/wireguard-(public-key|endpoint|peers|punch|paths|external-sessions)$")))
      message: of a Node an agent may only change the status and how others reach it
    - expression: >-
        request.resource.resource != "nodes" ||
        ["labels", "ownerReferences", "finalizers"].all(name, dyn(object.metadata)[?name] == dyn(oldObject.metadata)[?name])
        && [dyn(object.status), dyn(oldObject.status)].all(status,
        status.all(name, name == "conditions" || dyn(object.status)[?name] == dyn(oldObject.status)[?name])
        && status.?conditions.orValue([]).all(one, one.type == "NetworkUnavailable" || one.type.startsWith("litek8s.dev/")
        || (one in object.status.?conditions.orValue([]) && one in oldObject.status.?conditions.orValue([]))))
      message: an agent may not change a Node's labels, owners or finalizers, and of its status only the network's conditions
---
# Source: litek8s/templates/node-policies.yaml
# RBAC grants a patch of a whole Node. The controllers use a few of its fields.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: vips-suite-litek8s-controllers
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        resources: [nodes, nodes/status]
        operations: [UPDATE]
  matchConditions:
    - name: a-controller
      expression: request.userInfo.username in ["system:serviceaccount:vips:suite-litek8s-controllers", "system:serviceaccount:vips:suite-litek8s-cleanup"]
  validations:
    - expression: >-
        ["labels", "ownerReferences", "finalizers"].all(name, dyn(object.metadata)[?name] == dyn(oldObject.metadata)[?name])
        && [dyn(object.status), dyn(oldObject.status)].all(status,
        status.all(name, name == "conditions" || dyn(object.status)[?name] == dyn(oldObject.status)[?name])
        && status.?conditions.orValue([]).all(one, one.type == "NetworkUnavailable" || one.type.startsWith("litek8s.dev/")
        || (one in object.status.?conditions.orValue([]) && one in oldObject.status.?conditions.orValue([]))))
      message: the controllers may not change a Node's labels, owners or finalizers, and of its status only the network's conditions
---
# Source: litek8s/templates/node-policies.yaml
# A machine has its kubelet's credentials as well as its agent's. With neither may it take another's place in the mesh.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: vips-suite-litek8s-mesh
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  # Otherwise no kubelet could report while an API server still lists the parameters.
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: Node}
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        resources: [nodes, nodes/status]
        operations: [UPDATE]
  matchConditions:
    - name: a-node
      expression: request.userInfo.username == "system:serviceaccount:vips:suite-litek8s-agent" || request.userInfo.username.startsWith("system:node:")
  variables:
    - name: key
      expression: object.metadata.?annotations[?"litek8s.dev/wireguard-public-key"].orValue("")
    - name: isNew
      expression: >-
        variables.key != "" && !has(params.metadata.deletionTimestamp)
        && variables.key != oldObject.metadata.?annotations[?"litek8s.dev/wireguard-public-key"].orValue("")
  validations:
    # The mesh gives a key to the oldest Node that has it. A younger one takes nothing, and gets a condition.
    - expression: >-
        !variables.isNew || variables.key != params.metadata.?annotations[?"litek8s.dev/wireguard-public-key"].orValue("")
        || string(params.metadata.creationTimestamp) + params.metadata.name
        <= string(oldObject.metadata.creationTimestamp) + oldObject.metadata.name
      messageExpression: '"Node " + params.metadata.name + " has this WireGuard key: delete wireguard.key, and restart the agent"'
    - expression: >-
        !variables.isNew || !params.metadata.?annotations[?"litek8s.dev/wireguard-external-peers"].orValue("").contains(variables.key)
      message: "a MeshPeer has this WireGuard key: delete wireguard.key, and restart the agent"
    - expression: >-
        object.metadata.?labels[?"litek8s.dev/relay"] == oldObject.metadata.?labels[?"litek8s.dev/relay"]
        && ["routes", "standby", "external-peers"].all(name,
        object.metadata.?annotations[?"litek8s.dev/wireguard-" + name] == oldObject.metadata.?annotations[?"litek8s.dev/wireguard-" + name])
      message: a node may not make itself a relay, nor choose its routes or MeshPeers
    - expression: >-
        object.metadata.?labels[?"litek8s.dev/trusted-lan"] == oldObject.metadata.?labels[?"litek8s.dev/trusted-lan"]
      message: a node may not declare its own LAN trusted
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
---
# Source: litek8s/templates/node-policies.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: vips-suite-litek8s-controllers
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  policyName: vips-suite-litek8s-controllers
  validationActions: [Deny]
---
# Source: litek8s/templates/node-policies.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: vips-suite-litek8s-mesh
  labels:
    app.kubernetes.io/name: litek8s
    app.kubernetes.io/instance: suite
    app.kubernetes.io/component: controllers
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: litek8s-0.5.0
spec:
  policyName: vips-suite-litek8s-mesh
  paramRef: {selector: {}, parameterNotFoundAction: Allow}
  validationActions: [Deny]
