//! Chooses a container's AppArmor profile, and loads the default one when it is first needed. Writes no file of the host.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::{Mutex, Once, PoisonError};

use rustix::thread::{CapabilitySet, capabilities};

use crate::error::{Context, Result, RuntimeError};

const DEFAULT_NAME: &str = "litek8s-default";
const DEFAULT_PROFILE: &str = include_str!("apparmor/litek8s-default");
const SECURITY_FS: &str = "/sys/kernel/security/apparmor";
/// Under a later ABI, the kernel would deny the kinds of access that the profile does not know.
const ABI: &str = "/etc/apparmor.d/abi/3.0";

/// The AppArmor profile of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum AppArmor {
    /// `RuntimeDefault` on a host that can load profiles, else none.
    #[default]
    IfAvailable,
    /// The built-in profile. A privileged container has none.
    RuntimeDefault,
    /// The profile of this name, which the host has loaded.
    Localhost(String),
    /// None.
    Unconfined,
}

impl AppArmor {
    /// Whether the kernel enforces profiles, and this process sees its interface.
    pub fn is_enabled() -> bool {
        fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|value| value.starts_with(b"Y"))
            && Path::new(SECURITY_FS).exists()
    }
}

/// The profiles of a node.
#[derive(Debug)]
pub(crate) struct Profiles {
    search_path: Vec<PathBuf>,
    /// Whether this process has loaded the default profile. Until then the kernel may have that of another release.
    is_current: Mutex<bool>,
}

impl Profiles {
    pub(crate) fn new(search_path: &[PathBuf]) -> Self {
        Self { search_path: [search_path, &["/sbin".into()]].concat(), is_current: Mutex::new(false) }
    }

    /// The name of a loaded profile for `process.apparmorProfile`. Blocks.
    pub(crate) fn resolve(&self, wanted: &AppArmor, privileged: bool) -> Result<Option<String>> {
        static WARNING: Once = Once::new();
        match wanted {
            AppArmor::Unconfined => Ok(None),
            AppArmor::IfAvailable | AppArmor::RuntimeDefault if privileged => Ok(None),
            AppArmor::IfAvailable if !AppArmor::is_enabled() => Ok(None),
            AppArmor::IfAvailable => match self.parser().map(|parser| self.ensure_default(&parser)) {
                Ok(Ok(name)) => Ok(Some(name)),
                // In a user namespace, only the attempt shows whether the host lets this node load profiles.
                Ok(Err(error)) if !crate::unprivileged::applies() => Err(error),
                Ok(Err(error)) | Err(error) => {
                    WARNING.call_once(|| {
                        tracing::warn!(%error, "failed to load the default AppArmor profile; containers run without it");
                    });
                    Ok(None)
                }
            },
            AppArmor::RuntimeDefault => self.ensure_default(&self.parser()?).map(Some),
            AppArmor::Localhost(name) if lists(&loaded()?, name) => Ok(Some(name.clone())),
            AppArmor::Localhost(name) => Err(RuntimeError::Invalid(format!(
                "AppArmor profile {name:?} is not loaded: load it on the node with apparmor_parser"
            ))),
        }
    }

    /// `apparmor_parser`, if this process may load profiles. In a container it usually may not.
    fn parser(&self) -> Result<PathBuf> {
        loaded()?;
        if label(Path::new("/proc/self")).trim_end().ends_with("(enforce)") {
            return Err(RuntimeError::Invalid("the agent is itself confined by AppArmor".to_owned()));
        }
        if !capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::MAC_ADMIN)) {
            return Err(RuntimeError::Invalid("the agent lacks CAP_MAC_ADMIN".to_owned()));
        }
        let mut candidates = self.search_path.iter().map(|dir| dir.join("apparmor_parser"));
        candidates.find(|path| path.is_absolute() && path.is_file()).ok_or_else(|| {
            RuntimeError::Invalid("apparmor_parser was not found: install the package apparmor".to_owned())
        })
    }

    fn ensure_default(&self, parser: &Path) -> Result<String> {
        let mut is_current = self.is_current.lock().unwrap_or_else(PoisonError::into_inner);
        // `aa-remove-unknown` unloads every profile that has no file.
        if !*is_current || !lists(&loaded()?, DEFAULT_NAME) {
            let Output { status, stderr, .. } = load_default(parser).at("run", parser)?;
            if !status.success() {
                return Err(RuntimeError::Invalid(format!(
                    "failed to load AppArmor profile {DEFAULT_NAME} ({status}): {}",
                    String::from_utf8_lossy(&stderr).trim()
                )));
            }
            *is_current = true;
        }
        Ok(DEFAULT_NAME.to_owned())
    }
}

fn load_default(parser: &Path) -> io::Result<Output> {
    let abi = if Path::new(ABI).exists() { "abi <abi/3.0>,\n" } else { "" };
    // The text is smaller than any pipe.
    let (input, mut writer) = io::pipe()?;
    write!(writer, "{abi}{DEFAULT_PROFILE}")?;
    drop(writer);
    Command::new(parser).args(["--replace", "--skip-cache"]).stdin(input).stdout(Stdio::null()).output()
}

/// Unloads the default profile, unless a container of another agent has it, which would then be unconfined.
pub(crate) fn unload_default() -> Result<()> {
    if !loaded().is_ok_and(|profiles| lists(&profiles, DEFAULT_NAME)) {
        return Ok(());
    }
    let mut processes = fs::read_dir("/proc").context("list processes")?.flatten();
    if processes.any(|process| label(&process.path()).contains(DEFAULT_NAME)) {
        return Ok(());
    }
    fs::write(Path::new(SECURITY_FS).join(".remove"), DEFAULT_NAME).context("unload the AppArmor profile")
}

/// The kernel's profiles, each in a line `NAME (MODE)`.
fn loaded() -> Result<String> {
    if !AppArmor::is_enabled() {
        return Err(RuntimeError::Invalid("AppArmor is not enabled on the host".to_owned()));
    }
    let path = Path::new(SECURITY_FS).join("profiles");
    Ok(String::from_utf8_lossy(&fs::read(&path).at("read", &path)?).into_owned())
}

fn lists(profiles: &str, name: &str) -> bool {
    profiles.lines().any(|line| line.rsplit_once(" (").is_some_and(|(listed, _)| listed == name))
}

/// Empty for a process that has ended.
fn label(process: &Path) -> String {
    let read = |file| fs::read_to_string(process.join(file));
    read("attr/apparmor/current").or_else(|_| read("attr/current")).unwrap_or_default()
}
