#!/usr/bin/env bash
# Simulates clusters of raft replicas: sim.sh COUNT runs so many new seeds, sim.sh --seed N one with all its facts.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/say.sh
# openraft checks its state after every step, with code that is compiled in our crate: optimised, it runs ten times as many seeds.
run() {
    cargo test --quiet --locked --config profile.dev.package.litek8s-raft.opt-level=1 \
        -p litek8s-features -p litek8s-raft --test sim -- --nocapture --exact "seeds::$1"
}
if [ "${1:-}" = --seed ]; then
    export LITEK8S_SIM_SEED="$2" LITEK8S_SIM_FACTS=1
    run one_seed
else
    # Other ones every second: what they find is told with its seed.
    export LITEK8S_SIM_SEEDS="${1:-1000}" LITEK8S_SIM_FIRST="${LITEK8S_SIM_FIRST:-$(date +%s)}"
    say "simulating $LITEK8S_SIM_SEEDS seeds from $LITEK8S_SIM_FIRST"
    run every_seed_keeps_the_invariants
fi
