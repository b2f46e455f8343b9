//! The syntax of names, label keys and label values, with the messages of apimachinery.

use crate::resource::NameRule;

/// The message for an invalid RFC 1123 subdomain.
pub(super) const SUBDOMAIN: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
/// The message for an invalid RFC 1123 label.
pub(super) const LABEL: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
const DNS1035: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')";
const QUALIFIED: &str = "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";
const CONFIG_KEY: &str = "a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')";
const LABEL_VALUE: &str = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";
/// The message for an invalid IP address.
pub(super) const IP: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";

fn lower_alnum(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

fn edges(text: &str, edge: fn(u8) -> bool, inner: fn(u8) -> bool) -> bool {
    let bytes = text.as_bytes();
    matches!((bytes.first(), bytes.last()), (Some(&first), Some(&last)) if edge(first) && edge(last))
        && bytes.iter().all(|&byte| inner(byte))
}

/// Whether the text has the characters of an RFC 1123 label; its length is not checked.
fn label_shape(text: &str) -> bool {
    edges(text, lower_alnum, |byte| lower_alnum(byte) || byte == b'-')
}

/// Whether the text is an RFC 1123 label of at most 63 bytes.
pub fn is_dns_label(text: &str) -> bool {
    text.len() <= 63 && label_shape(text)
}

/// Whether the text consists of RFC 1123 labels joined by dots, 253 bytes at most.
pub fn is_dns_subdomain(text: &str) -> bool {
    text.len() <= 253 && text.split('.').all(label_shape)
}

/// The errors in an object's name. With `prefix`, it is a `generateName`, which may end in a dash.
pub fn name_errors(rule: NameRule, name: &str, prefix: bool) -> Vec<String> {
    let masked;
    let name = match name.strip_suffix('-') {
        Some(rest) if prefix && rule != NameRule::PathSegment => {
            masked = format!("{rest}a");
            &masked
        }
        _ => name,
    };
    let mut errors = Vec::new();
    let (most, fits, text) = match rule {
        NameRule::Subdomain => (253, name.split('.').all(label_shape), SUBDOMAIN),
        NameRule::Label => (63, label_shape(name), LABEL),
        NameRule::Dns1035 => {
            let starts = name.starts_with(|c: char| c.is_ascii_lowercase());
            (63, label_shape(name) && starts, DNS1035)
        }
        NameRule::PathSegment => return path_segment(name, prefix),
        NameRule::Address => return address(name),
    };
    if name.len() > most {
        errors.push(too_long(most));
    }
    if !fits {
        let only_dots = rule == NameRule::Label && is_dns_subdomain(name);
        errors.push(if only_dots { "must not contain dots" } else { text }.to_owned());
    }
    errors
}

fn path_segment(name: &str, prefix: bool) -> Vec<String> {
    if !prefix && (name == "." || name == "..") {
        return vec![format!("may not be '{name}'")];
    }
    ["/", "%"]
        .iter()
        .filter(|&&odd| name.contains(odd))
        .map(|odd| format!("may not contain '{odd}'"))
        .collect()
}

/// An IP address in canonical form, so that each address has exactly one name.
fn address(name: &str) -> Vec<String> {
    match name.parse::<std::net::IpAddr>() {
        Err(_) => vec![IP.to_owned()],
        Ok(std::net::IpAddr::V6(v6)) if v6.to_ipv4_mapped().is_some() => {
            vec!["must not be an IPv4-mapped IPv6 address".to_owned()]
        }
        Ok(address) if address.to_string() != name => {
            vec![format!("must be in canonical form ({:?})", address.to_string())]
        }
        Ok(_) => Vec::new(),
    }
}

pub(super) fn too_long(most: usize) -> String {
    format!("must be no more than {most} bytes")
}

/// The errors in the key of a label or annotation: `prefix/name` or `name`.
pub fn qualified_name_errors(key: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let name = match key.split_once('/') {
        None => key,
        Some((prefix, name)) if !name.contains('/') => {
            if prefix.is_empty() {
                errors.push("prefix part must be non-empty".to_owned());
            } else if prefix.len() > 253 {
                errors.push(format!("prefix part {}", too_long(253)));
            } else if !is_dns_subdomain(prefix) {
                errors.push(format!("prefix part {SUBDOMAIN}"));
            }
            name
        }
        Some(_) => {
            let shape = QUALIFIED.strip_prefix("name part must ").unwrap_or(QUALIFIED);
            return vec![format!(
                "a qualified name must {shape} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
            )];
        }
    };
    if name.is_empty() {
        errors.push("name part must be non-empty".to_owned());
    } else if name.len() > 63 {
        errors.push(format!("name part {}", too_long(63)));
    }
    if !label_name_shape(name) {
        errors.push(QUALIFIED.to_owned());
    }
    errors
}

/// The errors in the value of a label.
pub fn label_value_errors(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > 63 {
        errors.push(too_long(63));
    }
    if !value.is_empty() && !label_name_shape(value) {
        errors.push(LABEL_VALUE.to_owned());
    }
    errors
}

fn label_name_shape(text: &str) -> bool {
    edges(
        text,
        |byte| byte.is_ascii_alphanumeric(),
        |byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte),
    )
}

/// The errors in a key of a ConfigMap or Secret, which becomes the name of a file.
pub(super) fn config_key_errors(key: &str) -> Vec<String> {
    let is_plain = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let detail = match key {
        _ if key.len() > 253 => "must be no more than 253 characters",
        _ if key.is_empty() || !is_plain => CONFIG_KEY,
        "." => "must not be '.'",
        ".." => "must not be '..'",
        _ if key.starts_with("..") => "must not start with '..'",
        _ => return Vec::new(),
    };
    vec![detail.to_owned()]
}

/// The errors in the name of a port: a service name of RFC 6335.
pub(super) fn port_name_errors(name: &str) -> Vec<String> {
    let broken = [
        (name.len() > 15, "must be no more than 15 characters"),
        (
            name.is_empty() || !name.bytes().all(|byte| lower_alnum(byte) || byte == b'-'),
            "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)",
        ),
        (!name.bytes().any(|byte| byte.is_ascii_lowercase()), "must contain at least one letter (a-z)"),
        (name.contains("--"), "must not contain consecutive hyphens"),
        (name.starts_with('-') || name.ends_with('-'), "must not begin or end with a hyphen"),
    ];
    broken.into_iter().filter(|(is, _)| *is).map(|(_, detail)| detail.to_owned()).collect()
}
