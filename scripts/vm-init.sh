#!/bin/sh
# The first process of the machine that vm.sh boots: runs every program in /tests, says on the second serial line how they
# ended, and stops the machine. Whatever ends it early leaves that line empty, which is a failure.
set -u
export PATH=/usr/sbin:/usr/bin LITEK8S_BIN=/usr/bin/litek8s LITEK8S_IN_VM=1 RUST_BACKTRACE=1 RUST_LIB_BACKTRACE=0
# For the containers of a cluster: pivot_root cannot leave an initramfs, but it can leave a bind mount of it.
if [ -x "$LITEK8S_BIN" ] && [ "${1:-}" != --moved ]; then
    mount --bind / /mnt && cd /mnt && mount --move . / && exec busybox chroot . /init --moved
fi
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
busybox ln -s /proc/self/fd /dev/fd
busybox ln -s fd/0 /dev/stdin
mount -t tmpfs run /run
mount -o X-mount.mkdir -t tmpfs shm /dev/shm
[ ! -x "$LITEK8S_BIN" ] || mount -t cgroup2 -o nsdelegate cgroup2 /sys/fs/cgroup
ip link set lo up
# Elsewhere udev makes the node of a module that nobody has used yet.
modprobe tun
modprobe -q loop

read -r arguments </arguments
failed=0
for program in /tests/*; do
    # shellcheck disable=SC2086 # words of whoever runs them
    "$program" $arguments </dev/null || failed=1
done
echo "failed=$failed" >/dev/ttyS1
echo b >/proc/sysrq-trigger
