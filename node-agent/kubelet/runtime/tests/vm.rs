//! The tests that depend on the kernel, for the virtual machine, which has AppArmor and version 2 of cgroups.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(dead_code, reason = "the modules are shared with more tests")]

#[path = "containers/apparmor.rs"]
mod apparmor;
#[path = "containers/fence.rs"]
mod fence;
#[path = "containers/freeze.rs"]
mod freeze;
#[path = "containers/harness.rs"]
mod harness;
#[path = "containers/huge_pages.rs"]
mod huge_pages;
#[path = "containers/limits.rs"]
mod limits;
#[path = "containers/node.rs"]
mod node;

use std::process::ExitCode;

fn main() -> ExitCode {
    harness::main(&[
        harness::on_both!(limits::limits_hold_and_change_in_place),
        harness::on_crun!(huge_pages::a_container_and_its_pod_get_no_more_than_their_limits),
        harness::on_both!(apparmor::containers_have_the_default_profile_or_their_own),
        harness::on_crun!(freeze::a_pod_stands_still_until_it_is_thawed_or_killed),
        harness::on_crun!(fence::a_pod_ends_with_its_lease_or_with_either_of_its_enforcers),
    ])
}
