//! The user namespace that this process runs in, if it is not the host's (user_namespaces(7)). That is the case in an
//! unprivileged LXC container and under rootless Docker or Podman, where root has no power over the host's kernel.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

/// The user and group `nobody`, as which the kernel shows the IDs that a namespace lacks.
const OVERFLOW_ID: u32 = 65_534;

/// A user or group that the namespace lacks. The message is for the pod's owner.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{kind} {id} does not exist on this node, which runs in a user namespace: use an ID up to {highest}, or \
     map more IDs into the node's container"
)]
pub struct UnmappedId {
    kind: &'static str,
    id: u32,
    highest: u32,
}

/// A user namespace other than the host's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserNamespace {
    /// The user IDs that exist in it.
    pub users: Ids,
    /// The group IDs that exist in it.
    pub groups: Ids,
}

impl UserNamespace {
    /// The namespace of this process. `None` for the host's, and on a system without user namespaces.
    pub fn current() -> Option<&'static Self> {
        static CURRENT: LazyLock<Option<UserNamespace>> = LazyLock::new(|| {
            let read = |name: &str| std::fs::read_to_string(format!("/proc/self/{name}")).ok();
            UserNamespace::parse(&read("uid_map")?, &read("gid_map")?)
        });
        CURRENT.as_ref()
    }

    /// The namespace with these texts in `/proc/PID/uid_map` and `gid_map`. `None` for the host's, which has every ID.
    pub fn parse(uid_map: &str, gid_map: &str) -> Option<Self> {
        let (users, groups) = (Ids::parse(uid_map), Ids::parse(gid_map));
        (users.count() < u64::from(u32::MAX)).then_some(Self { users, groups })
    }

    /// Fails if the namespace lacks the user or one of the groups.
    ///
    /// # Errors
    /// The first missing ID.
    pub fn check(&self, user: Option<u32>, groups: impl IntoIterator<Item = u32>) -> Result<(), UnmappedId> {
        let user = user.map(|id| ("user", id, &self.users));
        let mut wanted = user.into_iter().chain(groups.into_iter().map(|id| ("group", id, &self.groups)));
        wanted
            .find(|(_, id, known)| !known.contains(*id))
            .map_or(Ok(()), |(kind, id, known)| Err(UnmappedId { kind, id, highest: known.at_most(id) }))
    }
}

/// The user or group IDs of a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ids(Vec<RangeInclusive<u32>>);

impl Ids {
    /// Each line has the first ID inside, the first ID outside, and a count.
    fn parse(map: &str) -> Self {
        let range = |line: &str| {
            let mut numbers = line.split_whitespace().map(str::parse::<u32>);
            let (first, count) = (numbers.next()?.ok()?, numbers.nth(1)?.ok()?);
            Some(first..=first.checked_add(count.checked_sub(1)?)?)
        };
        Self(map.lines().filter_map(range).collect())
    }

    /// How many IDs there are.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|range| u64::from(range.end() - range.start()) + 1).sum()
    }

    fn contains(&self, id: u32) -> bool {
        self.0.iter().any(|range| range.contains(&id))
    }

    /// The highest ID that is not above `id`.
    pub fn at_most(&self, id: u32) -> u32 {
        let below = self.0.iter().filter(|range| *range.start() <= id);
        below.map(|range| id.min(*range.end())).max().unwrap_or(0)
    }

    /// `id` if it exists, else `nobody`, or else root.
    pub fn or_nobody(&self, id: u32) -> u32 {
        [id, OVERFLOW_ID].into_iter().find(|id| self.contains(*id)).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_map(map: &str) -> Option<UserNamespace> {
        UserNamespace::parse(map, map)
    }

    #[test]
    fn only_the_host_has_every_id() {
        assert_eq!(with_map("         0          0 4294967295\n"), None);
        let rootless = with_map("0 1000 1\n1 100000 65536\n").unwrap();
        assert_eq!(rootless.users.count(), 65_537);
        assert_eq!([1000, 2_147_483_647].map(|id| rootless.groups.at_most(id)), [1000, 65_536]);
        assert_eq!([1000, 70_000].map(|id| rootless.users.or_nobody(id)), [1000, OVERFLOW_ID]);
        assert_eq!(with_map("0 1000 1").unwrap().users.or_nobody(33), 0);
    }

    #[test]
    fn a_missing_id_is_named_with_the_limit() {
        let lxc = with_map("0 100000 65536").unwrap();
        assert_eq!(lxc.check(Some(65_535), [0, 2000]), Ok(()));
        let message = lxc.check(Some(1), [2, 70_000]).unwrap_err().to_string();
        assert!(
            message.starts_with("group 70000 does not exist") && message.contains("up to 65535"),
            "{message}"
        );
    }
}
