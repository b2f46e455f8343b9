#!/usr/bin/env bash
# Runs the tests that need upstream's programs. Without arguments: the comparison of the API servers and of the nodes, beside the chart.
#   upstream.sh api [ARGUMENT...]     only compat/upstream/differential.py
#   upstream.sh chart [ARGUMENT...]   only compat/upstream/chart.py, which needs root
#   upstream.sh vm                    only compat/upstream/matrix_in_vm.py, with a release build (or LITEK8S_BIN); needs root
#   upstream.sh node                  only compat/upstream/node.py, which needs root
#   upstream.sh oidc                  only compat/upstream/oidc.py
#   upstream.sh cel                   only compat/upstream/cel_costs.py
#   upstream.sh hardening             only compat/upstream/hardening.py
#   upstream.sh operators [FILE...]   only compat/upstream/operators, also with the objects of these files
#   upstream.sh add-ons               only compat/upstream/own_add_ons.py, which needs root
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
export PATH="$PWD/.tools/bin:$PATH:/usr/sbin:/sbin" PYTHONPATH="$PWD/compat" PYTHONDONTWRITEBYTECODE=1
part=${1:-all}
[[ $part =~ ^(all|api|chart|vm|node|oidc|cel|hardening|operators|add-ons)$ ]] || die "usage: upstream.sh [api|chart|vm|node|oidc|cel|hardening|operators|add-ons [ARGUMENT...]]"
[ $# = 0 ] || shift
[[ $part =~ ^(api|oidc|cel|hardening|operators)$ ]] || [ "$(id -u)" = 0 ] || die "the clusters are made of namespaces: run this as root"

scripts/tools.sh upstream
for program in upstream/bin/{etcd,kube-apiserver,kube-controller-manager,kube-scheduler} kubelet/bin/{kubelet,kube-proxy}; do
    [ -x ".tools/$program" ] ||
        die "no ${program##*/}: install micromamba, which gets it from conda-forge, or put it into .tools/${program%/*}"
done
if [ "$part" = vm ]; then
    scripts/tools.sh vm
    [ -n "${LITEK8S_BIN:-}" ] || cargo build --quiet --locked --release -p litek8s
    exec python3 compat/upstream/matrix_in_vm.py "${LITEK8S_BIN:-$(scripts/target-dir.sh)/release/litek8s}"
fi
if [ -z "${LITEK8S_BIN:-}" ]; then
    cargo build --quiet --locked -p litek8s-features -p litek8s
    LITEK8S_BIN=$(scripts/target-dir.sh)/debug/litek8s
fi
api=(python3 compat/upstream/differential.py "$LITEK8S_BIN" .tools/upstream/bin)
chart=(python3 compat/upstream/chart.py "$LITEK8S_BIN")
node=(python3 compat/upstream/node.py "$LITEK8S_BIN")
oidc=(python3 compat/upstream/oidc.py "$LITEK8S_BIN" .tools/upstream/bin)
cel=(python3 compat/upstream/cel_costs.py "$LITEK8S_BIN" .tools/upstream/bin)
hardening=(python3 compat/upstream/hardening.py "$LITEK8S_BIN" .tools/upstream/bin)
operators=(env "PYTHONPATH=$PYTHONPATH:$PWD/compat/upstream" python3 -m operators "$LITEK8S_BIN" .tools/upstream/bin)
add_ons=(python3 compat/upstream/own_add_ons.py "$LITEK8S_BIN")
[ "$part" != operators ] || exec "${operators[@]}" "$@"
[ "$part" != add-ons ] || exec "${add_ons[@]}"
[ "$part" != cel ] || exec "${cel[@]}"
[ "$part" != hardening ] || exec "${hardening[@]}"
[ "$part" != oidc ] || exec "${oidc[@]}"
[ "$part" != node ] || exec "${node[@]}" "$@"
[ "$part" != api ] || exec "${api[@]}" "$@"
[ "$part" != chart ] || exec "${chart[@]}" "$@"

# The comparison computes while the clusters mostly wait.
logs=$(mktemp -d)
"${api[@]}" >"$logs/api" 2>&1 &
comparison=$!
trap 'jobs -pr | xargs -r kill; rm -rf "$logs"' EXIT
export PYTHONUNBUFFERED=1
failed=()
"${chart[@]}" || failed+=(chart)
"${node[@]}" || failed+=(node)
"${add_ons[@]}" >"$logs/add-ons" 2>&1 &
replacing=$!
"${operators[@]}" || failed+=(operators)
"${oidc[@]}" || failed+=(oidc)
"${cel[@]}" || failed+=(cel)
"${hardening[@]}" || failed+=(hardening)
wait "$comparison" || failed+=(api)
wait "$replacing" || failed+=(add-ons)
cat "$logs/api" "$logs/add-ons"
[ ${#failed[@]} = 0 ] || die "failed: ${failed[*]}"
