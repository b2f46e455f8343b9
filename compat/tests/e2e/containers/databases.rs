//! Redis and PostgreSQL, as their own unprivileged users, with the default storage class.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Layout, Runtime};

use super::NODE;

const MANIFEST: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: redis}
spec:
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers: [{name: redis, image: "localhost/redis:debian", readinessProbe: {tcpSocket: {port: 6379}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  containers: [{name: client, image: "localhost/redis:debian", command: [sleep, infinity]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: postgres
          image: localhost/postgres:debian
          readinessProbe: {exec: {command: [pg_isready]}, periodSeconds: 2, timeoutSeconds: 30}
          volumeMounts: [{name: data, mountPath: /var/lib/postgresql}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"#;

const ROWS: &str = "psql -Atc 'select word from words order by word'";

#[tokio::test]
async fn postgres_keeps_its_rows_over_a_deletion_and_a_reboot_and_redis_serves_a_neighbour() -> Result<()> {
    let cluster =
        Cluster::with_lossy_disks("databases", Layout::lan(1), Runtime::Auto, &["redis", "postgres"]).await?;
    let (kubectl, postgres) = (&cluster.kubectl, cluster.pod("postgres-0"));
    kubectl.apply(MANIFEST)?;

    cluster.pod("redis").await_ready()?;
    let address = cluster.pod("redis").get("{.status.podIP}")?;
    cluster.pod("client").await_output(&format!("redis-cli -h {address} set greeting hello"), "OK\n")?;
    cluster.pod("redis").await_output("id -un; redis-cli get greeting", "redis\nhello\n")?;

    postgres.await_ready()?;
    postgres.shell(r#"psql -c "create table words (word text); insert into words values ('deletion')""#)?;
    let first = postgres.get("{.metadata.uid}")?;
    kubectl.ok(&["delete", "pod/postgres-0", "--timeout=90s"])?;
    postgres.await_output(ROWS, "deletion\n")?;
    ensure!(postgres.get("{.metadata.uid}")? != first);
    let log = postgres.logs(&[])?;
    ensure!(
        log.contains("database system was shut down at"),
        "it did not get its image's stop signal: {log}"
    );

    postgres.shell(r#"psql -c "insert into words values ('reboot')""#)?;
    cluster.lab.reboot(&NODE).await?;
    postgres.await_value("{..restartCount}", "1")?;
    postgres.await_output(ROWS, "deletion\nreboot\n")?;

    let directory = kubectl.ok(&["get", "persistentvolumes", "-o", "jsonpath={..local.path}"])?;
    let directory = std::path::Path::new(&directory);
    ensure!(directory.join("data/PG_VERSION").exists(), "{}", directory.display());
    kubectl.ok(&["delete", "statefulset/postgres", "pvc/data-postgres-0", "--timeout=90s"])?;
    eventually("the volume to be deleted", || {
        let volumes = kubectl.ok(&["get", "persistentvolumes", "-o", "name"])?;
        ensure!(volumes.is_empty() && !directory.exists(), "{volumes}");
        Ok(())
    })?;
    cluster.passed()
}
