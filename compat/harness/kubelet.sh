#!/usr/bin/env bash
# kubelet.sh TOOLS DIRECTORY FLAG...: containerd and upstream's kubelet with these flags, for the tests and bench/pods.
# It runs in network, mount and pid namespaces of a node whose first process is catatonit. DIRECTORY has kubelet.conf, and
# takes everything that the two write. It may have cni/ with the pod network's configuration, and images/*.tar.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
tools=$1
cd "$2"
shift 2
export PATH=$tools/containerd/usr/bin:$PATH:/usr/sbin:/sbin
[ /proc/1/exe -ef "$tools/containerd/usr/bin/catatonit" ] || { echo "kubelet.sh needs namespaces of its own" >&2; exit 2; }
unset HTTP_PROXY HTTPS_PROXY http_proxy https_proxy

mkdir -p lib log etc/cni/net.d etc-work cni images sysctl
python3 "$here/image.py" "$tools/containerd/usr/bin/catatonit" >images/pause.tar
# Every default path works, and none is the machine's.
mount -t tmpfs tmpfs /run
mount --bind lib /var/lib
mount --bind log /var/log
mount -t overlay -o lowerdir=/etc,upperdir=etc,workdir=etc-work overlay /etc
mount --bind cni /etc/cni/net.d
rm -f /etc/resolv.conf
: >/etc/resolv.conf
mount -o remount,bind,ro /sys
mount --bind /proc/sys/net /proc/sys/net
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
# The kubelet sets these for the whole machine, unless it finds them so.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    path=${setting%=*}
    echo "${setting#*=}" >"sysctl/${path##*/}"
    mount --bind "sysctl/${path##*/}" "/proc/sys/$path"
done
mount --make-rshared /

cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs",
  "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.zfs"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  # Negative scores need CAP_SYS_RESOURCE.
  restrict_oom_score_adj = true
  disable_apparmor = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "$PWD/registries"
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
cgroupDriver: cgroupfs
failSwapOn: false
protectKernelDefaults: true
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
# The default is in /usr, which is the machine's.
volumePluginDir: /var/lib/kubelet/flex
# However full the machine's disk is, no pod is evicted and no image removed.
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
# Without one, every pod gets a warning event.
clusterDNS: [10.43.0.10]
END

containerd --config containerd.toml &
# ctr waits for the socket to exist, but gives up on one that does not listen yet.
for _ in {1..50}; do
    ctr version >/dev/null && break
    sleep 0.2
done
for archive in images/*.tar "$tools/images/busybox.tar"; do
    ctr --connect-timeout 60s --namespace k8s.io images import "$archive"
done
exec "$tools/kubelet/bin/kubelet" --config kubelet.yaml --kubeconfig kubelet.conf "$@"
