//! Simulates a whole mesh in one process and in virtual time: agents, the relay router, WireGuard, and routers with
//! Linux' NAT. A seed determines everything that happens. `make test` runs some seeds and `make sim-mesh` thousands. A
//! failure names its seed, and `SIM_SEED=<seed>` runs only that one.

#![allow(clippy::unwrap_used, clippy::panic, reason = "what does not hold ends the test")]

#[path = "simulation/agent.rs"]
mod agent;
#[path = "simulation/invariants.rs"]
mod invariants;
#[path = "simulation/nat.rs"]
mod nat;
#[path = "simulation/random.rs"]
mod random;
#[path = "simulation/scenario.rs"]
mod scenario;
#[path = "simulation/wireguard.rs"]
mod wireguard;
#[path = "simulation/world.rs"]
mod world;

#[path = "simulation/bad_lines.rs"]
mod bad_lines;
#[path = "simulation/best_paths.rs"]
mod best_paths;
#[path = "simulation/cases.rs"]
mod cases;
#[path = "simulation/isolation.rs"]
mod isolation;
#[path = "simulation/outages.rs"]
mod outages;

/// How many seeds are run unless `SIM_SEEDS` is set.
const SEEDS: u64 = 20;

#[test]
fn every_seed_keeps_the_invariants() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds = match number("SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => {
            number("SIM_FIRST").unwrap_or(1)
                ..number("SIM_FIRST").unwrap_or(1) + number("SIM_SEEDS").unwrap_or(SEEDS)
        }
    };
    let mut broken = Vec::new();
    for seed in seeds {
        let found = [scenario::run(seed), best_paths::run(seed)].concat();
        if !found.is_empty() {
            broken.push(format!("seed {seed}:\n  {}", found.join("\n  ")));
        }
    }
    assert!(
        broken.is_empty(),
        "{} seeds broke an invariant\n{}",
        broken.len(),
        broken[..broken.len().min(10)].join("\n")
    );
}
