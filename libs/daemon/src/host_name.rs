//! The machine's host name, after which servers and nodes are named by default. It is never changed.

/// The length of the short form of a container's ID.
const SHORT_ID: usize = 12;

/// The host name in lower case; empty if it cannot be read.
pub fn current() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_lowercase()
}

/// Whether `name` is what Docker and Podman call a container that was given no host name. Such a name changes
/// whenever the container is replaced, so it must not rename the server or node in the container's volume.
pub fn is_container_id(name: &str) -> bool {
    name.len() == SHORT_ID && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_twelve_hexadecimal_digits_are_a_container_id() {
        assert!(is_container_id("3f2a9c0d71be"));
        for name in ["", "cafe", "raspberry-pi", "3f2a9c0d71be0"] {
            assert!(!is_container_id(name), "{name}");
        }
    }
}
