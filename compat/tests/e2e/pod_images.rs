//! Pods and their images: pull policies, pull secrets, mirrors, and `litek8s image` beside an agent and without one.

#[path = "pod_images/site.rs"]
mod site;

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually, tool};
use litek8s_lab::{Member, Role, Runtime};
use serde_json::{Value, json};

const NODE: Member = Member::Node(1);
/// On the node's own loopback.
const REGISTRY: &str = "127.0.0.1:5000";
/// `user:secret`, by bcrypt.
const HTPASSWD: &str = "user:$2b$04$Mtr6DV2e8xIvs4OF1zj8f..EImOFSv60rn4RFlnUkRuxd9UPkD6i2\n";

fn create_pod(cluster: &Cluster, name: &str, image: &str, policy: &str, secret: Option<&str>) -> Result<()> {
    create_pod_on(cluster, &NODE, name, image, policy, secret)
}

fn create_pod_on(
    cluster: &Cluster,
    node: &Member,
    name: &str,
    image: &str,
    policy: &str,
    secret: Option<&str>,
) -> Result<()> {
    let container =
        json!({"name": "main", "image": image, "imagePullPolicy": policy, "command": ["sleep", "600"]});
    let spec = json!({
        "nodeName": node.to_string(),
        "containers": [container],
        "imagePullSecrets": secret.map(|name| [json!({"name": name})]),
        "terminationGracePeriodSeconds": 1,
    });
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    eventually("the pod's creation", || cluster.kubectl.apply(&pod.to_string())).map(drop)
}

/// Waits until the pod's container runs, or waits for one of `states`, and returns its status.
fn await_state(cluster: &Cluster, pod: &str, states: &[&str]) -> Result<Value> {
    cluster.api().await_that(&["pod", pod], &format!("{pod} to be {states:?}"), |object| {
        let status = object["status"]["containerStatuses"][0].clone();
        let running = status["state"].get("running").map(|_| "Running");
        let state = status["state"]["waiting"]["reason"].as_str().or(running);
        ensure!(state.is_some_and(|state| states.contains(&state)), "{status}");
        Ok(status)
    })
}

/// Waits for an event of the pod whose `REASON: MESSAGE` contains `text`.
fn await_event(cluster: &Cluster, pod: &str, text: &str) -> Result<()> {
    cluster.api().await_event(&format!("involvedObject.name={pod}"), text)
}

fn await_node_image(cluster: &Cluster, name: &str, is_listed: bool) -> Result<()> {
    cluster.api().await_that(&["node", &NODE.to_string()], "Node.status.images", |object| {
        let images = object["status"]["images"].to_string();
        ensure!(images.contains(name) == is_listed, "{images}");
        Ok(())
    })
}

fn image_command(cluster: &Cluster, arguments: &[&str], stdin: Stdio) -> Result<Output> {
    let mut command = Command::new(cluster.program());
    command.arg("image").args(arguments).arg("--state-dir").arg(cluster.lab.state_dir(&NODE));
    Ok(command.stdin(stdin).output()?)
}

/// What `litek8s image` prints, on both streams, if it ends as expected.
fn image(cluster: &Cluster, arguments: &[&str], succeeds: bool) -> Result<String> {
    let output = image_command(cluster, arguments, Stdio::null())?;
    ensure!(output.status.success() == succeeds, "{arguments:?}: {output:?}");
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// Lays the image of an OCI archive out as `private:1` in the storage of a `docker-registry`, and returns its digest.
fn stock_registry(dir: &Path, archive: &Path) -> Result<String> {
    ensure!(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(dir).status()?.success());
    let index: Value = serde_json::from_slice(&fs::read(dir.join("index.json"))?)?;
    let digest = index["manifests"][0]["digest"].as_str().context("no manifest")?;
    let write = |path: String, content: &[u8]| {
        let path = dir.join("docker/registry/v2").join(path);
        fs::create_dir_all(path.parent().context("no folder")?)?;
        anyhow::Ok(fs::write(path, content)?)
    };
    for blob in dir.join("blobs/sha256").read_dir()? {
        let blob = blob?;
        let hex = blob.file_name().display().to_string();
        write(format!("blobs/sha256/{}/{hex}/data", &hex[..2]), &fs::read(blob.path())?)?;
        for kind in ["_layers", "_manifests/revisions"] {
            write(
                format!("repositories/private/{kind}/sha256/{hex}/link"),
                format!("sha256:{hex}").as_bytes(),
            )?;
        }
    }
    write("repositories/private/_manifests/tags/1/current/link".into(), digest.as_bytes())?;
    Ok(digest.to_owned())
}

/// Serves the storage in `dir` to the users in its file `users`.
fn start_registry(cluster: &Cluster, member: &Member, address: &str, dir: &Path) -> Result<Background> {
    let (config, users) = (dir.join("registry.yaml"), dir.join("users"));
    fs::write(&users, HTPASSWD)?;
    let settings = json!({
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": dir}},
        "http": {"addr": address},
        "auth": {"htpasswd": {"realm": "test", "path": users}},
    });
    fs::write(&config, settings.to_string())?;
    let (program, config) =
        (tool("bin/docker-registry")?.display().to_string(), config.display().to_string());
    // It logs each request on its standard output, which nobody reads.
    let registry =
        cluster.start(member, &["sh", "-c", r#"exec "$0" serve "$1" >/dev/null"#, &program, &config])?;
    let connect = format!(": </dev/tcp/{}", address.replace(':', "/"));
    eventually("the registry", || cluster.run(member, &["bash", "-c", &connect]))?;
    Ok(registry)
}

/// Gives the running agent a registries.yaml, in an /etc that only its node sees. It makes `address` the mirror of `r.test`.
fn use_mirror(cluster: &Cluster, node: &Member, address: &str) -> Result<()> {
    let mirror = json!({"endpoint": [format!("http://{address}")]});
    let registries = json!({"mirrors": {"r.test": mirror, address: mirror}});
    let configure = format!(
        "mkdir -p /run/etc/litek8s
         echo '{registries}' >/run/etc/litek8s/registries.yaml
         mount -t overlay -o lowerdir=/run/etc:/etc overlay /etc"
    );
    ensure!(cluster.lab.exec(node, "sh").args(["-ec", &configure]).status()?.success());
    Ok(())
}

fn create_login(cluster: &Cluster, address: &str) -> Result<()> {
    let server = format!("--docker-server={address}");
    let login = ["--docker-username=user", "--docker-password=secret"];
    cluster
        .kubectl
        .ok(&["create", "secret", "docker-registry", "login", &server, login[0], login[1]])
        .map(drop)
}

#[tokio::test]
async fn a_private_image_is_pulled_from_a_mirror_and_only_for_pods_with_its_secret() -> Result<()> {
    let cluster = Cluster::with_pods("pulls", 1, Runtime::Auto, &[]).await?;
    let dir = tempfile::tempdir()?;
    let digest = stock_registry(dir.path(), &tool("images/busybox.tar")?)?;
    let registry = start_registry(&cluster, &NODE, REGISTRY, dir.path())?;
    use_mirror(&cluster, &NODE, REGISTRY)?;
    create_login(&cluster, REGISTRY)?;

    create_pod(&cluster, "mirrored", "r.test/private:1", "IfNotPresent", Some("login"))?;
    let status = await_state(&cluster, "mirrored", &["Running"])?;
    ensure!(status["imageID"] == format!("r.test/private@{digest}"), "{status}");
    await_event(&cluster, "mirrored", r#"Pulling: Pulling image "r.test/private:1""#)?;
    await_event(&cluster, "mirrored", r#"Pulled: Successfully pulled image "r.test/private:1" in "#)?;
    await_node_image(&cluster, "r.test/private:1", true)?;

    let name = &format!("{REGISTRY}/private:1");
    create_pod(&cluster, "owner", name, "Always", Some("login"))?;
    await_state(&cluster, "owner", &["Running"])?;
    create_pod(&cluster, "stranger", name, "IfNotPresent", None)?;
    create_pod(&cluster, "never", name, "Never", None)?;
    create_pod(&cluster, "invalid", "Upper:case", "IfNotPresent", None)?;
    await_event(&cluster, "stranger", "401 Unauthorized")?;
    await_state(&cluster, "stranger", &["ErrImagePull", "ImagePullBackOff"])?;
    await_state(&cluster, "never", &["ErrImageNeverPull"])?;
    await_state(&cluster, "invalid", &["InvalidImageName"])?;

    drop(registry);
    create_pod(&cluster, "again", name, "IfNotPresent", Some("login"))?;
    create_pod(&cluster, "always", name, "Always", Some("login"))?;
    await_state(&cluster, "again", &["Running"])?;
    await_event(&cluster, "again", "already present on machine")?;
    await_event(&cluster, "always", "which imagePullPolicy: IfNotPresent would use")?;
    cluster.passed()
}

#[tokio::test]
async fn an_import_starts_the_waiting_pod_and_no_removal_takes_its_files() -> Result<()> {
    let cluster = Cluster::with_pods("imports", 1, Runtime::Auto, &[]).await?;
    let busybox = tool("images/busybox.tar")?;
    create_pod(&cluster, "waiting", "app:1", "Never", None)?;
    await_state(&cluster, "waiting", &["ErrImageNeverPull"])?;

    let output =
        image_command(&cluster, &["import", "--tag", "app:1", "-"], fs::File::open(&busybox)?.into())?;
    ensure!(output.stdout.starts_with(b"imported docker.io/library/app:1 ("), "{output:?}");
    await_state(&cluster, "waiting", &["Running"])?;
    await_node_image(&cluster, "docker.io/library/app:1", true)?;
    let listed: Value = serde_json::from_str(&image(&cluster, &["list", "-o", "json"], true)?)?;
    ensure!(listed[0]["imported"] == true && listed[0]["inUse"] == true, "{listed}");
    ensure!(image(&cluster, &["remove", "app:1"], false)?.contains("in use by a pod"));
    ensure!(
        image(&cluster, &["import", "/dev/null"], false)?
            .contains("failed to import /dev/null: the archive has")
    );

    // An archive in the folder is imported once: removing its image does not bring it back.
    let folder = cluster.lab.state_dir(&NODE).join("images/import");
    fs::write(folder.join("broken.tar"), "no archive")?;
    fs::copy(tool("images/redis.tar")?, folder.join("redis.tar"))?;
    await_node_image(&cluster, "localhost/redis:debian", true)?;
    eventually("the agent to note the archive", || {
        Ok(fs::metadata(folder.with_file_name("imported.json"))?)
    })?;
    image(&cluster, &["remove", "localhost/redis:debian"], true)?;
    await_node_image(&cluster, "localhost/redis:debian", false)?;

    let mounts = [json!({"name": "data", "mountPath": "/data"})];
    let spec = json!({
        "nodeName": NODE.to_string(),
        "containers": [{"name": "main", "image": "app:1", "command": ["sleep", "600"], "volumeMounts": mounts}],
        "volumes": [{"name": "data", "image": {"reference": "data:1", "pullPolicy": "Never"}}],
        "terminationGracePeriodSeconds": 1,
    });
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "mounting"}, "spec": spec});
    cluster.kubectl.apply(&pod.to_string())?;
    await_state(&cluster, "mounting", &["ErrImageNeverPull"])?;
    image(&cluster, &["import", "--tag", "data:1", &tool("images/redis.tar")?.display().to_string()], true)?;
    await_state(&cluster, "mounting", &["Running"])?;

    cluster.lab.kill(Role::Agent, &NODE)?;
    eventually("the agent's end to free the image", || image(&cluster, &["remove", "app:1"], true))?;
    image(&cluster, &["remove", "data:1"], true)?;
    fs::copy(tool("images/nginx.tar")?, folder.join("second.tar"))?;
    cluster.lab.revive().await?;
    await_node_image(&cluster, "localhost/nginx:debian", true)?;
    let table = image(&cluster, &["list"], true)?;
    let is_held = |line: &&str| line.starts_with("<none>") && line.ends_with("in use");
    ensure!(table.lines().filter(is_held).count() == 2, "{table}");
    ensure!(!table.contains("redis"), "{table}");
    let read = ["exec", "mounting", "--", "cat", "/etc/passwd", "/data/etc/passwd"];
    eventually("the files of both images", || cluster.kubectl.ok(&read))?;
    cluster.kubectl.ok(&["delete", "pod", "mounting"])?;
    eventually("the pod's folder to go", || {
        ensure!(cluster.lab.state_dir(&NODE).join("pods").read_dir()?.count() == 1);
        Ok(())
    })?;
    cluster.passed()
}
