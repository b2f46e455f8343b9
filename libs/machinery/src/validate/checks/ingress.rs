//! Ingresses and IngressClasses.

use super::Checks;
use super::address::ip;
use crate::field::Path;
use crate::resource::NameRule;
use crate::validate::{Field, format, is_dns_subdomain, name_errors};

pub(super) const CHECKS: Checks = &[
    ("ingress-spec", spec),
    ("ingress-class-annotation", class_annotation),
    ("ingress-host", host),
    ("ingress-tls-host", wildcard_host),
    ("ingress-path", path),
    ("ingress-backend", backend),
    ("ingress-controller", controller),
    ("balancer-address", balancer_address),
];

const CLASS: &str = "kubernetes.io/ingress.class";
const NO_ADDRESS: &str = "must be a DNS name, not an IP address";
const WILDCARD: &str = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. '*.example.com', regex used for validation is '\\*\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";

fn spec(spec: Field) {
    if spec.get("rules").is_empty() && !spec.get("defaultBackend").is_set() {
        spec.invalid_as(serde_json::Value::Null, "either `defaultBackend` or `rules` must be specified");
    }
}

fn class_annotation(ingress: Field) {
    let (annotations, name) = (ingress.get("metadata.annotations"), ingress.get("spec.ingressClassName"));
    let (annotation, shown) = (annotations.key(CLASS), Path::new("annotations"));
    if annotation.is_set() && name.is_set() && annotation.str() != name.str() {
        annotation.at(shown.child(CLASS)).invalid("must match `ingressClassName` when both are specified");
    }
}

fn is_address(text: &str) -> bool {
    format::matches("ipv4", text) || format::matches("ipv6", text)
}

fn host(host: Field) {
    if is_address(host.str()) {
        host.invalid(NO_ADDRESS);
    }
    if !host.is_empty() {
        wildcard_host(host);
    }
}

fn wildcard_host(host: Field) {
    let name = host.str();
    if !name.contains('*') {
        host.name(NameRule::Subdomain);
    } else if name.len() > 253 || !name.strip_prefix("*.").is_some_and(is_dns_subdomain) {
        host.invalid(WILDCARD);
    }
}

fn path(rule: Field) {
    let path = rule.get("path");
    let is_portable = matches!(rule.get("pathType").str(), "Exact" | "Prefix");
    if (is_portable || !path.is_empty()) && !path.str().starts_with('/') {
        path.invalid_as(path.str(), "must be an absolute path");
    }
    if is_portable {
        for part in ["//", "/./", "/../", "%2f", "%2F"].iter().filter(|part| path.str().contains(**part)) {
            path.invalid(format!("must not contain '{part}'"));
        }
        for end in ["/..", "/."].iter().filter(|end| path.str().ends_with(**end)) {
            path.invalid(format!("cannot end with '{end}'"));
        }
    }
}

fn backend(backend: Field) {
    let (resource, service) = (backend.get("resource"), backend.get("service"));
    match (resource.is_set(), service.is_set()) {
        (true, true) => backend.invalid_as("", "cannot set both resource and service backends"),
        (false, false) => backend.invalid_as("", "resource or service backend is required"),
        (true, false) => {
            if resource.get("apiGroup").is_set() {
                resource.get("apiGroup").name(NameRule::Subdomain);
            }
            for field in
                ["kind", "name"].map(|name| resource.get(name)).iter().filter(|field| field.require())
            {
                field.name(NameRule::PathSegment);
            }
        }
        (false, true) => {
            let (name, number) = (service.get("port.name"), service.get("port.number"));
            match (name.is_set(), number.is_set()) {
                (true, true) => backend.invalid_as("", "cannot set both port name & port number"),
                (false, false) => backend.required("port name or number is required"),
                (true, false) => name.port(),
                (false, true) => number.port(),
            }
        }
    }
}

/// A domain, a slash, and a path of a URL.
fn controller(field: Field) {
    let parts = field.str().split_once('/').filter(|(domain, path)| !domain.is_empty() && !path.is_empty());
    let Some((domain, path)) = parts else {
        return field.invalid("must be a domain-prefixed path (such as \"acme.io/foo\")");
    };
    for detail in name_errors(NameRule::Subdomain, domain, false) {
        field.invalid_as(domain, detail);
    }
    if !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte)) {
        field.invalid_as(
            path,
            "Invalid path (regex used for validation is '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')",
        );
    }
}

/// An entry of `status.loadBalancer.ingress`, of an Ingress or a Service.
pub(super) fn balancer_address(entry: Field) {
    let (address, name) = (entry.get("ip"), entry.get("hostname"));
    if !address.is_empty() {
        ip(address);
    }
    if !name.is_empty() {
        name.name(NameRule::Subdomain);
    }
    if is_address(name.str()) {
        name.invalid(NO_ADDRESS);
    }
}
