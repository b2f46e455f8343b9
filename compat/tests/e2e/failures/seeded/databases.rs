//! Two PostgreSQL servers of one replica, each with a client that counts the rows that were acknowledged.

use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_lab::Member;
use serde_json::{Value, json};

use super::applications::{Client, Probe, preferring};
use super::features::{Deployed, FeatureClient};
use super::model::{Fault, Model, Replica};
use super::monitor::Monitor;
use super::postgres;
use crate::csi::driver::Driver;
use crate::failures::{CLOUD, NODE_1, service, workload};

/// A Deployment with the local claim of that name.
pub(super) const LOCAL: &str = "orders";
/// A StatefulSet on CSI storage that asks for failover.
pub(super) const FENCED: &str = "payments";
const TIMEOUT: Duration = Duration::from_secs(5);
const START: &str = "echo 'host all all all trust' >/tmp/hba
    exec start-postgres -c 'listen_addresses=*' -c hba_file=/tmp/hba -c authentication_timeout=10s -c idle_session_timeout=10s";

/// Adds the rows 1, 2, 3 …, each until it is acknowledged. So a count shows whether all are there.
#[derive(Debug)]
struct Writer {
    app: &'static str,
    laptop: Member,
    acknowledged: AtomicU64,
}

impl FeatureClient for Writer {
    fn request(&self, monitor: &Monitor<'_>, target: &str) -> Result<String> {
        let (address, row) = (target.parse()?, self.acknowledged.load(Ordering::Relaxed) + 1);
        let mut stream =
            monitor.lab.namespace(&self.laptop)?.run(|| TcpStream::connect_timeout(&address, TIMEOUT))??;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let statements = format!(
            "create table if not exists rows (n bigint primary key);
             insert into rows values ({row}) on conflict do nothing; select count(*) from rows"
        );
        let count = postgres::query(&mut stream, &statements)?;
        self.acknowledged.store(row, Ordering::Relaxed);
        Ok(count)
    }

    fn verify(&self, count: &str) -> Result<()> {
        let acknowledged = self.acknowledged.load(Ordering::Relaxed);
        ensure!(count.parse() == Ok(acknowledged), "{} has {count} of {acknowledged} rows", self.app);
        Ok(())
    }

    fn is_due(&self, model: &Model, _: &[&Replica]) -> bool {
        match Vec::from_iter(&model.faults)[..] {
            [] => true,
            [Fault::PowerOff(node)] => self.app == FENCED && *node != CLOUD,
            _ => false,
        }
    }
}

pub(super) fn deploy(deployed: &Deployed<'_>) -> Result<Vec<Probe>> {
    let Deployed { cluster, laptop, .. } = *deployed;
    Driver::install(cluster, &CLOUD)?.expect_forced_detach(FENCED)?;
    let start = |(app, kind, class, vip): (&'static str, &str, &str, &str)| -> Result<Probe> {
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": app},
            "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        cluster.kubectl.apply(&claim.to_string())?;
        workload(cluster, kind, app, 1, template(app))?;
        service(cluster, app, app, json!({"externalIPs": [vip], "ports": [{"port": 5432}]}))?;
        let writer = Writer { app, laptop: laptop.clone(), acknowledged: AtomicU64::new(0) };
        Ok(Probe { client: Client::Feature(Box::new(writer)), app, target: format!("{vip}:5432") })
    };
    [(LOCAL, "Deployment", "local-path", "10.99.0.60"), (FENCED, "StatefulSet", "directory", "10.99.0.61")]
        .into_iter()
        .map(start)
        .collect()
}

fn template(app: &str) -> Value {
    let mut template = json!({
        "metadata": {"labels": {"app": app}},
        "spec": {
            // A CSI volume without an `fsType` ignores `fsGroup`.
            "initContainers": [{
                "name": "owner", "image": "localhost/postgres:debian", "command": ["chown", "999", "/data"],
                "securityContext": {"runAsUser": 0}, "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }],
            "containers": [{
                "name": "main", "image": "localhost/postgres:debian", "command": ["sh", "-c", START],
                "readinessProbe": {"tcpSocket": {"port": 5432}, "periodSeconds": 1},
                "volumeMounts": [{"name": "data", "mountPath": "/var/lib/postgresql"}],
            }],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": app}}],
        },
    });
    if app == FENCED {
        template["metadata"]["annotations"] = json!({"litek8s.dev/fence": "true"});
    }
    preferring(&NODE_1, template)
}

#[test]
fn a_lost_row_is_a_violation() {
    let writer = Writer { app: LOCAL, laptop: CLOUD, acknowledged: AtomicU64::new(7) };
    assert_eq!(["1", "6", "7"].map(|count| writer.verify(count).is_ok()), [false, false, true]);
}
