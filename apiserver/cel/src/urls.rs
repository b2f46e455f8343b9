//! Kubernetes' URL library, which returns the parts of a URL as they are written. The interpreter's normalizes them as
//! a browser does: it drops a default port, resolves `..` and finds a host in `https:a`.

use std::collections::HashMap;
use std::net::Ipv6Addr;
use std::sync::Arc;

use kube_cel::cel::extractors::This;
use kube_cel::cel::objects::Opaque;
use kube_cel::cel::{Context, ExecutionError, ResolveResult, Value};

use crate::budget::reserve;
use crate::types::downcast;

/// The memory for a parameter of a query, without its text, in bytes.
const PARAMETER: u64 = 64;

#[derive(Debug, PartialEq, Eq)]
struct Url {
    scheme: String,
    user: String,
    /// With the port.
    host: String,
    /// Escaped. It has no leading slash in a URL such as `mailto:a`.
    path: String,
    query: String,
    fragment: String,
}

impl Opaque for Url {
    fn runtime_type_name(&self) -> &str {
        "kubernetes.URL"
    }
}

pub(crate) fn register(base: &mut Context<'_>) {
    base.add_function("url", to_url);
    base.add_function("isURL", |text: Arc<String>| is_url(&text));
    let mut getter = |name, get: fn(&Url) -> ResolveResult| {
        base.add_function(name, move |This(url): This<Value>| {
            get(downcast(&url).ok_or(ExecutionError::NoSuchOverload)?)
        });
    };
    getter("getScheme", |url| Ok(url.scheme.as_str().into()));
    getter("getHost", |url| Ok(url.host.as_str().into()));
    getter("getHostname", |url| Ok(split_port(&url.host).0.trim_matches(['[', ']']).into()));
    getter("getPort", |url| Ok(split_port(&url.host).1.into()));
    getter("getEscapedPath", |url| Ok(if url.path.starts_with('/') { url.path.as_str() } else { "" }.into()));
    getter("getQuery", |url| parameters(&url.query));
}

/// Whether a text is an absolute URL or an absolute path. As in an HTTP request, `#` has no meaning here.
pub(crate) fn is_url(text: &str) -> bool {
    parse(text).is_some()
}

fn to_url(text: Arc<String>) -> ResolveResult {
    reserve(u64::try_from(text.len()).unwrap_or(u64::MAX))?;
    let (rest, fragment) = text.split_once('#').unwrap_or((&text, ""));
    let url = parse(rest).filter(|_| is_url(&text)).ok_or_else(|| {
        ExecutionError::function_error(
            "url",
            format!("URL parse error during conversion from string: {text:?}"),
        )
    })?;
    Ok(Value::Opaque(Arc::new(Url { fragment: fragment.to_owned(), ..url })))
}

fn parse(text: &str) -> Option<Url> {
    let (rest, query) = text.split_once('?').unwrap_or((text, ""));
    let is_scheme =
        |name: &str| name.starts_with(|c: char| c.is_ascii_alphabetic()) && consists_of(name, "+-.");
    let (scheme, rest) = if rest.starts_with('/') {
        ("", rest)
    } else {
        rest.split_once(':').filter(|(name, _)| is_scheme(name))?
    };
    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) if !scheme.is_empty() || !rest.starts_with('/') => {
            rest.split_at(rest.find('/').unwrap_or(rest.len()))
        }
        _ => ("", rest),
    };
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let is_user = consists_of(user, "-._~!$&'()*+,;=:%@") && unescaped(user).is_some();
    if !is_user || !is_host(host) || text.contains(|c: char| c.is_ascii_control()) {
        return None;
    }
    Some(Url {
        scheme: scheme.to_ascii_lowercase(),
        user: user.to_owned(),
        host: String::from_utf8(unescaped(host)?).ok()?,
        path: escaped_path(path)?,
        query: query.to_owned(),
        fragment: String::new(),
    })
}

/// Whether a text has only ASCII letters, digits and these marks.
fn consists_of(text: &str, marks: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c))
}

fn split_port(host: &str) -> (&str, &str) {
    host.rsplit_once(':').filter(|(_, port)| !port.contains(']')).unwrap_or((host, ""))
}

fn is_host(host: &str) -> bool {
    let (name, port) = split_port(host);
    let is_name = match name.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
        Some(zoned) => zoned.split("%25").next().is_some_and(|address| address.parse::<Ipv6Addr>().is_ok()),
        None => name.split(|c: char| !c.is_ascii()).all(|ascii| consists_of(ascii, "-._~!$&'()*+,;=:<>\"")),
    };
    is_name && port.bytes().all(|byte| byte.is_ascii_digit())
}

/// `None` if a `%` is not followed by two hexadecimal digits.
fn unescaped(text: &str) -> Option<Vec<u8>> {
    let (mut out, mut bytes) = (Vec::new(), text.bytes());
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        out.push(if byte == b'%' { u8::try_from(digit()? * 16 + digit()?).ok()? } else { byte });
    }
    Some(out)
}

/// A path that is validly escaped keeps its spelling.
fn escaped_path(path: &str) -> Option<String> {
    let bytes = unescaped(path)?;
    if consists_of(path, "-._~$&+,/:;=@!'()*[]%") {
        return Some(path.to_owned());
    }
    let escape = |byte: u8| {
        let is_plain = byte.is_ascii_alphanumeric() || b"-._~$&+,/:;=@".contains(&byte);
        if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    Some(bytes.into_iter().map(escape).collect())
}

/// The values of each parameter. Malformed parameters are left out.
fn parameters(query: &str) -> ResolveResult {
    let decode =
        |text: &str| Some(String::from_utf8_lossy(&unescaped(&text.replace('+', " "))?).into_owned());
    let mut all = HashMap::<String, Vec<String>>::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
        reserve(u64::try_from(pair.len()).unwrap_or(u64::MAX).saturating_add(PARAMETER))?;
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if let Some((name, value)) = decode(name).zip(decode(value)) {
            all.entry(name).or_default().push(value);
        }
    }
    Ok(all.into())
}
