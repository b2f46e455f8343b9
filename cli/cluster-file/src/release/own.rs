//! Packs the running program as the archive of a release, so that a cluster can be installed without one.

use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;

/// The running program, also if a build has replaced its file meanwhile.
pub(super) const PROGRAM: &str = "/proc/self/exe";

/// As in the names of the archives. `None` if this program runs on no machine of a cluster.
pub(super) fn architecture() -> Option<&'static str> {
    match (std::env::consts::OS, std::env::consts::ARCH) {
        ("linux", "x86_64") => Some("amd64"),
        ("linux", "aarch64") => Some("arm64"),
        _ => None,
    }
}

/// The archive depends only on the program's content. A machine that has it is thus recognized by the checksum.
pub(super) fn pack(program: &Path) -> io::Result<Vec<u8>> {
    let (program, mut header) = (File::open(program)?, tar::Header::new_gnu());
    header.set_size(program.metadata()?.len());
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    // GNU tar warns of the time 0.
    header.set_mtime(1);
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    archive.append_data(&mut header, "litek8s", BufReader::with_capacity(1 << 20, program))?;
    archive.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn equal_programs_give_one_archive_that_tar_unpacks() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| {
            std::fs::write(directory.path().join(name), "#!/bin/sh\necho ran\n").unwrap();
            pack(&directory.path().join(name)).unwrap()
        });
        assert_eq!(first, second);
        std::fs::write(directory.path().join("archive"), first).unwrap();
        let line = "tar -xzf archive litek8s 2>&1 && ./litek8s";
        let output = Command::new("sh").args(["-c", line]).current_dir(&directory).output().unwrap();
        assert_eq!(output.stdout, b"ran\n", "{output:?}");
    }
}
