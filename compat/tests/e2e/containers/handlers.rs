//! A gRPC probe, a redirected one and an HTTP hook, with nginx at the other end.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};

use super::on_node;

/// nginx answers `grpc.health.v1.Health/Check` with the file `/tmp/health`, and logs the hook's request on the node.
pub(super) const MANIFEST: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: handlers}
data:
  nginx.conf: |
    pid /tmp/nginx.pid;
    user root;
    error_log /dev/stderr;
    events {}
    http {
      log_format hook '$request_method $uri $http_x_reason';
      server {
        listen 9000 http2;
        access_log off;
        # A file cannot be the answer to a POST, except as an error page.
        location = /grpc.health.v1.Health/Check { error_page 405 =200 /health; return 405; }
        location = /health { internal; root /tmp; default_type application/grpc; add_trailer grpc-status 0; }
      }
      server { listen 8080; access_log /out/hooks hook; return 204; }
      server { listen 8081; access_log off; return 302 http://elsewhere.invalid/; }
    }
---
apiVersion: v1
kind: Pod
metadata: {name: handlers}
spec:
  nodeName: node-1
  dnsConfig: {nameservers: [192.0.2.1, 192.0.2.2, 192.0.2.3]}
  containers:
    - name: nginx
      image: localhost/nginx:debian
      ports: [{name: hooks, containerPort: 8080}]
      readinessProbe: {grpc: {port: 9000}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 1}
      livenessProbe: {httpGet: {port: 8081}, periodSeconds: 2, timeoutSeconds: 30, failureThreshold: 90}
      lifecycle: {preStop: {httpGet: {port: hooks, path: /drain, httpHeaders: [{name: X-Reason, value: stop}]}}}
      volumeMounts: [{name: config, mountPath: /etc/nginx}, {name: out, mountPath: /out}]
  volumes:
    - {name: config, configMap: {name: handlers}}
    - {name: out, hostPath: {path: /run/out, type: DirectoryOrCreate}}
"#;

pub(super) fn a_grpc_probe_follows_the_serving_status(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod("handlers");
    // A `HealthCheckResponse` with its prefix. 1 is `SERVING`, and 2 `NOT_SERVING`.
    let answer = |status: u8| {
        pod.await_output(&format!(r"cd /tmp; printf '\0\0\0\0\2\10\{status}' >new; mv new health"), "")
    };
    answer(1)?;
    pod.await_ready()?;
    answer(2)?;
    pod.await_value("{..ready}", "false")?;
    pod.await_event(
        "Unhealthy",
        r#"Readiness probe failed: service unhealthy (responded with "NOT_SERVING")"#,
    )
}

/// The cluster's name server is the first of four.
pub(super) fn a_foreign_redirect_and_a_dropped_name_server_are_events(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod("handlers");
    pod.await_event(
        "ProbeWarning",
        "Liveness probe warning: Probe terminated redirects, Response body: <html>",
    )?;
    pod.await_event("DNSConfigForming", "Nameserver limits were exceeded")
}

/// After its stop signal, nginx would accept no request.
pub(super) fn an_http_hook_comes_before_the_stop_signal(cluster: &Cluster) -> Result<()> {
    ensure!(on_node(cluster, "cat /run/out/hooks")?.is_empty(), "the hook ran before the deletion");
    cluster.kubectl.ok(&["delete", "pod/handlers", "--timeout=90s"])?;
    eventually("the hook's request", || {
        let requests = on_node(cluster, "cat /run/out/hooks")?;
        ensure!(requests == "GET /drain stop\n", "{requests:?}");
        Ok(())
    })
}
