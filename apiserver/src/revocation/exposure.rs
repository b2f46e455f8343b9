//! What a machine is in the cluster, and which of the owner's secrets it knew. It only reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use litek8s_cluster::membership::Wanted;
use litek8s_cluster::passphrase::Passphrase;
use litek8s_crds::backup::{PASSWORD_KEY, SECRET_NAMESPACE, SNAPSHOT_PASSPHRASE_KEY};
use litek8s_daemon::pki;
use litek8s_protocol::local_path;
use litek8s_store::{GroupResource, Object, ObjectKey, View};
use serde_json::Value;

use super::plan::Found;
use crate::api::Api;
use crate::authority::Machine;
use crate::authorization::Attributes;
use crate::node_keys;
use crate::request::{AUTHENTICATED, NODE_USER_PREFIX, NODES, UserInfo};

const BOOTSTRAP_TOKEN: &str = "bootstrap.kubernetes.io/token";
const SERVICE_ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";

fn secrets() -> GroupResource {
    GroupResource::new("", "secrets")
}

pub(super) fn json(object: &Object) -> Value {
    serde_json::from_slice(&object.json).unwrap_or_default()
}

/// `NAMESPACE/NAME`.
pub(super) fn path(object: &Object) -> String {
    format!("{}/{}", object.key.namespace, object.key.name)
}

pub(super) fn node<'a>(view: &'a View, name: &str) -> Option<&'a Arc<Object>> {
    view.get(&ObjectKey::new(GroupResource::new("", "nodes"), "", name))
}

/// The members, with those that are joining or leaving.
pub(super) fn members(api: &Api, view: &View) -> Wanted {
    let mut all = Wanted::of(&api.replica.members());
    all.0.extend(Wanted::read(view).ok().flatten().unwrap_or_default().0);
    all
}

pub(super) fn find(api: &Api, view: &View, name: &str) -> Found {
    let (member, node) = (members(api, view).0.remove(name), node(view, name));
    // A witness has joined with the token for servers.
    let had_keys = member.is_some() || (node.is_some() && node_keys::may_be_on_server(view, name));
    let mut machine = Machine::default();
    name.clone_into(&mut machine.name);
    machine.witness = member.as_ref().is_some_and(|member| member.witness);
    machine.member = member.map(|member| member.id);
    machine.node_uid = node.map(|node| node.meta.uid.clone());
    Found {
        machine,
        had_keys,
        secrets: if had_keys { BTreeSet::new() } else { secrets_of_node(api, view, name) },
    }
}

fn secrets_of_node(api: &Api, view: &View, node: &str) -> BTreeSet<String> {
    let user = UserInfo::new(format!("{NODE_USER_PREFIX}{node}"), [NODES, AUTHENTICATED]);
    let get = Attributes { verb: "get", resource: "secrets", is_resource: true, ..Attributes::default() };
    let may_read = |secret: &&Arc<Object>| {
        let wanted = Attributes { namespace: &secret.key.namespace, name: &secret.key.name, ..get };
        api.authorizer.authorize(&user, &wanted, view).allowed()
    };
    view.list(&secrets(), None).filter(may_read).map(|secret| path(secret)).collect()
}

/// By machine: the claims `NAMESPACE/NAME` that are bound to a `local-path` volume on it.
pub(super) fn claims(view: &View, machines: &[Machine]) -> BTreeMap<String, BTreeSet<String>> {
    let mut claims = BTreeMap::<String, BTreeSet<String>>::new();
    for volume in view.list(&GroupResource::new("", "persistentvolumes"), None).map(|volume| json(volume)) {
        let (node, claim) =
            (&volume["metadata"]["annotations"][local_path::NODE], &volume["spec"]["claimRef"]);
        if volume["status"]["phase"] == "Bound"
            && let Some(machine) = machines.iter().find(|machine| *node == machine.name)
            && let Some((namespace, name)) = claim["namespace"].as_str().zip(claim["name"].as_str())
        {
            claims.entry(machine.name.clone()).or_default().insert(format!("{namespace}/{name}"));
        }
    }
    claims
}

/// All Secrets but those whose tokens the cluster replaces itself.
pub(super) fn all_secrets(view: &View) -> BTreeSet<String> {
    let is_owners = |secret: &&Arc<Object>| {
        !has_type(secret, BOOTSTRAP_TOKEN) && !has_type(secret, SERVICE_ACCOUNT_TOKEN)
    };
    view.list(&secrets(), None).filter(is_owners).map(|secret| path(secret)).collect()
}

pub(super) fn bootstrap_tokens(view: &View) -> Vec<Arc<Object>> {
    view.list(&secrets(), Some("kube-system"))
        .filter(|secret| has_type(secret, BOOTSTRAP_TOKEN))
        .cloned()
        .collect()
}

fn has_type(secret: &Object, name: &str) -> bool {
    memchr::memmem::find(&secret.json, name.as_bytes()).is_some() && json(secret)["type"] == name
}

/// The Secret of the BackupConfig.
pub(super) fn backup_secret(view: &View) -> Option<&Arc<Object>> {
    let config = litek8s_workloads::backups::read_config(view)?;
    view.get(&ObjectKey::new(secrets(), SECRET_NAMESPACE, &config.place().secret_name))
}

/// The SHA-256 of each value in that Secret which could encrypt the server's snapshot.
pub(super) fn backup_passphrases(view: &View) -> Vec<String> {
    let secret = backup_secret(view).map(|secret| json(secret)).unwrap_or_default();
    let digest = |key: &str| {
        let bytes = BASE64_STANDARD.decode(secret["data"][key].as_str()?).ok()?;
        Some(pki::sha256_fingerprint(Passphrase::normalize(&bytes).ok()?.as_bytes()))
    };
    [PASSWORD_KEY, SNAPSHOT_PASSPHRASE_KEY].into_iter().filter_map(digest).collect()
}
