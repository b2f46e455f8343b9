#!/usr/bin/env bash
# Runs tests with the kernel's WireGuard, NFS and cgroup v2, in a virtual machine with Debian's kernel and no disk and no network. By software
# emulation: slow, and the same wherever this runs. What the machine said stays in .tools/vm/console.log.
#   vm.sh [FILTER…]              all test targets of the name `vm`
#   vm.sh --containers [FILTER…] the container runtime's tests
#   vm.sh --clusters [FILTER…]   the end-to-end tests of the mesh and of `containers::vm`, with a release build (or LITEK8S_BIN)
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
export PATH="$PATH:/usr/sbin:/sbin"

patience=1800 # seconds from power on to the end; beside other tests the machine gets a fraction of a processor
# What the tests use; modules they need come along, and others are not loaded behind their backs.
modules=(wireguard veth bridge br_netfilter tun nf_tables nf_conntrack nf_conntrack_netlink
    nft_ct nft_chain_nat nft_nat nft_masq nft_reject_inet nft_fib_inet nft_numgen nft_objref nft_meta_bridge overlay)
programs=(sh mount modprobe ip ping nft sysctl wg busybox crun runc)
# The initial file system may take half of the memory, and holds test programs with debug information.
target=vm memory=2048
# Only whole clusters need the speed of two processors, and those need a recent QEMU: see recent_qemu in tools.sh.
processors=1
if [ "${1:-}" = --containers ]; then
    shift
    # An idmapped tmpfs needs Linux 6.3, and Debian 12 has 6.1. `make test` runs these on the kernel of this machine.
    set -- --skip user_namespaces:: "$@"
    target=containers patience=3600
    programs+=(losetup sleep)
    modules+=(loop)
elif [ "${1:-}" = --clusters ]; then
    shift
    [ $# != 0 ] || set -- homes:: machines:: underlays:: paths::neighbours paths::tls::a_home paths::tls::long:: paths::trusted_lan:: \
        paths::routing_rules:: paths::devices:: mesh::nodes mesh_gateways:: client_address:: containers::vm:: \
        failures::nodes::a_ failures::peers::a_peer failures::vpn::selected sites::the_homes
    # Otherwise the cause of a failure shows only after the last test.
    set -- --nocapture "$@"
    target=e2e memory=4096 processors=2 patience=7200
    PATH=$PWD/.tools/qemu:$PATH
    programs+=(btrfs cp mkfs.btrfs)
    programs+=(awk cat conntrack env grep kill losetup mkdir mkfs.ext4 seq sleep ss touch tr umount xargs)
    # For servers behind NAT, laptops and VPN providers.
    programs+=(bash date dig dirname head readlink realpath sed sort stat tail tee timeout unshare wc wg-quick zbarimg)
    modules+=(nfnetlink_log nft_log nfsd nfsv4 loop vxlan nft_limit nf_log_syslog softdog ipvlan btrfs)
fi
vm=.tools/vm
release=$(basename "$vm"/lib/modules/*)
[ -e "$vm/boot/vmlinuz-$release" ] || die "no kernel in $vm: scripts/tools.sh vm"

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
root=$scratch/root

# Copies a program to where it is here or to TARGET, and beside it the shared libraries it needs.
bring() { # PROGRAM [TARGET]
    local library target=${2:-$1}
    install -D "$1" "$root$target"
    { ldd "$1" 2>/dev/null | grep -o '/[^ ]*' || true; } | while read -r library; do
        [ -e "$root$library" ] || install -D "$library" "$root$library"
    done
}

say "building"
cargo test --quiet --locked --no-run --workspace --test "$target" --message-format json-render-diagnostics >"$scratch/built"
sed -n '/"kind":\["test"\]/s/.*"executable":"\([^"]*\)".*/\1/p' "$scratch/built" >"$scratch/tests"
[ -s "$scratch/tests" ] || die "no test target of the name $target"
if [ "$target" = e2e ]; then
    # Emulated, a debug build would miss the deadlines of its own probes.
    [ -n "${LITEK8S_BIN:-}" ] || cargo build --quiet --locked --release -p litek8s
    binary=${LITEK8S_BIN:-$(scripts/target-dir.sh)/release/litek8s}
fi

say "making the initial file system for Linux $release"
mkdir -p "$root"/{proc,sys,dev,mnt,run,tmp,var/log,usr/{bin,sbin,lib,lib64}}
ln -s usr/bin usr/sbin usr/lib usr/lib64 "$root"
ln -s ../run "$root/var"
for program in "${programs[@]}"; do
    path=$(type -P "$program") || die "no $program: scripts/tools.sh vm"
    bring "$path"
done
bring .tools/apparmor/apparmor_parser /usr/sbin/apparmor_parser
while read -r test; do bring "$test" "/tests/$(basename "$test")"; done <"$scratch/tests"
if [ "$target" = e2e ]; then
    bring "$binary" /usr/bin/litek8s
    bring "$(pwd -P)/.tools/bin/kubectl"
    bring "$(pwd -P)/.tools/bin/miniupnpd"
    bring "$(pwd -P)/.tools/images/busybox.tar"
    for program in .tools/nfs/sbin/*; do
        LD_LIBRARY_PATH=$(pwd -P)/.tools/nfs/lib bring "$program" "/usr/sbin/$(basename "$program")"
    done
    cp .tools/nfs/lib/* "$root/usr/lib"
    cp -r .tools/nfs/etc "$root"
    bring "$(pwd -P)/.tools/bin/wireguard-go"
    bring "$(pwd -P)/compat/laptop.sh"
    for plugin in ipvlan static dhcp; do bring "/usr/lib/cni/$plugin"; done
    bring /usr/bin/systemd-creds
    cp -a .tools/tpm/libtss2* "$root/usr/lib"
    bring /usr/bin/python3
    # What Python and zbarimg load at run time.
    (cd / && cp -a --parents usr/lib/python3.* usr/lib/*/ImageMagick-*/modules-*/coders/pnm.* "$root")
    cp -r --parents "$(pwd -P)/docs/samples" "$root"
fi
# A client of an API does not start without certificate authorities.
install -D -m 644 {,"$root"}/etc/ssl/certs/ca-certificates.crt
printf '%s localhost\n' 127.0.0.1 ::1 >"$root/etc/hosts"
for module in "${modules[@]}"; do
    # Some are a part of others in newer kernels. What is really missing fails a test.
    modprobe -d "$vm" -S "$release" --show-depends "$module" >>"$scratch/modules" 2>/dev/null || say "no module $module"
done
sed -n 's|^insmod .*\(/lib/modules/[^ ]*\).*|\1|p' "$scratch/modules" | sort -u | while read -r file; do
    install -D -m 644 "$vm$file" "$root$file"
done
cp "$vm/lib/modules/$release"/modules.{builtin,builtin.modinfo,order} "$root/lib/modules/$release/"
depmod -b "$root" "$release"
install scripts/vm-init.sh "$root/init"
echo "--test-threads 1 $*" >"$root/arguments"
(cd "$root" && find . | cpio -o -H newc --quiet) >"$scratch/initramfs"

devices=()
if [ "$target" = e2e ]; then
    # It ends with QEMU's connection, or else with the time limit.
    LD_LIBRARY_PATH=$PWD/.tools/tpm timeout "$patience" .tools/tpm/swtpm socket --tpm2 --terminate \
        --tpmstate "dir=$scratch" --ctrl "type=unixio,path=$scratch/tpm" &
    for _ in $(seq 300); do [ -S "$scratch/tpm" ] || sleep 0.1; done
    devices+=(-chardev "socket,id=swtpm,path=$scratch/tpm" -tpmdev "emulator,id=tpm,chardev=swtpm" -device "tpm-tis,tpmdev=tpm")
fi

say "booting"
status=0
# The guest reads the host's TSC. On a busy host it can miscalibrate that twentyfold, so it is told the rate.
tsc=$(awk '/^bogomips/ { printf "tsc_early_khz=%d", $3 * 500; exit }' /proc/cpuinfo)
# QEMU translates code anew at each address that it is loaded to. With `norandmaps`, containers start three times as fast.
# Without `tsc=reliable`, a kernel on two processors asks an emulated device for each reading of the clock.
# With ERMS it clears pages byte by byte, and with `init_on_alloc` it clears more of them.
# FSRM goes with ERMS, because Linux 6.1 hangs at boot on a processor that has only FSRM.
timeout --foreground "$patience" qemu-system-x86_64 -accel tcg,thread=multi -cpu max,la57=off,erms=off,fsrm=off -smp "$processors" -m "$memory" \
    -nodefaults -no-reboot -display none -serial stdio -serial "file:$scratch/said" "${devices[@]}" \
    -kernel "$vm/boot/vmlinuz-$release" -initrd "$scratch/initramfs" \
    -append "console=ttyS0 quiet no_timer_check tsc=reliable $tsc norandmaps init_on_alloc=0 mitigations=off loglevel=5 panic=-1" </dev/null | sed -u 's/\r$//' | tee "$vm/console.log" || status=$?
[ "$status" != 124 ] || die "the machine did not end within $patience s: $vm/console.log"
[ "$status" = 0 ] || die "qemu ended with $status: $vm/console.log"
case $(tr -d '\r' <"$scratch/said") in
    failed=0) ;;
    failed=*) die "tests failed in the machine: $vm/console.log" ;;
    *) die "the machine ended before its tests did: $vm/console.log" ;;
esac
# A filter that matches nothing is no success. A message of the kernel can come between a test's name and its result.
grep -Eq '^(test .* )?ok$' "$vm/console.log" || die "no test was run: $vm/console.log"
say "the tests in the machine passed"
