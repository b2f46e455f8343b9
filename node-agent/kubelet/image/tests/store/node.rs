//! A store on a file system of its own, in namespaces that end with the test's thread.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use litek8s_image::{
    Credential, Image, ImportOptions, Imported, Limits, PullError, RegistryOptions, Store, StoreError,
};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};

use crate::archives::{Parts, Tar, plain};

/// For what must happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Node {
    pub(crate) store: Store,
    pub(crate) options: RegistryOptions,
    dir: tempfile::TempDir,
}

impl Node {
    pub(crate) fn new() -> Self {
        Self::with("size=256m", Limits::default())
    }

    /// With options for its tmpfs.
    pub(crate) fn with(disk: &str, limits: Limits) -> Self {
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET).expect("these tests need root");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        run("ip", &["link", "set", "lo", "up"]);
        // What an image holds must not depend on it.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
        let dir = tempfile::tempdir().unwrap();
        mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some(disk)).unwrap();
        let file = dir.path().join("registries.yaml");
        fs::write(&file, "").unwrap();
        let options = RegistryOptions {
            file: Some(file),
            default_endpoint: false,
            stall_timeout: 2 * TIMEOUT,
            retry_delay: Duration::from_millis(1),
            ..RegistryOptions::default()
        };
        Self { store: Store::open(&dir.path().join("images"), limits).unwrap(), options, dir }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn import(&self, archive: &[u8]) -> Result<Vec<Imported>, StoreError> {
        self.store.import(memory_file(archive), &ImportOptions::default(), &mut |_| {})
    }

    /// Imports an image of these layers.
    pub(crate) fn unpack(&self, layers: impl IntoIterator<Item = Tar>) -> Result<Image, StoreError> {
        self.import(&Parts::new(layers, plain).oci_archive("test:1"))?;
        Ok(self.get("test:1").unwrap())
    }

    pub(crate) fn get(&self, name: &str) -> Option<Image> {
        self.store.get(&name.parse().unwrap())
    }

    pub(crate) fn configure(&self, registries: &str) {
        fs::write(self.path("registries.yaml"), registries).unwrap();
    }

    /// Makes these the mirrors of every registry.
    pub(crate) fn use_mirrors(&self, urls: &[&str]) {
        self.configure(&format!("mirrors: {{'*': {{endpoint: {urls:?}}}}}"));
    }

    pub(crate) async fn pull(&self, name: &str) -> Result<Image, PullError> {
        self.pull_as(name, &[]).await
    }

    pub(crate) async fn pull_as(&self, name: &str, credentials: &[Credential]) -> Result<Image, PullError> {
        let reference = name.parse().unwrap();
        let pull = self.store.pull(&reference, credentials, &self.options, &|_| {});
        tokio::time::timeout(TIMEOUT, pull).await.expect("the pull ends")
    }

    /// Mounts an image as a container's root, and returns where.
    pub(crate) fn mount(&self, image: &Image) -> PathBuf {
        let [root, upper, work] = ["root", "upper", "work"].map(|name| self.path(name));
        [&root, &upper, &work].iter().for_each(|dir| fs::create_dir(dir).unwrap());
        let lower: Vec<_> = image.layers.iter().rev().map(|layer| layer.to_str().unwrap()).collect();
        let options =
            format!("lowerdir={},upperdir={},workdir={}", lower.join(":"), upper.display(), work.display());
        mount(Some("overlay"), &root, Some("overlay"), MsFlags::empty(), Some(options.as_str())).unwrap();
        root
    }

    /// How many names, records, layers and temporary folders the store has.
    pub(crate) fn counts(&self) -> [usize; 4] {
        ["names", "records", "layers", "tmp"]
            .map(|dir| self.store.dir().join(dir).read_dir().unwrap().count())
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        let fs = rustix::fs::statvfs(self.dir.path()).unwrap();
        (fs.f_blocks - fs.f_bfree) * fs.f_frsize
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        umount2(self.dir.path(), MntFlags::MNT_DETACH).unwrap();
    }
}

pub(crate) fn run(program: &str, arguments: &[&str]) {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap());
    let output = Command::new(program).args(arguments).env("PATH", path).output().expect(program);
    assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}

pub(crate) fn memory_file(content: &[u8]) -> File {
    let mut file = File::from(rustix::fs::memfd_create("archive", rustix::fs::MemfdFlags::CLOEXEC).unwrap());
    file.write_all(content).unwrap();
    file.rewind().unwrap();
    file
}

/// The file that [`Parts::holding`] gave an image.
pub(crate) fn content(image: &Image) -> Vec<u8> {
    image.read_file("/content").unwrap().unwrap()
}

pub(crate) fn credential(host: &str, password: &str, uid: &str) -> Vec<Credential> {
    let json = serde_json::json!({"auths": {host: {"username": "user", "password": password}}}).to_string();
    Credential::parse_docker_config(json.as_bytes(), &format!("Secret {uid}"), Some(uid)).unwrap()
}

pub(crate) async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.expect(what);
}

/// Everything at and below `path`, except what is in `skipped`. Any change to an inode changes its ctime.
pub(crate) fn snapshot(path: &Path, skipped: &Path) -> BTreeMap<PathBuf, String> {
    let it = path.symlink_metadata().unwrap();
    let file = if it.is_file() { fs::read(path).unwrap() } else { Vec::new() };
    let state =
        format!("{:?}", (it.mode(), it.uid(), it.nlink(), it.mtime(), it.ctime(), it.ctime_nsec(), file));
    let mut all = BTreeMap::from([(path.to_owned(), state)]);
    if it.is_dir() && path != skipped {
        path.read_dir().unwrap().for_each(|entry| all.extend(snapshot(&entry.unwrap().path(), skipped)));
    }
    all
}
