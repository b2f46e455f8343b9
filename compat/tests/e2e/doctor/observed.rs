//! What a node tells `doctor` about a pod: who may ask, what it leaves out, and a fix that is run as printed.

use anyhow::{Context, Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::{Member, Role, Runtime};

use super::{Operator, SERVER};

const OBJECTS: &str = r##"
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {MODE: old, run: "#!/bin/bash\n"}
---
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: hunter2, run: "#!/hunter2\n"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: v, secret: {secretName: login}}]
      containers:
      - name: c
        image: 'localhost/busybox:debian'
        command: [httpd, -f]
        env: [{name: MODE, valueFrom: {configMapKeyRef: {name: settings, key: MODE}}}]
        volumeMounts: [{name: v, mountPath: /password, subPath: password}]
---
apiVersion: v1
kind: Pod
metadata: {name: script}
spec:
  volumes: [{name: v, configMap: {name: settings, defaultMode: 493}}, {name: s, secret: {secretName: login, defaultMode: 493}}]
  containers:
  - {name: public, image: 'localhost/busybox:debian', command: [/v/run], volumeMounts: [{name: v, mountPath: /v}]}
  - {name: secret, image: 'localhost/busybox:debian', command: [/v/run], volumeMounts: [{name: s, mountPath: /v}]}
  - name: variable
    image: 'localhost/busybox:debian'
    command: ['$(NAME)']
    env: [{name: NAME, valueFrom: {secretKeyRef: {name: login, key: password}}}]
"##;
const FACTS: &str = "/api/v1/namespaces/default/pods/script/log?facts=true";

#[tokio::test]
async fn a_node_reports_what_it_has_observed_and_no_secret() -> Result<()> {
    let cluster = Cluster::with_pods("observed", 1, Runtime::Auto, &["busybox"]).await?;
    let (kubectl, admin) = (&cluster.kubectl, Operator::new(&cluster, SERVER, None)?);
    admin.reads("vip doctor", true, &["report no problem"])?;
    kubectl.apply(OBJECTS)?;
    admin.reads("doctor pod/script", true, &["/v/run needs /bin/bash, which the image does not have"])?;
    litek8s_compat::eventually("a fault in each container", || {
        let facts = kubectl.ok(&["get", "--raw", FACTS])?;
        ensure!(!facts.contains("hunter2") && facts.matches(r#""fault":{"#).count() == 3, "{facts}");
        Ok(())
    })?;
    kubectl.ok(&["create", "role", "lister", "--verb=get,list", "--resource=pods"])?;
    kubectl.ok(&["create", "rolebinding", "lister", "--role=lister", "--user=lister"])?;
    let refused = kubectl.ok(&["get", "--raw", FACTS, "--as=lister"]);
    ensure!(refused.is_err_and(|error| format!("{error:#}").contains("pods/log")));
    kubectl.ok(&["delete", "pod", "script"])?;

    let is_current = || {
        kubectl.ok(&["rollout", "status", "deployment/web", "--timeout=90s"])?;
        litek8s_compat::eventually("no finding", || {
            let (text, _) = admin.types("doctor deploy/web")?;
            ensure!(
                text.contains("ok       Pod") && text.lines().all(|line| line.starts_with("ok ")),
                "{text}"
            );
            Ok(())
        })
    };
    kubectl.ok(&["patch", "configmap", "settings", "--patch", r#"{"data": {"unused": "new"}}"#])?;
    is_current()?;
    kubectl.ok(&["patch", "configmap", "settings", "--patch", r#"{"data": {"MODE": "new"}}"#])?;
    kubectl.ok(&["patch", "secret", "login", "--patch", r#"{"stringData": {"password": "new"}}"#])?;

    // The comparison does not depend on the agent's memory.
    cluster.lab.kill(Role::Agent, &Member::Node(1))?;
    admin.reads("doctor --no-probes deploy/web", true, &["PodNotInspected"])?;
    ensure!(crate::dev_cluster::dev("observed", &["start", "node-1"])?.status.success());
    let text =
        admin.reads("doctor deploy/web", true, &["earlier values of ConfigMap settings and Secret login"])?;
    let fix = text.split("`kubectl ").nth(1).and_then(|rest| rest.split('`').next()).context("no command")?;
    kubectl.ok(&Vec::from_iter(fix.split(' ')))?;
    is_current()?;
    cluster.passed()
}
