//! Real containers on crun and on runc. Needs root, both runtimes and a static busybox.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod confinement;
mod devices;
mod failures;
mod fence;
mod freeze;
mod harness;
mod limits;
mod node;
mod running;
mod seccomp;
mod streams;
mod user_namespaces;
mod volumes;

use std::process::ExitCode;

fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some(seccomp::CALLS) {
        return seccomp::calls();
    }
    harness::main(&[
        harness::on_both!(running::a_container_runs_and_leaves_nothing),
        harness::on_both!(running::a_running_pod_has_no_mount_on_the_host),
        harness::on_both!(running::a_start_that_fails_says_why_and_leaves_nothing),
        harness::on_both!(running::a_shared_pid_namespace_has_a_harmless_first_process),
        harness::on_both!(confinement::a_container_has_the_rights_it_was_given),
        harness::on_both!(confinement::mounts_propagate_as_asked),
        harness::on_crun!(confinement::submounts_are_read_only_on_old_runtimes_too),
        harness::on_crun!(confinement::a_later_sysctl_changes_only_the_pods_network),
        harness::on_both!(seccomp::threads_start_and_some_sockets_are_refused),
        harness::on_crun!(seccomp::the_profile_for_old_runtimes_does_the_same),
        harness::on_both!(volumes::a_volume_of_the_image_is_a_writable_copy_that_hides_no_mount),
        harness::on_both!(volumes::a_mount_point_may_lie_behind_a_dangling_link),
        harness::on_both!(devices::a_container_opens_only_the_devices_it_was_given),
        harness::on_both!(devices::a_storage_driver_sees_new_devices_and_leaves_no_mount_of_its_own),
        harness::on_both!(user_namespaces::files_keep_their_owners_and_root_is_not_the_hosts),
        harness::on_both!(user_namespaces::the_pods_namespaces_belong_to_its_root),
        harness::on_crun!(user_namespaces::a_range_is_one_pods_also_after_a_restart),
        harness::on_crun!(user_namespaces::what_cannot_work_is_refused_by_name),
        harness::on_both!(limits::limits_hold_and_change_in_place),
        harness::on_both!(limits::a_fork_bomb_harms_no_other_pod),
        harness::on_both!(streams::exec_has_streams_a_terminal_and_an_exit_code),
        harness::on_both!(streams::attach_and_connect_reach_the_main_process),
        harness::on_crun!(streams::a_flood_is_followed_across_rotations_and_bounded),
        harness::on_crun!(streams::a_full_disk_blocks_no_container),
        harness::on_both!(streams::commands_run_on_a_full_disk),
        harness::on_crun!(failures::containers_outlive_the_agent_and_its_upgrade),
        harness::on_crun!(failures::a_dead_supervisor_takes_only_its_pod),
        harness::on_crun!(failures::the_id_of_a_dead_supervisor_leads_to_no_other_network),
        harness::on_crun!(failures::a_silent_supervisor_keeps_no_pod_from_being_adopted),
        harness::on_crun!(failures::sandboxes_of_another_boot_are_cleared_away),
        harness::on_crun!(failures::a_stopped_service_gives_containers_their_grace_period),
        harness::on_crun!(failures::the_self_test_passes_over_a_broken_runtime),
        harness::on_both!(freeze::a_pod_stands_still_until_it_is_thawed_or_killed),
        harness::on_crun!(freeze::no_failure_leaves_a_pod_frozen),
        harness::on_crun!(fence::a_pod_ends_with_its_lease_or_with_either_of_its_enforcers),
        harness::on_crun!(fence::a_lease_passes_to_the_next_agent_and_can_be_removed),
        harness::on_crun!(fence::the_watchdog_gets_no_keep_alive_while_an_expired_pod_may_write),
    ])
}
