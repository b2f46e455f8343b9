//! Limits on huge pages. The `hugetlb` controller is used only where a caller names a page size.

use std::collections::BTreeMap;
use std::fs;

use super::Cgroup;
use crate::error::{Context, Result};

const CONTROLLER: &str = "hugetlb";

impl Cgroup {
    /// Sets limits in bytes, by page size. Without the controller there are none, as under upstream's kubelet.
    pub(crate) fn limit_huge_pages(&self, limits: &BTreeMap<u64, u64>) -> Result<()> {
        if limits.is_empty() || !self.enable_hugetlb()? {
            return Ok(());
        }
        let limit = if self.is_v2() { "max" } else { "limit_in_bytes" };
        for (size, bytes) in limits {
            let (size, bytes) = (size_name(*size), bytes.to_string());
            self.write(&format!("{CONTROLLER}.{size}.{limit}"), &bytes)?;
            // Linux 5.7. With it `mmap` fails, which PostgreSQL survives; the other limit alone ends in SIGBUS.
            let reservations = format!("{CONTROLLER}.{size}.rsvd.{limit}");
            if self.file(&reservations).exists() {
                self.write(&reservations, &bytes)?;
            }
        }
        Ok(())
    }

    /// Returns whether the node has the controller.
    fn enable_hugetlb(&self) -> Result<bool> {
        if !self.is_v2() {
            let dirs = self.dirs(|name| name == CONTROLLER);
            dirs.iter().try_for_each(|dir| fs::create_dir_all(dir).at("create", dir))?;
            return Ok(!dirs.is_empty());
        }
        if self.read("cgroup.controllers")?.split_whitespace().any(|name| name == CONTROLLER) {
            return Ok(true);
        }
        // systemd does not delegate it. crun and runc, too, enable it in all ancestors.
        match self.path.rsplit_once('/').map(|(parent, _)| self.at(parent)) {
            Some(parent) if parent.enable_hugetlb()? => {
                parent.write("cgroup.subtree_control", &format!("+{CONTROLLER}")).map(|()| true)
            }
            Some(_) | None => Ok(false),
        }
    }
}

/// A page size as the kernel's `mem_fmt` writes it.
fn size_name(bytes: u64) -> String {
    let (shift, unit) =
        [(30_u32, "GB"), (20, "MB")].into_iter().find(|&(shift, _)| bytes >> shift > 0).unwrap_or((10, "KB"));
    format!("{}{unit}", bytes >> shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_kernels_names() {
        assert_eq!([64 << 10, 2 << 20, 512 << 20, 1 << 30].map(size_name), ["64KB", "2MB", "512MB", "1GB"]);
    }
}
