//! The `domainNames` of a ClusterNetworkPolicy.
//!
//! A name travels, with a prefix, in a list of texts that release 0.4.0 reads too:
//! [`ClusterPeer::networks`](super::ClusterPeer) in a policy, and [`Members::pods`](super::Members) on the way to a
//! node. An earlier agent finds no pod with such a UID, so for it the rule matches nothing.

const PREFIX: &str = "domain:";
/// The longest name and label (RFC 1035, section 2.3.4).
const MAX_NAME: usize = 253;
const MAX_LABEL: usize = 63;

/// A domain name, or `*.` and a domain, which stands for all names below that domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DomainName<'a>(&'a str);

impl<'a> DomainName<'a> {
    /// The name as it is written in a policy.
    pub fn new(text: &'a str) -> Self {
        Self(text)
    }

    /// The name in a list entry that [`to_entry`](Self::to_entry) has made; `None` for any other entry.
    pub fn from_entry(entry: &'a str) -> Option<Self> {
        entry.strip_prefix(PREFIX).map(Self)
    }

    /// The name as an entry of a list that has other kinds of entries too.
    pub fn to_entry(self) -> String {
        format!("{PREFIX}{}", self.0)
    }

    /// The name as it was written.
    pub fn as_str(self) -> &'a str {
        self.0
    }

    /// Whether it has at least two valid labels, after an optional `*.`.
    pub fn is_valid(self) -> bool {
        let (_, domain) = self.split();
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        let is_label = |label: &str| (1..=MAX_LABEL).contains(&label.len()) && label.bytes().all(is_allowed);
        domain.len() <= MAX_NAME && domain.contains('.') && domain.split('.').all(is_label)
    }

    /// Whether it covers `name`. Case and a final dot do not matter.
    pub fn matches(self, name: &str) -> bool {
        let ((is_wildcard, domain), name) = (self.split(), name.strip_suffix('.').unwrap_or(name));
        let parts = name.len().checked_sub(domain.len()).and_then(|at| name.split_at_checked(at));
        parts.is_some_and(|(labels, rest)| {
            let fits =
                if is_wildcard { labels.len() > 1 && labels.ends_with('.') } else { labels.is_empty() };
            fits && rest.eq_ignore_ascii_case(domain)
        })
    }

    fn split(self) -> (bool, &'a str) {
        let text = self.0.strip_suffix('.').unwrap_or(self.0);
        text.strip_prefix("*.").map_or((false, text), |domain| (true, domain))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_or_more_whole_labels() {
        for (pattern, name, matches) in [
            ("example.org", "Example.ORG.", true),
            ("example.org.", "example.org", true),
            ("example.org", "www.example.org", false),
            ("example.org", "my-example.org", false),
            ("*.example.org", "www.example.org", true),
            ("*.example.org", "a.b.example.org", true),
            ("*.example.org", "example.org", false),
            ("*.example.org", "my-example.org", false),
            ("*.example.org", "é", false),
        ] {
            assert_eq!(DomainName::new(pattern).matches(name), matches, "{pattern} and {name}");
        }
    }

    #[test]
    fn only_the_first_label_may_be_a_wildcard() {
        assert!(["a.b", "*.a.b.", "a_b.c"].into_iter().all(|text| DomainName::new(text).is_valid()));
        for text in ["", "org", "*.org", "a*.b.c", "a.*.c", "a..b", "https://a.b", "a.b:443"] {
            assert!(!DomainName::new(text).is_valid(), "{text}");
        }
    }
}
