//! A rolling upgrade of three servers and their agents from a release to this build, while clients write.
//!
//! It needs the release's binary in `LITEK8S_RELEASE_BIN`, which `make upgrade` builds; `make test-all` leaves it out.

#[path = "upgrade/handover.rs"]
mod handover;
#[path = "upgrade/mixed.rs"]
mod mixed;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context, Result, anyhow, ensure};
use litek8s_compat::{Background, eventually};

use super::by_hand::{FIRST, Machines, prints, restore_command};

const SERVERS: [u8; 3] = [1, 2, 3];
/// The machine of the clients and their load balancer.
const CLIENT: u8 = 4;
const WRITERS: usize = 2;
/// How many writes must be acknowledged in each state of the upgrade.
const WRITES: usize = 10;
/// The most writes of one client.
const MAX_WRITES: usize = 100_000;
const ADMIN: &str = "--kubeconfig DIR/s1/admin.kubeconfig";
/// When each node last became ready or stopped being so.
const READINESS: &str = r#"get nodes -o jsonpath={.items[*].status.conditions[?(@.type=="Ready")]['status','lastTransitionTime']}"#;

fn release() -> Result<String> {
    std::env::var("LITEK8S_RELEASE_BIN").context("LITEK8S_RELEASE_BIN is not set: run `make upgrade`")
}

fn server(machines: &Machines, program: &str, n: u8) -> Result<Background> {
    // Only the first server has the ranges: the others must take them from it.
    let role = match n {
        1 => "--cluster-init --service-cidr 10.200.0.0/16".to_owned(),
        _ => format!("--server {FIRST} --token-file DIR/s1/server-token"),
    };
    let own = format!("--node-name s{n} --data-dir DIR/s{n} --listen 0.0.0.0:6443 --node-ip 192.0.2.{n}");
    let server =
        machines.start(n, &format!("LITEK8S_RAFT_HEARTBEAT_MS=300 {program} apiserver {own} {role}"))?;
    eventually("a ready server", || machines.kubectl(n, "get --raw /readyz"))?;
    prints(" yes ", usize::from(n), || {
        let list = machines.run(1, &format!("litek8s server list {ADMIN}"))?;
        ensure!(!list.contains("joining") && !list.contains("learner"), "{list}");
        Ok(list.lines().take(usize::from(n) + 1).collect::<Vec<_>>().join("\n"))
    })?;
    Ok(server)
}

fn agent(machines: &Machines, command: &str, n: u8) -> Result<Background> {
    let own = format!("--node-name s{n} --node-ip 192.0.2.{n} --state-dir DIR/agent{n}");
    let agent =
        machines.start(n, &format!("{command} {own} --join {FIRST} --token-file DIR/s1/server-token"))?;
    let renewed =
        || machines.kubectl(1, &format!("get lease s{n} -n kube-node-lease -o jsonpath={{.spec.renewTime}}"));
    let before = renewed().ok();
    eventually("a heartbeat of the agent", || {
        (Some(renewed()?) != before).then_some(()).context("none yet")
    })?;
    Ok(agent)
}

/// Runs kubectl through the load balancer.
fn balanced(machines: &Machines, line: &str) -> Result<String> {
    let flags = "--server https://127.0.0.1:7443 --cache-dir DIR/cache --request-timeout 60s";
    machines.run(CLIENT, &format!("kubectl {ADMIN} {flags} {line}"))
}

/// Creates objects and reads them back until `done`, and returns their names. No request is repeated.
fn write(machines: &Machines, writer: usize, done: &AtomicBool, count: &AtomicUsize) -> Result<Vec<String>> {
    let mut names = Vec::new();
    while !done.load(Ordering::Relaxed) && names.len() < MAX_WRITES {
        let name = format!("w{writer}-{}", names.len());
        balanced(machines, &format!("create secret generic {name} --from-literal name={name}"))?;
        balanced(machines, &format!("get --raw /api/v1/namespaces/default/secrets/{name}"))?;
        names.push(format!("secret/{name}"));
        count.fetch_add(1, Ordering::Relaxed);
    }
    Ok(names)
}

#[tokio::test]
async fn three_servers_and_their_agents_are_upgraded_under_writes() -> Result<()> {
    let release = release()?;
    let machines = &Machines::new("upgrade", CLIENT).await?;
    let mut servers = SERVERS.iter().map(|n| server(machines, &release, *n)).collect::<Result<Vec<_>>>()?;
    // With a runtime it would mount /var/lib/kubelet on this machine.
    let old_agent = format!("{release} agent --runtime none");
    let mut agents = SERVERS.iter().map(|n| agent(machines, &old_agent, *n)).collect::<Result<Vec<_>>>()?;
    prints(" Ready", SERVERS.len(), || machines.kubectl(1, "get nodes"))?;
    let readiness = machines.kubectl(1, READINESS)?;
    ensure!(readiness.matches("True").count() == SERVERS.len(), "{readiness}");
    let _lb = machines.start(
        CLIENT,
        &format!("{release} lb --listen 127.0.0.1:7443 --server {FIRST} --state-dir DIR/lb"),
    )?;
    prints("https://", SERVERS.len(), || Ok(std::fs::read_to_string(machines.path("lb/servers.json"))?))?;

    let (done, count) = (&AtomicBool::new(false), &AtomicUsize::new(0));
    let more_writes = || {
        let before = count.load(Ordering::Relaxed);
        (before + 1..=before + WRITES).try_for_each(|wanted| {
            eventually("another write", || {
                (count.load(Ordering::Relaxed) >= wanted).then_some(()).context("none")
            })
        })
    };
    let mut upgrade = || {
        // The server with the flag is neither first nor last.
        for n in [2, 1, 3] {
            more_writes()?;
            let at = usize::from(n) - 1;
            servers.remove(at).terminate()?;
            more_writes()?;
            servers.insert(at, server(machines, "litek8s", n)?);
        }
        for n in SERVERS {
            agents.remove(0).terminate()?;
            agents.push(agent(machines, "litek8s agent --runtime none", n)?);
            more_writes()?;
        }
        // These two ran with the default range. They learn the cluster's, and apply it with their next start.
        for n in [2, 3] {
            let (at, file) = (usize::from(n) - 1, machines.path(&format!("s{n}/settings.json")));
            prints("10.200.0.0/16", 1, || Ok(std::fs::read_to_string(&file)?))?;
            servers.remove(at).terminate()?;
            servers.insert(at, server(machines, "litek8s", n)?);
            more_writes()?;
        }
        anyhow::Ok(())
    };
    let (upgraded, written) = std::thread::scope(|scope| {
        let writers: Vec<_> =
            (0..WRITERS).map(|writer| scope.spawn(move || write(machines, writer, done, count))).collect();
        let upgraded = upgrade();
        done.store(true, Ordering::Relaxed);
        let joined =
            writers.into_iter().map(|writer| writer.join().map_err(|_| anyhow!("a writer panicked"))?);
        (upgraded, joined.collect::<Result<Vec<_>>>())
    });
    let written: BTreeSet<String> = written.context("a request failed")?.into_iter().flatten().collect();
    upgraded?;
    println!("{} writes were acknowledged", written.len());

    for n in SERVERS {
        let found = machines.kubectl(n, "get secrets -o name")?;
        ensure!(found.lines().map(str::to_owned).collect::<BTreeSet<_>>() == written, "s{n} has {found}");
        let made = format!("create service clusterip s{n} --tcp 80 -o jsonpath={{.spec.clusterIP}}");
        let address = machines.kubectl(n, &made)?;
        ensure!(address.starts_with("10.200."), "s{n} gave a Service {address}");
    }
    let now = machines.kubectl(1, READINESS)?;
    ensure!(now == readiness, "the nodes were {readiness}, and are {now}");
    eventually("the new features", || machines.run(1, &format!("litek8s token rotate {ADMIN}")))?;
    machines.cluster.passed()
}

#[tokio::test]
async fn a_server_steps_back_by_the_snapshot_of_its_upgrade() -> Result<()> {
    let (release, machines) = (release()?, &Machines::new("stepback", 1).await?);
    let run = |program: &str, secret: &str| {
        let _server = server(machines, program, 1)?;
        let _agent = agent(machines, &format!("{program} agent --runtime none"), 1)?;
        machines.kubectl(1, &format!("create secret generic {secret}"))?;
        machines.kubectl(1, "get secrets -o jsonpath={.items[*].metadata.name}")
    };
    run(&release, "a")?;
    ensure!(run("litek8s", "b")? == "a b");
    machines.run(1, &format!("{} --yes", restore_command(machines, "before-upgrade")?))?;
    ensure!(run(&release, "c")? == "a c");
    ensure!(run("litek8s", "d")? == "a c d");
    ensure!(machines.path("s1/snapshots").read_dir()?.count() == 2, "each upgrade has its snapshot");
    machines.cluster.passed()
}
