//! Random faults in the simulated cluster. An address may have two holders only as long as
//! the module `election` allows, and once the faults are over it has one, which the API names.
//!
//! `SIM_SEEDS` sets the number of seeds, and `SIM_SEED` runs one. A seed that fails prints its faults.

use std::net::IpAddr;
use std::time::Duration;

use super::cluster::{Cluster, Fault};
use super::lan::address;

const SEEDS: u64 = 300;
const STEPS: usize = 6;
/// How long two nodes on one link may hold one address, unless one was plugged in with it and has no agent.
const MAX_OVERLAP: Duration = Duration::from_secs(8);
/// How long a cluster may take to settle after its last fault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The pauses between two steps, in milliseconds: around the timeouts of monitors, Leases, the election and addresses.
const PAUSES: [u64; 10] = [5, 40, 300, 700, 1500, 2700, 4000, 7000, 12_000, 65_000];

/// `SplitMix64`, so that a seed means the same in every build.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % limit as u64).unwrap()
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// Most faults hit a node that holds a VIP.
    fn fault(&mut self, cluster: &Cluster, size: u8, vips: &[IpAddr]) -> Fault {
        let holders = vips.iter().flat_map(|vip| cluster.lan.holders(*vip).repeat(3));
        let node = self.pick(&Vec::from_iter(holders.chain(1..=size)));
        self.pick(&[
            Fault::PowerOff(node),
            Fault::Unplug(node),
            Fault::Unplug(node),
            Fault::KillAgent(node),
            Fault::StopAgent(node),
            Fault::PauseAgent(node),
            Fault::LoseApi(node),
            Fault::SlowWatch(node),
            Fault::Drain(node),
            Fault::RemovePod(node),
            Fault::PauseServer,
            Fault::KillServer,
        ])
    }
}

fn is_settled(cluster: &Cluster, vips: &[IpAddr]) -> bool {
    vips.iter().all(|&vip| {
        let (Some(placement), [holder]) = (cluster.api.placement(vip), &cluster.lan.holders(vip)[..]) else {
            return false;
        };
        let mut conditions = placement.status.iter().flat_map(|status| &status.conditions);
        placement.spec.node == format!("n{holder}")
            && !placement.is_withdrawn()
            && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
    })
}

/// Returns how many VIPs moved, and the longest overlap.
fn simulate(seed: u64) -> Result<(usize, Duration), String> {
    let mut random = Random(seed);
    let (size, vips) = (random.pick(&[2, 3, 3, 4]), &[address(10), address(11)][..random.pick(&[1, 1, 2])]);
    let (mut cluster, mut history) = (Cluster::new(size, vips), vec![format!("seed {seed}, {size} nodes")]);
    let mut step = 0;
    while step < STEPS || !cluster.faults().is_empty() {
        let ends = step >= STEPS || random.below(4) < cluster.faults().len();
        let fault = if ends { random.pick(cluster.faults()) } else { random.fault(&cluster, size, vips) };
        let is_active = cluster.faults().contains(&fault);
        if is_active {
            cluster.end(fault)
        } else {
            cluster.begin(fault)
        }
        let pause =
            Duration::from_millis(random.pick(&PAUSES[..if step < STEPS { PAUSES.len() } else { 7 }]));
        cluster.run(pause);
        let holders = Vec::from_iter(vips.iter().map(|vip| cluster.lan.holders(*vip)));
        let verb = if is_active { "ends" } else { "begins" };
        history.push(format!(
            "{fault:?} {verb}; {pause:?} later on {holders:?}, overlap {:?}",
            cluster.longest_overlap
        ));
        step += 1;
    }
    let settled = cluster.run_until(SETTLE_TIMEOUT, |cluster| is_settled(cluster, vips));
    if settled.is_none() || cluster.longest_overlap > MAX_OVERLAP {
        let placements =
            Vec::from_iter(vips.iter().map(|vip| serde_json::json!(cluster.api.placement(*vip))));
        history.push(format!(
            "settled after {settled:?}, overlap {:?}: {}",
            cluster.longest_overlap,
            serde_json::json!(placements)
        ));
        return Err(history.join("\n"));
    }
    Ok((cluster.api.moves.len(), cluster.longest_overlap))
}

/// Runs every second seed. Two tests share the seeds, so that they can use two processors.
fn simulate_half(first: u64) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    if let Some(seed) = number("SIM_SEED") {
        return println!("{:?}", simulate(seed).unwrap_or_else(|history| panic!("{history}")));
    }
    let seeds = (first..number("SIM_SEEDS").unwrap_or(SEEDS)).step_by(2);
    let (passed, failed): (Vec<_>, Vec<_>) = seeds.map(simulate).partition(Result::is_ok);
    assert!(failed.is_empty(), "{}", Vec::from_iter(failed.into_iter().filter_map(Result::err)).join("\n\n"));
    let (moves, overlaps): (Vec<usize>, Vec<Duration>) = passed.into_iter().flatten().unzip();
    println!("{} moves, longest overlap {:?}", moves.iter().sum::<usize>(), overlaps.iter().max());
    assert!(moves.iter().sum::<usize>() > moves.len() / 4, "the faults no longer move VIPs");
}

#[test]
fn an_address_has_one_holder_under_the_faults_of_even_seeds() {
    simulate_half(0);
}

#[test]
fn an_address_has_one_holder_under_the_faults_of_odd_seeds() {
    simulate_half(1);
}
