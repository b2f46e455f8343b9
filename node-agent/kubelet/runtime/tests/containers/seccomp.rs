//! The default seccomp profile, as a program of today's C library meets it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use litek8s_runtime::{ContainerSpec, Mount, Seccomp};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketType, socket};

use crate::node::{Node, pod};

/// The argument with which the test program runs [`calls`] in a container.
pub(crate) const CALLS: &str = "--calls";

pub(crate) fn calls() -> ExitCode {
    std::thread::spawn(|| println!("thread")).join().unwrap();
    for family in [2, 38, 39, 40, 44] {
        // The kernel opens nothing of this type. Any other answer than its EINVAL is the filter's.
        if socket(AddressFamily::from_raw(family), SocketType::from_raw(0xff), None).unwrap_err()
            != Errno::INVAL
        {
            println!("no family {family}");
        }
    }
    ExitCode::SUCCESS
}

pub(crate) async fn threads_start_and_some_sockets_are_refused(node: Node) {
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    let libraries = ["/usr", "/lib", "/lib64"].into_iter().filter(|path| Path::new(path).exists());
    let mounts = libraries
        .map(|path| (PathBuf::from(path), path))
        .chain([(std::env::current_exe().unwrap(), "/test")]);
    let mounts = mounts.map(|(source, path)| Mount {
        source,
        destination: path.to_owned(),
        read_only: true,
        ..Mount::default()
    });
    let spec = ContainerSpec {
        mounts: mounts.collect(),
        seccomp: Seccomp::RuntimeDefault,
        ..node.shell("calls", &format!("/test {CALLS}"))
    };
    assert_eq!(node.output(&sandbox, spec).await, "thread\nno family 38\nno family 40\n");
    sandbox.destroy().await.unwrap();
}

pub(crate) async fn the_profile_for_old_runtimes_does_the_same(node: Node) {
    threads_start_and_some_sockets_are_refused(node.with_old_crun()).await;
}
