//! One value of one flag with the place where it was written, and what there is to say about settings.

use std::ffi::OsString;
use std::fmt::Write;
use std::path::PathBuf;

use clap::{Arg, Command};

/// No `Debug`: the value may be a token.
#[derive(Clone)]
pub(super) struct Setting {
    /// Without dashes.
    pub(super) name: String,
    pub(super) value: Option<OsString>,
    /// What the user wrote, for messages. It has no value that could be a secret.
    pub(super) label: String,
    /// `None` for the command line.
    pub(super) file: Option<PathBuf>,
}

impl Setting {
    pub(super) fn new(name: &str, value: Option<OsString>, file: Option<PathBuf>) -> Self {
        Self { name: name.to_owned(), value, label: name.to_owned(), file }
    }

    /// What this setting stands for.
    pub(super) fn becomes(&self, name: &str, value: &str) -> Self {
        Self { name: name.to_owned(), value: Some(value.into()), ..self.clone() }
    }

    /// Whether it is on the command line under this name. Mistakes in those are left to clap, which adds the usage.
    pub(super) fn is_verbatim(&self) -> bool {
        self.file.is_none() && self.name == self.label
    }

    pub(super) fn text(&self) -> String {
        self.value.as_deref().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// The value as a boolean of Go or of YAML 1.1.
    pub(super) fn truth(&self) -> Option<bool> {
        match self.text().to_ascii_lowercase().as_str() {
            "true" | "t" | "1" | "yes" | "y" | "on" => Some(true),
            "false" | "f" | "0" | "no" | "n" | "off" => Some(false),
            _ => self.value.is_none().then_some(true),
        }
    }

    /// With `=`, a value that begins with a hyphen stays a value.
    pub(super) fn word(&self) -> OsString {
        let mut word = OsString::from(format!("--{}", self.name));
        if let Some(value) = &self.value {
            word.push("=");
            word.push(value);
        }
        word
    }
}

/// The flag with this name or alias.
pub(super) fn find<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let has_alias = |flag: &Arg| flag.get_all_aliases().unwrap_or_default().contains(&name);
    command.get_arguments().find(|flag| flag.get_long() == Some(name) || has_alias(flag))
}

/// What becomes of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The daemon does not start, because it would not do what was asked for.
    Refused,
    /// It has no effect, or a smaller one than in k3s. The daemon warns.
    Ignored,
    /// A flag of ours means something else than k3s' flag of that name. Only `migrate check` says so.
    Differs,
    /// Its value ends with the k3s cluster. Only `migrate check` says so.
    Obsolete,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Remark {
    pub(crate) effect: Effect,
    /// The setting, and its file.
    pub(crate) subject: String,
    pub(crate) advice: String,
}

#[derive(Debug, Default)]
pub(crate) struct Remarks(pub(crate) Vec<Remark>);

impl Remarks {
    pub(super) fn add(&mut self, effect: Effect, setting: &Setting, advice: impl Into<String>) {
        let place = setting.file.as_ref().map(|file| format!(" in {}", file.display())).unwrap_or_default();
        let remark = Remark { effect, subject: format!("`{}`{place}", setting.label), advice: advice.into() };
        if !self.0.contains(&remark) {
            self.0.push(remark);
        }
    }

    /// The one warning, if any is due. If a setting is refused, the one error, which has the warning too.
    pub(crate) fn check(&self) -> anyhow::Result<Option<String>> {
        let warning =
            self.list(Effect::Ignored, "these settings do not have the effect that they have in k3s:");
        match (self.list(Effect::Refused, "these settings cannot be used:"), warning) {
            (Some(error), Some(warning)) => anyhow::bail!("{error}\n{warning}"),
            (Some(error), None) => anyhow::bail!("{error}"),
            (None, warning) => Ok(warning),
        }
    }

    fn list(&self, effect: Effect, heading: &str) -> Option<String> {
        let mut lines = String::new();
        for Remark { subject, advice, .. } in self.0.iter().filter(|remark| remark.effect == effect) {
            let _ = write!(lines, "\n  {subject}: {advice}");
        }
        (!lines.is_empty()).then(|| format!("{heading}{lines}"))
    }
}
