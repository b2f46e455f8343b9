#!/usr/bin/env bash
# Runs every test: nextest for the workspace, those in a virtual machine, and the examples in doc comments.
# With arguments it runs only nextest, and passes them on.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
[ "$(id -u)" = 0 ] || die "the tests make network namespaces: run as root"

log=$(mktemp)
trap 'rm -f "$log"' EXIT

scripts/tools.sh build
scripts/tools.sh test >"$log" 2>&1 &
tools=$!
status=0
phase "build" scripts/build.sh || status=$?
wait "$tools" || status=$?
cat "$log"
[ "$status" = 0 ] || exit "$status"

export LITEK8S_BIN="${LITEK8S_BIN:-$(scripts/target-dir.sh)/debug/litek8s}"
if [ $# != 0 ]; then
    cargo nextest run --locked --workspace "$@"
    exit
fi

# The emulated machine needs the processors. It starts together with the tests that only wait (.config/nextest.toml).
phase "virtual machine" scripts/vm.sh >"$log" 2>&1 &
vm=$!
failed=()
phase "nextest" cargo nextest run --locked --workspace || failed+=(nextest)
wait "$vm" || failed+=("virtual machine")
cat "$log"

# rustdoc takes seconds for each library, even one without an example.
if packages=$(scripts/doc-examples.sh); then
    # shellcheck disable=SC2086 # one word a flag
    phase "doc examples" cargo test --quiet --locked --doc -p litek8s-features $packages || failed+=("doc examples")
fi
[ ${#failed[@]} = 0 ] || die "failed: ${failed[*]}"
say "every test passed"
