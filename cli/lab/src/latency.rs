//! Simulates the distance between sites, for kernels without netem: the default router passes each IPv4 packet through a
//! TUN device, which returns it later. Unlike [`crate::Delay`], it also delays WireGuard and ends no connection.

use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_kernel::Tun;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::{Lab, Member, Tasks};

const DEVICE: &str = "latency";
const TABLE: u32 = 40;
/// How many packets may be under way.
const MAX_PACKETS: usize = 8192;
const MTU: usize = 1500;

/// Delays the packets between sites until it is dropped. A cluster can have one in its life.
#[derive(Debug)]
pub struct Latency {
    _tasks: Tasks,
}

impl Latency {
    /// Adds `round_trip` between any two sites, half in each direction.
    ///
    /// # Errors
    /// When the kernel has no TUN devices.
    pub async fn start(lab: &Lab, round_trip: Duration) -> Result<Self> {
        let (tasks, router) = (Tasks::inside(lab, &Member::Outside, 1)?, lab.namespace(&Member::Outside)?);
        let device = tasks.spawn(async move { Tun::open(&router, DEVICE) }).await??;
        tasks.spawn(reflect(device, round_trip / 2));
        // The route goes with the device, and the rule then has no effect.
        let script = format!(
            "echo 0 >/proc/sys/net/ipv4/conf/{DEVICE}/rp_filter; ip link set {DEVICE} txqueuelen {MAX_PACKETS} up
             ip route add default dev {DEVICE} table {TABLE}; ip rule add iif eth0 lookup {TABLE}"
        );
        let output = lab.command(&Member::Outside, "sh")?.args(["-ec", &script]).output()?;
        ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(Self { _tasks: tasks })
    }
}

async fn reflect(device: Tun, delay: Duration) {
    let (queue, mut packets) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_PACKETS);
    let receiving = async {
        let mut packet = [0; MTU];
        while let Ok(length) = device.receive(&mut packet).await {
            // A full queue drops, like a router's.
            let _ = queue.try_send((Instant::now() + delay, packet[..length].to_vec()));
        }
    };
    let sending = async {
        while let Some((due, packet)) = packets.recv().await {
            sleep_until(due).await;
            if device.send(&packet).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        () = receiving => {}
        () = sending => {}
    }
}
