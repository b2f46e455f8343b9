//! `litek8s restore namespace`, with the command of docs/operate/restore.md.

use anyhow::{Result, ensure};

use super::{CLUSTER_PAGE, Owner, block_of};

const SHOP: &str = r#"kubectl apply --server-side --field-manager=chart -f - <<EOF
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: sales}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: password, namespace: shop}, stringData: {key: precious}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot, namespace: shop}}
---
{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
 metadata: {name: robot, namespace: shop, annotations: {kubernetes.io/service-account.name: robot}}}
---
{apiVersion: v1, kind: Service, metadata: {name: till, namespace: shop}, spec: {selector: {app: till}, ports: [{port: ${PORT:-80}}]}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: orders, namespace: shop},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: till, namespace: shop}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: "localhost/busybox:debian", command: [sleep, infinity], volumeMounts: [{name: orders, mountPath: /data}]}]
      volumes: [{name: orders, persistentVolumeClaim: {claimName: orders}}]
EOF"#;
const READY: &str = "kubectl rollout status -n shop deployment/till --timeout=3m >/dev/null";
pub(super) const STATE: &str = "kubectl get namespace shop -o jsonpath='{.metadata.labels.team} '
    kubectl get -n shop secret/password service/till -o jsonpath='{.items[0].data.key} {.items[1].spec.clusterIP}'";

impl Owner {
    /// Starts an application in the namespace `shop`, whose volume has the file `rows`.
    pub(super) fn open_shop(&self) -> Result<()> {
        self.run(SHOP)?;
        self.in_shop("echo -n saved >/data/rows").map(drop)
    }

    pub(super) fn in_shop(&self, script: &str) -> Result<String> {
        litek8s_compat::eventually(script, || {
            self.run(&format!("{READY}; kubectl exec -n shop deployment/till -- sh -c '{script}'"))
        })
    }

    /// Needs a backup of the shop.
    pub(super) fn deleted_namespace_returns_alone(&self) -> Result<()> {
        let state = self.run(STATE)?;
        self.in_shop("echo -n newest >/data/rows")?;
        let volume = self.run("kubectl get -n shop pvc/orders -o jsonpath={.spec.volumeName}")?;
        self.run("kubectl create secret generic later; kubectl delete namespace shop --timeout=3m")?;
        self.run(&format!("kubectl wait --for=delete pv/{volume} --timeout=3m"))?;
        let restore = block_of(CLUSTER_PAGE, "Restore a namespace", 0)?.trim();
        ensure!(self.refused(restore, "add --yes")?.contains("Create Secret: password"));
        self.refused("kubectl get namespace shop", "NotFound")?;

        self.run(&format!("{restore} --yes"))?;
        ensure!(self.in_shop("cat /data/rows")? == "newest", "the trash has newer data than the backup");
        ensure!(self.run(STATE)? == state);
        self.run("kubectl get secret later")?;
        self.run("kubectl wait -n shop secret/robot --for=jsonpath={.data.token} --timeout=1m")?;
        // The chart still owns its fields.
        self.run(&format!("PORT=81; {}", SHOP.replace("sales", "marketing"))).map(drop)
    }
}
