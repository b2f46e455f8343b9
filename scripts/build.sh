#!/usr/bin/env bash
# Compiles the binary and every test, in one run of cargo.
set -euo pipefail
cd "$(dirname "$0")/.."
exec cargo build --locked --workspace --bins --tests --examples
