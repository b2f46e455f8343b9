#!/usr/bin/env bash
# dependency-cache.sh restore|save: carries the compiled dependencies from one run of the gate to the next on this machine.
# The cache has none of the workspace's crates. LITEK8S_CACHE_DIR moves it, and an empty value turns it off.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
cache=${LITEK8S_CACHE_DIR-${XDG_CACHE_HOME:-$HOME/.cache}/litek8s}
[ -n "$cache" ] || exit 0
target=$(scripts/target-dir.sh)
# Cargo decides what is fresh. The key only keeps outdated builds from piling up.
key=$({ rustc --version && grep '^checksum' Cargo.lock && cat .cargo/config.toml; } | sha256sum | cut -c -16)
entry=$cache/dependencies-$key

case ${1:-} in
restore)
    [ -d "$entry" ] && [ ! -e "$target/debug" ] || exit 0
    say "taking the compiled dependencies from $entry"
    mkdir -p "$target"
    cp -a "$entry"/{CACHEDIR.TAG,debug} "$target"
    ;;
save)
    [ -d "$target/debug" ] && [ ! -e "$entry" ] || exit 0
    rm -rf "$cache"/dependencies-*
    mkdir -p "$entry.partial/debug"
    cp -a "$target/debug/build" "$entry.partial/debug"
    # Cargo cleans only a directory that has its tag.
    cp "$target/CACHEDIR.TAG" "$entry.partial"
    cargo clean --quiet --locked --workspace --profile dev --target-dir "$entry.partial"
    mv "$entry.partial" "$entry"
    ;;
*) die "usage: dependency-cache.sh restore|save" ;;
esac
