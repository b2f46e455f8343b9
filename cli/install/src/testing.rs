//! A machine in a temporary directory whose programs give prepared answers, and a program with the daemons' main flags.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Output};
use std::rc::Rc;

use clap::{Args, Command, arg};
use litek8s_daemon::join_token::TokenSource;

use crate::flags::Flags;
use crate::machine::Machine;
use crate::options::Options;
use crate::plan::{Plan, Request};
use crate::program::Program;
use crate::service::{DATA_DIR, Role, STATE_DIR, Service};

pub(crate) fn command() -> Command {
    let daemon = |name: &'static str| {
        TokenSource::augment_args(Command::new(name)).args([
            arg!(--config <FILE>),
            arg!(--"node-name" <NAME>),
            arg!(--"node-ip" <ADDRESS> ...),
            arg!(--"node-external-ip" <ADDRESS>),
            arg!(--runtime <RUNTIME>).default_value("auto"),
            arg!(--"shutdown-grace-period-by-pod-priority" <STAGE> ...).value_delimiter(','),
            arg!(--"manage-firewall" <BOOL>).default_value("false"),
            arg!(--"manage-sysctls" <BOOL>).default_value("false"),
            arg!(--"open-port" <PORT> ...).value_delimiter(','),
        ])
    };
    let server = daemon("apiserver").args([
        arg!(--"data-dir" <DIR>).default_value(DATA_DIR),
        arg!(--"node-dir" <DIR>),
        arg!(--"snapshot-dir" <DIR>),
        arg!(--"snapshot-passphrase-file" <FILE>),
        arg!(--listen <ADDRESS>).default_value("127.0.0.1:6443"),
        arg!(--"tls-san" <NAME> ...),
        arg!(--"cluster-init").conflicts_with("server"),
        arg!(--server <URL>),
        arg!(--"api-vip" <ADDRESS>),
        arg!(--"cluster-cidr" <CIDR> ...).value_delimiter(','),
        arg!(--"service-cidr" <CIDR> ...).value_delimiter(','),
    ]);
    let agent = daemon("agent").args([
        arg!(--"state-dir" <DIR>).alias("node-dir").default_value(STATE_DIR),
        arg!(--join <URL>).alias("server").required(true),
    ]);
    let witness = TokenSource::augment_args(Command::new("witness")).args([
        arg!(--config <FILE>),
        arg!(--"node-name" <NAME>),
        arg!(--"data-dir" <DIR>).default_value("/var/lib/litek8s-witness"),
        arg!(--listen <ADDRESS>).default_value("0.0.0.0:6444"),
        arg!(--server <URL>),
    ]);
    Command::new("litek8s").arg(arg!(--log <FILTER>).global(true)).subcommands([server, agent, witness])
}

pub(crate) fn program() -> Program {
    Program::new(command(), |words| Ok(command().try_get_matches_from(words)?))
}

/// A program whose `--config` file is gone.
pub(crate) fn program_without_config() -> Program {
    Program::new(command(), |_| Err(anyhow::anyhow!("--config: no such file")))
}

/// Spaces separate the words; a no-break space stands for a space within one.
pub(crate) fn flags(role: Role, line: &str) -> Flags {
    let words: Vec<String> = line.split_ascii_whitespace().map(|word| word.replace('\u{a0}', " ")).collect();
    Flags::parse(&words, program().daemon(role).unwrap()).unwrap()
}

pub(crate) fn service(role: Role, line: &str) -> Service {
    Service::of(role, &program().parse(role, &flags(role, line)).unwrap()).unwrap()
}

pub(crate) fn token(user: &str) -> String {
    format!("K10{}::{user}:secret", "a".repeat(64))
}

#[derive(Default)]
struct Programs {
    /// By the beginning of a command line. The last answer is repeated.
    answers: BTreeMap<String, Vec<String>>,
    calls: Vec<String>,
}

pub(crate) struct Fixture {
    pub(crate) machine: Machine,
    programs: Rc<RefCell<Programs>>,
    _root: tempfile::TempDir,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let (root, programs) = (tempfile::tempdir().unwrap(), Rc::new(RefCell::new(Programs::default())));
        let shared = Rc::clone(&programs);
        let runner = move |program: &str, arguments: &[&str]| -> io::Result<Output> {
            let (line, mut programs) = (format!("{program} {}", arguments.join(" ")), shared.borrow_mut());
            programs.calls.push(line.clone());
            let known = programs.answers.iter_mut().rfind(|(start, _)| line.starts_with(start.as_str()));
            let (_, answers) = known.ok_or(io::ErrorKind::NotFound)?;
            let answer = if answers.len() > 1 { answers.remove(0) } else { answers[0].clone() };
            Ok(Output { status: ExitStatus::default(), stdout: answer.into_bytes(), stderr: Vec::new() })
        };
        Self { machine: Machine::new(root.path(), Box::new(runner)), programs, _root: root }
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        self.machine.write(path, text, 0o644).unwrap();
    }

    pub(crate) fn answer(&self, start: &str, output: &str) {
        self.answers(start, vec![output.to_owned()]);
    }

    pub(crate) fn answers(&self, start: &str, outputs: Vec<String>) {
        self.programs.borrow_mut().answers.insert(start.to_owned(), outputs);
    }

    pub(crate) fn calls(&self) -> Vec<String> {
        self.programs.borrow().calls.clone()
    }

    /// Writes the files of an installation.
    pub(crate) fn install_with(&self, role: Role, line: &str, options: &Options) -> anyhow::Result<()> {
        let request = Request { role, options, flags: flags(role, line), token_in_environment: false };
        crate::install::write(&self.machine, &Plan::new(&self.machine, &program(), &request)?)
    }

    pub(crate) fn install(&self, role: Role, line: &str) -> anyhow::Result<()> {
        self.install_with(role, line, &Options::default())
    }

    /// All files and links below a directory.
    pub(crate) fn files(&self, directory: &Path) -> Vec<String> {
        let below =
            |path: std::path::PathBuf| match self.machine.path(&path).symlink_metadata().unwrap().is_dir() {
                true => self.files(&path),
                false => vec![path.display().to_string()],
            };
        self.machine.entries(directory).into_iter().flat_map(below).collect()
    }
}
