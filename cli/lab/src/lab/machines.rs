//! What a test does to whole machines, and how it looks into them. None of it needs the cluster's API.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use litek8s_kernel::Netns;

use super::Lab;
use crate::machine::Machine;
use crate::{Direction, Member, Running, ServerClock, Shape, Stopped, faults, network, power, shape};

impl Lab {
    /// Cuts the power of a node or a server, like `dev power-off`.
    ///
    /// # Errors
    /// When the member is neither.
    pub async fn power_off(&self, member: &Member) -> Result<()> {
        faults::power_off(self.topology().name(), member).await
    }

    /// Switches a member on and starts its dead processes like `dev start`, without waiting until they are ready.
    ///
    /// # Errors
    /// When the member runs no process of the cluster, or does not boot.
    pub async fn start(&self, member: &Member) -> Result<()> {
        faults::start(self.topology().name(), member, self.program()).await
    }

    /// Starves a machine: none of its processes and pods runs until the result is dropped.
    ///
    /// # Errors
    /// When there is no such member.
    pub fn freeze(&self, member: &Member) -> Result<Stopped> {
        power::stop(self.topology(), member)
    }

    /// Stops a machine's processes and pods and cuts its cables, like `dev pause`.
    ///
    /// # Errors
    /// When the member is no node or server, or is off.
    pub async fn pause(&self, member: &Member) -> Result<()> {
        faults::set_paused(self.topology().name(), member, true).await
    }

    /// Undoes [`Lab::pause`].
    ///
    /// # Errors
    /// As [`Lab::pause`].
    pub async fn resume(&self, member: &Member) -> Result<()> {
        faults::set_paused(self.topology().name(), member, false).await
    }

    /// Replaces the shape of these directions of the cable at a member's `eth0`, like `dev shape`.
    ///
    /// # Errors
    /// When there is no such cable, or the kernel has no TAP devices.
    pub async fn shape(&self, member: &Member, direction: Direction, shape: Shape) -> Result<()> {
        shape::shape(self.topology().name(), member, direction, shape, self.program()).await
    }

    /// Undoes [`Lab::shape`]. Frames that are under way are lost.
    ///
    /// # Errors
    /// When there is no such cable.
    pub async fn unshape(&self, member: &Member) -> Result<()> {
        shape::unshape(self.topology().name(), member).await
    }

    /// Sets the time of day of a node's agent; `None` is the right time. The first call takes effect at the agent's
    /// next start, and later ones at once, like a step by NTP.
    ///
    /// # Errors
    /// When the time is before 1970.
    pub fn set_node_clock(&self, node: &Member, time: Option<SystemTime>) -> Result<()> {
        let seconds =
            |time: SystemTime| anyhow::Ok(i64::try_from(time.duration_since(UNIX_EPOCH)?.as_secs())?);
        let now = SystemTime::now();
        ServerClock::of_agent(&self.directory, node).set(seconds(time.unwrap_or(now))? - seconds(now)?)
    }

    /// Chooses the binary of a node's agent from its next start on; `None` is the one under test.
    ///
    /// # Errors
    /// When the file does not exist.
    pub fn set_agent_program(&self, node: &Member, program: Option<&Path>) -> Result<()> {
        let _lock = self.directory.lock()?;
        let mut state = self.state()?;
        state.agent_programs.remove(&node.to_string());
        if let Some(program) = program {
            let program = program.canonicalize().with_context(|| format!("find {}", program.display()))?;
            state.agent_programs.insert(node.to_string(), program);
        }
        self.directory.save(&state)
    }

    /// The disk of a node in a cluster with lossy disks.
    pub fn lossy_disk(&self, node: &Member) -> crate::Disk {
        Machine::of(self.topology().name(), node).lossy_disk()
    }

    /// Adds a machine that is no node to a home. Its IPv4 address ends in `number`.
    ///
    /// # Errors
    /// When the name is taken, or there is no such home.
    pub async fn add_host(&self, name: &str, home: &Member, number: u8) -> Result<Member> {
        let host = Member::Pod(name.to_owned());
        network::add_host(self.topology(), &host, home, number).await?;
        Ok(host)
    }

    /// The oldest process of each pod that runs on a node, by the `HOSTNAME` in its environment.
    ///
    /// # Errors
    /// When the record of the node's boot cannot be read.
    pub fn running_pods(&self, node: &Member) -> Result<BTreeMap<String, Running>> {
        let mut processes = Machine::of(self.topology().name(), node).processes()?;
        processes.sort_by_key(|process| std::cmp::Reverse((process.started, process.pid)));
        Ok(processes.into_iter().filter_map(|process| Some((pod_name(process)?, process))).collect())
    }

    /// The network namespace of a pod that runs on a node.
    ///
    /// # Errors
    /// When no container of the pod runs there.
    pub fn pod_network(&self, node: &Member, pod: &str) -> Result<Netns> {
        let process = self.running_pods(node)?.remove(pod);
        let process = process.with_context(|| format!("{pod} does not run on {node}"))?;
        Ok(Netns::at(Path::new(&format!("/proc/{}/ns/net", process.pid)))?)
    }
}

fn pod_name(process: Running) -> Option<String> {
    let environment = fs::read_to_string(format!("/proc/{}/environ", process.pid)).ok()?;
    let name = environment.split('\0').find_map(|variable| variable.strip_prefix("HOSTNAME="))?;
    // The node's own processes inherit the variable from the test.
    (std::env::var("HOSTNAME").as_deref() != Ok(name)).then(|| name.to_owned())
}
