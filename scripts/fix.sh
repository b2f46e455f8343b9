#!/usr/bin/env bash
# Rewrites what a tool can mend: format, the lints clippy can fix, generated manifests, what the chart renders.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
say "clippy --fix"
cargo clippy --quiet --fix --allow-dirty --allow-staged --workspace --all-targets
say "manifests"
cargo build --quiet --workspace --example manifests
"$(scripts/target-dir.sh)/debug/examples/manifests"
say "command reference"
cargo build --quiet --workspace --bins
"$(scripts/target-dir.sh)/debug/litek8s" reference >docs/reference/cli.md
say "labels, reasons and metrics"
python3 scripts/reference.py --write
say "chart"
PATH="$PWD/.tools/bin:$PATH" python3 scripts/check-chart.py --write
say "format"
cargo fmt --all
scripts/lint-python.sh --fix
say "done; make verify shows what is left"
