//! Remembers who turned forwarding on since the machine booted. If the agent did, the machine is no router.
//!
//! 0.4.0 kept no record, and the kernel does not say who wrote a sysctl. So a machine that forwards already counts as a
//! router, and one that was upgraded is judged at its next boot.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_kernel::Netns;
use litek8s_plan::Family;
use serde::{Deserialize, Serialize};

use crate::boot;

pub(super) const FILE: &str = "forwarding.json";
const SYSCTLS: [(Family, &str); 2] =
    [(Family::V4, "net/ipv4/ip_forward"), (Family::V6, "net/ipv6/conf/all/forwarding")];

/// The forwarding of one family.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Switch {
    Off,
    OnByAgent,
    #[default]
    OnByOthers,
}

impl Switch {
    /// `agent_enables` is whether the agent turns it on, or may just have done so.
    fn next(self, is_on: bool, agent_enables: impl FnOnce() -> bool) -> Self {
        if is_on && self != Self::Off {
            self
        } else if agent_enables() {
            Self::OnByAgent
        } else if is_on {
            Self::OnByOthers
        } else {
            Self::Off
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    boot: String,
    /// In the order of [`SYSCTLS`].
    switches: [Switch; 2],
}

pub(super) struct Switches {
    checkpoint: Checkpoint,
    record: Record,
    /// When the record last changed.
    changed_at: SystemTime,
}

impl Switches {
    pub(super) fn load(state_dir: &Path) -> Self {
        let (checkpoint, boot) = (Checkpoint::new(state_dir, FILE), boot::id());
        let saved = checkpoint.load::<Record>().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read who enabled forwarding; the node routes for its neighbours until it boots");
            None
        });
        let saved = saved.filter(|saved| boot::is_same(&saved.boot, &boot));
        let changed_at = saved.as_ref().and(modified(checkpoint.path())).unwrap_or_else(SystemTime::now);
        Self { checkpoint, record: Record { boot, ..saved.unwrap_or_default() }, changed_at }
    }

    /// Reads the sysctls. It has to be called before the agent sets them.
    pub(super) fn observe(&mut self, netns: &Netns, agent_enables: impl Fn(Family) -> bool) {
        let mut switches = self.record.switches;
        for (switch, (family, sysctl)) in switches.iter_mut().zip(SYSCTLS) {
            // A kernel without IPv6 lacks its sysctl.
            let Ok(value) = netns.read_sysctl(sysctl) else { continue };
            *switch = switch.next(value != "0", || agent_enables(family));
            // A file that is older has not been applied, or forwarding would not have been off.
            if *switch == Switch::OnByAgent && is_configured(Path::new("/etc"), sysctl, self.changed_at) {
                *switch = Switch::OnByOthers;
            }
        }
        if std::mem::replace(&mut self.record.switches, switches) != switches {
            self.changed_at = SystemTime::now();
            if let Err(error) = self.checkpoint.save(&self.record) {
                tracing::warn!(%error, "failed to record who enabled forwarding; the next agent may route for neighbours");
            }
        }
    }

    /// The families that the agent has turned on.
    pub(super) fn of_agent(&self) -> Vec<Family> {
        let switches = self.record.switches.into_iter().zip(SYSCTLS);
        switches.filter(|(switch, _)| *switch == Switch::OnByAgent).map(|(_, (family, _))| family).collect()
    }
}

fn modified(file: &Path) -> Option<SystemTime> {
    fs::metadata(file).and_then(|metadata| metadata.modified()).ok()
}

/// Whether a file of sysctl.d(5) that was written after `since` turns the sysctl on.
fn is_configured(etc: &Path, sysctl: &str, since: SystemTime) -> bool {
    let files = fs::read_dir(etc.join("sysctl.d")).into_iter().flatten().flatten().map(|entry| entry.path());
    let files =
        files.chain([etc.join("sysctl.conf")]).filter(|file| file.extension() == Some("conf".as_ref()));
    let enables = |line: &str| {
        line.split_once('=')
            .is_some_and(|(key, value)| key.trim().replace('.', "/") == sysctl && value.trim() == "1")
    };
    files
        .filter(|file| modified(file) > Some(since))
        .any(|file| fs::read_to_string(file).is_ok_and(|text| text.lines().any(enables)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_agent_remembers_what_it_turned_on_until_the_machine_boots() {
        let (netns, directory) = (Netns::unnamed().unwrap(), tempfile::tempdir().unwrap());
        let start = |values: [&str; 2]| {
            SYSCTLS
                .iter()
                .zip(values)
                .for_each(|((_, sysctl), value)| netns.write_sysctl(sysctl, value).unwrap());
            let mut switches = Switches::load(directory.path());
            switches.observe(&netns, |family| family == Family::V4);
            switches.of_agent()
        };
        assert_eq!(start(["1", "1"]), [], "a router, or a machine that 0.4.0 has run on");
        assert_eq!(start(["0", "0"]), [Family::V4]);
        assert_eq!(start(["1", "1"]), [Family::V4], "after a restart; another program has enabled IPv6");
        let earlier = Record { boot: "earlier".to_owned(), switches: [Switch::OnByAgent; 2] };
        Checkpoint::new(directory.path(), FILE).save(&earlier).unwrap();
        assert_eq!(start(["1", "1"]), []);
    }

    #[test]
    fn the_file_of_the_first_release_that_has_it_is_read() {
        let saved: Record =
            serde_json::from_str(include_str!("../../../compat/releases/forwarding.json")).unwrap();
        assert_eq!(saved.boot, "00000000-0000-4000-8000-000000000000");
        assert_eq!(saved.switches, [Switch::OnByAgent, Switch::Off]);
    }

    #[test]
    fn a_new_setting_in_sysctl_d_makes_a_router() {
        let (etc, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
        fs::create_dir(etc.path().join("sysctl.d")).unwrap();
        let is_router = |text: &str, since| {
            fs::write(etc.path().join("sysctl.d/90-router.conf"), text).unwrap();
            is_configured(etc.path(), SYSCTLS[0].1, since)
        };
        assert!(is_router("net.ipv4.ip_forward = 1\n", now - Duration::from_hours(1)));
        assert!(!is_router("#net.ipv4.ip_forward=1\nnet.ipv4.ip_forward=0", now - Duration::from_hours(1)));
        assert!(!is_router("net.ipv4.ip_forward = 1\n", now + Duration::from_hours(1)));
    }
}
