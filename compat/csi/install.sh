#!/usr/bin/env bash
# install.sh STORAGE CONTROLLER_NODE: installs the driver in the test cluster of $KUBECONFIG, whose nodes have its image.
# STORAGE is a folder that all nodes see.
set -euo pipefail
here=$(dirname "$0")
kubectl=("$here/../../.tools/bin/kubectl" --kubeconfig "$KUBECONFIG" --cache-dir "$1/kubectl-cache")
mkdir -p "$1/faults" "$1/volumes"
touch "$1/calls" "$1/violations"
"${kubectl[@]}" create configmap loop-csi --namespace kube-system --from-file "$here/loop_csi"
sed "s|\$STORAGE|$1|; s|\$CONTROLLER_NODE|$2|" "$here/driver.yaml" | "${kubectl[@]}" create --filename -
