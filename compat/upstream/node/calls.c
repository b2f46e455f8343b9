// Prints the errors of system calls that a seccomp profile decides about. With these arguments none has an effect.
#define _GNU_SOURCE
#include <errno.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#define TRY(name, first) \
    printf("call %s(%s): %s\n", #name, #first, syscall(SYS_##name, (long)(first), -1L, -1L, -1L, -1L) < 0 ? strerrorname_np(errno) : "ok")

int main(void) {
    TRY(add_key, 0);
    TRY(bpf, -1);
    TRY(chroot, 0);
    TRY(clone, CLONE_NEWUSER | CLONE_FS);
    TRY(clone3, 0);
    TRY(fanotify_init, -1);
    TRY(fsopen, 0);
    TRY(get_mempolicy, 0);
    TRY(io_uring_setup, 0);
    TRY(kcmp, -1);
    TRY(keyctl, -1);
    TRY(mount, -1);
    TRY(move_pages, -1);
    TRY(open_by_handle_at, -1);
    TRY(perf_event_open, 0);
    TRY(personality, 0xffffffff);
    TRY(pidfd_getfd, -1);
    TRY(process_vm_readv, -1);
    TRY(ptrace, -1);
    TRY(setns, -1);
    TRY(socket, AF_ALG);
    TRY(socket, AF_INET);
    TRY(unshare, -1);
    TRY(userfaultfd, -1);
}
