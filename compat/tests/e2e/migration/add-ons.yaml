apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: wiki, namespace: kube-system}
spec: {chart: wiki, repo: "https://charts.example", targetNamespace: docs, valuesContent: "password: hunter2"}
---
apiVersion: helm.cattle.io/v1
kind: HelmChartConfig
metadata: {name: traefik, namespace: kube-system}
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: network}
spec: {chart: {spec: {chart: cilium}}}
---
apiVersion: batch/v1beta1
kind: CronJob
metadata: {name: old}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns-custom, namespace: kube-system}
data: {a.override: rewrite name a b}
---
apiVersion: example.org/v1
kind: Widget
metadata: {name: wrong, namespace: shop}
size: large
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer}}}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: on-servers}
spec:
  selector: {matchLabels: {app: on-servers}}
  template:
    metadata: {labels: {app: on-servers}}
    spec:
      nodeSelector: {node-role.kubernetes.io/control-plane: "true"}
      containers: [{name: app, image: busybox}]
