#!/usr/bin/env bash
# Upgrades three servers and their agents from a released commit to this build, under writes: upgrade.sh COMMIT.
# LITEK8S_RELEASE_BIN names a binary of that commit; without it the commit is built, once.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
[ "$(id -u)" = 0 ] || die "the servers get network namespaces: run as root"
target=$(scripts/target-dir.sh)
if [ -z "${LITEK8S_RELEASE_BIN:-}" ]; then
  release=$target/releases/$1
  if [ ! -x "$release/litek8s" ]; then
    say "building $1"
    git cat-file -e "$1^{commit}" || die "this clone lacks $1: fetch it, or set LITEK8S_RELEASE_BIN"
    # Outside of this workspace, which cargo would otherwise take for the release's.
    source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    git archive "$1" | tar -x -C "$source"
    (cd "$source" && cargo build --quiet --locked -p litek8s --target-dir "$release/target")
    mv "$release/target/debug/litek8s" "$release/litek8s"
    rm -rf "$release/target"
  fi
  export LITEK8S_RELEASE_BIN=$release/litek8s
fi
say "building"
scripts/build.sh
export LITEK8S_BIN="${LITEK8S_BIN:-$target/debug/litek8s}"
say "upgrading from $1"
cargo test --quiet --locked --workspace --test e2e -- --nocapture upgrade::
