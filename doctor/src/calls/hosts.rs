//! Finds what may be host names in a pod's settings, and reads them as the cluster's DNS does. Pure.

/// The schemes in which the authority is a host, unlike in `s3://` or `unix://`.
const SCHEMES: &str = "amqp amqps grpc http https ldap mariadb mongodb mqtt mysql nats postgres postgresql redis rediss \
                       smtp tcp ws wss";
/// The ends of the keys and flags that take a host.
const HOST_KEYS: [&str; 5] = ["host", "hostname", "addr", "address", "endpoint"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// It can only be a host: that of a URL, the value of `DB_HOST`, or a name below `svc`.
    Address,
    /// It is a host if a Service has that name: a whole value, or a word before a number.
    Word,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mention<'a> {
    pub(super) host: &'a str,
    /// Only that of an address.
    pub(super) port: Option<u16>,
    pub(super) form: Form,
}

/// The runs of the characters of host names, each with its offset.
pub(super) fn words(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_separator = |c: char| !(c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_'));
    let pieces = text.split_inclusive(is_separator).scan(0, move |offset, piece| {
        let start = *offset;
        *offset += piece.len();
        Some((start, piece.trim_end_matches(is_separator).trim_end_matches('.')))
    });
    pieces.filter(|(_, word)| !word.is_empty())
}

fn takes_host(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    HOST_KEYS.iter().any(|end| key.ends_with(end))
}

/// `key` is the name of the variable or file whose value `text` is.
pub(super) fn mentions<'a>(key: &'a str, text: &'a str) -> Vec<Mention<'a>> {
    let (mut previous, mut found) = (key, Vec::new());
    for (start, host) in words(text) {
        let before = &text[..start];
        let after = text[start + host.len()..].trim_start_matches('.');
        let is_keyed = takes_host(std::mem::replace(&mut previous, host));
        let is_variable = before.ends_with(['$', '{', '(']) || after.starts_with(['$', '{', '%']);
        let is_name = litek8s_command::is_name(host) && host.starts_with(|c: char| c.is_ascii_lowercase());
        // What stands before an `@` is a user or a password.
        let mut rest =
            after.chars().take(512).take_while(|c| !c.is_whitespace() && !matches!(c, '"' | '\'' | ','));
        let is_user = rest.any(|c| c == '@');
        if !is_name || is_variable || is_user || host == "localhost" || after.starts_with("://") {
            continue;
        }
        let number = |separator: char| -> Option<u16> {
            words(after.strip_prefix(separator)?).next().filter(|(offset, _)| *offset == 0)?.1.parse().ok()
        };
        let is_whole = start == 0 && (after.trim().is_empty() || number(':').is_some());
        if (is_whole && is_keyed)
            || follows_scheme(before)
            || host.split('.').skip(2).any(|label| label == "svc")
        {
            found.push(Mention { host, port: number(':'), form: Form::Address });
        } else if is_whole || is_keyed || number(':').or(number(' ')).is_some() {
            found.push(Mention { host, port: None, form: Form::Word });
        }
    }
    found
}

/// Whether the host of a URL comes next.
fn follows_scheme(before: &str) -> bool {
    let head = match before.strip_suffix('@') {
        Some(user) => user.rsplit(char::is_whitespace).next().and_then(|url| Some(url.rsplit_once("://")?.0)),
        None => before.strip_suffix("://"),
    };
    let scheme = head.and_then(|head| head.rsplit(|c: char| !c.is_ascii_lowercase()).next());
    scheme.is_some_and(|scheme| SCHEMES.split(' ').any(|known| known == scheme))
}

/// The Service, as namespace and name, that a pod in `home` reaches by this host, and whether it can be nothing else.
pub(super) fn service<'a>(host: &'a str, home: &'a str) -> Option<([&'a str; 2], bool)> {
    let host = host.strip_suffix(".cluster.local").unwrap_or(host);
    match Vec::from_iter(host.split('.'))[..] {
        [name] => Some(([home, name], true)),
        [name, namespace, "svc"] | [_, name, namespace, "svc"] => Some(([namespace, name], true)),
        [name, namespace] | [name, namespace, "svc", ..] | [_, name, namespace, "svc", ..] => {
            Some(([namespace, name], false))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_told_from_other_words() {
        for (key, text, expected) in [
            ("DB_HOST", "db", "db"),
            ("DB_ADDR", "db:5432", "db:5432"),
            ("URL", "jdbc:postgresql://user:p@ss@db.shop:5432/orders?ssl=1", "db.shop:5432"),
            ("run.sh", "ünï | nc redis 6379; wget http://api/x", "redis? api"),
            ("app.yaml", "cache:\n  host: redis\n  size: large\n", "redis?"),
            ("PEER", "see db-0.db.shop.svc.cluster.local.", "db-0.db.shop.svc.cluster.local"),
            ("IMAGE", "redis:7", "redis?"),
            (
                "URL",
                "s3://bucket http://$HOST http://${host} http://web-$(ID) http://localhost:80 http://10.0.0.1",
                "",
            ),
        ] {
            let describe = |Mention { host, port, form }: Mention<'_>| {
                let port = port.map(|port| format!(":{port}")).unwrap_or_default();
                format!("{host}{port}{}", if form == Form::Word { "?" } else { "" })
            };
            assert_eq!(
                Vec::from_iter(mentions(key, text).into_iter().map(describe)).join(" "),
                expected,
                "{text}"
            );
        }
    }
}
