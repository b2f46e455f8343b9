//! A pod with `hostUsers: false` has its volumes and its network, and its root is nobody on the node.

use anyhow::Result;
use litek8s_compat::Cluster;

use super::on_node;

pub(super) const MANIFEST: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: own-users}
spec:
  hostUsers: false
  terminationGracePeriodSeconds: 1
  securityContext: {fsGroup: 30, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: main
      image: localhost/busybox:debian
      command: [sh, -ec, 'cp /bin/busybox /scratch; touch /host/file /part/file; chown 7:8 /host/file; httpd -f -h /etc']
      securityContext: {procMount: Unmasked}
      readinessProbe: {httpGet: {port: 80, path: /hostname}}
      volumeMounts:
        - {name: host, mountPath: /host}
        - {name: scratch, mountPath: /scratch, bindMountOptions: [noexec]}
        - {name: scratch, mountPath: /part, subPath: part}
  volumes:
    - {name: host, hostPath: {path: /var/log/own-users, type: DirectoryOrCreate}}
    - {name: scratch, emptyDir: {}}
"#;

pub(super) fn a_pod_with_its_own_users_keeps_the_owners_of_files(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod("own-users");
    pod.await_ready()?;
    pod.await_output("awk '$2 > 65535 { print $1, $3 }' /proc/self/uid_map", "0 65536\n")?;
    let files = "/scratch/part/file /var/run/secrets/kubernetes.io/serviceaccount/token /etc/hosts";
    pod.await_output(&format!("stat -Lc %u:%g {files}"), "0:30\n0:30\n0:0\n")?;
    pod.await_output("grep ' /proc/' /proc/mounts | wc -l", "0\n")?;
    pod.await_output("/scratch/busybox true 2>&1 | grep -c 'Permission denied'", "1\n")?;
    on_node(cluster, "test $(stat -c %u:%g /var/log/own-users/file) = 7:8").map(drop)
}
