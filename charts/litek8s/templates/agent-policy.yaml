{{- if .Values.agent.restrictToNode }}
{{- $name := printf "%s-agent" (include "litek8s.clusterName" .) }}
{{- $labels := include "litek8s.labels" (dict "root" . "component" "agent") }}
# All agents share one ServiceAccount, and each token names its node. A compromised node can write only its own objects.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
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
      {{- if include "litek8s.enforcesPolicy" . }}
      - apiGroups: [litek8s.dev]
        apiVersions: ["*"]
        resources: [nodepolicies/status]
        operations: [UPDATE]
      {{- end }}
      {{- if .Values.mesh.enabled }}
      - apiGroups: [""]
        apiVersions: ["*"]
        resources: [nodes, nodes/status]
        operations: [UPDATE]
      {{- end }}
  matchConditions:
    - name: an-agent
      expression: request.userInfo.username == "system:serviceaccount:{{ .Release.Namespace }}:{{ include "litek8s.fullname" . }}-agent"
  variables:
    - name: node
      expression: >-
        has(request.userInfo.extra) && "authentication.kubernetes.io/node-name" in request.userInfo.extra
        ? request.userInfo.extra["authentication.kubernetes.io/node-name"][0] : ""
    {{- if .Values.mesh.enabled }}
    - name: annotations
      expression: "has(object.metadata.annotations) ? object.metadata.annotations : {}"
    - name: annotationsBefore
      expression: "oldObject != null && has(oldObject.metadata.annotations) ? oldObject.metadata.annotations : {}"
    {{- end }}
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
    {{- if include "litek8s.enforcesPolicy" . }}
    - expression: request.resource.resource != "nodepolicies" || oldObject.spec.node == variables.node
      messageExpression: '"the agent of node " + variables.node + " may only acknowledge its own NodePolicies"'
    {{- end }}
    {{- if .Values.mesh.enabled }}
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
        {{- include "litek8s.keepsNode" . | nindent 8 }}
      message: an agent may not change a Node's labels, owners or finalizers, and of its status only the network's conditions
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
