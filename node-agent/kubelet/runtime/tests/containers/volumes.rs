//! An image's `VOLUME`, and mounts behind its links.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, chown, symlink};

use litek8s_runtime::{ContainerConfig, ContainerSpec, Mount};

use crate::node::{Node, pod, words};

pub(crate) async fn a_volume_of_the_image_is_a_writable_copy_that_hides_no_mount(node: Node) {
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    let [image, claim] = ["image", "claim"].map(|name| node.dir.join(name));
    [image.join("state"), claim.join("data")].iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
    let seed = image.join("state/seed");
    fs::write(&seed, "seed\n").unwrap();
    chown(&seed, Some(7), Some(8)).unwrap();
    fs::set_permissions(&seed, Permissions::from_mode(0o4750)).unwrap();
    fs::hard_link(&seed, image.join("state/twin")).unwrap();
    symlink(&claim, image.join("outside")).unwrap();
    symlink("db", image.join("alias")).unwrap();
    symlink(OsStr::from_bytes(b"/\xff"), image.join("bytes")).unwrap();

    let script = "set -e; stat -c '%u:%g %a %h' /state/seed; cat /state/twin; ls /outside/; \
                  echo x >/state/seed; touch /absent/x /outside/x /db/data/row; \
                  grep -c ' overlay ' /proc/mounts; touch /x 2>&1 | grep -c Read-only";
    for id in ["first", "restarted"] {
        let mounts = vec![Mount { source: claim.clone(), destination: "/db".to_owned(), ..Mount::default() }];
        let mut container =
            ContainerConfig::from(ContainerSpec { mounts, read_only_root: true, ..node.shell(id, script) });
        container.anonymous_volumes =
            words(&["/state/", "absent", "/outside", "/db/data", "/alias/data", "/", "/proc"]);
        assert_eq!(node.output(&sandbox, container).await, "7:8 4750 2\nseed\n1\n1\n");
    }
    let mut container = ContainerConfig::from(node.shell("refused", "true"));
    container.anonymous_volumes = words(&["/bytes"]);
    let error = sandbox.start_container(container).await.unwrap_err().to_string();
    assert!(error.contains("not UTF-8"), "{error}");
    sandbox.destroy().await.unwrap();
    assert!(claim.join("data/row").exists() && !claim.join("x").exists());
    assert_eq!(node.remains(), [""; 0]);
}

pub(crate) async fn a_mount_point_may_lie_behind_a_dangling_link(node: Node) {
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    let [image, source] = ["image", "source"].map(|name| node.dir.join(name));
    [&image.join("var"), &source].iter().for_each(|dir| fs::create_dir(dir).unwrap());
    fs::write(source.join("file"), "x\n").unwrap();
    for (link, target) in [("var/run", "/run"), ("var/dir", "../srv/dir"), ("var/file", "/opt/file")] {
        symlink(target, image.join(link)).unwrap();
    }
    let mounts =
        [(source.clone(), "/var/run/secrets"), (source.join("file"), "/var/file"), (source, "/var/dir")].map(
            |(source, destination)| Mount { source, destination: destination.to_owned(), ..Mount::default() },
        );
    let spec = node.shell("c", "cat /var/run/secrets/file /var/dir/file /var/file");
    assert_eq!(node.output(&sandbox, ContainerSpec { mounts: mounts.into(), ..spec }).await, "x\nx\nx\n");
}
