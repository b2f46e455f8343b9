//! AppArmor profiles. They belong to the whole machine, so this runs only in the virtual one.

use std::fs;
use std::process::Command;

use litek8s_runtime::{AppArmor, ContainerConfig};
use rustix::mount::MountFlags;

use crate::node::{Node, exec, pod, words};

const SCRIPT: &str = "cat /proc/self/attr/current; exec 2>/dev/null; mkdir /m; mount -t tmpfs tmpfs /m && echo mount; \
                      touch /x && echo write; sleep 600 & kill $! && echo signal; true";

pub(crate) async fn containers_have_the_default_profile_or_their_own(node: Node) {
    assert!(std::env::var_os("LITEK8S_IN_VM").is_some(), "run this with scripts/vm.sh");
    rustix::mount::mount("securityfs", "/sys/kernel/security", "securityfs", MountFlags::empty(), None)
        .unwrap();
    let file = node.dir.join("profile");
    fs::write(&file, "profile own flags=(attach_disconnected) {\n file,\n signal,\n deny /x w,\n}\n")
        .unwrap();
    assert!(
        Command::new("apparmor_parser")
            .args(["--replace", "--skip-cache"])
            .arg(file)
            .status()
            .unwrap()
            .success()
    );

    let runtime = node.open().await;
    let sandbox = runtime.create_sandbox(pod("a")).await.unwrap();
    let container = |id: &str, script: &str, apparmor| {
        let mut container = ContainerConfig::from(node.shell(id, script));
        container.spec.capabilities.add = words(&["SYS_ADMIN"]);
        container.spec.no_new_privileges = true;
        container.apparmor = apparmor;
        container
    };
    sandbox.start_container(container("default", "sleep 600", AppArmor::IfAvailable)).await.unwrap();
    assert_eq!(exec(&sandbox, "default", SCRIPT).await, "litek8s-default (enforce)\nwrite\nsignal\n");
    let own = container("own", SCRIPT, AppArmor::Localhost("own".to_owned()));
    assert_eq!(node.output(&sandbox, own).await, "own (enforce)\nsignal\n");
    let unconfined = container("unconfined", SCRIPT, AppArmor::Unconfined);
    assert_eq!(node.output(&sandbox, unconfined).await, "unconfined\nmount\nwrite\nsignal\n");
    let absent = container("absent", SCRIPT, AppArmor::Localhost("absent".to_owned()));
    assert!(sandbox.start_container(absent).await.unwrap_err().to_string().contains("is not loaded"));

    sandbox.remove_container(&"default".into()).await.unwrap();
    sandbox.destroy().await.unwrap();
    drop((sandbox, runtime));
    litek8s_runtime::cleanup(&node.config.state_dir).unwrap();
    assert_eq!(fs::read_to_string("/sys/kernel/security/apparmor/profiles").unwrap(), "own (enforce)\n");
}
