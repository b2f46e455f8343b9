//! What the OCI runtime can do, by its version. Old ones have no `features` command, and ignore what they do not know.

/// The default is what every runtime can do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Features {
    /// `defaultErrnoRet` of a seccomp profile.
    pub(super) default_errno: bool,
    /// The mount option `rro`.
    pub(super) recursive_read_only: bool,
    /// Whether it is known to join a pod's user namespace.
    pub(crate) user_namespaces: bool,
}

impl Features {
    /// Of a runtime such as `crun://1.8.1`, on a kernel such as `6.1.0-59-amd64`.
    pub(crate) fn of(runtime: &str, kernel: &str) -> Self {
        let (name, version) = runtime.split_once("://").unwrap_or_default();
        let since = |crun, runc| major_minor(version) >= if name == "crun" { crun } else { runc };
        Self {
            default_errno: since((1, 0), (1, 1)),
            recursive_read_only: since((1, 8), (1, 1)) && major_minor(kernel) >= (5, 12),
            user_namespaces: since((1, 8), (1, 1)),
        }
    }
}

fn major_minor(version: &str) -> (u32, u32) {
    let mut numbers =
        version.split(|letter: char| !letter.is_ascii_digit()).map_while(|part| part.parse().ok());
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_expected_of_an_old_or_unknown_version() {
        for (runtime, kernel, default_errno, recursive_read_only) in [
            ("crun://0.17", "5.15.0-91-generic", false, false),
            ("runc://1.0.0~rc93+ds1", "6.1.0", false, false),
            ("crun://unknown", "6.1.0", false, false),
            ("runc://1.1.5+ds1", "5.10.0-32-arm64", true, false),
            ("crun://1.21", "6.12.41+deb13-amd64", true, true),
        ] {
            let found = Features::of(runtime, kernel);
            assert_eq!(
                (found.default_errno, found.recursive_read_only),
                (default_errno, recursive_read_only),
                "{runtime}"
            );
        }
    }
}
