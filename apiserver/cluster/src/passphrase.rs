//! The passphrase of backups. It is the same however its file was saved: in any encoding that [`text`] reads, with any
//! line ends and surrounding white space, and normalized as by the OpaqueString profile of RFC 8265 (spaces, NFC).

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use litek8s_daemon::files;
use litek8s_daemon::text::{self, BOM};

use crate::backup::Backup;

/// The fewest characters of a passphrase. Earlier versions counted bytes.
const MIN_LENGTH: usize = 12;

/// The content of a passphrase file.
pub struct Passphrase {
    path: PathBuf,
    /// An error if the file cannot be decoded but has a verbatim form, with which an earlier version may have sealed a backup.
    normal: Result<String, String>,
    /// What earlier versions took from the file: all but the final line ends.
    verbatim: Option<String>,
}

impl Passphrase {
    /// Reads the passphrase in a file.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let read = text::read_bytes(path).and_then(|bytes| Self::of(path, &bytes));
        read.with_context(|| format!("failed to read the passphrase in {}", path.display()))
    }

    /// The passphrase that a file with these bytes would have.
    pub fn new(bytes: &[u8]) -> std::io::Result<Self> {
        Self::of(Path::new(""), bytes)
    }

    /// Writes 256 random bits into a file, unless it exists.
    pub fn generate(path: &Path) -> anyhow::Result<()> {
        if path.symlink_metadata().is_ok() {
            return Ok(());
        }
        let mut secret = [0; 32];
        aws_lc_rs::rand::fill(&mut secret).ok().context("failed to get random bytes")?;
        path.parent()
            .map_or(Ok(()), files::private_directory)
            .and_then(|()| files::write_private(path, (BASE64_STANDARD.encode(secret) + "\n").as_bytes()))
            .with_context(|| format!("write {}", path.display()))
    }

    fn of(path: &Path, bytes: &[u8]) -> std::io::Result<Self> {
        let verbatim =
            std::str::from_utf8(bytes).ok().map(|text| text.trim_end_matches(['\r', '\n']).to_owned());
        let normal = match Self::normalize(bytes) {
            Err(error) if verbatim.is_some() => Err(error.to_string()),
            normal => Ok(normal?),
        };
        Ok(Self { path: path.to_owned(), normal, verbatim })
    }

    /// The text to encrypt with, so that a file with these bytes opens the backup. It may be of any length.
    pub fn normalize(bytes: &[u8]) -> std::io::Result<String> {
        let text = text::decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n");
        let text = text.replace(|c: char| c.is_whitespace() && !c.is_ascii(), " ");
        let lines: Vec<&str> = text.trim().lines().map(str::trim_end).collect();
        Ok(ComposingNormalizerBorrowed::new_nfc().normalize(&lines.join("\n")).into_owned())
    }

    fn normal(&self) -> anyhow::Result<&str> {
        let path = self.path.display();
        self.normal
            .as_deref()
            .map_err(|cause| anyhow::anyhow!("failed to read the passphrase in {path}: {cause}"))
    }

    /// The text to encrypt a new backup with.
    pub(crate) fn for_sealing(&self) -> anyhow::Result<&str> {
        let (path, normal) = (self.path.display(), self.normal()?);
        ensure!(
            normal.chars().count() >= MIN_LENGTH,
            "{path}: the passphrase must have at least {MIN_LENGTH} characters"
        );
        Ok(normal)
    }

    /// Like [`for_sealing`](Self::for_sealing), but a file that was long enough for an earlier version still is, so that
    /// an upgraded server starts.
    pub fn for_schedule(&self) -> anyhow::Result<&str> {
        self.normal()?;
        let verbatim = self.verbatim.as_deref().filter(|verbatim| verbatim.len() >= MIN_LENGTH);
        self.for_sealing().or_else(|error| verbatim.ok_or(error))
    }

    /// The normal form, then those that an earlier version may have sealed with: this file as it is, and the same
    /// passphrase from a file with a byte order mark, a final space, or decomposed accents.
    fn forms(&self) -> Vec<String> {
        let Ok(normal) = &self.normal else { return Vec::from_iter(self.verbatim.clone()) };
        let decomposed = DecomposingNormalizerBorrowed::new_nfd().normalize(normal).into_owned();
        let mut forms = vec![normal.clone()];
        for form in self.verbatim.clone().into_iter().chain([
            format!("{BOM}{normal}"),
            format!("{normal} "),
            decomposed,
        ]) {
            if !forms.contains(&form) {
                forms.push(form);
            }
        }
        forms
    }

    /// Opens a backup of this or an earlier version.
    pub(crate) fn open(&self, backup: &Path) -> anyhow::Result<Backup> {
        self.normal().and_then(|normal| Backup::open(backup, normal)).or_else(|error| {
            let mut earlier = self.forms().into_iter().filter(|form| self.normal.as_ref() != Ok(form));
            earlier.find_map(|form| Backup::open(backup, &form).ok()).ok_or(error)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::backup::Saving;

    const TYPED: &str = "plüm tree in winter";

    fn saved(bytes: &[u8]) -> Passphrase {
        Passphrase::of(Path::new("passphrase"), bytes).unwrap()
    }

    #[test]
    fn a_passphrase_is_the_same_however_it_was_saved() {
        let utf16: Vec<u8> = format!("{BOM}{TYPED}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(saved(&utf16).for_sealing().unwrap(), TYPED);
        for text in [
            TYPED,
            "\u{feff}plüm tree in winter\r\n",
            "\n plüm tree in winter \t\r  \r\r",
            "plu\u{308}m tree\u{a0}in winter\n",
        ] {
            let passphrase = saved(text.as_bytes());
            assert_eq!(passphrase.for_sealing().unwrap(), TYPED, "{text:?}");
            assert!(
                passphrase.forms().iter().any(|form| form == text.trim_end_matches(['\r', '\n'])),
                "{text:?}"
            );
        }
        assert_eq!(saved(b"first line \r\nsecond line\r\n").normal().unwrap(), "first line\nsecond line");
        let short = saved("\u{feff}too short\n".as_bytes());
        assert!(short.for_sealing().is_err() && short.for_schedule().is_ok());
        assert!(saved("пароль".as_bytes()).for_sealing().is_err());
        assert!(saved(b"").for_schedule().is_err());
    }

    #[test]
    fn a_backup_that_was_sealed_with_a_byte_order_mark_opens_without_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let mut saving = Saving::begin(&path, &format!("{BOM}{TYPED}")).unwrap();
        saving.write_all(b"{\"files\":{}}\n").unwrap();
        saving.finish(|_| Ok(())).unwrap();
        saved(TYPED.as_bytes()).open(&path).unwrap();
    }

    #[test]
    fn utf_16_without_a_mark_seals_nothing_and_opens_what_it_has_sealed() {
        let bytes = Vec::from_iter("plum tree in winter".encode_utf16().flat_map(u16::to_le_bytes));
        let unmarked = saved(&bytes);
        assert!(unmarked.for_schedule().unwrap_err().to_string().contains("without a byte order mark"));
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let mut saving = Saving::begin(&path, str::from_utf8(&bytes).unwrap()).unwrap();
        saving.write_all(b"{\"files\":{}}\n").unwrap();
        saving.finish(|_| Ok(())).unwrap();
        unmarked.open(&path).unwrap();
    }
}
