about: what an owner leaves behind, and what a namespace that ends takes no more.
steps:
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps/kube-root-ca.crt
    eventually: true
    status: 200
    answer: {data: {ca.crt: "-----BEGIN CERTIFICATE-----\n…\n"}}
  - request: POST /api/v1/namespaces/$NAMESPACE/configmaps
    body: {metadata: {name: owner}}
    status: 201
    answer: {}
    keep: {OWNER: /metadata/uid}
  - request: POST /api/v1/namespaces/$NAMESPACE/configmaps
    # A foreground deletion waits only for dependents that block it.
    body: {metadata: {name: owned, ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner, uid: $OWNER, blockOwnerDeletion: true}]}}
    status: 201
  - request: POST /api/v1/namespaces/$NAMESPACE/configmaps
    body: {metadata: {name: kept, ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner, uid: $OWNER}]}}
    status: 201
  - request: POST /api/v1/namespaces/$NAMESPACE/configmaps
    body: {metadata: {name: broken, ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner}]}}
    status: 422
    answer: {message: 'ConfigMap "broken" is invalid: metadata.ownerReferences.uid: Invalid value: "": must not be empty'}
  - request: PATCH /api/v1/namespaces/$NAMESPACE/configmaps/kept
    headers: {content-type: application/merge-patch+json}
    body: {metadata: {ownerReferences: null}}
    status: 200
  - request: DELETE /api/v1/namespaces/$NAMESPACE/configmaps/owner?propagationPolicy=Foreground
    status: 200
    answer: {metadata: {finalizers: [foregroundDeletion]}}
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps/owner
    eventually: true
    status: 404
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps/owned
    status: 404
  - request: GET /api/v1/namespaces/$NAMESPACE/configmaps/kept
    status: 200
  - request: POST /api/v1/namespaces
    body: {metadata: {name: $NAMESPACE-2}}
    status: 201
    answer: {metadata: {labels: {kubernetes.io/metadata.name: $NAMESPACE-2}}, spec: {finalizers: [kubernetes]}, status: {phase: Active}}
  - request: POST /api/v1/namespaces/$NAMESPACE-2/configmaps
    body: {metadata: {name: a, finalizers: [example.com/x]}}
    status: 201
  - request: DELETE /api/v1/namespaces/$NAMESPACE-2
    status: 200
    answer: {status: {phase: Terminating}}
  - request: POST /api/v1/namespaces/$NAMESPACE-2/configmaps
    body: {metadata: {name: b}}
    status: 403
    answer: {message: 'configmaps "b" is forbidden: unable to create new content in namespace $NAMESPACE-2 because it is being terminated', details: {causes: [{reason: NamespaceTerminating, message: 'namespace $NAMESPACE-2 is being terminated', field: metadata.namespace}]}}
  - request: GET /api/v1/namespaces/$NAMESPACE-2
    eventually: true
    status: 200
    answer:
      status:
        conditions:
          - {type: NamespaceDeletionDiscoveryFailure, status: "False", reason: ResourcesDiscovered}
          - {type: NamespaceDeletionGroupVersionParsingFailure, status: "False"}
          - {type: NamespaceDeletionContentFailure, status: "False", reason: ContentDeleted}
          - {type: NamespaceContentRemaining, status: "True", reason: SomeResourcesRemain, message: "Some resources are remaining: configmaps. has 1 resource instances"}
          - {type: NamespaceFinalizersRemaining, status: "True", reason: SomeFinalizersRemain, message: "Some content in the namespace has finalizers remaining: example.com/x in 1 resource instances"}
  - request: PATCH /api/v1/namespaces/$NAMESPACE-2/configmaps/a
    headers: {content-type: application/merge-patch+json}
    body: {metadata: {finalizers: null}}
    status: 200
  - request: GET /api/v1/namespaces/$NAMESPACE-2
    eventually: true
    status: 404
