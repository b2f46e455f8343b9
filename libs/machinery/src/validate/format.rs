//! String formats: those that kube-apiserver checks in custom resources and that occur in practice. Unknown formats are
//! not checked.

use std::net::{IpAddr, Ipv6Addr};

/// Whether a text has a format.
pub(super) fn matches(format: &str, text: &str) -> bool {
    match format {
        "date-time" | "datetime" => is_date_time(text),
        "date" => text.parse::<jiff::civil::Date>().is_ok() && text.len() == 10,
        "duration" => crate::duration::parse_format(text).is_some(),
        "ipv4" => sloppy_address(text).is_some() && text.contains('.'),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => is_cidr(text),
        "mac" => is_mac(text),
        "uuid" | "uuid3" | "uuid4" | "uuid5" => is_uuid(text),
        "byte" => is_base64(text),
        "email" => text.split_once('@').is_some_and(|(user, host)| !user.is_empty() && !host.is_empty()),
        "hostname" => is_hostname(text),
        "uri" => has_scheme(text),
        _ => true,
    }
}

/// RFC 3339 without leap seconds. jiff reads more forms, and one such value fails a Go client's whole list.
pub(super) fn is_date_time(text: &str) -> bool {
    let shape: String =
        text.chars().map(|c| if c.is_ascii_digit() { '0' } else { c.to_ascii_uppercase() }).collect();
    let Some(rest) = shape.strip_prefix("0000-00-00T00:00:00") else { return false };
    let fraction = rest.strip_prefix(['.', ',']).and_then(|digits| digits.strip_prefix('0'));
    let zone = fraction.map_or(rest, |digits| digits.trim_start_matches('0'));
    let (civil, _) = text.split_at(text.len() - rest.len());
    matches!(zone, "Z" | "+00:00" | "-00:00")
        && !civil.ends_with(":60")
        && text.parse::<jiff::Timestamp>().is_ok()
}

/// An IP address as Go read it before 1.17, where the numbers of an IPv4 address may have leading zeros.
fn sloppy_address(text: &str) -> Option<IpAddr> {
    let numbers = text.split('.').map(|part| part.parse::<u8>().ok().filter(|_| !part.starts_with('+')));
    let four = || <[u8; 4]>::try_from(numbers.collect::<Option<Vec<u8>>>()?).ok().map(IpAddr::from);
    text.parse().ok().or_else(four)
}

fn is_cidr(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else { return false };
    let Some(address) = sloppy_address(address) else { return false };
    let most = if address.is_ipv4() { 32 } else { 128 };
    !length.starts_with('+') && length.parse::<u8>().is_ok_and(|length| length <= most)
}

fn is_mac(text: &str) -> bool {
    let separator = if text.contains('-') { '-' } else { ':' };
    let parts: Vec<&str> = text.split(separator).collect();
    matches!(parts.len(), 6 | 8 | 20)
        && parts.iter().all(|part| part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn is_uuid(text: &str) -> bool {
    let plain: String = text.chars().filter(|&c| c != '-').collect();
    plain.len() == 32
        && plain.bytes().all(|byte| byte.is_ascii_hexdigit())
        && (text.len() == 32 || text.bytes().filter(|&byte| byte == b'-').count() == 4)
}

fn is_base64(text: &str) -> bool {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.decode(text).is_ok()
}

fn is_hostname(text: &str) -> bool {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    (1..=255).contains(&text.len()) && text.trim_end_matches('.').split('.').all(label)
}

fn has_scheme(text: &str) -> bool {
    text.starts_with('/')
        || text.split_once(':').is_some_and(|(scheme, rest)| {
            scheme.starts_with(|c: char| c.is_ascii_alphabetic())
                && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
                && !rest.is_empty()
                && !rest.contains(' ')
        })
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn known_formats_are_told_apart() {
        let cases = [
            ("date-time", "2024-01-02T03:04:05Z", "2024-01-02"),
            ("date", "2024-01-02", "2024-13-02"),
            ("duration", "1h30m", "1x"),
            ("ipv4", "192.0.2.1", "::1"),
            ("ipv6", "2001:db8::1", "192.0.2.1"),
            ("cidr", "192.0.2.0/24", "192.0.2.0/33"),
            ("mac", "02:00:00:00:00:01", "02:00"),
            ("uuid", "123e4567-e89b-12d3-a456-426614174000", "123"),
            ("byte", "aGk=", "a"),
            ("email", "a@example.org", "example.org"),
            ("hostname", "a.example.org", "-a"),
            ("uri", "https://example.org", "example org"),
        ];
        for (format, good, bad) in cases {
            assert!(matches(format, good), "{format} {good}");
            assert!(!matches(format, bad), "{format} {bad}");
        }
        assert!(matches("never-heard-of", "anything"));
    }
}
