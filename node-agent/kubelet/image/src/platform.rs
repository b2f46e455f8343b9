//! Which image of a multi-platform index runs on this machine.

use std::fmt;

use serde::Deserialize;

/// An operating system and a processor, in Go's words.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Platform {
    pub(crate) os: String,
    pub(crate) architecture: String,
    pub(crate) variant: Option<String>,
}

impl Platform {
    pub(crate) fn host() -> Self {
        let architecture = match std::env::consts::ARCH {
            "x86" => "386",
            "powerpc64" => "ppc64le",
            "loongarch64" => "loong64",
            other => canonical(other),
        };
        let is_v6 = rustix::system::uname().machine().to_bytes().starts_with(b"armv6");
        Self { os: "linux".into(), architecture: architecture.into(), variant: is_v6.then(|| "v6".into()) }
    }

    /// How well an image for `image` suits this platform, higher being better; `None` if it does not run here.
    pub(crate) fn rank(&self, image: &Self) -> Option<u32> {
        /// Above every level.
        const NATIVE: u32 = 100_000;
        let level = image.level().filter(|_| self.has_os_of(image))?;
        let base = match (canonical(&self.architecture), canonical(&image.architecture.to_ascii_lowercase()))
        {
            (own, other) if own == other => NATIVE,
            ("amd64", "386") | ("arm64", "arm") => 0,
            _ => return None,
        };
        (level <= self.level()?).then_some(base + level)
    }

    pub(crate) fn has_os_of(&self, image: &Self) -> bool {
        image.os.is_empty() || self.os.eq_ignore_ascii_case(&image.os)
    }

    /// The variant as a number: `v8.2` is 802. A processor runs the code of lower levels.
    fn level(&self) -> Option<u32> {
        let default = match self.architecture.to_ascii_lowercase().as_str() {
            "armel" => "v6",
            "arm" | "armhf" => "v7",
            "arm64" | "aarch64" => "v8",
            _ => "v1",
        };
        let variant = self.variant.as_deref().filter(|variant| !variant.is_empty()).unwrap_or(default);
        let variant = variant.trim_start_matches('v');
        let (major, minor) = variant.split_once('.').unwrap_or((variant, "0"));
        Some(u32::from(major.parse::<u8>().ok()?) * 100 + u32::from(minor.parse::<u8>().ok()?))
    }
}

fn canonical(architecture: &str) -> &str {
    match architecture {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        "armel" | "armhf" => "arm",
        "i386" => "386",
        other => other,
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.iter().try_for_each(|variant| write!(f, "/{variant}"))
    }
}
