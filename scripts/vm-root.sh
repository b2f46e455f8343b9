#!/usr/bin/env bash
# Makes .tools/vm-root.tar: a minimal Debian with systemd, as on a new cloud machine, with the modules of the kernel in
# .tools/vm. Of litek8s' requirements it has none: crun is only a package in /var/cache/apt/archives.
# It is made again only when this file has changed.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh

archive=.tools/vm-root.tar
version=$(cat "$0" .tools/vm/boot/config-* | sha256sum)
[ -e "$archive" ] && [ "$(cat .tools/vm-root.version 2>/dev/null)" = "$version" ] && exit 0

suite=$(. /etc/os-release && echo "$VERSION_CODENAME")
# nftables and iproute2 are for the test's comparisons; litek8s calls neither.
packages=systemd,systemd-sysv,udev,dbus,kmod,procps,iproute2,nftables,curl,ca-certificates
say "making a root file system of Debian $suite"
# shellcheck disable=SC2016 # mmdebstrap gives its hooks the root as $1
unshare --mount mmdebstrap --quiet --variant=apt --include="$packages" \
    --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
    --skip=cleanup/apt \
    --customize-hook='rm -f "$1"/var/cache/apt/archives/*.deb' \
    --customize-hook='APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get install -qq -y --download-only --no-install-recommends crun' \
    --customize-hook="sync-in $(realpath .tools/vm/lib) /usr/lib" \
    "$suite" "$archive.new.tar"
mv "$archive.new.tar" "$archive"
echo "$version" >.tools/vm-root.version
