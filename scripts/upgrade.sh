#!/usr/bin/env bash
# Upgrades three servers and their agents from a released commit to this build, under writes: upgrade.sh COMMIT.
# LITEK8S_RELEASE_BIN names a binary of that commit; without it the commit is built, once.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
[ "$(id -u)" = 0 ] || die "the servers get network namespaces: run as root"
target=$(scripts/target-dir.sh)
LITEK8S_RELEASE_BIN=$(scripts/release-binary.sh "$1")
export LITEK8S_RELEASE_BIN
say "building"
scripts/build.sh
export LITEK8S_BIN="${LITEK8S_BIN:-$target/debug/litek8s}"
say "upgrading from $1"
cargo test --quiet --locked --workspace --test e2e -- --nocapture --test-threads 1 upgrade::
