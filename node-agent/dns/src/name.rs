//! Domain names as the index keeps them: text in lower case, without the final dot. The root is the empty text.

use std::net::IpAddr;

use hickory_proto::rr::Name;

/// The most characters of a name and of a label (RFC 1035, section 2.3.4).
const MAX_NAME: usize = 253;
const MAX_LABEL: usize = 63;

fn is_allowed(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

/// A name from the wire. Labels may hold any byte there, dots too; those become `?`, which no known name has.
pub(crate) fn text(name: &Name) -> String {
    let mut text = Vec::with_capacity(name.len());
    for label in name {
        text.extend(
            label.iter().map(|&byte| if is_allowed(byte) { byte.to_ascii_lowercase() } else { b'?' }),
        );
        text.push(b'.');
    }
    text.pop();
    String::from_utf8(text).unwrap_or_default()
}

/// A name that a person wrote; `None` if it is not a valid one.
pub(crate) fn normalize(text: &str) -> Option<String> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| (1..=MAX_LABEL).contains(&label.len()) && label.bytes().all(is_allowed);
    (text.len() <= MAX_NAME && text.split('.').all(is_label)).then(|| text.to_ascii_lowercase())
}

/// Joins parts of one or more labels; `None` if a label or the whole is too long.
pub(crate) fn join<'a>(parts: impl IntoIterator<Item = &'a str>) -> Option<Name> {
    let mut labels = parts.into_iter().flat_map(|part| part.split('.'));
    labels.try_fold(Name::root(), |name, label| name.append_label(label.as_bytes()).ok())
}

/// The labels of `name` in front of `zone`; `None` if it is not in that zone.
pub(crate) fn relative<'a>(name: &'a str, zone: &str) -> Option<&'a str> {
    match name.strip_suffix(zone)? {
        "" => Some(""),
        rest => rest.strip_suffix('.'),
    }
}

/// The name and all zones that contain it, up to the root.
pub(crate) fn ancestors(name: &str) -> impl Iterator<Item = &str> {
    let parents = name.match_indices('.').map(|(dot, _)| &name[dot + 1..]);
    std::iter::once(name).chain(parents).chain([""])
}

/// The label that stands for an address: `10-42-0-7`, `fd00--7`.
pub(crate) fn dashed(address: IpAddr) -> String {
    let mut label = address.to_string().replace(['.', ':'], "-");
    // A host name does not end with a dash.
    if label.ends_with('-') {
        label.push('0');
    }
    label
}

/// The address that a label stands for.
pub(crate) fn undashed(label: &str) -> Option<IpAddr> {
    label.replace('-', ".").parse().or_else(|_| label.replace('-', ":").parse()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dot_inside_a_label_does_not_make_two_labels() {
        let name = Name::from_labels([&b"Web.shop"[..], b"svc"]).unwrap();
        assert_eq!(text(&name), "web?shop.svc");
        assert_eq!(text(&Name::root()), "");
    }

    #[test]
    fn a_zone_ends_at_a_label() {
        assert_eq!(relative("a.b.cluster.local", "cluster.local"), Some("a.b"));
        assert_eq!(relative("cluster.local", "cluster.local"), Some(""));
        assert_eq!(relative("mycluster.local", "cluster.local"), None);
        assert_eq!(ancestors("a.b").collect::<Vec<_>>(), ["a.b", "b", ""]);
    }

    #[test]
    fn an_address_survives_its_label() {
        for (address, label) in [("10.42.0.7", "10-42-0-7"), ("fd00::7", "fd00--7"), ("fd00::", "fd00--0")] {
            let address = address.parse().unwrap();
            assert_eq!((dashed(address).as_str(), undashed(label)), (label, Some(address)));
        }
        assert_eq!(undashed("10-42-0-256"), None);
    }
}
