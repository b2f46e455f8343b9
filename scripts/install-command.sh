#!/usr/bin/env bash
# Builds the release binary for this machine, and installs it as the litek8s command. It changes no service.
# LITEK8S_BIN names a binary that was built elsewhere, and LITEK8S_INSTALL_DIR another directory.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
[ "$(uname -s)" = Linux ] || die "servers and agents need a program for Linux: run \`make dist\` on a Linux machine"

binary=${LITEK8S_BIN:-$(scripts/dist-binary.sh "$(uname -m)")}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
python3 scripts/dist.py --only=tarball "$scratch" "$binary" >/dev/null
if [ -z "${LITEK8S_INSTALL_DIR:-}" ] && compgen -G '/etc/systemd/system/litek8s-*.service' >/dev/null; then
    # The services run /usr/local/bin/litek8s, and `litek8s cluster apply` upgrades them in the right order.
    export LITEK8S_INSTALL_DIR=$HOME/.local/bin
fi
LITEK8S_SOURCE=$scratch sh <"$scratch/install.sh"
