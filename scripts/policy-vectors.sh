#!/usr/bin/env bash
# Runs the network policy cases in the file that LITEK8S_POLICY_VECTORS names: against the model and the compiler, then
# with packets between the pods of a dev cluster. Arguments go to compat/policy/vectors.py.
set -euo pipefail
. "$(dirname "$0")/say.sh"
[ -f "${LITEK8S_POLICY_VECTORS:-}" ] || die "set LITEK8S_POLICY_VECTORS to the file of the cases (docs/internals/testing.md)"
[ "$(id -u)" = 0 ] || die "the pods get network namespaces: run as root"
LITEK8S_POLICY_VECTORS=$(realpath "$LITEK8S_POLICY_VECTORS")
cd "$(dirname "$0")/.."
say "building"
scripts/build.sh
say "the model and the compiler"
cargo test --quiet --locked --workspace --test vectors -- --nocapture
say "packets"
PYTHONPATH=compat exec python3 compat/policy/vectors.py "${LITEK8S_BIN:-$(scripts/target-dir.sh)/debug/litek8s}" "$LITEK8S_POLICY_VECTORS" "$@"
