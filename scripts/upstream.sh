#!/usr/bin/env bash
# Runs the tests that need upstream's programs. Arguments go to compat/upstream/differential.py.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
export PATH="$PWD/.tools/bin:$PATH" PYTHONDONTWRITEBYTECODE=1

scripts/tools.sh upstream
for program in kube-apiserver etcd; do
    [ -x ".tools/upstream/bin/$program" ] ||
        die "no $program: install micromamba, which gets it from conda-forge, or put it into .tools/upstream/bin"
done
command -v openssl >/dev/null || die "no openssl: install it"
if [ -z "${LITEK8S_BIN:-}" ]; then
    cargo build --quiet --locked -p litek8s-features -p litek8s
    LITEK8S_BIN=$(scripts/target-dir.sh)/debug/litek8s
fi
python3 compat/upstream/differential.py "$LITEK8S_BIN" .tools/upstream/bin "$@"
