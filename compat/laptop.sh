#!/bin/bash
# laptop.sh CONFIGURATION: brings a WireGuard configuration up as wg0, with wg-quick and wireguard-go, until it is killed.
# Run it in the network namespace of a test. Its files and processes are in namespaces of their own.
set -euo pipefail
PATH="$(dirname "$(realpath "$0")")/../.tools/bin:$PATH:/usr/sbin:/sbin"

# wg-quick would change the machine's resolver, and prefer the kernel's WireGuard.
resolvconf() { cat >/dev/null; }
ip() { if [ "$*" = "link add wg0 type wireguard" ]; then wireguard-go wg0; else command ip "$@"; fi; }
up() {
    mount -t tmpfs tmpfs /run
    umask 077
    printf %s "$1" >/run/wg0.conf
    wg-quick up /run/wg0.conf >&2
    exec sleep 1d
}
export -f resolvconf up
# The virtual machine is there for the kernel's WireGuard.
[ -n "${LITEK8S_IN_VM:-}" ] || export -f ip
exec unshare --pid --mount-proc --kill-child bash -ec 'up "$0"' "$1"
