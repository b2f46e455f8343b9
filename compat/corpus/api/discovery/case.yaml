about: what is served is told in a list a version, in one document, and by OpenAPI in both versions.
steps:
  - request: GET /api
    status: 200
    answer: {kind: APIVersions, versions: [v1]}
  - request: GET /apis/apps/v1
    status: 200
    answer: {kind: APIResourceList, groupVersion: apps/v1}
  - request: GET /apis/apps
    status: 200
    answer: {kind: APIGroup, name: apps, preferredVersion: {groupVersion: apps/v1, version: v1}}
  - request: GET /apis/scheduling.k8s.io/v1
    status: 200
    answer:
      resources:
        - name: priorityclasses
          singularName: priorityclass
          namespaced: false
          kind: PriorityClass
          verbs: [create, delete, deletecollection, get, list, patch, update, watch]
          shortNames: [pc]
          storageVersionHash: 1QwjyaZjj3Y=
  - request: GET /apis
    headers: {accept: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json"}
    status: 200
    answer: {kind: APIGroupDiscoveryList, apiVersion: apidiscovery.k8s.io/v2}
    answerHeaders: {content-type: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList", etag: …, vary: …Accept…}
  - request: GET /apis
    headers: {accept: "application/json;g=apidiscovery.k8s.io;v=v7;as=APIGroupDiscoveryList,application/json"}
    status: 200
    answer: {kind: APIGroupList}
  - request: GET /openapi/v3
    status: 200
    answer: {paths: {api/v1: {serverRelativeURL: "/openapi/v3/api/v1?hash=…"}, apis/apps/v1: {serverRelativeURL: "/openapi/v3/apis/apps/v1?hash=…"}}}
    keep: {APPS: /paths/apis~1apps~1v1/serverRelativeURL}
  - request: GET $APPS
    status: 200
    answer:
      openapi: …
      paths: {"/apis/apps/v1/namespaces/{namespace}/deployments/{name}": {patch: {x-kubernetes-action: patch, x-kubernetes-group-version-kind: {group: apps, kind: Deployment, version: v1}}}}
      components: {schemas: {io.k8s.api.core.v1.PodSpec: {properties: {containers: {x-kubernetes-patch-merge-key: name, x-kubernetes-patch-strategy: merge, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [name]}}}}}
    answerHeaders: {cache-control: …immutable…}
  - request: GET /openapi/v2
    status: 200
    answer: {swagger: "2.0", definitions: {io.k8s.api.core.v1.ConfigMap: {x-kubernetes-group-version-kind: [{group: "", kind: ConfigMap, version: v1}]}}}
