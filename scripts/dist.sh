#!/usr/bin/env bash
# Builds the release binary and packages it into dist/, or into DIST.
# TARGETS names further Rust targets to build, such as aarch64-unknown-linux-gnu. Each binary is started under qemu.
# LITEK8S_BIN names binaries that were built elsewhere, separated by colons; then nothing is built.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
export PATH="$PWD/.tools/bin:$PATH"

IFS=: read -ra binaries <<<"${LITEK8S_BIN:-}"
if [ ${#binaries[@]} = 0 ]; then
    for target in ${TARGETS:-}; do
        [ -d "$(rustc --print target-libdir --target "$target")" ] ||
            die "no standard library: rustup target add $target, or see docs/installer.md for Debian's"
        command -v "${target/-unknown/}-gcc" >/dev/null || die "no C compiler: apt-get install gcc-${target/-unknown/}"
        command -v "qemu-${target%%-*}-static" >/dev/null || die "no emulator: apt-get install qemu-user-static"
    done
    # For /version. An unpacked archive has no commit, also when it lies inside another repository.
    if [ -z "${LITEK8S_GIT_COMMIT:-}" ] && git ls-files --error-unmatch Makefile >/dev/null 2>&1; then
        LITEK8S_GIT_COMMIT=$(git describe --always --abbrev=64 --exclude='*' --dirty)
        export LITEK8S_GIT_COMMIT
    fi
    say "building the binary"
    cargo build --quiet --locked --release -p litek8s
    binaries=("$(scripts/target-dir.sh)/release/litek8s")
    for target in ${TARGETS:-}; do
        say "building the binary for $target"
        cargo build --quiet --locked --release -p litek8s --target "$target" \
            --config "target.$target.linker='${target/-unknown/}-gcc'"
        binaries+=("$(scripts/target-dir.sh)/$target/release/litek8s")
        say "starting it under qemu"
        "qemu-${target%%-*}-static" -L "/usr/${target/-unknown/}" "${binaries[-1]}" --version
    done
fi
python3 scripts/dist.py "${DIST:-dist}" "${binaries[@]}"
