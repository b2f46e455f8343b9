#!/usr/bin/env bash
# Builds the release binaries for Linux, macOS and Windows, and packages them into dist/, or into DIST.
# Its arguments are those of dist.py, such as --without=node-image.
# By default it builds for the targets that this machine's toolchain has, and names the others; --plan only lists both.
# TARGETS names the Rust targets to build besides this machine's, or is `all`. Empty, it builds no other.
# LITEK8S_BIN names binaries that were built elsewhere, separated by colons; then nothing is built.
# RELEASE_IMAGE is the repository that the chart names as its image.
# RELEASE_URL and RELEASE_PUBLIC_KEY are built into `litek8s cluster`: where the release will be, and the SSH key that will sign it.
# LITEK8S_NODE_IMAGE is the repository from which `litek8s dev` pulls the node image. Neither repository includes a tag.
# LITEK8S_GIT_COMMIT is the commit that /version reports.
# With micromamba, the Linux builds link against glibc 2.28. If TARGETS names a Linux target that Rust lacks, the build
# unpacks Debian's rustc-web, which must be new enough; a missing macOS or Windows target needs conda-forge's rust-src.
# The licence notices and the bill of materials always describe this checkout, also with LITEK8S_BIN.
# Whoever publishes the images must offer the source of their Debian packages. Those are named in
# /usr/share/doc/litek8s/LIBRARIES of the chart's image, and in /var/lib/dpkg/status.d of the node image.
# RELEASE_TAG, if set, must be "v" and the version in Cargo.toml.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$PWD/.tools/bin:$PATH"

. scripts/say.sh
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
[ "${RELEASE_TAG:-v$version}" = "v$version" ] || die "the tag is $RELEASE_TAG, but Cargo.toml has the version $version"
[ -z "${RELEASE_URL:-}" ] || [[ ${RELEASE_PUBLIC_KEY:-} =~ ^(ssh|ecdsa|sk)-[^\ ]+\ AAAA ]] ||
    die "RELEASE_URL needs RELEASE_PUBLIC_KEY, the public SSH key with which the release will be signed"

have() { for program; do command -v "$program" >/dev/null || return 1; done; }
can_install_packages() { have apt-get && [ "$(id -u)" = 0 ]; }

obstacle() { # TARGET: prints why it cannot be built here, or nothing
    local arch=${1%%-*}
    if [ ! -d "$(rustc --print target-libdir --target "$1")" ]; then
        echo "Rust lacks this target: run \`rustup target add $1\`"
        return
    fi
    case $1 in
    *-linux-*) have "$arch-linux-gnu-gcc" "qemu-$arch" || can_install_packages || echo "it needs $arch-linux-gnu-gcc and qemu-$arch" ;;
    *-apple-*) have micromamba || echo "it needs micromamba, which gets the C compiler zig" ;;
    *-windows-*) have x86_64-w64-mingw32-gcc nasm || can_install_packages || echo "it needs x86_64-w64-mingw32-gcc and nasm" ;;
    esac
}

targets=() left_out=()
if [ "${TARGETS-all}" != all ]; then
    read -ra targets <<<"$TARGETS"
elif [ -z "${LITEK8S_BIN:-}" ]; then
    for target in {x86_64,aarch64}-{unknown-linux-gnu,apple-darwin} x86_64-pc-windows-gnu; do
        [ "$target" != "$(uname -m)-unknown-linux-gnu" ] || continue
        reason=$([ -n "${TARGETS:-}" ] || obstacle "$target")
        if [ -z "$reason" ]; then targets+=("$target"); else left_out+=("$target: $reason"); fi
    done
fi
name_left_out() { for line in "${left_out[@]}"; do say "left out $line"; done; }
[ -n "${LITEK8S_BIN:-}" ] || say "building for this machine${targets[*]:+ and for ${targets[*]}}"
# Before the build, so that nobody waits for it in vain, and again where the output ends.
name_left_out
[ "${1:-}" != --plan ] || exit 0

IFS=: read -ra binaries <<<"${LITEK8S_BIN:-}"
if [ ${#binaries[@]} = 0 ]; then
    architectures=("$(uname -m)") laptops=()
    for target in "${targets[@]}"; do
        case $target in
        "$(uname -m)"-unknown-linux-gnu | "$(uname -m)") ;;
        *-apple-* | *-windows-*) laptops+=("$target") ;;
        *) architectures+=("${target%-unknown-linux-gnu}") ;;
        esac
    done
    [ ${#architectures[@]} = 1 ] || scripts/tools.sh dist
    for arch in "${architectures[@]}"; do
        binaries+=("$(scripts/dist-binary.sh "$arch")")
    done
    for target in "${laptops[@]}"; do
        binaries+=("$(scripts/laptop-binary.sh "$target" dist)")
    done
fi
python3 scripts/dist.py --notices ${RELEASE_IMAGE:+"--image=$RELEASE_IMAGE"} "$@" "${DIST:-dist}" "${binaries[@]}"
name_left_out
