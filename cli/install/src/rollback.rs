//! The way back when a daemon ends after its installation was changed. Flags are undone at once. Another version never
//! is: it may have written what the earlier one cannot read, so the earlier binary is kept and the user decides.

use std::os::unix::fs::PermissionsExt;

use litek8s_daemon::println;

use crate::binary::{self, LOCAL, PREVIOUS};
use crate::machine::Machine;
use crate::plan::{File, Plan};
use crate::systemd::State;
use crate::unit;

pub(crate) enum Rollback {
    /// Nothing is known to have worked, or nothing changes.
    None,
    /// The service ran this very program.
    Files(Replaced),
    /// It ran another one. This says how to return to that.
    Advice(String),
}

/// The files that a plan changes.
pub(crate) struct Replaced {
    earlier: Vec<File>,
    new: Vec<String>,
}

impl Rollback {
    /// Comes before anything is replaced. Keeps the binary that is about to be, unless its service does not work.
    pub(crate) fn prepare(machine: &Machine, plan: &Plan) -> anyhow::Result<Self> {
        let name = plan.service.role.unit();
        // The former role cannot be resumed by putting files back.
        if !plan.change.retired.is_empty() {
            return Ok(Self::None);
        }
        let Some(text) = machine.read_if_exists(unit::path(&name))? else { return Ok(Self::None) };
        let state = State::of(machine, &name)?;
        let is_local = binary::destination(machine) == LOCAL;
        let stopped = (is_local && state.is_stopped()).then(|| LOCAL.to_owned());
        let Some(program) = state.executable().or(stopped).filter(|program| machine.exists(program)) else {
            return Ok(Self::None);
        };
        if binary::is_running(machine, &program) {
            let replaced = Replaced::by(machine, plan)?;
            let is_changed = !replaced.earlier.is_empty() && !state.is_stopped();
            return Ok(if is_changed { Self::Files(replaced) } else { Self::None });
        }
        if is_local && binary::copy(machine, &program, PREVIOUS)? {
            println!("kept the previous binary as {PREVIOUS}");
        }
        // A server without this file takes a snapshot at its start, also between builds of the same version.
        plan.service
            .data_dir
            .iter()
            .try_for_each(|directory| machine.remove(directory.join("server-version")))?;
        let commands = match (text.starts_with(unit::HEADER), is_local) {
            (true, true) => format!("{PREVIOUS} install"),
            (true, false) => "dpkg -i EARLIER-PACKAGE".to_owned(),
            // The first release has no `litek8s install`.
            (false, _) => format!(
                "{}mv {drop_ins}/replaced-unit.txt {}; rm -f {drop_ins}/kept.conf\n  \
                 systemctl daemon-reload; systemctl restart {name}",
                if is_local { format!("install {PREVIOUS} {LOCAL}\n  ") } else { String::new() },
                unit::path(&name),
                drop_ins = unit::drop_ins(&name),
            ),
        };
        Ok(Self::Advice(format!(
            "The upgrade was not undone, because this version may have changed the stored data. If \
             the previous version rejects the data on a server, restore the snapshot \
             *-before-upgrade-* with this version's `litek8s restore cluster --snapshot FILE` \
             and the server's --data-dir. To return to the previous version, run:\n  {commands}"
        )))
    }
}

impl Replaced {
    fn by(machine: &Machine, plan: &Plan) -> anyhow::Result<Self> {
        let mut replaced = Self { earlier: Vec::new(), new: Vec::new() };
        for file in &plan.files {
            let path = file.path.clone();
            match machine.read_if_exists(&path)? {
                Some(text) if text != file.text => {
                    let mode = machine.path(&path).metadata()?.permissions().mode() & 0o777;
                    replaced.earlier.push(File { path, text, mode });
                }
                // The pods' unit stays, because it will have started and refuses to stop.
                None if path != unit::path(unit::PODS) => replaced.new.push(path),
                _ => {}
            }
        }
        Ok(replaced)
    }

    pub(crate) fn restore(&self, machine: &Machine) -> anyhow::Result<()> {
        for file in &self.earlier {
            machine.write(&file.path, &file.text, file.mode)?;
            println!("restored {}", file.path);
        }
        self.new.iter().try_for_each(|path| machine.remove(path))
    }
}
