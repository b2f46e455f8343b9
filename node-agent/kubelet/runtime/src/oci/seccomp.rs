//! The `RuntimeDefault` seccomp profile: the system calls of ordinary programs, and those that a container's capabilities
//! are for. Keyrings, io_uring, userfaultfd, kexec and swap are always refused. The OCI runtime compiles it, and ignores
//! names that the architecture lacks.
//!
//! As under containerd 2, 32-bit x86 programs can still reach the refused address families through `socketcall`. Before
//! crun 1.0 and runc 1.1, an unknown call other than `clone3` can fail with `EPERM` instead of `ENOSYS`.

use serde_json::{Value, json};

use super::features::Features;

/// Allowed for all, by subject.
const ORDINARY: [&str; 9] = [
    // Paths and metadata.
    "access faccessat faccessat2 chdir fchdir getcwd chmod fchmod fchmodat fchmodat2 chown chown32 fchown fchown32 \
     fchownat lchown lchown32 link linkat symlink symlinkat unlink unlinkat readlink readlinkat rename renameat renameat2 \
     mkdir mkdirat rmdir mknod mknodat stat stat64 lstat lstat64 fstat fstat64 fstatat64 newfstatat statx statfs statfs64 \
     fstatfs fstatfs64 statmount listmount getdents getdents64 umask utime utimes utimensat utimensat_time64 futimesat \
     name_to_handle_at getxattr lgetxattr fgetxattr getxattrat setxattr lsetxattr fsetxattr setxattrat listxattr \
     llistxattr flistxattr listxattrat removexattr lremovexattr fremovexattr removexattrat",
    // Descriptors and their data.
    "open openat openat2 creat close close_range dup dup2 dup3 fcntl fcntl64 flock ioctl lseek _llseek read readv pread64 \
     preadv preadv2 write writev pwrite64 pwritev pwritev2 pipe pipe2 splice tee vmsplice sendfile sendfile64 \
     copy_file_range truncate truncate64 ftruncate ftruncate64 fallocate fadvise64 fadvise64_64 readahead cachestat sync \
     syncfs fsync fdatasync sync_file_range sync_file_range2 io_setup io_destroy io_submit io_cancel io_getevents \
     io_pgetevents io_pgetevents_time64",
    // Waiting for events.
    "select _newselect pselect6 pselect6_time64 poll ppoll ppoll_time64 epoll_create epoll_create1 epoll_ctl epoll_wait \
     epoll_pwait epoll_pwait2 eventfd eventfd2 inotify_init inotify_init1 inotify_add_watch inotify_rm_watch \
     fanotify_mark futex futex_time64 futex_wait futex_waitv futex_wake futex_requeue get_robust_list set_robust_list",
    // Memory.
    "brk mmap mmap2 munmap mremap mprotect mseal msync madvise mincore mlock mlock2 mlockall munlock munlockall \
     remap_file_pages memfd_create memfd_secret membarrier map_shadow_stack pkey_alloc pkey_free pkey_mprotect",
    // Processes and their scheduling.
    "fork vfork execve execveat exit exit_group wait4 waitid waitpid getpid getppid gettid getpgid getpgrp setpgid getsid \
     setsid pidfd_open process_mrelease process_vm_readv process_vm_writev ptrace prctl arch_prctl set_tid_address \
     get_thread_area set_thread_area modify_ldt rseq restart_syscall getrlimit ugetrlimit setrlimit prlimit64 getrusage \
     times getpriority setpriority ioprio_get ioprio_set getcpu sched_yield sched_getaffinity sched_setaffinity \
     sched_getattr sched_setattr sched_getparam sched_setparam sched_getscheduler sched_setscheduler \
     sched_get_priority_max sched_get_priority_min sched_rr_get_interval sched_rr_get_interval_time64 uname sysinfo \
     getrandom uretprobe riscv_flush_icache riscv_hwprobe arm_fadvise64_64 arm_sync_file_range breakpoint cacheflush set_tls",
    // Identity, and giving up rights.
    "getuid getuid32 geteuid geteuid32 getresuid getresuid32 getgid getgid32 getegid getegid32 getresgid getresgid32 \
     getgroups getgroups32 setuid setuid32 setreuid setreuid32 setresuid setresuid32 setfsuid setfsuid32 setgid setgid32 \
     setregid setregid32 setresgid setresgid32 setfsgid setfsgid32 setgroups setgroups32 capget capset seccomp \
     landlock_create_ruleset landlock_add_rule landlock_restrict_self lsm_get_self_attr lsm_set_self_attr lsm_list_modules",
    // Signals.
    "kill tkill tgkill pidfd_send_signal pause alarm signal sigaction sigaltstack sigprocmask sigreturn signalfd signalfd4 \
     rt_sigaction rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_tgsigqueueinfo rt_sigreturn rt_sigsuspend \
     rt_sigtimedwait rt_sigtimedwait_time64",
    // Time. Adjusting it needs CAP_SYS_TIME in the kernel.
    "time gettimeofday clock_gettime clock_gettime64 clock_getres clock_getres_time64 clock_nanosleep \
     clock_nanosleep_time64 nanosleep adjtimex clock_adjtime clock_adjtime64 getitimer setitimer timer_create timer_delete \
     timer_getoverrun timer_gettime timer_gettime64 timer_settime timer_settime64 timerfd_create timerfd_gettime \
     timerfd_gettime64 timerfd_settime timerfd_settime64",
    // Sockets and other communication.
    "socketcall socketpair bind listen accept accept4 connect shutdown getsockname getpeername getsockopt setsockopt send \
     sendto sendmsg sendmmsg recv recvfrom recvmsg recvmmsg recvmmsg_time64 ipc msgget msgctl msgsnd msgrcv semget semctl \
     semop semtimedop semtimedop_time64 shmget shmctl shmat shmdt mq_open mq_unlink mq_notify mq_getsetattr mq_timedsend \
     mq_timedsend_time64 mq_timedreceive mq_timedreceive_time64",
];

/// Allowed with one of these capabilities, and otherwise `EPERM`.
const PRIVILEGED: [(&[&str], &str); 15] = [
    (
        &["SYS_ADMIN"],
        "mount umount umount2 fsopen fsconfig fsmount fspick move_mount open_tree mount_setattr setns unshare sethostname \
         setdomainname quotactl quotactl_fd fanotify_init",
    ),
    (&["SYS_ADMIN", "BPF"], "bpf"),
    (&["SYS_ADMIN", "PERFMON"], "perf_event_open"),
    (&["SYS_ADMIN", "SYSLOG"], "syslog"),
    (&["DAC_READ_SEARCH"], "open_by_handle_at"),
    (&["SYS_BOOT"], "reboot"),
    (&["SYS_CHROOT"], "chroot"),
    (&["SYS_MODULE"], "init_module finit_module delete_module"),
    (&["SYS_NICE"], "get_mempolicy set_mempolicy set_mempolicy_home_node mbind"),
    (&["SYS_PACCT"], "acct"),
    (&["SYS_PTRACE"], "kcmp pidfd_getfd process_madvise"),
    (&["SYS_RAWIO"], "iopl ioperm"),
    (&["SYS_TIME"], "settimeofday stime clock_settime clock_settime64"),
    (&["SYS_TTY_CONFIG"], "vhangup"),
    (
        &[],
        "add_key keyctl request_key io_uring_setup io_uring_enter io_uring_register userfaultfd kexec_load \
         kexec_file_load swapon swapoff pivot_root migrate_pages move_pages",
    ),
];

/// The flags of `clone` that make namespaces.
const NEW_NAMESPACES: u64 = 0x7e02_0000;
/// The arguments of `personality` that are allowed: Linux, 32 bits, version 2.6, both, and the query.
const PERSONALITIES: [u64; 5] = [0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// The address families above `AF_ALG`, which opens the kernel's ciphers, but for `AF_VSOCK`, which leads to the
/// hypervisor. A range without an end would let both pass: a filter compares 64 bits, and the kernel takes the lower 32.
const LATER_FAMILIES: [u64; 6] = [39, 41, 42, 43, 44, 45];

/// The profile for a container with these capabilities.
pub(super) fn default_profile(capabilities: &[&str], features: Features) -> Value {
    let mut allowed: Vec<&str> = ORDINARY.iter().flat_map(|names| names.split(' ')).collect();
    let mut refused = Vec::new();
    for (any_of, names) in PRIVILEGED {
        let granted = any_of.iter().any(|capability| capabilities.contains(capability));
        if granted { &mut allowed } else { &mut refused }.extend(names.split(' '));
    }
    let allow_if = |name: &str, condition: Value| json!({"names": [name], "action": "SCMP_ACT_ALLOW", "args": [condition]});
    let equals = |value: u64| json!({"index": 0, "op": "SCMP_CMP_EQ", "value": value});
    let masked = |mask: u64, value: u64| json!({"index": 0, "op": "SCMP_CMP_MASKED_EQ", "value": mask, "valueTwo": value});
    let mut rules = vec![allow_if("socket", json!({"index": 0, "op": "SCMP_CMP_LT", "value": libc::AF_ALG}))];
    rules.extend(LATER_FAMILIES.map(|family| allow_if("socket", equals(family))));
    rules.extend(PERSONALITIES.map(|value| allow_if("personality", equals(value))));
    let refuse = |names: &[&str], errno: i32, conditions: &[Value]| json!({"names": names, "action": "SCMP_ACT_ERRNO", "errnoRet": errno, "args": conditions});
    if capabilities.contains(&"SYS_ADMIN") {
        allowed.extend(["clone", "clone3"]);
    } else {
        rules.push(allow_if("clone", masked(NEW_NAMESPACES, 0)));
        let flags = (0..u64::BITS).map(|bit| 1_u64 << bit).filter(|flag| flag & NEW_NAMESPACES != 0);
        rules.extend(flags.map(|flag| refuse(&["clone"], libc::EPERM, &[masked(flag, flag)])));
        // A filter cannot read the flags of clone3. On ENOSYS the C library falls back to clone.
        rules.push(refuse(&["clone3"], libc::ENOSYS, &[]));
    }
    rules.push(json!({"names": allowed, "action": "SCMP_ACT_ALLOW"}));
    rules.push(refuse(&refused, libc::EPERM, &[]));
    // A call that is newer than this list looks like one that the kernel lacks, for which programs have a fallback.
    let default_errno = if features.default_errno { libc::ENOSYS } else { libc::EPERM };
    // libseccomp refuses a rule that repeats the default.
    rules.retain(|rule| rule["errnoRet"] != default_errno);
    let architectures: &[&str] = match std::env::consts::ARCH {
        "x86_64" => &["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"],
        "aarch64" => &["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"],
        _ => &[],
    };
    json!({"defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": default_errno, "architectures": architectures, "syscalls": rules})
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_call_is_named_twice() {
        let lists = ORDINARY.into_iter().chain(PRIVILEGED.map(|(_, names)| names));
        let mut seen = BTreeSet::new();
        for name in lists.flat_map(|names| names.split(' ')) {
            assert!(!name.is_empty() && seen.insert(name), "{name:?}");
        }
    }
}
