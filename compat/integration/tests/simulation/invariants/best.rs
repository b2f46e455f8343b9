//! When a world without faults is at rest, each pair is on the best path that it has, and its pods' packets arrive.

use litek8s_crds::PathKind;

use crate::world::{TRAFFIC, World};

pub(crate) fn broken(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    for (a, b) in world.pairs().into_iter().flat_map(|(a, b)| [(a, b), (b, a)]) {
        let (route, kind) = (world.route(a, b), world.agents[a].kind(b));
        let is_hard = |id: usize| world.site[id].is_some_and(|site| world.routers[site].rules.hard);
        let is_best = if world.site[a].is_some() && world.site[a] == world.site[b] {
            let is_trusted = world.is_trusted(a) && world.is_trusted(b);
            route == "direct" && kind == Some(if is_trusted { PathKind::Routed } else { PathKind::Lan })
        } else if world.lines[a].blocks_udp || world.lines[b].blocks_udp {
            let is_server = [a, b].iter().any(|id| world.is_server(*id));
            if is_server {
                route == "direct" && kind == Some(PathKind::Tls)
            } else {
                route.starts_with("via")
            }
        } else if route == "direct" {
            kind == Some(PathKind::Udp)
        } else {
            world.site[a].is_some() && world.site[b].is_some() && (is_hard(a) || is_hard(b))
        };
        let arrives = world.arrived.get(&(a, b)).is_some_and(|at| world.now <= at + 2 * TRAFFIC);
        if !is_best || !arrives {
            found
                .push(format!("n{a} has n{b} {route}, {kind:?} at {}; packets arrive: {arrives}", world.now));
        }
    }
    found
}
