//! A node without a registry comes back from a disk without a free block.

mod long {
    use std::time::Duration;

    use anyhow::{Result, ensure};
    use litek8s_compat::{Cluster, within};
    use litek8s_lab::Runtime;
    use serde_json::{Value, json};

    use crate::containers::bad_images::{pulling, start_registry};
    use crate::containers::eviction::{self, DISK_PRESSURE, await_eviction, await_pressure, start};
    use crate::containers::on_node;

    /// k3s-io/k3s#10209. `DiskPressure` lasts for five minutes after the space has come back.
    #[tokio::test]
    async fn imported_images_outlast_the_eviction_of_their_pods() -> Result<()> {
        let cluster = Cluster::with_pods("fulldisk", 1, Runtime::Auto, &["busybox", "nginx"]).await?;
        let state = eviction::mount_disk(&cluster, "size=64m").await?;
        let registry = start_registry(&cluster)?;
        let container = json!({"name": "nginx", "image": "localhost/nginx:debian",
            "readinessProbe": {"httpGet": {"port": 80}}});
        let labels = json!({"app": "web"});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
        let web = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
            "spec": {"selector": {"matchLabels": labels}, "template": template}});
        cluster.kubectl.apply(&web.to_string())?;
        cluster.kubectl.ok(&["rollout", "status", "deployment/web", "--timeout=90s"])?;
        let first = cluster.kubectl.ok(&["get", "pods", "-o", "jsonpath={.items[0].metadata.name}"])?;
        start(&cluster, &[pulling("pulled", "no-folders:1", "true")])?;
        drop(registry);

        // It takes again what each eviction frees.
        let fill = || on_node(&cluster, &format!("! cat /dev/zero >>{state}/ballast"));
        let images = || -> Result<Vec<Value>> {
            let list = format!("{} image list -o json --state-dir {state}", cluster.program().display());
            Ok(serde_json::from_str(&on_node(&cluster, &list)?)?)
        };
        fill()?;
        for name in [first.as_str(), "pulled"] {
            await_eviction(&cluster, name, "ephemeral-storage")?;
            fill()?;
        }
        await_pressure(&cluster, DISK_PRESSURE, "True NoSchedule")?;
        // The pulled image shows that unused images were collected.
        within(Duration::from_secs(90), "only the imported images to be left", || {
            let images = images()?;
            let is_spared = |image: &Value| image["imported"] == true && image["inUse"] == false;
            ensure!(images.len() == 2 && images.iter().all(is_spared), "{images:?}");
            Ok(())
        })?;

        on_node(&cluster, &format!("rm {state}/ballast"))?;
        cluster.kubectl.ok(&["wait", "deployment/web", "--for=condition=Available", "--timeout=420s"])?;
        await_pressure(&cluster, DISK_PRESSURE, "False ")?;
        start(&cluster, &[eviction::pod("later", "true")])?;
        cluster.passed()
    }
}
