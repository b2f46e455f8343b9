#!/usr/bin/env bash
# Runs the benchmarks on a built binary: bench.sh DIRECTORY [--part NAME]... [flags]
# Without any --part, all parts run. The flags go to litek8s-bench if it runs, and else to the named programs.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$PWD/.tools/bin:$PATH"
built=$1
shift

# The parts that are programs of their own. Each takes the binary's path. All others are litek8s-bench's.
declare -A programs=(
    [ageing]=bench/cluster/ageing.py
    [backups]=bench/volumes/volume_backups.py
    [bad-days]=bench/outages/bad_days.py
    [cluster]=bench/cluster/cluster.py
    [copies]=bench/volumes/volume_copies.py
    [daily-use]=bench/daily-use/daily_use.py
    [dev-in-docker]=bench/cluster/dev_in_docker.py
    [disturbances]=bench/outages/disturbances.py
    [doctor]=bench/cluster/doctor.py
    [fencing]=bench/outages/fencing.py
    [first-pod]=bench/pods/first_pod.py
    [install-agents]=bench/cluster/install_agents.py
    [mesh-backups]=bench/volumes/mesh_backups.py
    [migrate-check]=bench/migrate/migrate_check.py
    [names]=bench/pods/names.py
    [notifications]=bench/endurance/notifications.py
    [outages]=bench/outages/outages.py
    [packets]=bench/pods/packets.py
    [pods]=bench/pods/run.py
    [policy]=bench/pods/policy.py
    [policy-connections]=bench/pods/policy_connections.py
    [pulls]=bench/pods/image_pulls.py
    [resets]=bench/outages/resets.py
    [rest]=bench/endurance/rest.py
    [restores]=bench/volumes/volume_restores.py
    [scrape]=bench/pods/scrape.py
    [services]=bench/pods/services.py
    [shared-images]=bench/pods/shared_images.py
    [size]=bench/endurance/size.py
    [standbys]=bench/volumes/standbys.py
    [trusted-lan]=bench/pods/trusted_lan.py
    [vip-cost]=bench/cluster/vip_cost.py
    [volumes]=bench/volumes/volumes.py
    [web-ui]=bench/cluster/web_ui.py
)

own=() parts=() flags=()
while [ $# != 0 ]; do
    case $1 in
    --part) part=${2:?--part needs a name} && shift ;;
    --part=*) part=${1#--part=} ;;
    *) flags+=("$1") && shift && continue ;;
    esac
    shift
    if [ -n "${programs[$part]:-}" ]; then own+=("$part"); else parts+=(--part "$part"); fi
done

if [ ${#parts[@]} != 0 ] || [ ${#own[@]} = 0 ]; then
    "$built/litek8s-bench" --binary "$built/litek8s" "${parts[@]}" "${flags[@]}"
    [ ${#parts[@]} != 0 ] || own=("${!programs[@]}")
    flags=()
fi
for part in "${own[@]}"; do
    PYTHONPATH=bench/pods:compat:compat/upstream python3 "${programs[$part]}" "$built/litek8s" "${flags[@]}"
done
