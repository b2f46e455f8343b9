#!/usr/bin/env bash
# Lets everything happen to real API servers while clients write: nemesis.sh MINUTES SERVERS [WRITES].
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
[ "$(id -u)" = 0 ] || die "the servers get network namespaces: run as root"
say "building"
scripts/build.sh
export LITEK8S_BIN="${LITEK8S_BIN:-$(scripts/target-dir.sh)/debug/litek8s}"
export LITEK8S_NEMESIS_MINUTES="$1" LITEK8S_NEMESIS_SERVERS="$2" LITEK8S_NEMESIS_WRITES="${3:-0}"
# Another order every time: a failure names its seed.
export LITEK8S_NEMESIS_SEED="${LITEK8S_NEMESIS_SEED:-random}"
say "$2 servers, $1 minutes, ${3:-0} writes"
exec cargo test --quiet --locked --workspace --test e2e -- --nocapture nemesis:: --skip ::long::
