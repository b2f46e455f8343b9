//! A pod's volumes and containers from the API to the disk. The tests need root, and each runs in a mount namespace of
//! its own, against an API server in memory.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use k8s_openapi::api::core::v1::Pod;
use litek8s_client::Client;
use litek8s_image::{Image, ImageConfig};
use litek8s_runtime::ContainerSpec;
use litek8s_volume::remove::{self, Mounts};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{PodVolumes, VolumeError};
use crate::config::fixtures::{context, first, pod};
use crate::node_key::{Key, KeyState};
use crate::objects::Objects;
use crate::plugins::Plugins;
use crate::root::Root;

const STATE_DIR: &str = "LITEK8S_TEST_STATE_DIR";
const UID: &str = "00000000-0000-4000-8000-000000000000";
const KEY: KeyState = KeyState::Ready(Key([1; 32]));
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the calling test again in a new mount namespace, where `test` gets an empty state directory.
fn isolated(test: impl AsyncFnOnce(&Path)) {
    if let Some(state) = std::env::var_os(STATE_DIR).map(PathBuf::from) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { tokio::time::timeout(TIMEOUT, test(&state)).await }).unwrap();
        fs::write(state.join("passed"), "").unwrap();
        return;
    }
    let state = tempfile::tempdir().unwrap();
    let status = std::process::Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
        .env(STATE_DIR, state.path())
        .status()
        .unwrap();
    assert!(status.success() && state.path().join("passed").exists(), "see above; this test needs root");
}

/// An API server that has objects by path, and answers lists and watches of one name.
#[derive(Clone, Default)]
struct Server(watch::Sender<BTreeMap<String, Value>>);

impl Server {
    fn put(&self, resource: &str, name: &str, mut object: Value) {
        object["metadata"]["name"] = json!(name);
        object["metadata"]["resourceVersion"] = json!("1");
        self.0.send_modify(|all| drop(all.insert(format!("{resource}/{name}"), object)));
    }

    fn client(&self) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let (status, lines) = server.answer(request.uri());
            let frames = lines.map(|line| Ok::<_, Infallible>(Frame::data(Bytes::from(format!("{line}\n")))));
            std::future::ready(http::Response::builder().status(status).body(StreamBody::new(frames)))
        });
        Client::from_kube(kube::Client::new(service, "default"), "node-1")
    }

    fn answer(&self, uri: &http::Uri) -> (u16, stream::BoxStream<'static, Value>) {
        let once = |status, body| (status, stream::iter([body]).boxed());
        let path = uri.path().rsplit("/v1/").next().unwrap().trim_start_matches("namespaces/ns/");
        let query = uri.query().unwrap_or_default();
        let name = query.split('&').find_map(|pair| pair.strip_prefix("fieldSelector=metadata.name%3D"));
        let key = name.map_or(path.to_owned(), |name| format!("{path}/{name}"));
        let found = self.0.borrow().get(&key).cloned();
        if query.contains("watch=true") {
            let mut changes = self.0.subscribe();
            changes.mark_changed();
            let versions = stream::unfold(changes, move |mut changes| {
                let key = key.clone();
                async move {
                    changes.changed().await.ok()?;
                    let event = match changes.borrow().get(&key) {
                        Some(object) => json!({"type": "MODIFIED", "object": object}),
                        None => {
                            let metadata = json!({"name": key.rsplit('/').next(), "resourceVersion": "1"});
                            json!({"type": "DELETED", "object": {"metadata": metadata}})
                        }
                    };
                    Some((event, changes))
                }
            });
            return (200, versions.boxed());
        }
        match found {
            _ if query.contains("limit=") => {
                once(200, json!({"metadata": {"resourceVersion": "1"}, "items": Vec::from_iter(found)}))
            }
            Some(object) => once(200, object),
            None => {
                once(404, json!({"status": "Failure", "code": 404, "reason": "NotFound", "message": "none"}))
            }
        }
    }
}

/// A pod on a node.
struct Fixture {
    pod: Pod,
    dir: PathBuf,
    /// Its directory on the node's tmpfs.
    projected: PathBuf,
    volumes: PodVolumes,
}

impl Fixture {
    fn new(state: &Path, client: Client, pod: Pod) -> Self {
        Self::with_uid("uid-1", state, client, pod)
    }

    fn with_uid(uid: &str, state: &Path, client: Client, pod: Pod) -> Self {
        Self::with_key(watch::channel(KEY).1, uid, state, client, pod)
    }

    fn with_key(
        key: watch::Receiver<KeyState>,
        uid: &str,
        state: &Path,
        client: Client,
        mut pod: Pod,
    ) -> Self {
        let (dir, projected) = (state.join("pods").join(uid), state.join("projected").join(uid));
        let volumes = PodVolumes::new(client.clone(), Objects::new(client).with_key(key), dir.clone());
        pod.spec.get_or_insert_default().node_name = Some("node-1".to_owned());
        volumes.objects().set_pod(pod.clone().into(), false);
        Self { pod, dir, projected, volumes }
    }

    /// Ends the updates as the agent's exit does. After a drop, a write that has begun would go on.
    async fn stop(&self) {
        let projector = self.volumes.state().projector.take();
        if let Some(projector) = projector {
            projector.stop().await;
        }
        self.volumes.dir().run(|_| ()).await;
    }

    async fn setup(&self) -> Result<(), VolumeError> {
        self.volumes.setup(&self.pod, &context(), &BTreeMap::new()).await
    }

    async fn container(&self) -> ContainerSpec {
        let config = ImageConfig { cmd: vec!["sh".to_owned()], ..ImageConfig::default() };
        let (image, pod, context) = (Image::from_layers(config, Vec::new()), &self.pod, context());
        crate::config::container(
            pod,
            first(pod),
            &image,
            &context,
            &self.volumes,
            "c-0".into(),
            PathBuf::new(),
        )
        .await
        .unwrap()
    }

    /// Waits until a file of a projected volume has this content. [`TIMEOUT`] bounds the wait.
    async fn until(&self, file: &str, content: &str) {
        while fs::read_to_string(self.projected.join(file)).ok().as_deref() != Some(content) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// The file of the host that a container sees at `path`.
fn source(spec: &ContainerSpec, path: &str) -> PathBuf {
    spec.mounts.iter().find(|mount| mount.destination == path).unwrap().source.clone()
}

fn text(path: PathBuf) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn files_follow_their_sources_and_outlast_them() {
    isolated(async |state| {
        let labels = json!({"path": "app", "fieldRef": {"fieldPath": "metadata.labels['app']"}});
        let sources = json!([{"configMap": {"name": "settings"}}, {"downwardAPI": {"items": [labels]}}]);
        let mounts = json!([
            {"name": "config", "mountPath": "/config"},
            {"name": "config", "mountPath": "/fixed", "subPath": "a"},
            {"name": "scratch", "mountPath": "/config/inner"},
        ]);
        let pod = pod(json!({
            "volumes": [{"name": "config", "projected": {"sources": sources}}, {"name": "scratch", "emptyDir": {}}],
            "containers": [{"name": "c", "volumeMounts": mounts}],
        }));
        let server = Server::default();
        let mut node = Fixture::new(state, server.client(), pod);
        let mut recovered = node.volumes.recovered();
        let missing = r#"MountVolume.SetUp failed for volume "config" : configmap "settings" not found"#;
        assert_eq!(node.setup().await.unwrap_err().message, missing);

        server.put("configmaps", "settings", json!({"data": {"a": "1"}}));
        recovered.changed().await.unwrap();
        node.setup().await.unwrap();
        let spec = node.container().await;
        assert_eq!(text(source(&spec, "/config").join("a")), "1");
        assert!(source(&spec, "/config").join("inner").is_dir());

        server.put("configmaps", "settings", json!({"data": {"a": "2"}}));
        node.until("config/a", "2").await;
        node.pod.metadata.labels = Some([("app".to_owned(), "new".to_owned())].into());
        node.volumes.update(&node.pod, &context());
        node.until("config/app", "new").await;
        assert_eq!(text(source(&spec, "/fixed")), "1", "a subPath changes only with a restart");
        assert_eq!(text(source(&node.container().await, "/fixed")), "2");

        // The ConfigMap is deleted while the agent restarts.
        fs::write(source(&spec, "/config/inner").join("file"), [1; 1 << 16]).unwrap();
        let pod = node.pod.clone();
        node.stop().await;
        let node = Fixture::new(state, Server::default().client(), pod);
        node.setup().await.unwrap();
        assert_eq!(text(source(&spec, "/config").join("a")), "2");
        assert!(node.volumes.usage(&node.pod).await[0].bytes >= 1 << 16);

        node.volumes.teardown().await.unwrap();
        assert!(!node.dir.exists() && !node.projected.exists());
    });
}

fn pod_with_secret() -> Pod {
    pod(json!({
        "volumes": [{"name": "login", "secret": {"secretName": "login"}}],
        "containers": [{"name": "c", "volumeMounts": [{"name": "login", "mountPath": "/login"}]}],
    }))
}

/// Uses the Secret `login` as a volume and as variables, and a token. Its pull secret is `registry`.
fn pod_with_all_secrets(server: &Server, restart_policy: &str) -> Pod {
    server.put("secrets", "login", json!({"data": {"password": "aHVudGVyMg=="}}));
    server.put("secrets", "registry", json!({"data": {"password": "cHVsbGluZw=="}}));
    server.put("configmaps", "settings", json!({"data": {"a": "not-secret"}}));
    server.put("serviceaccounts/default", "token", json!({"status": {"token": "a-signed-token"}}));
    let sources = json!([{"secret": {"name": "login"}}, {"serviceAccountToken": {"path": "token"}}]);
    pod(json!({
        "restartPolicy": restart_policy,
        "volumes": [{"name": "login", "projected": {"sources": sources}}],
        "imagePullSecrets": [{"name": "registry"}],
        "containers": [{"name": "c", "volumeMounts": [{"name": "login", "mountPath": "/login"}],
            "envFrom": [{"secretRef": {"name": "login"}}, {"configMapRef": {"name": "settings"}}]}],
    }))
}

/// Which Secrets of that pod an agent finds that starts now: of the volume, the variables and the registry, and the token.
/// It fails if the disk has one of them in plain text.
async fn found(key: KeyState, uid: &str, state: &Path, pod: &Pod) -> [bool; 4] {
    let node = Fixture::with_key(watch::channel(key).1, uid, state, Client::new("node-1").0, pod.clone());
    let saved = json!(node.volumes.objects().saved().await);
    let secrets = [
        ("mounted", "aHVudGVyMg"),
        ("fetched", "aHVudGVyMg"),
        ("pullSecrets", "cHVsbGluZw"),
        ("tokens", "a-signed-token"),
    ];
    let file = text(node.dir.join("objects.json"));
    assert!(file.contains("not-secret") && secrets.iter().all(|(_, value)| !file.contains(value)), "{file}");
    secrets.map(|(field, value)| saved[field].to_string().contains(value))
}

fn reboot(state: &Path) {
    remove::tree(&state.join("projected"), Mounts::Unmount).unwrap();
}

const FOR_BOOT: [bool; 4] = [true, true, false, true];

#[test]
fn the_disk_has_only_the_secrets_for_a_boot_and_those_encrypted() {
    isolated(async |state| {
        let server = Server::default();
        for (uid, key, restart_policy, expected) in [
            ("uid-1", KEY, "Always", FOR_BOOT),
            ("uid-2", KEY, "Never", [false; 4]),
            ("uid-3", KeyState::Pending, "Always", [false; 4]),
            // It finds the file of the first.
            ("uid-1", KeyState::Off, "Always", [false; 4]),
        ] {
            let pod = pod_with_all_secrets(&server, restart_policy);
            let node = Fixture::with_key(watch::channel(key).1, uid, state, server.client(), pod.clone());
            node.setup().await.unwrap();
            assert_eq!(text(source(&node.container().await, "/login").join("password")), "hunter2");
            assert_eq!(node.volumes.pull_secrets(&node.pod).await.len(), 1);
            node.stop().await;
            assert_eq!(found(KeyState::Pending, uid, state, &pod).await, [true; 4], "{uid} without a boot");
            reboot(state);
            assert_eq!(found(KeyState::Unavailable, uid, state, &pod).await, [false; 4], "{uid}");
            assert_eq!(found(KEY, uid, state, &pod).await, expected, "{uid}");
        }
    });
}

#[test]
fn a_file_of_0_4_0_is_encrypted_and_follows_the_key() {
    isolated(async |state| {
        let server = Server::default();
        let pod = pod_with_all_secrets(&server, "Always");
        let node = Fixture::new(state, server.client(), pod.clone());
        node.setup().await.unwrap();
        node.container().await;
        node.stop().await;
        let mut plain = json!(node.volumes.objects().saved().await);
        plain.as_object_mut().unwrap().retain(|field, _| !["encrypted", "pullSecrets"].contains(&&**field));
        plain["version"] = json!(1);
        fs::write(node.dir.join("objects.json"), format!("{plain}\n{plain}")).unwrap();
        reboot(state);
        assert_eq!(found(KeyState::Pending, "uid-1", state, &pod).await, FOR_BOOT);

        let (keys, key) = watch::channel(KEY);
        let node = Fixture::with_key(key, "uid-1", state, server.client(), pod.clone());
        node.volumes.objects().sync().await.unwrap();
        let (rotated, before) = (KeyState::Ready(Key([2; 32])), text(node.dir.join("objects.json")));
        let rotation = async {
            keys.send_replace(rotated);
            while text(node.dir.join("objects.json")) == before {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            biased;
            never = node.volumes.objects().follow_key() => match never {},
            () = rotation => node.stop().await,
        }
        reboot(state);
        assert_eq!(found(KEY, "uid-1", state, &pod).await, [false; 4]);
        assert_eq!(found(rotated, "uid-1", state, &pod).await, FOR_BOOT);
    });
}

/// The mount points below `state`, each with the type of its file system.
fn mounts(state: &Path) -> Vec<String> {
    let table = text("/proc/self/mounts".into());
    let below = table.lines().filter_map(|line| line.split_once(state.to_str()?));
    below.map(|(_, rest)| rest.split(' ').take(2).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn all_pods_share_one_tmpfs_and_take_only_their_files_with_them() {
    isolated(async |state| {
        let server = Server::default();
        server.put("secrets", "login", json!({"data": {"password": "aHVudGVyMg=="}}));
        let uids = (0..8).map(|number| format!("{number}{}", &UID[1..]));
        let pods: Vec<_> =
            uids.map(|uid| Fixture::with_uid(&uid, state, server.client(), pod_with_secret())).collect();
        futures::future::try_join_all(pods.iter().map(Fixture::setup)).await.unwrap();
        assert_eq!(mounts(state), ["/projected tmpfs"]);
        assert_eq!(fs::metadata(state.join("projected")).unwrap().mode() & 0o777, 0o700);

        pods[0].volumes.teardown().await.unwrap();
        pods[1].stop().await;
        crate::checkpoint::remove_pod_files(&pods[1].dir).unwrap();
        assert!(!pods[0].projected.exists() && !pods[1].projected.exists());
        for pod in &pods[2..] {
            assert_eq!(source(&pod.container().await, "/login"), pod.projected.join("login"));
            assert_eq!(text(pod.projected.join("login/password")), "hunter2");
        }

        futures::future::join_all(pods.iter().map(Fixture::stop)).await;
        crate::cleanup(state).unwrap();
        assert!(mounts(state).is_empty() && fs::read_dir(state).unwrap().next().is_none());
    });
}

#[test]
fn a_pod_keeps_the_tmpfs_that_an_earlier_release_mounted_for_it() {
    isolated(async |state| {
        let server = Server::default();
        server.put("secrets", "login", json!({"data": {"password": "b2xk"}}));
        let mut node = Fixture::new(state, server.client(), pod_with_secret());
        node.projected = node.dir.join("projected");
        litek8s_volume::mount::tmpfs(&node.projected, Some(128 << 20), 0o700, None).unwrap();
        node.setup().await.unwrap();
        assert_eq!(source(&node.container().await, "/login"), node.projected.join("login"));
        server.put("secrets", "login", json!({"data": {"password": "bmV3"}}));
        node.until("login/password", "new").await;
        assert_eq!(mounts(state), ["/pods/uid-1/projected tmpfs"]);

        node.volumes.teardown().await.unwrap();
        assert!(mounts(state).is_empty() && !node.dir.exists());
    });
}

#[test]
fn after_a_reboot_a_pod_gets_all_it_had_without_the_api() {
    isolated(async |state| {
        let server = Server::default();
        let data = state.join("storage/pvc-1_ns_data");
        server.put("secrets", "login", json!({"data": {"password": "aHVudGVyMg=="}}));
        server.put("serviceaccounts/default", "token", json!({"status": {"token": "jwt"}}));
        let claim =
            json!({"metadata": {"uid": "1"}, "spec": {"volumeName": "pvc-1"}, "status": {"phase": "Bound"}});
        server.put("persistentvolumeclaims", "data", claim);
        let metadata =
            json!({"name": "pvc-1", "annotations": {litek8s_protocol::local_path::NODE: "node-1"}});
        let spec = json!({"claimRef": {"uid": "1"}, "local": {"path": data}});
        server.put("persistentvolumes", "pvc-1", json!({"metadata": metadata, "spec": spec}));
        let sources = json!([{"secret": {"name": "login"}}, {"serviceAccountToken": {"path": "token"}}]);
        let mounts = json!([{"name": "api", "mountPath": "/api"}, {"name": "data", "mountPath": "/db", "subPath": "db"}]);
        let pod = pod(json!({
            "securityContext": {"fsGroup": 2000},
            "volumes": [
                {"name": "api", "projected": {"sources": sources}},
                {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
            ],
            "containers": [{"name": "c", "volumeMounts": mounts, "envFrom": [{"secretRef": {"name": "login"}}]}],
        }));

        let node = Fixture::new(state, server.client(), pod.clone());
        node.setup().await.unwrap();
        let before = node.container().await;
        assert!(before.env.contains(&"password=hunter2".to_owned()));
        fs::write(source(&before, "/db").join("rows"), "precious").unwrap();
        assert_eq!(fs::metadata(data.join("db/rows")).unwrap().gid(), 2000);
        assert_eq!(fs::metadata(node.dir.join("objects.json")).unwrap().mode() & 0o777, 0o600);

        let projected = node.projected.clone();
        node.stop().await;
        remove::tree(&state.join("projected"), Mounts::Unmount).unwrap();
        let (unconnected, _driver) = Client::new("node-1");
        let node = Fixture::new(state, unconnected, pod);
        node.setup().await.unwrap();
        assert_eq!(node.container().await, before);
        assert_eq!(
            [text(projected.join("api/token")), text(projected.join("api/password"))],
            ["jwt", "hunter2"]
        );

        // Its directory is then found without a Pod, with the subPath still mounted.
        let orphan = Fixture::new(state, server.client(), Pod::default());
        node.stop().await;
        orphan.volumes.teardown().await.unwrap();
        assert!(!orphan.dir.exists());
        assert_eq!(text(data.join("db/rows")), "precious");
    });
}

#[test]
fn a_secret_that_could_not_be_saved_outlives_a_restart_and_is_saved_later() {
    isolated(async |state| {
        let server = Server::default();
        let put = |password| server.put("secrets", "login", json!({"data": {"password": password}}));
        let pod = pod(json!({
            "volumes": [{"name": "login", "secret": {"secretName": "login"}}],
            "containers": [{"name": "c", "volumeMounts": [{"name": "login", "mountPath": "/login"}]}],
        }));
        put("b2xk");
        let node = Fixture::new(state, server.client(), pod.clone());
        node.setup().await.unwrap();
        let (file, older) = (node.dir.join("objects.json"), state.join("older"));
        fs::rename(&file, &older).unwrap();
        // No file can replace a directory.
        fs::create_dir(&file).unwrap();
        put("bmV3");
        node.until("login/password", "new").await;
        fs::remove_dir(&file).unwrap();
        while !file.exists() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        node.stop().await;

        let (unconnected, _driver) = Client::new("node-1");
        for is_boot in [true, false] {
            if is_boot {
                reboot(state);
            } else {
                fs::rename(&older, &file).unwrap();
            }
            let node = Fixture::new(state, unconnected.clone(), pod.clone());
            node.setup().await.unwrap();
            assert_eq!(text(node.projected.join("login/password")), "new");
            node.stop().await;
        }
    });
}

#[test]
fn a_pod_does_not_run_without_the_runtime_it_asks_for() {
    isolated(async |state| {
        let server = Server::default();
        server.put("runtimeclasses", "gvisor", json!({"handler": "runsc"}));
        server.put("runtimeclasses", "plain", json!({"handler": "runc"}));
        let with = |class| Fixture::new(state, server.client(), pod(json!({"runtimeClassName": class})));
        let error = with("gvisor").setup().await.unwrap_err();
        assert!(error.reason == "FailedCreatePodSandBox" && error.message.contains("runsc"), "{error:?}");
        with("plain").setup().await.unwrap();
    });
}

/// Sets up a pod with an `emptyDir` under this root, and returns the volume's path there.
async fn scratch_in_root(state: &Path, root: &Path) -> PathBuf {
    let client = Server::default().client();
    let plugins = Plugins::open(&client, state, root).unwrap();
    let volumes = PodVolumes::on_node(
        client.clone(),
        Objects::new(client),
        state.join("pods").join(UID),
        Some(&plugins),
    );
    let pod = pod(json!({
        "volumes": [{"name": "scratch", "emptyDir": {}}],
        "containers": [{"name": "c", "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]}],
    }));
    volumes.setup(&pod, &context(), &BTreeMap::new()).await.unwrap();
    root.join(format!("pods/{UID}/volumes/kubernetes.io~empty-dir/scratch"))
}

#[test]
fn the_root_is_shared_can_be_changed_and_goes_with_the_cleanup() {
    isolated(async |state| {
        let (old, new) = (state.join("old"), state.join("new"));
        fs::write(scratch_in_root(state, &old).await.join("file"), "kept").unwrap();
        for _restart in 0..2 {
            assert_eq!(text(scratch_in_root(state, &new).await.join("file")), "kept");
            assert!(!old.exists() && mounts(state).len() == 2, "{:?}", mounts(state));
        }
        let table = text("/proc/self/mountinfo".into());
        assert!(table.lines().any(|line| line.contains("/new rw") && line.contains(" shared:")), "{table}");

        fs::create_dir(new.join("plugins/driver")).unwrap();
        drop(std::os::unix::net::UnixListener::bind(new.join("plugins/driver/csi.sock")).unwrap());
        crate::cleanup(state).unwrap();
        assert!(mounts(state).is_empty() && fs::read_dir(state).unwrap().next().is_none());
    });
}

#[test]
fn a_damaged_record_of_the_root_is_replaced_and_that_of_a_later_release_is_kept() {
    isolated(async |state| {
        let (root, file) = (state.join("root"), state.join("kubelet-root.json"));
        fs::write(scratch_in_root(state, &root).await.join("file"), "kept").unwrap();
        for damaged in ["", "\0\0\0\0", r#"{"version":1,"pa"#] {
            fs::write(&file, damaged).unwrap();
            assert_eq!(text(scratch_in_root(state, &root).await.join("file")), "kept");
            assert_eq!(Root::load(state).unwrap().unwrap().path, root);
        }
        let later = text(file.clone()).replace(r#""version":1"#, r#""version":2"#);
        fs::write(&file, &later).unwrap();
        assert!(Plugins::open(&Server::default().client(), state, &root).is_none());
        assert_eq!(text(file), later);
    });
}

#[test]
fn without_a_record_of_the_root_csi_volumes_keep_it_and_go_with_the_cleanup() {
    isolated(async |state| {
        let (old, file) = (state.join("old"), state.join("kubelet-root.json"));
        let target = old.join("pods/uid-1/volumes/kubernetes.io~csi/pvc-1/mount");
        let record = include_str!("../../../../compat/releases/csi-volume.json");
        for is_damaged in [true, false] {
            let lose_file = || if is_damaged { fs::write(&file, "") } else { fs::remove_file(&file) };
            fs::create_dir_all(state.join("csi")).unwrap();
            fs::write(state.join("csi/1.json"), record.replace(crate::root::DEFAULT, old.to_str().unwrap()))
                .unwrap();
            Root::open(state, &old).unwrap().save(state).unwrap();
            fs::create_dir_all(&target).unwrap();
            litek8s_volume::mount::tmpfs(&target, None, 0o700, None).unwrap();

            lose_file().unwrap();
            assert_eq!(Root::open(state, &state.join("new")).unwrap().path, old);
            crate::cleanup(state).unwrap();
            assert!(!target.exists() && !state.join("csi").exists());
        }
    });
}

#[test]
fn the_root_is_used_on_a_full_disk_and_recorded_when_there_is_room() {
    isolated(async |directory| {
        let (state, root) = (directory.join("state"), directory.join("root"));
        litek8s_volume::mount::tmpfs(&state, Some(64 << 10), 0o700, None).unwrap();
        fs::write(state.join("filler"), vec![1; 128 << 10]).unwrap_err();
        let plugins = Plugins::open(&Server::default().client(), &state, &root).unwrap();
        let devices = litek8s_plugins::devices::Manager::open(&state, "boot".to_owned());
        let mut running = Box::pin(plugins.run(&state, &devices, Vec::new));
        assert!(futures::poll!(&mut running).is_pending() && Root::load(&state).unwrap().is_none());

        fs::remove_file(state.join("filler")).unwrap();
        for _ in 0..600 {
            if Root::load(&state).unwrap().is_none() {
                tokio::time::timeout(Duration::from_millis(100), &mut running).await.unwrap_err();
            }
        }
        assert_eq!(Root::load(&state).unwrap().as_ref(), Some(&plugins.root));
    });
}

#[test]
fn the_files_of_another_kubelet_and_of_the_user_stay() {
    isolated(async |state| {
        let root = state.join("root");
        let theirs =
            [UID, "uid-2"].map(|uid| root.join(format!("pods/{uid}/volumes/kubernetes.io~empty-dir/theirs")));
        fs::create_dir_all(&theirs[0]).unwrap();
        litek8s_volume::mount::tmpfs(&theirs[1], None, 0o700, None).unwrap();
        theirs.iter().for_each(|volume| fs::write(volume.join("file"), "theirs").unwrap());
        let ours = scratch_in_root(state, &root).await;
        fs::create_dir(state.join("pods/manifests")).unwrap();
        crate::cleanup(state).unwrap();
        assert!(!ours.exists() && state.join("pods/manifests").exists());
        assert_eq!(theirs.map(|volume| text(volume.join("file"))), ["theirs", "theirs"]);
    });
}

#[test]
fn work_that_a_teardown_has_overtaken_removes_its_mount() {
    isolated(async |state| {
        let node = Fixture::new(state, Server::default().client(), Pod::default());
        let (answer, answered) = std::sync::mpsc::channel();
        let source = state.to_owned();
        let hung = node.volumes.dir().access(move |layout| {
            answered.recv_timeout(TIMEOUT).unwrap();
            litek8s_volume::sub_path::bind(&source, "data", &layout.sub_path("c", 0).unwrap()).unwrap();
        });
        tokio::join!(hung, async {
            node.volumes.teardown().await.unwrap();
            answer.send(()).unwrap();
        });
        assert!(mounts(state).is_empty() && !node.dir.exists() && state.join("data").exists());
    });
}

#[test]
fn a_teardown_that_hangs_fails_and_can_be_repeated() {
    isolated(async |state| {
        let node = Fixture::new(state, Server::default().client(), Pod::default());
        litek8s_volume::mount::tmpfs(&node.dir.join("volumes/v"), None, 0o700, None).unwrap();
        let (answer, answered) = std::sync::mpsc::channel();
        tokio::join!(node.volumes.dir().run(move |_| answered.recv_timeout(TIMEOUT).unwrap()), async {
            let error = node.volumes.teardown().await.unwrap_err();
            assert!(error.message.contains("does not answer"), "{error}");
            answer.send(()).unwrap();
        });
        node.volumes.teardown().await.unwrap();
        assert!(mounts(state).is_empty() && !node.dir.exists());
    });
}
