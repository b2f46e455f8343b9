{{- $labels := include "litek8s.labels" (dict "root" . "component" "controllers") }}
{{- $account := printf "system:serviceaccount:%s:%s" .Release.Namespace (include "litek8s.fullname" .) }}
{{- if and .Values.agent.restrictToNode (or .Values.mesh.enabled .Values.vip.startupTaint) }}
{{- $name := printf "%s-controllers" (include "litek8s.clusterName" .) }}
# RBAC grants a patch of a whole Node. The controllers use a few of its fields.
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
      - apiGroups: [""]
        apiVersions: ["*"]
        resources: [nodes, nodes/status]
        operations: [UPDATE]
  matchConditions:
    - name: a-controller
      expression: request.userInfo.username in ["{{ $account }}-controllers", "{{ $account }}-cleanup"]
  validations:
    - expression: >-
        {{- include "litek8s.keepsNode" . | nindent 8 }}
      message: the controllers may not change a Node's labels, owners or finalizers, and of its status only the network's conditions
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
{{- if and .Values.agent.restrictToNode .Values.mesh.enabled }}
{{- $name := printf "%s-mesh" (include "litek8s.clusterName" .) }}
---
# A machine has its kubelet's credentials as well as its agent's. With neither may it take another's place in the mesh.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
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
      expression: request.userInfo.username == "{{ $account }}-agent" || request.userInfo.username.startsWith("system:node:")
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
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  policyName: {{ $name }}
  paramRef: {selector: {}, parameterNotFoundAction: Allow}
  validationActions: [Deny]
{{- end }}
