//! Checks of a pod as a whole: its names and resolver, what holds for a pod but not for a template, and its status.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_reconcile::strconv::quote;
use serde_json::Value;

use super::address::ip;
use super::{Checks, container};
use crate::resource::NameRule;
use crate::validate::{Field, is_dns_subdomain, name_errors};

pub(super) const CHECKS: Checks = &[
    ("pod", pod),
    ("pod-hostname", hostname),
    ("pod-dns", dns),
    ("resolver-word", resolver_word),
    ("pod-status", status),
];

/// The most name servers that the resolver of the C library reads (`MAXNS`).
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_BYTES: usize = 2048;

fn pod(pod: Field) {
    let (spec, name) = (pod.get("spec"), pod.get("metadata.name").str());
    container::each(spec, |container| {
        let image = container.get("image");
        if image.str().trim() != image.str() {
            image.invalid("must not have leading or trailing whitespace");
        }
    });
    let volumes = spec.get("volumes");
    let mut own_claims = BTreeSet::new();
    for volume in volumes.items().filter(|volume| volume.get("ephemeral").is_set() && !name.is_empty()) {
        let claim = format!("{name}-{}", volume.get("name").str());
        for detail in name_errors(NameRule::Subdomain, &claim, false) {
            volume.get("name").invalid(format!("PVC name {}: {detail}", quote(&claim)));
        }
        own_claims.insert(claim);
    }
    let has_account = !spec.get("serviceAccountName").is_empty();
    for volume in volumes.items() {
        let claim = volume.get("persistentVolumeClaim.claimName");
        if own_claims.contains(claim.str()) {
            claim.invalid("must not reference a PVC that gets created for an ephemeral volume");
        }
        for source in volume.get("projected.sources").items().filter(|_| !has_account) {
            source
                .get("serviceAccountToken")
                .forbid("must not be specified when serviceAccountName is not set");
        }
    }
}

fn hostname(spec: Field) {
    // The controller of a StatefulSet overwrites both.
    if spec.root()["kind"] != "StatefulSet" {
        for field in
            ["hostname", "subdomain"].map(|field| spec.get(field)).iter().filter(|field| !field.is_empty())
        {
            field.name(NameRule::Label);
        }
    }
    // KEP-4762.
    let name = spec.get("hostnameOverride");
    if name.is_set() {
        name.max_bytes(64);
        name.name(NameRule::Subdomain);
        if spec.get("setHostnameAsFQDN").is_true() {
            name.forbidden("may not be specified when setHostnameAsFQDN is true");
        }
        if spec.get("hostNetwork").is_true() {
            name.forbidden("may not be specified when hostNetwork is true");
        }
    }
}

fn dns(spec: Field) {
    let config = spec.get("dnsConfig");
    let (servers, searches) = (config.get("nameservers"), config.get("searches"));
    match (spec.get("dnsPolicy").str(), config.is_set()) {
        ("None", false) => config.required("must provide `dnsConfig` when `dnsPolicy` is None"),
        ("None", true) if servers.is_empty() => {
            servers.required("must provide at least one DNS nameserver when `dnsPolicy` is None");
        }
        _ => {}
    }
    if servers.list().len() > MAX_NAMESERVERS {
        servers.invalid(format!("must not have more than {MAX_NAMESERVERS} nameservers"));
    }
    servers.items().for_each(ip);
    if searches.list().len() > MAX_SEARCHES {
        searches.invalid(format!("must not have more than {MAX_SEARCHES} search paths"));
    }
    if searches.items().map(|search| search.str().len() + 1).sum::<usize>() > MAX_SEARCH_BYTES + 1 {
        searches.invalid(format!(
            "must not have more than {MAX_SEARCH_BYTES} characters (including spaces) in the search list"
        ));
    }
    searches.items().filter(|search| search.str() != ".").for_each(search_domain);
    for option in config.get("options").items().filter(|option| option.get("name").is_empty()) {
        option.required("must not be empty");
    }
}

/// A DNS name whose labels may begin with an underscore and have more inside (KEP-4427).
fn search_domain(domain: Field) {
    let name = domain.str().strip_suffix('.').unwrap_or(domain.str());
    let is_label =
        |label: &str| is_dns_subdomain(&label.strip_prefix('_').unwrap_or(label).replace('_', "-"));
    if name.len() > 253 || !name.split('.').all(is_label) {
        domain.invalid_as(name, r"a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*')");
    }
}

/// A word of resolv.conf, which a control character could turn into a line of its own.
fn resolver_word(word: Field) {
    if word.str().contains(char::is_control) {
        word.invalid("must not contain control characters");
    }
}

fn status(status: Field) {
    let spec = &status.root()["spec"];
    for condition in status.get("conditions").items() {
        condition.get("type").qualified_name();
        condition.get("observedGeneration").min(0);
    }
    status.get("observedGeneration").min(0);
    if !status.get("nominatedNodeName").is_empty() {
        status.get("nominatedNodeName").name(NameRule::Subdomain);
    }
    addresses(status.get("podIPs"));
    addresses(status.get("hostIPs"));
    let host_ips = status.get("hostIPs");
    if !host_ips.is_empty() && host_ips.index(0).get("ip").str() != status.get("hostIP").str() {
        host_ips.index(0).get("ip").invalid("must be equal to `hostIP`");
    }
    let claims = status.get("resourceClaimStatuses");
    claims.unique(&["name"]);
    if !claims.is_empty() {
        let known: BTreeSet<&str> = by_name(&spec["resourceClaims"]).into_keys().collect();
        for claim in claims.items().filter(|claim| !known.contains(claim.get("name").str())) {
            claim.get("name").invalid("must match the name of an entry in `spec.resourceClaims`");
        }
    }
    // A rule of one container can restart all of them.
    let mut all =
        ["initContainers", "containers"].into_iter().filter_map(|list| spec[list].as_array()).flatten();
    if spec["restartPolicy"] == "Never" && all.all(|container| container["restartPolicyRules"].is_null()) {
        stay_terminated(status.get("containerStatuses"), &spec["containers"]);
    }
    stay_terminated(status.get("ephemeralContainerStatuses"), &spec["ephemeralContainers"]);
}

/// At most one address of each family.
fn addresses(list: Field) {
    list.items().for_each(|item| ip(item.with(&item.value()["ip"])));
    let is_v6 = |item: &Value| item["ip"].as_str().is_some_and(|text| text.contains(':'));
    match list.list() {
        [] | [_] => {}
        [first, second] if is_v6(first) != is_v6(second) => {}
        _ => list.invalid("may specify no more than one IP for each IP family"),
    }
}

fn by_name(list: &Value) -> BTreeMap<&str, &Value> {
    list.as_array().into_iter().flatten().filter_map(|item| Some((item["name"].as_str()?, item))).collect()
}

/// A container that has ended and is never restarted is not reported as waiting or running again.
///
/// kube-apiserver says the same of a successful container under `OnFailure`. But one that a probe has stopped may end
/// with success, and is restarted.
fn stay_terminated(statuses: Field, containers: &Value) {
    let Some(before) = statuses.old().and_then(Value::as_array) else { return };
    let (containers, now) = (by_name(containers), by_name(statuses.value()));
    let has_ended = |status: &Value| !status["state"]["terminated"].is_null();
    for (at, old) in before.iter().enumerate().filter(|(_, old)| has_ended(old)) {
        let name = old["name"].as_str().unwrap_or_default();
        let own = containers.get(name).and_then(|container| container["restartPolicy"].as_str());
        if own.is_none_or(|policy| policy == "Never") && now.get(name).is_some_and(|new| !has_ended(new)) {
            statuses.index(at).get("state").forbidden("may not be transitioned to non-terminated state");
        }
    }
}
