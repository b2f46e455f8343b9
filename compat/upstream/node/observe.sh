#!/bin/sh
# Prints what a container sees, one `KEY: VALUE` a line.
exec 2>/dev/null
echo "id: $(id)"
echo "directory: $(pwd)"
echo "umask: $(umask)"
echo "arguments: $*"
env | grep -v ^KUBERNETES_ | sed 's/=/: /; s/^/variable /'
awk '/^(Cap|NoNewPrivs|Seccomp:|SigBlk)/ { print "status", $1, $2 }' /proc/self/status
sed -E '1d; s/  +/: /; s/ +/ /g; s/^Max/limit/' /proc/self/limits
echo "oom score: $(cat /proc/self/oom_score_adj)"
awk '$2 !~ "^/sys/fs/cgroup/" { print "mount " $2 ":", substr($4, 1, 2) }' /proc/mounts
awk '$2 !~ "^/sys/fs/cgroup/" { print "flags " $2 ":", $4 ~ /nosuid/, $4 ~ /nodev/, $4 ~ /noexec/ }' /proc/mounts
echo "first process: $(cat /proc/1/comm)"
# The machine's loop devices come and go.
find /dev /data -mindepth 1 ! -type d ! -name 'loop*' ! -path '*/..*' -exec stat -c 'file %n: %F %a %u:%g %t,%T %h' {} +
find /data -type d ! -path '*/..*' -exec stat -c 'folder %n: %a %u:%g' {} +
find /data -type f ! -path '*/..*' -exec md5sum {} + | awk '{ print "content " $2 ":", $1 }'
stat -c 'file %n: %a %u:%g' / /dev/shm /etc/hostname /etc/hosts /etc/resolv.conf .
for path in / /data /data/volume /dev/shm /etc/hosts /etc/resolv.conf; do
    touch -c "$path" && echo "writable $path: yes"
done
echo "resolver: $(sort /etc/resolv.conf | xargs)"
# A pod with two addresses has its name twice.
echo "hosts: $(awk '!/^#/ { print $2 }' /etc/hosts | uniq | xargs)"
for name in ip_unprivileged_port_start ping_group_range tcp_keepalive_time; do
    echo "sysctl $name: $(xargs <"/proc/sys/net/ipv4/$name")"
done
for file in memory.max cpu.max memory/memory.limit_in_bytes cpu/cpu.shares cpu/cpu.cfs_quota_us; do
    echo "cgroup $file: $(cat "/sys/fs/cgroup/$file")"
done
mknod /dev/tun c 10 200 && (: </dev/tun) && echo "tun: opens"
mknod /dev/other c 10 237 && (: </dev/other) && echo "loop-control: opens"
/calls
echo "complete: yes" >/dev/stdout
