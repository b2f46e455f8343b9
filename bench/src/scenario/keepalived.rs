//! Debian's keepalived on the servers of a dev cluster, with only the settings that it requires.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use litek8s_lab::{Lab, Member};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::scenario::moves::shell;

pub(super) const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 201);
const LIBRARIES: &str = ".tools/keepalived";
const PROGRAM: &str = ".tools/keepalived/keepalived";
const CONFIG: &str = "keepalived.conf";

/// The processes. They end when this is dropped.
pub(super) struct Keepalived {
    running: BTreeMap<Member, Process>,
    directory: tempfile::TempDir,
}

struct Process(Child);

/// The program's name and version.
pub(super) fn version() -> anyhow::Result<String> {
    let output = Command::new(PROGRAM).env("LD_LIBRARY_PATH", LIBRARIES).arg("--version").output();
    let output = output.context("run keepalived: `scripts/tools.sh bench` brings it")?;
    Ok(String::from_utf8(output.stderr)?.split(' ').take(2).collect::<Vec<_>>().join(" "))
}

impl Keepalived {
    pub(super) fn new(lab: &Lab) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let config = format!(
            "vrrp_instance api {{\ninterface eth0\nvirtual_router_id 51\nvirtual_ipaddress {{\n{VIP}\n}}\n}}\n"
        );
        std::fs::write(directory.path().join(CONFIG), config)?;
        // The lab's servers do not listen on all addresses.
        let rule = format!("type nat hook prerouting priority -100; ip daddr {VIP} tcp dport 6443 redirect");
        for server in lab.topology().servers() {
            shell(lab, &server, &format!("nft 'table ip bench {{ chain api {{ {rule}; }}; }}'"))?;
        }
        Ok(Self { running: BTreeMap::new(), directory })
    }

    /// Starts it on each server where it does not run.
    pub(super) fn start(&mut self, lab: &Lab) -> anyhow::Result<()> {
        let files = self.directory.path().display();
        for server in lab.topology().servers() {
            let Entry::Vacant(entry) = self.running.entry(server.clone()) else { continue };
            let mut command = lab.command(&server, PROGRAM)?;
            command.env("LD_LIBRARY_PATH", LIBRARIES).args(["--vrrp", "--dont-fork", "--no-syslog"]).args([
                format!("--use-file={files}/{CONFIG}"),
                format!("--pid={files}/{server}.pid"),
                format!("--vrrp_pid={files}/{server}-vrrp.pid"),
            ]);
            entry.insert(Process(command.stdout(Stdio::null()).spawn()?));
        }
        Ok(())
    }

    pub(super) fn stop(&mut self, server: &Member) {
        self.running.remove(server);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // After SIGTERM it ends its child and removes the address. Neither call fails for a child of this process.
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}
