#!/usr/bin/env bash
# test.sh short: all unit tests and the clusters of .config/short-tests.txt, with a few seeds of each simulation.
# test.sh rest:  all other tests, those in a virtual machine, and the examples in doc comments.
# With any other arguments it runs only nextest, and passes them on.
# The clusters run the debug binary, or the one that LITEK8S_BIN names.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
export PATH="$PWD/.tools/bin:$PATH"
[ "$(id -u)" = 0 ] || die "the tests make network namespaces: run as root"

logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
export PHASE_TIMES=$logs/times
tier=${1:-short}
tools=test
if [ "$tier" = short ]; then
    tools=short
    say "on two cores this takes about 32 minutes, or 20 after \`make up\`"
    scripts/tools.sh "$tools" --plan
fi
scripts/tools.sh build
with_tools "$tools" phase "build" scripts/build.sh
target=$(scripts/target-dir.sh)
export LITEK8S_BIN=${LITEK8S_BIN:-$target/debug/litek8s}

mapfile -t clusters < <(grep '^[a-z]' .config/short-tests.txt)
short_clusters=$(printf 'test(=%s) | ' "${clusters[@]}")'none()'
simulations='test(/every_seed_keeps_the_invariants|node_state::tests::seeds::/)'
case $tier in
short)
    filter="not binary(e2e) | $short_clusters"
    export SIM_SEEDS=${SIM_SEEDS:-4} LITEK8S_SIM_SEEDS=${LITEK8S_SIM_SEEDS:-2}
    ;;
rest) filter="binary(e2e) - ($short_clusters) | $simulations" ;;
*)
    cargo nextest run --locked --workspace "$@"
    exit
    ;;
esac

nextest() {
    local end_to_end
    end_to_end=$(cargo nextest list --cargo-quiet --locked --workspace -E "binary(e2e) & ($filter)" -T oneline | wc -l)
    if [ "$tier" = short ] && [ "$end_to_end" != "${#clusters[@]}" ]; then
        say ".config/short-tests.txt has ${#clusters[@]} names, but only $end_to_end of them are tests"
        return 1
    fi
    cargo nextest run --locked --workspace --profile "$tier" -E "$filter" 2>&1 |
        scripts/show_progress.py "$end_to_end" | tee "$logs/nextest"
}
report=$target/nextest/$tier/junit.xml
rm -f "$report"
failed=()

if [ "$tier" = short ]; then
    phase "nextest" nextest || failed+=(nextest)
else
    # The emulated machine uses one processor at most, so it runs beside the other tests.
    phase "virtual machine" scripts/vm.sh >"$logs/vm" 2>&1 &
    vm=$!
    phase "nextest" nextest || failed+=(nextest)
    wait "$vm" || { failed+=("virtual machine") && cat "$logs/vm"; }
    # rustdoc takes seconds for each library, even one without an example.
    if packages=$(scripts/doc-examples.sh); then
        # shellcheck disable=SC2086 # one word a flag
        phase "doc examples" cargo test --quiet --locked --doc -p litek8s-features $packages || failed+=("doc examples")
    fi
fi

say "summary"
cat "$PHASE_TIMES"
[ ! -e "$report" ] || scripts/failed_tests.py "$report"
grep -a '^ *Summary \[' "$logs/nextest" || true
[ ${#failed[@]} = 0 ] || die "failed: ${failed[*]}"
say "every test passed; the time of each is in $report"
