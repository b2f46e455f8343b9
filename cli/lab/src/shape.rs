//! `dev shape` and `dev unshape`: delay, a rate limit and loss on a member's line, for kernels without netem.
//!
//! The line's port moves to a bridge of its own, and a process carries the frames between that and the segment. Nothing
//! changes inside the member, so a shape outlasts its reboots.
//!
//! ```text
//! member ── PORT ── bridge s-PORT ── TAP m-PORT ── dev shaper ── TAP n-PORT ── the segment's bridge
//! ```

pub(crate) mod shaper;
mod tap;

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use litek8s_kernel::{Links, Netns};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::state::Directory;
use crate::{Cable, ClusterName, Direction, Member, Running, Shape, Topology, down, faults, network};

/// How long a shaper may take to start and to confirm a change.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Replaces the shape of these directions of a member's line. A line that is cut stays cut.
pub(crate) async fn shape(
    name: &ClusterName,
    member: &Member,
    direction: Direction,
    shape: Shape,
    program: &Path,
) -> Result<()> {
    let (directory, state) = faults::load(name)?;
    let _lock = directory.lock()?;
    let topology = state.topology();
    let (cable, namespace) = (line(&topology, member)?, network::open(&topology, &Member::Lan)?);
    let (lan, [near, far]) = (Links::open(&namespace)?, shaper::devices(&cable.port()));
    if lan.get(&near).await.is_err() {
        start(&directory, &namespace, &cable, program).context("start the shaper")?;
    }
    configure(&directory, &cable, direction, shape).await?;

    let bridge = network::shaper_bridge(&cable);
    if lan.get(&bridge).await.is_err() {
        lan.add_bridge(&bridge).await?;
    }
    lan.attach(&near, &bridge).await?;
    lan.attach(&far, &cable.segment.bridge()).await?;
    network::move_port(&lan, &cable, &bridge).await
}

/// Undoes [`shape`]. Frames that are under way are lost. Without a shape it does nothing.
pub(crate) async fn unshape(name: &ClusterName, member: &Member) -> Result<()> {
    let (directory, state) = faults::load(name)?;
    let _lock = directory.lock()?;
    let topology = state.topology();
    let cable = line(&topology, member)?;
    let lan = Links::open(&network::open(&topology, &Member::Lan)?)?;
    let (bridge, [_, far]) = (network::shaper_bridge(&cable), shaper::devices(&cable.port()));
    let mut shaper = None;
    if lan.get(&far).await.is_ok() {
        shaper = Some(configure(&directory, &cable, Direction::Both, Shape::default()).await?);
        // A late frame would make the segment's bridge look for the member at the wrong port.
        lan.set_down(&far).await?;
    }
    if lan.get(&bridge).await.is_ok() {
        network::move_port(&lan, &cable, &cable.segment.bridge()).await?;
        lan.delete(&bridge).await?;
    }
    shaper.map_or(Ok(()), down::kill)
}

/// The cable at a member's `eth0`.
fn line(topology: &Topology, member: &Member) -> Result<Cable> {
    let mut cables = topology.cables().into_iter();
    cables.find(|cable| cable.member == *member && cable.device() == "eth0").with_context(|| {
        format!(
            "{member} has no link to shape in cluster {}: specify one of the cluster's homes, nodes \
             or servers",
            topology.name()
        )
    })
}

fn socket(directory: &Directory, cable: &Cable) -> PathBuf {
    directory.path().join(format!("{}.sock", cable.port()))
}

fn log(directory: &Directory) -> PathBuf {
    directory.path().join("logs/shaper.log")
}

/// Starts a shaper in the namespace of the bridges, where `down` finds it.
fn start(directory: &Directory, lan: &Netns, cable: &Cable, program: &Path) -> Result<()> {
    let path = socket(directory, cable);
    if path.exists() {
        fs::remove_file(&path)?;
    }
    let listener = OwnedFd::from(UnixListener::bind(&path)?);
    let log = fs::File::options().create(true).append(true).open(log(directory))?;
    let mut command = lan.command(program)?;
    command.args(["dev", "shaper", &cable.port()]).current_dir("/").process_group(0);
    Ok(command.stdin(listener).stdout(Stdio::null()).stderr(log).spawn().map(drop)?)
}

/// Returns the shaper's process when its devices exist and the shape is in force.
async fn configure(
    directory: &Directory,
    cable: &Cable,
    direction: Direction,
    shape: Shape,
) -> Result<Running> {
    let exchange = async {
        let mut stream = UnixStream::connect(socket(directory, cable)).await?;
        stream.write_all(&serde_json::to_vec(&(direction, shape))?).await?;
        stream.shutdown().await?;
        anyhow::Ok(Running::of(stream.read_u32().await?))
    };
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, exchange).await.unwrap_or_else(|late| Err(late.into()));
    answer.with_context(|| {
        format!("the shaper of {} does not answer; see {}", cable.member, log(directory).display())
    })
}
