{{/*
CEL: an update leaves alone what no account of the chart writes in a Node. An owner would have the Node garbage-collected
(CVE-2025-5187), a finalizer would hold it, and its addresses are exempt from gateways.
*/}}
{{- define "litek8s.keepsNode" -}}
["labels", "ownerReferences", "finalizers"].all(name, dyn(object.metadata)[?name] == dyn(oldObject.metadata)[?name])
&& [dyn(object.status), dyn(oldObject.status)].all(status,
status.all(name, name == "conditions" || dyn(object.status)[?name] == dyn(oldObject.status)[?name])
&& status.?conditions.orValue([]).all(one, one.type == "NetworkUnavailable" || one.type.startsWith("litek8s.dev/")
|| (one in object.status.?conditions.orValue([]) && one in oldObject.status.?conditions.orValue([]))))
{{- end }}
