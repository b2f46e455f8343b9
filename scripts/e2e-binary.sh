#!/usr/bin/env bash
# Builds the binary that the clusters of `make test-all` run, and prints its path. LITEK8S_BIN names another one.
set -euo pipefail
if [ -n "${LITEK8S_BIN:-}" ]; then exec realpath -e -- "$LITEK8S_BIN"; fi
cd "$(dirname "$0")/.."
cargo build --quiet --locked --profile e2e -p litek8s-features -p litek8s
echo "$(scripts/target-dir.sh)/e2e/litek8s"
