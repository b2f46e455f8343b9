about: bodies come in JSON and YAML, answers in the form that is asked for, and a form that is not there falls through.
steps:
  - request: POST /api/v1/namespaces/$NAMESPACE/configmaps
    headers: {content-type: application/yaml}
    body: "metadata:\n  name: a\n  labels: {app: x}\ndata:\n  mode: \"0644\"\n"
    status: 201
    answer: {data: {mode: "0644"}}
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps/a?pretty=true
    status: 200
    text: "{\n  \"…\n…"
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps/a
    headers: {accept: application/yaml}
    status: 200
    answerHeaders: {content-type: application/yaml, audit-id: …, cache-control: "no-cache, private"}
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps/a
    headers: {accept: "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"}
    status: 200
    answer: {kind: PartialObjectMetadata, apiVersion: meta.k8s.io/v1, data: null, metadata: {name: a, labels: {app: x}}}
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps/a
    headers: {accept: "application/json;as=Table;v=v9;g=meta.k8s.io,application/json"}
    status: 200
    answer: {kind: ConfigMap}
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps
    headers: {accept: "application/json;as=Table;v=v1beta1;g=meta.k8s.io"}
    status: 200
    answer: {kind: Table, apiVersion: meta.k8s.io/v1beta1}
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps?includeObject=None
    headers: {accept: "application/json;as=Table;v=v1;g=meta.k8s.io"}
    status: 200
    answer: {kind: Table, metadata: {resourceVersion: …}}
  - request: PATCH /api/v1/namespaces/$NAMESPACE/configmaps/a
    headers: {content-type: application/merge-patch+json, accept: "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"}
    body: {data: {k: v}}
    status: 200
    answer: {kind: PartialObjectMetadata, data: null}
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps?watch=1&fieldSelector=metadata.name%3Da&timeoutSeconds=1
    headers: {accept: "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"}
    status: 200
    events:
      - {type: ADDED, object: {kind: PartialObjectMetadata, data: null, metadata: {name: a}}}
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps?watch=1&fieldSelector=metadata.name%3Da&timeoutSeconds=1
    headers: {accept: "application/json;as=Table;v=v1;g=meta.k8s.io"}
    status: 200
    events:
      - {type: ADDED, object: {kind: Table, columnDefinitions: [{name: Name}, {name: Data}, {name: Age}], rows: [{cells: [a, 2, …]}]}}
