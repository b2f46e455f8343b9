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

# Each profile, and its directory below target/.
declare -A directories=([dev]=debug [e2e]=e2e)

restore() { # DIRECTORY
    [ -d "$entry/$1" ] && [ ! -e "$target/$1" ] || return 0
    say "taking the compiled dependencies from $entry/$1"
    mkdir -p "$target"
    cp -a "$entry"/{CACHEDIR.TAG,"$1"} "$target"
}

save() { # PROFILE DIRECTORY
    [ -d "$target/$2" ] && [ ! -e "$entry/$2" ] || return 0
    rm -rf "$entry.partial"
    mkdir -p "$entry" "$entry.partial/$2"
    cp -a "$target/$2/build" "$entry.partial/$2"
    # Cargo cleans only a directory that has its tag.
    cp "$target/CACHEDIR.TAG" "$entry.partial"
    cargo clean --quiet --locked --workspace --profile "$1" --target-dir "$entry.partial"
    mv "$entry.partial"/{CACHEDIR.TAG,"$2"} "$entry"
    rm -rf "$entry.partial"
}

case ${1:-} in
restore)
    for directory in "${directories[@]}"; do restore "$directory"; done
    ;;
save)
    [ -e "$entry" ] || rm -rf "$cache"/dependencies-*
    for profile in "${!directories[@]}"; do save "$profile" "${directories[$profile]}"; done
    ;;
*) die "usage: dependency-cache.sh restore|save" ;;
esac
