//! A container as its supervisor knows it: the main process, its streams and its record.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::PollFd;
use rustix::process::Pid;

use super::launch::{self, Process, Program};
use super::output::Output;
use crate::Signal;
use crate::cgroup::Cgroup;
use crate::channel::Channel;
use crate::layout::write_json;
use crate::logs::{LogWriter, Stream};
use crate::protocol::{ContainerRecord, ExitRecord, Reply, Setup, Start, now};

pub(super) struct Container {
    pub(super) record: ContainerRecord,
    pid: Pid,
    start: Start,
    /// Standard input while it is open, or the terminal.
    input: Option<OwnedFd>,
    outputs: [Output; 2],
    log: LogWriter,
    /// The end of its grace period, while the supervisor stops.
    kill_at: Option<Instant>,
}

impl Container {
    pub(super) fn new(setup: &Setup, start: Start, process: Process, log: LogWriter) -> Self {
        let Process { pid, stdio: [input, stdout, stderr] } = process;
        let container = Self {
            record: ContainerRecord { pid: pid.as_raw_pid(), started_at: now(), exit: None },
            pid,
            input: input.filter(|_| start.stdin || start.tty),
            start,
            outputs: [Output::new(Stream::Stdout, stdout), Output::new(Stream::Stderr, stderr)],
            log,
            kill_at: None,
        };
        container.save(setup);
        container
    }

    /// The main process until it is reaped, so never another process with the same id.
    pub(super) fn running(&self) -> Option<Pid> {
        self.record.exit.is_none().then_some(self.pid)
    }

    pub(super) fn signal(&self, setup: &Setup, Signal(number): Signal) -> io::Result<()> {
        let Some(pid) = self.running() else { return Ok(()) };
        if let Some(signal) = rustix::process::Signal::from_named_raw(number) {
            return Ok(rustix::process::kill_process(pid, signal)?);
        }
        // Real-time signals have no safe call.
        let arguments =
            vec!["kill".into(), setup.dir.oci_name(&self.start.id).into(), number.to_string().into()];
        launch::spawn(setup, Program::Direct(None), arguments, &[]).map(drop)
    }

    /// Sends the stop signal, and starts the grace period.
    pub(super) fn stop(&mut self, setup: &Setup) {
        if self.running().is_some() && self.kill_at.is_none() {
            // If it fails, the end of the grace period still comes.
            let _ = self.signal(setup, self.start.stop_signal);
            self.kill_at = Some(Instant::now() + Duration::from_secs(self.start.grace_seconds.into()));
        }
    }

    /// Completes the log and then the record, once the main process is reaped.
    pub(super) fn exited(&mut self, setup: &Setup, pod: &Cgroup, code: i32) {
        let finished_at = now();
        let cgroup = pod.child(self.start.id.as_str());
        // Without a PID namespace of its own, its other processes would go on.
        cgroup.kill();
        self.outputs.iter_mut().for_each(|output| output.drain(&mut self.log));
        (self.input, self.kill_at) = (None, None);
        let oom_killed = code != 0 && cgroup.had_oom_kill();
        self.record.exit = Some(ExitRecord { code, finished_at, oom_killed, unknown: false });
        self.save(setup);
    }

    /// The file matters only if the supervisor dies or falls silent. On a full disk the agent is told all the same.
    fn save(&self, setup: &Setup) {
        let _ = write_json(&setup.dir.container_record(&self.start.id), &self.record);
    }

    /// Sends the streams to a client, and returns whether its leaving closes standard input.
    pub(super) fn attach(&mut self, client: &Channel, stdin: bool) -> io::Result<bool> {
        let terminal = self.start.tty;
        let input = self.input.as_ref().filter(|_| stdin || terminal);
        // A terminal has no end of input short of hanging up.
        let stdin_once = input.is_some() && self.start.stdin_once && !terminal;
        let outputs = [self.outputs[0].attach()?, self.outputs[1].attach()?];
        let fds: Vec<_> = input.into_iter().chain(&outputs).map(AsFd::as_fd).collect();
        client
            .send(&Reply::Streams { present: [input.is_some(), true, true], terminal, stdin_once }, &fds)?;
        Ok(stdin_once)
    }

    pub(super) fn close_stdin(&mut self) {
        self.input = None;
    }

    /// What `pump` waits for.
    pub(super) fn interests(&self) -> impl Iterator<Item = PollFd<'_>> {
        self.outputs.iter().flat_map(Output::interests)
    }

    /// When `pump` is due even without an event.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.outputs.iter().filter_map(Output::deadline).chain(self.kill_at).min()
    }

    pub(super) fn pump(&mut self, setup: &Setup) {
        self.outputs.iter_mut().for_each(|output| output.pump(&mut self.log));
        if self.kill_at.take_if(|at| *at <= Instant::now()).is_some() {
            let _ = self.signal(setup, Signal::KILL);
        }
    }
}
