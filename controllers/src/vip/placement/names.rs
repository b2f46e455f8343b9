//! Names of VipAddresses, and label values for names that are too long for a label.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

/// The longest label value that Kubernetes allows.
const LABEL_LENGTH: usize = 63;

/// How many hexadecimal digits of the SHA-256 digest are kept.
const HASH_DIGITS: usize = 10;

/// The name of a Service's VipAddress. A Service's name has at most 63 characters, so the result is always short
/// enough, and the index follows the last dash, so it is unambiguous.
pub(crate) fn address(service: &str, index: u32) -> String {
    format!("{service}-{index}")
}

/// The index that is part of a VipAddress's name.
pub(crate) fn index(service: &str, name: &str) -> Option<u32> {
    let index = name.strip_prefix(service)?.strip_prefix('-')?;
    index.parse().ok().filter(|number: &u32| *number > 0 && number.to_string() == index)
}

/// The label value for a name: the name itself or, if it is too long, its beginning and a hash of the whole.
pub(crate) fn label(name: &str) -> String {
    if name.len() <= LABEL_LENGTH {
        return name.to_owned();
    }
    let digest = Sha256::digest(name.as_bytes());
    let hash = HEXLOWER.encode(&digest[..HASH_DIGITS / 2]);
    let kept: String = name.chars().take(LABEL_LENGTH - HASH_DIGITS - 1).collect();
    format!("{}-{hash}", kept.trim_end_matches(['.', '-', '_']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_the_service_and_the_index() {
        assert_eq!(address("web", 1), "web-1");
        assert_eq!(index("web", "web-12"), Some(12));
        for other in ["web", "web-", "web-0", "web-01", "web-1-1", "webs-1", "web-x"] {
            assert_eq!(index("web", other), None, "{other}");
        }
    }

    #[test]
    fn a_long_label_ends_in_a_hash() {
        assert_eq!(label("node-1"), "node-1");
        let long = |end: &str| format!("{}.example.com.{end}", "n".repeat(60));
        let (one, two) = (label(&long("one")), label(&long("two")));
        assert!(one.len() <= 63 && two.len() <= 63);
        assert_ne!(one, two);
        assert_eq!(one, label(&long("one")));
        assert!(label(&format!("{}-.{}", "n".repeat(51), "m".repeat(40))).starts_with(&"n".repeat(51)));
    }
}
