#!/usr/bin/env bash
# Runs every check, reports every failure, changes nothing. With --no-compile it leaves out those that need the compiler.
set -uo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
export PATH="$PWD/.tools/bin:$PATH"
# The checks list files with git. An unpacked archive gets an index outside of it.
if ! git ls-files --error-unmatch Makefile >/dev/null 2>&1; then
    index=$(mktemp -d)
    trap 'rm -rf "$index"' EXIT
    export GIT_DIR=$index GIT_WORK_TREE=$PWD
    git init --quiet && git add --all --intent-to-add
fi
failed=()
check() { # name, command...
    local name=$1 log
    shift
    if log=$("$@" 2>&1); then
        say "ok    $name"
    else
        say "FAIL  $name"
        printf '%s\n' "$log" | tail -${VERIFY_LINES:-60}
        failed+=("$name")
    fi
}
check "crate arrows and the feature set" python3 scripts/check-arrows.py
check "no new import cycle" bash -c 'python3 scripts/test_check_modules.py && python3 scripts/check-modules.py'
check "errors that callers can match" bash -c 'python3 scripts/test_check_errors.py && python3 scripts/check-errors.py'
check "the command for macOS and Windows" bash -c 'python3 scripts/test_check_portable.py && python3 scripts/check-portable.py'
check "licences and bans" cargo deny --locked --log-level error check licenses bans sources
check "words and file shape" python3 scripts/check-text.py
check "tests of credentials and ports" python3 scripts/check-security-tests.py
check "a name of its own for each test cluster" python3 scripts/check-cluster-names.py
check "slots for every test of a group" python3 scripts/check-test-slots.py
check "links in the documentation" python3 scripts/check-links.py
check "the documentation site and its links" bash -c 'python3 scripts/test_docs_site.py && python3 scripts/docs_site.py --check'
check "the page of results and the README's figures" python3 bench/results_page.py --check
check "the reference of labels, reasons and metrics" python3 scripts/reference.py
check "the names that the latest release promises" bash -c 'python3 scripts/test_promises.py && python3 scripts/promises.py'
check "Helm chart" python3 scripts/check-chart.py
check "format" cargo fmt --all --check
check "shell scripts parse" bash -c 'for f in scripts/*.sh .ci/run; do bash -n "$f" || exit 1; done'
check "make dist and install.sh" python3 scripts/test_dist.py
check "the one-line install" python3 scripts/test_install_script.py
check "the records of make test-long" python3 scripts/test_long_run.py
check "the progress of make test" python3 scripts/test_show_progress.py
check "Python: ruff and mypy" scripts/lint-python.sh
check "types of the page" node .tools/web/node_modules/typescript/bin/tsc -p cli/web
check "a fixture for every format version" env PYTHONPATH=compat python3 -B scripts/release_fixture.py check
if [ "${1:-}" != --no-compile ]; then
    check "generated manifests" cargo test --quiet --locked --workspace --test manifests
    check "clippy" cargo clippy --quiet --locked --workspace --all-targets --keep-going -- -D warnings
fi
[ ${#failed[@]} = 0 ] || die "failed: ${failed[*]}"
say "every check passed"
