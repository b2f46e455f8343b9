#!/usr/bin/env bash
# From a fresh clone to nginx behind virtual IPs: tools, build, a three-node cluster on this machine, the sample, the proof.
# The second run keeps what runs and only brings it to what is asked. LITEK8S_BIN names a binary built elsewhere.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
export PATH="$PWD/.tools/bin:$PATH:/usr/sbin:/sbin"
[ "$(id -u)" = 0 ] || die "a dev cluster needs root to create network namespaces: run this as root, for example with sudo"

nodes=3                 # the server, node-1 and node-2
far_client=198.51.100.1 # behind the router, on neither of the nodes' networks
patience=60             # seconds any one condition may take

binary=${LITEK8S_BIN:-}
[ -n "$binary" ] || say "on two cores the first run takes about 12 minutes, nearly all of them for the build"
scripts/tools.sh up --plan
if [ -n "$binary" ]; then
    scripts/tools.sh up
else
    scripts/tools.sh build
    # Not optimised, but fast enough to look around in. `make test` goes on from this build.
    with_tools up cargo build --locked -p litek8s-features -p litek8s
    binary=$(scripts/target-dir.sh)/debug/litek8s
fi

say "starting a cluster of $nodes nodes"
"$binary" dev up --like-installer --nodes "$((nodes - 1))"
KUBECONFIG=$("$binary" dev status -o json | python3 -c 'import json, sys; print(json.load(sys.stdin)["kubeconfig"])')
export KUBECONFIG

# Tries a command until it succeeds; says what it waited for when it never does.
await() { # what, command...
    local what=$1 end=$(($(date +%s) + patience))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$(date +%s)" -lt "$end" ] || die "waited ${patience}s for $what: $("$@" 2>&1 | tail -3)"
        sleep 0.2
    done
}

kubectl wait nodes --all --for=condition=ContainerRuntimeReady --timeout=15s >/dev/null ||
    die "the nodes cannot run pods: $(kubectl get node node-1 \
        -o 'jsonpath={.status.conditions[?(@.type=="ContainerRuntimeReady")].message}')"

say "giving nginx to the nodes"
"$binary" dev load .tools/images/nginx.tar

say "applying docs/samples: nginx, and then the network of its virtual IPs"
kubectl apply -f docs/samples/pods
kubectl rollout status deployment/web --timeout="${patience}s" >/dev/null ||
    die "nginx does not run: $(kubectl get pods; kubectl events --types=Warning)"
# Only now: the node of the first ready pod would get all addresses, and keep them until they are rebalanced.
kubectl apply -f docs/samples/1-vipconfig.yaml -f docs/samples/2-vipnetwork.yaml

wanted=$(kubectl get service web -o 'jsonpath={.metadata.annotations.netwrangler\.dev/addresses}' | tr , ' ')
placed() { [ "$(kubectl get vipaddresses -A --no-headers | wc -l)" -ge "$(wc -w <<<"$wanted")" ]; }
say "waiting until every virtual IP is placed and in place"
await "$(wc -w <<<"$wanted") VipAddresses" placed
kubectl wait vipaddresses --all -A --for=condition=Ready --timeout="${patience}s" >/dev/null

# Prints a command, and runs it.
show() {
    printf '\n$ %s\n' "$*"
    "$@"
}
show kubectl get pods -o wide
show kubectl get vipaddresses
echo
ask() { "$binary" dev exec outside -- "$binary" dev request --source "$far_client" "http://$1/"; }
for address in $wanted; do
    await "an answer from $address" ask "$address"
    printf 'from outside (%s): http://%s/ is answered by %s\n' "$far_client" "$address" "$(ask "$address")"
done
show kubectl logs --selector app=web --container nginx --tail 1 --prefix
show kubectl get service web
show kubectl exec deployment/web --container nginx -- wget -qO- http://web/
measured() { [ "$(kubectl top pods --selector app=web --no-headers | wc -l)" -ge "$nodes" ]; }
await "the pods' metrics" measured
show kubectl top pods
echo
say "up. Next:"
echo "  export KUBECONFIG=$KUBECONFIG PATH=$PWD/.tools/bin:$(dirname "$binary"):\$PATH"
# Suggest a node other than the server, so that kubectl keeps working.
for address in $wanted; do
    answer=$(ask "$address") # "POD on NODE"
    node=${answer##* }
    [ "$node" = server ] || break
done
cat <<END
  # Pull the plug of $node, which has $address, while a client keeps asking:
  (sleep 2; litek8s dev power-off $node) &
  for i in \$(seq 20); do litek8s dev exec outside -- litek8s dev request --timeout 500 http://$address/; sleep 0.5; done
  kubectl get nodes,pods -o wide
  litek8s dev start $node
  litek8s dev down
END
