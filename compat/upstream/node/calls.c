// Prints the errors of system calls that a seccomp profile decides about. Their arguments are invalid, so none has an effect.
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
    TRY(bpf, -1);
    TRY(chroot, 0);
    TRY(clone, CLONE_NEWUSER | CLONE_FS);
    TRY(clone3, 0);
    TRY(get_mempolicy, 0);
    TRY(io_uring_setup, 0);
    TRY(keyctl, -1);
    TRY(mount, -1);
    TRY(perf_event_open, 0);
    TRY(ptrace, -1);
    TRY(setns, -1);
    TRY(socket, AF_ALG);
    TRY(socket, AF_INET);
    TRY(unshare, -1);
}
