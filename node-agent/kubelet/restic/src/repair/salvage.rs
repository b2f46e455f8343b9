//! Does the work of `restic repair packs` for a folder, because Debian 12 ships a restic without that command. It is
//! used only with those older versions, so it never meets a newer repository format than 2.
//!
//! The intact blobs are copied to a new pack as they are. Only the pack's header is written anew. No file is deleted.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::HEXLOWER;
use litek8s_protocol::backup::{Failure, Reason};
use rustix::io::Errno;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::key::Key;
use crate::check::Ids;
use crate::restic::Restic;

/// The output of `restic cat index`.
#[derive(Deserialize)]
struct Index {
    packs: Option<Vec<Pack>>,
}

#[derive(Deserialize)]
struct Pack {
    id: String,
    blobs: Vec<Blob>,
}

#[derive(Deserialize)]
struct Blob {
    id: String,
    #[serde(rename = "type")]
    type_: String,
    offset: u64,
    /// Of the encrypted blob.
    length: u32,
    /// Only a compressed blob has it.
    uncompressed_length: Option<u32>,
}

impl Restic {
    /// Replaces each of `packs` by one without its damaged blobs and without `wrong`. The index must be rebuilt afterwards.
    pub(super) fn salvage(
        &self,
        packs: &[String],
        wrong: &Ids,
        folder: &Path,
        originals: &Path,
    ) -> Result<(), Failure> {
        let failed = |error: io::Error| {
            Failure::new(Reason::Failed, format!("failed to replace a pack in {}: {error}", folder.display()))
        };
        let key: Key = self.cat(&["masterkey"])?;
        // With a wrong key, every blob would look damaged.
        if !fs::read(folder.join("config")).and_then(|config| key.verifies(&config)).map_err(failed)? {
            return Err(failed(io::Error::other("the master key does not match the file config")));
        }
        for (pack, blobs) in self.blobs_of(packs)? {
            self.check_cancelled()?;
            let blobs = blobs.values().filter(|blob| !wrong.contains(&blob.id));
            replace(&key, &pack, blobs, folder, originals).map_err(failed)?;
        }
        Ok(())
    }

    /// The blobs of each pack by their offset. They come from the index, since a pack's own header may be damaged too.
    fn blobs_of(&self, packs: &[String]) -> Result<BTreeMap<String, BTreeMap<u64, Blob>>, Failure> {
        let mut found = BTreeMap::<_, BTreeMap<_, _>>::new();
        for index in self.list("index")? {
            let listed = self.cat::<Index>(&["index", &index])?.packs.unwrap_or_default();
            for Pack { id, blobs } in listed.into_iter().filter(|pack| packs.contains(&pack.id)) {
                found.entry(id).or_default().extend(blobs.into_iter().map(|blob| (blob.offset, blob)));
            }
        }
        Ok(found)
    }

    /// The error never quotes the output, which may be the master key.
    fn cat<T: DeserializeOwned>(&self, object: &[&str]) -> Result<T, Failure> {
        let failed =
            || Failure::new(Reason::Failed, format!("failed to read `restic cat {}`", object.join(" ")));
        let file = rustix::fs::memfd_create("restic", rustix::fs::MemfdFlags::CLOEXEC);
        let mut file = File::from(file.map_err(|_| failed())?);
        let mut command = self.command(["cat", "--quiet", "--no-lock"].iter().chain(object));
        command.stdout = Some(file.try_clone().map_err(|_| failed())?);
        command.run(&mut |_| Ok(()))?;
        io::Seek::rewind(&mut file).map_err(|_| failed())?;
        serde_json::from_reader(io::BufReader::new(file)).map_err(|_| failed())
    }
}

/// The new pack is on the disk before the old one is moved, so a crash loses nothing.
fn replace<'a>(
    key: &Key,
    pack: &str,
    blobs: impl Iterator<Item = &'a Blob>,
    folder: &Path,
    originals: &Path,
) -> io::Result<()> {
    let (path, draft) = (pack_path(folder, pack), originals.join("draft"));
    let old = File::open(&path)?;
    let mut new = File::options().write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
    let (mut header, mut hash) = (Vec::new(), Context::new(&SHA256));
    let mut append = |bytes: &[u8]| {
        hash.update(bytes);
        new.write_all(bytes)
    };
    for blob in blobs {
        let mut sealed = vec![0; usize::try_from(blob.length).map_err(io::Error::other)?];
        match old.read_exact_at(&mut sealed, blob.offset) {
            // The file is truncated, or has a bad sector.
            Err(error)
                if error.kind() == ErrorKind::UnexpectedEof
                    || Errno::from_io_error(&error) == Some(Errno::IO) =>
            {
                continue;
            }
            result => result?,
        }
        if key.verifies(&sealed)? {
            append(&sealed)?;
            header.extend(blob.header_entry()?);
        }
    }
    if header.is_empty() {
        fs::remove_file(&draft)?;
    } else {
        let header = key.seal(header)?;
        append(&header)?;
        append(&u32::try_from(header.len()).map_err(io::Error::other)?.to_le_bytes())?;
        new.sync_all()?;
        let id = HEXLOWER.encode(hash.finish().as_ref());
        rename_durably(&draft, &pack_path(folder, &id))?;
    }
    // `restic repair packs` gives its copies the same name.
    rename_durably(&path, &originals.join(format!("pack-{pack}")))
}

fn pack_path(folder: &Path, id: &str) -> PathBuf {
    folder.join("data").join(format!("{id:.2}")).join(id)
}

fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    let directory = to.parent().unwrap_or(to);
    fs::create_dir_all(directory)?;
    fs::rename(from, to)?;
    File::open(directory)?.sync_all()
}

impl Blob {
    /// The type, the lengths and the ID.
    fn header_entry(&self) -> io::Result<Vec<u8>> {
        let uncompressed = self.uncompressed_length.filter(|length| *length > 0);
        let mut entry = vec![u8::from(self.type_ == "tree") + 2 * u8::from(uncompressed.is_some())];
        entry.extend([self.length].into_iter().chain(uncompressed).flat_map(u32::to_le_bytes));
        let id = HEXLOWER.decode(self.id.as_bytes()).ok().filter(|id| id.len() == 32);
        entry.extend(id.ok_or_else(|| io::Error::other("the ID of a blob is not 64 hexadecimal digits"))?);
        Ok(entry)
    }
}
