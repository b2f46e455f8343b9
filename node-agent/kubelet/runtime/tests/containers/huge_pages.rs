//! Huge pages. Their pool is the machine's, so this runs only in the virtual one.

use std::fs;

use litek8s_runtime::{ContainerConfig, Mount, SandboxConfig};

use crate::node::{Node, pod};

const PAGE: u64 = 2 << 20;
const POOL: &str = "/sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages";

pub(crate) async fn a_container_and_its_pod_get_no_more_than_their_limits(node: Node) {
    assert!(std::env::var_os("LITEK8S_IN_VM").is_some(), "this test changes the machine: use scripts/vm.sh");
    fs::write(POOL, "6").unwrap();
    let volume = node.dir.join("huge");
    litek8s_volume::mount::hugetlbfs(&volume, PAGE, None, 0o777, None).unwrap();
    let mut config = SandboxConfig::from(pod("a"));
    config.huge_pages = [(PAGE, 3 * PAGE)].into();
    let sandbox = node.open().await.start_sandbox(config).await.unwrap();
    for (id, limit, pages) in [("none", 0, "0\n"), ("own-limit", 2, "2\n"), ("pods-limit", 2, "1\n")] {
        let script = format!(
            "for n in 1 2 3; do busybox fallocate -l {PAGE} /huge/{id}$n 2>/dev/null && echo; done | wc -l"
        );
        let mut container = ContainerConfig::from(node.shell(id, &script));
        container.spec.mounts =
            vec![Mount { source: volume.clone(), destination: "/huge".to_owned(), ..Mount::default() }];
        container.huge_pages = [(PAGE, limit * PAGE)].into();
        assert_eq!(node.output(&sandbox, container).await, pages, "{id}");
    }
    sandbox.destroy().await.unwrap();
    fs::write(POOL, "0").unwrap();
}
