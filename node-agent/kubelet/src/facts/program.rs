//! Looks for a container's program as the OCI runtime and the kernel would, to say why it cannot be executed. Blocks.
//!
//! Only the image and the volumes that the agent writes are read. A pod can change its other volumes, and could lead a
//! reader out of them with a link.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use litek8s_image::ImageEntry;
use litek8s_podspec::facts::StartFault;
use litek8s_runtime::Mount;

use crate::launches::Launch;

/// So much of a file is read. Linkers put the name of the dynamic loader into the first page.
const HEAD_BYTES: u64 = 4096;
/// The kernel's limit for a `#!` line, and ours for the path of a dynamic loader.
const MAX_LINE: usize = 256;
/// The most directories of `PATH` that are searched.
const MAX_DIRECTORIES: usize = 64;
/// The most hidden paths that are reported.
const MAX_HIDDEN: usize = 64;
/// The values of ELF's `e_machine` that each architecture can run.
const MACHINES: [(&str, &[u16]); 4] =
    [("x86_64", &[62, 3]), ("aarch64", &[183, 40]), ("arm", &[40, 183]), ("riscv64", &[243])];

/// The files of a container.
pub(super) struct Files<'a> {
    launch: &'a Launch,
    /// The mounts of volumes that the agent writes, and whether their content may be quoted.
    pub(super) written_by_agent: BTreeMap<PathBuf, bool>,
}

/// What a container has at a path.
struct Found<'a> {
    content: Content,
    /// The mount that has the path.
    mount: Option<&'a Mount>,
    is_in_image: bool,
}

#[derive(PartialEq)]
enum Content {
    NoFile,
    /// Its path on the host, and whether it may be quoted.
    File(PathBuf, bool),
    Unknown,
}

impl<'a> Files<'a> {
    pub(super) fn new(launch: &'a Launch) -> Self {
        Self { launch, written_by_agent: BTreeMap::new() }
    }

    /// `None` if the files show no fault, or not all of them could be read.
    pub(super) fn start_fault(&self) -> Option<StartFault> {
        let found = self.search(&self.launch.program)?;
        if !self.launch.was_refused {
            return self.content_fault(&found);
        }
        let destination = |found: &Found<'_>| found.mount.map(|mount| mount.destination.clone());
        let is_file = |found: &&Found<'_>| matches!(found.content, Content::File(..));
        let hidden = found.iter().find(|one| one.is_in_image && one.mount.is_some() && !is_file(one));
        let is_known = found.iter().all(|one| one.content != Content::Unknown);
        if let Some(fault) = self.launch.mounts.iter().find_map(|mount| self.mount_fault(mount)) {
            Some(fault)
        } else if found.iter().any(Found::is_executable) {
            self.content_fault(&found)
        } else if let Some(file) = found.iter().find(is_file) {
            Some(StartFault::NotExecutable { mount: destination(file) })
        } else if let Some(hidden) = hidden {
            Some(StartFault::Hidden { mount: destination(hidden)? })
        } else {
            is_known.then_some(StartFault::Missing)
        }
    }

    /// Whether it is certain that no file has this name.
    pub(super) fn lacks(&self, program: &str) -> bool {
        self.search(program).is_some_and(|found| found.iter().all(|one| one.content == Content::NoFile))
    }

    /// What the image has in the directories that the agent's volumes cover, and those volumes lack.
    pub(super) fn hidden_paths(&self) -> Vec<String> {
        let covering = self
            .launch
            .mounts
            .iter()
            .filter(|mount| self.written_by_agent.contains_key(Path::new(&mount.destination)));
        let hidden = covering.flat_map(|mount| {
            let names = self.launch.image.list(&mount.destination, MAX_HIDDEN).unwrap_or_default();
            let lacking = names.into_iter().filter(|name| !mount.source.join(name).exists());
            lacking.map(|name| Path::new(&mount.destination).join(name))
        });
        let is_mounted =
            |path: &PathBuf| self.launch.mounts.iter().any(|mount| *path == Path::new(&mount.destination));
        hidden
            .filter(|path| !is_mounted(path))
            .take(MAX_HIDDEN)
            .map(|path| path.display().to_string())
            .collect()
    }

    /// What is at each of the places where the program is looked for.
    fn search(&self, program: &str) -> Option<Vec<Found<'a>>> {
        let Launch { image, search_path, working_dir, .. } = self.launch;
        let directories = if program.contains('/') { vec![""] } else { search_path.split(':').collect() };
        // Garbage collection may have removed the image.
        if directories.len() > MAX_DIRECTORIES || !image.layers.iter().all(|layer| layer.is_dir()) {
            return None;
        }
        directories
            .into_iter()
            .map(|directory| self.find(&working_dir.join(directory).join(program)))
            .collect()
    }

    fn find(&self, path: &Path) -> Option<Found<'a>> {
        let image = &self.launch.image;
        let (target, entry) = image.locate(path).ok()?;
        let is_in_image = matches!(entry, ImageEntry::File(_));
        // A mount may cover a link, or what the link leads to.
        let name = image.locate(path.parent()?).ok()?.0.join(path.file_name()?);
        let Some((mount, relative)) = self.mount_of(&name).or_else(|| self.mount_of(&target)) else {
            let content =
                if let ImageEntry::File(file) = entry { Content::File(file, true) } else { Content::NoFile };
            return Some(Found { content, mount: None, is_in_image });
        };
        let on_host = PathBuf::from_iter(mount.source.iter().chain(&relative));
        let content = match self.written_by_agent.get(Path::new(&mount.destination)) {
            Some(is_public) if on_host.is_file() => Content::File(on_host, *is_public),
            Some(_) => Content::NoFile,
            None => Content::Unknown,
        };
        Some(Found { content, mount: Some(mount), is_in_image })
    }

    /// The innermost mount that has a path without links, and the path within it.
    fn mount_of(&self, path: &Path) -> Option<(&'a Mount, PathBuf)> {
        let above = self.launch.mounts.iter().filter_map(|mount| {
            let (destination, _) = self.launch.image.locate(&mount.destination).ok()?;
            Some((mount, path.strip_prefix(destination).ok()?.to_owned()))
        });
        above.min_by_key(|(_, relative)| relative.components().count())
    }

    fn mount_fault(&self, mount: &Mount) -> Option<StartFault> {
        let (destination, entry) = self.launch.image.locate(&mount.destination).ok()?;
        // Within another volume, it is not the image's file that is covered.
        if self.mount_of(destination.parent()?).is_some() {
            return None;
        }
        let (is_directory, mount) = (mount.source.metadata().ok()?.is_dir(), mount.destination.clone());
        if is_directory {
            matches!(entry, ImageEntry::File(_)).then_some(StartFault::DirectoryOverFile { mount })
        } else {
            (entry == ImageEntry::Directory).then_some(StartFault::FileOverDirectory { mount })
        }
    }

    /// What the kernel would say to the first executable file.
    fn content_fault(&self, found: &[Found<'_>]) -> Option<StartFault> {
        let first = found.iter().find(|one| one.is_executable() || one.content == Content::Unknown)?;
        let Content::File(file, is_public) = &first.content else { return None };
        let mut head = Vec::new();
        File::open(file).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
        let interpreter = if let Some(script) = head.strip_prefix(b"#!") {
            let line = script.split(|byte| *byte == b'\n').next().filter(|line| line.len() < MAX_LINE)?;
            let word = str::from_utf8(line).ok()?.split([' ', '\t']).find(|word| !word.is_empty())?;
            if word.ends_with('\r') {
                return Some(StartFault::WindowsLineEndings);
            }
            word
        } else if head.starts_with(b"\x7fELF") {
            if is_foreign(&head)? {
                return (!has_emulator()).then_some(StartFault::OtherArchitecture);
            }
            dynamic_loader(&head)?
        } else {
            return (!head.contains(&0)).then_some(StartFault::NoShebang);
        };
        let is_missing = self.find(&self.launch.working_dir.join(interpreter))?.content == Content::NoFile;
        is_missing.then(|| StartFault::MissingInterpreter { path: is_public.then(|| interpreter.to_owned()) })
    }
}

impl Found<'_> {
    fn is_executable(&self) -> bool {
        let Content::File(file, _) = &self.content else { return false };
        file.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o111 != 0)
    }
}

/// A little-endian number of `N` bytes.
fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<usize> {
    let field = bytes.get(at..at.checked_add(N)?)?;
    field.iter().rev().try_fold(0_usize, |sum, byte| sum.checked_mul(256)?.checked_add(usize::from(*byte)))
}

fn is_foreign(elf: &[u8]) -> Option<bool> {
    let (_, own) = MACHINES.iter().find(|(name, _)| *name == std::env::consts::ARCH)?;
    Some(!own.contains(&u16::try_from(number::<2>(elf, 18)?).ok()?))
}

/// Whether the kernel may hand programs of other architectures to QEMU or Rosetta.
fn has_emulator() -> bool {
    let formats = std::fs::read_dir("/proc/sys/fs/binfmt_misc").into_iter().flatten().flatten();
    let mut names = formats.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.any(|name| name.contains("qemu") || name.contains("rosetta"))
}

/// The segment `PT_INTERP` of a 64-bit ELF file.
fn dynamic_loader(elf: &[u8]) -> Option<&str> {
    const CLASS_64: u8 = 2;
    const PT_INTERP: usize = 3;
    const HEADER_BYTES: usize = 56;
    let headers = elf.get(number::<8>(elf, 32)?..).filter(|_| elf.get(4) == Some(&CLASS_64))?;
    let mut headers = headers
        .as_chunks::<HEADER_BYTES>()
        .0
        .iter()
        .map(|header| header.as_slice())
        .take(number::<2>(elf, 56)?);
    let header = headers.find(|header| number::<4>(header, 0) == Some(PT_INTERP))?;
    let name = std::ffi::CStr::from_bytes_until_nul(elf.get(number::<8>(header, 8)?..)?).ok()?;
    name.to_str().ok().filter(|name| name.len() < MAX_LINE)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};

    use litek8s_runtime::ContainerSpec;

    use super::*;

    fn write(root: &Path, path: &str, content: &[u8], mode: u32) {
        let file = root.join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, content).unwrap();
        fs::set_permissions(file, Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn each_fault_is_found_in_the_files_and_none_is_guessed() {
        let directory = tempfile::tempdir().unwrap();
        let (image, volume) = (directory.path().join("image"), directory.path().join("volume"));
        let mut own = Vec::new();
        File::open("/bin/sh").unwrap().take(HEAD_BYTES).read_to_end(&mut own).unwrap();
        let loader = dynamic_loader(&own).unwrap().to_owned();
        write(&image, "usr/bin/linked", &own, 0o755);
        write(&image, "usr/bin/fine", b"#!/usr/bin/linked -e\n", 0o755);
        write(&image, "usr/bin/bashful", b"#! /bin/bash\n", 0o755);
        write(&image, "usr/bin/windows", b"#!/usr/bin/linked\r\n", 0o755);
        write(&image, "usr/bin/bare", b"echo\n", 0o755);
        write(&image, "usr/bin/plain", b"", 0o644);
        write(&volume, "run", b"#!/hunter2\n", 0o755);
        std::os::unix::fs::symlink("usr/bin", image.join("bin")).unwrap();
        // The second field of a mount says whether the agent writes the volume, which is then a Secret.
        let fault = |program: &str, was_refused, mount: Option<(&str, bool)>| {
            let of = |(path, _): (&str, bool)| Mount {
                source: volume.clone(),
                destination: path.into(),
                ..Mount::default()
            };
            let spec = ContainerSpec {
                layers: vec![image.clone()],
                args: vec![program.into()],
                env: vec!["PATH=/sbin:/bin".into()],
                mounts: Vec::from_iter(mount.map(of)),
                ..ContainerSpec::default()
            };
            let launch = Launch { was_refused, ..Launch::of(&spec) };
            let mut files = Files::new(&launch);
            files
                .written_by_agent
                .extend(mount.filter(|mount| mount.1).map(|(path, _)| (path.into(), false)));
            files.start_fault()
        };
        let missing =
            |path: Option<&str>| Some(StartFault::MissingInterpreter { path: path.map(str::to_owned) });
        assert_eq!(fault("fine", true, None), None);
        assert_eq!(fault("fnie", true, None), Some(StartFault::Missing));
        assert_eq!(fault("plain", true, None), Some(StartFault::NotExecutable { mount: None }));
        assert_eq!(fault("linked", false, None), missing(Some(&loader)));
        assert_eq!(fault("bashful", false, None), missing(Some("/bin/bash")));
        assert_eq!(fault("windows", false, None), Some(StartFault::WindowsLineEndings));
        assert_eq!(fault("bare", false, None), Some(StartFault::NoShebang));
        assert_eq!(
            fault("fine", true, Some(("/usr", false))),
            Some(StartFault::Hidden { mount: "/usr".into() })
        );
        assert_eq!(fault("bare", false, Some(("/usr", false))), None, "the volume has a program of its own");
        assert_eq!(fault("/v/other", true, Some(("/v", false))), None, "that volume is not read");
        assert_eq!(fault("/v/other", true, Some(("/v", true))), Some(StartFault::Missing));
        assert_eq!(fault("/v/run", false, Some(("/v", true))), missing(None));
        let over_file = StartFault::DirectoryOverFile { mount: "/bin/plain".into() };
        assert_eq!(fault("fine", true, Some(("/bin/plain", true))), Some(over_file));
    }

    #[test]
    fn a_volume_hides_only_what_the_image_has_and_the_volume_lacks() {
        let directory = tempfile::tempdir().unwrap();
        let (image, volume) = (directory.path().join("image"), directory.path().join("volume"));
        for path in ["etc/app/main.conf", "etc/app/conf.d/a", "etc/app/own.conf", "data/db"] {
            write(&image, path, b"", 0o644);
        }
        write(&volume, "own.conf", b"", 0o644);
        let mount =
            |path: &str| Mount { source: volume.clone(), destination: path.into(), ..Mount::default() };
        let mounts = ["/etc/app", "/data", "/new"].map(mount).into();
        let launch = Launch::of(&ContainerSpec { layers: vec![image], mounts, ..ContainerSpec::default() });
        let mut files = Files::new(&launch);
        files.written_by_agent.extend([("/etc/app".into(), true), ("/new".into(), true)]);
        assert_eq!(files.hidden_paths(), ["/etc/app/conf.d", "/etc/app/main.conf"]);
    }

    #[test]
    fn a_program_for_another_processor_is_foreign() {
        let mut elf = fs::read("/bin/sh").unwrap();
        assert_eq!(is_foreign(&elf), Some(false));
        elf[18] = 22;
        assert_eq!(is_foreign(&elf), Some(true));
    }
}
