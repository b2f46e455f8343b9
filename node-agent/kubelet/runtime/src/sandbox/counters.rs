//! The counters of one cgroup of a sandbox, and those of its network interfaces. All calls block, briefly.

use super::Sandbox;
use crate::cgroup::{Cgroup, read_counters};
use crate::error::Result;
use crate::{ContainerId, Usage, UsageDetails};

impl Sandbox {
    /// The use of resources of a container, or else of the whole pod.
    ///
    /// # Errors
    /// When its cgroup is gone.
    pub fn usage(&self, container: Option<&ContainerId>) -> Result<Usage> {
        self.cgroup_of(container).usage()
    }

    /// The same with all other counters, at about twice the cost.
    ///
    /// # Errors
    /// When its cgroup is gone.
    pub fn usage_details(&self, container: Option<&ContainerId>) -> Result<(Usage, UsageDetails)> {
        self.cgroup_of(container).details()
    }

    /// The text of its `/proc/net/dev`; `None` on the host's network, and once it is dead.
    pub fn network_counters(&self) -> Option<String> {
        // The link leads to `/proc/PID/ns/net`.
        let namespace = self.netns().filter(|_| self.is_alive())?.read_link().ok()?;
        read_counters(&namespace.parent()?.with_file_name("net/dev")).ok()
    }

    fn cgroup_of(&self, container: Option<&ContainerId>) -> Cgroup {
        container.map_or_else(|| self.0.cgroup.clone(), |id| self.0.cgroup.child(id.as_str()))
    }
}
