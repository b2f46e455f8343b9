//! `litek8s kubeconfig create`. The file is written last, so no usable certificate exists without its record.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use jiff::{Span, SpanRelativeTo};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Api, Client};
use litek8s_daemon::{errln, outln};

use crate::users::bindings::Bindings;
use crate::users::file::{self, File};
use crate::users::record::{Record, Role, Scope};
use crate::users::{Cluster, certificate, confinement, list};

/// The lifetimes that the signer grants.
const LIFETIME_SECONDS: std::ops::RangeInclusive<i32> = 10 * 60..=365 * 24 * 60 * 60;

/// The flags of `litek8s kubeconfig create`.
#[derive(Debug, clap::Args)]
pub struct Create {
    /// The person's user name, such as alice. For a name that exists, the permissions stay as they
    /// are unless you pass new ones
    #[arg(value_name = "NAME", value_parser = crate::users::name)]
    user: String,
    /// Give access to these namespaces
    #[arg(long = "namespace", short = 'n', value_name = "NAME,...", value_delimiter = ',', value_parser = crate::users::name)]
    namespaces: Vec<String>,
    /// Give access to the whole cluster
    #[arg(long, short = 'A', conflicts_with = "namespaces")]
    all_namespaces: bool,
    /// What the person can do there. With edit or admin, the namespaces refuse privileged pods from
    /// then on [default: view]
    #[arg(long, value_enum)]
    role: Option<Role>,
    /// How long the kubeconfig is valid, from 10m to 365d
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = lifetime)]
    ttl: i32,
    /// The URL at which the person reaches the cluster; by default that of their last kubeconfig,
    /// or of yours
    #[arg(long, value_name = "URL", value_parser = https_url)]
    server: Option<String>,
    /// The file to write; NAME.kubeconfig by default
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    cluster: Cluster,
}

impl Create {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let user = &self.user;
        let path = self.file.clone().unwrap_or_else(|| format!("{user}.kubeconfig").into());
        file::check_place(&path, user)?;
        let (client, config) = self.cluster.connect().await?;
        let earlier = Record::read(&client, user).await?;
        let (role, scope) = self.permissions(earlier.as_ref())?;
        if earlier.as_ref().is_none_or(|earlier| (earlier.role, &earlier.scope) != (role, &scope)) {
            crate::users::refuse_self(&client, user).await?;
        }
        // Another cluster would sign the certificate too, but could never revoke it.
        crate::users::revoke::ask(&client, None).await?;
        let namespaces = namespaces(&client, &scope).await?;
        let (authorities, bindings) = (authorities(&client).await?, Bindings::list(&client).await?);
        if role != Role::View {
            confinement::confine(&client, user, &namespaces, &bindings).await?;
        }

        litek8s_daemon::gitignore::add(&path)?;
        let credentials = certificate::obtain(&client, user, self.ttl).await?;
        let mut record = Record {
            role,
            has_written: if role == Role::View { Scope::default() } else { scope.clone() },
            scope,
            expires: Time(credentials.expires),
            server: self.server.clone(),
            resource_version: None,
        };
        if let Some(earlier) = &earlier {
            record.has_written.add(&earlier.has_written);
            record.expires = Time(credentials.expires.max(earlier.expires()));
            record.server = record.server.or_else(|| earlier.server.clone());
            record.resource_version.clone_from(&earlier.resource_version);
        }
        record.write(&client, user).await?;
        bindings.set(&client, user, role, &record.scope).await?;
        let own_url = config.cluster_url.to_string();
        let server = record.server.as_deref().unwrap_or(own_url.trim_end_matches('/'));
        let file = File {
            user,
            server,
            tls_server_name: config.tls_server_name.as_deref().filter(|_| record.server.is_none()),
            authorities: &authorities,
            namespace: record.scope.namespaces.first().map(String::as_str),
            credentials: &credentials,
        };
        file.write(&path)?;

        outln!("wrote {} for the server {server}", path.display());
        outln!("the file contains a private key, so send it to {user} over a private channel");
        outln!("{user} has the role {} in {}", role.name(), record.scope.describe());
        let others = bindings.of_others(user);
        if !others.is_empty() {
            outln!("{user} also has the permissions of: {}", others.join(", "));
        }
        outln!(
            "it expires at {}; renew it with `litek8s kubeconfig create {user}`",
            list::time(credentials.expires)
        );
        if earlier.is_some() {
            outln!("earlier kubeconfigs of {user} work until they expire, and have the same permissions");
        }
        outln!("take the access back with `litek8s kubeconfig revoke {user}`");
        warn(user, &record, server);
        Ok(())
    }

    /// The flags' permissions, or the earlier ones. A new scope never inherits a role.
    fn permissions(&self, earlier: Option<&Record>) -> anyhow::Result<(Role, Scope)> {
        let scope = Scope {
            all_namespaces: self.all_namespaces,
            namespaces: self.namespaces.iter().cloned().collect(),
        };
        let (role, scope) = match earlier {
            _ if !scope.is_empty() => (self.role.unwrap_or_default(), scope),
            Some(earlier) => (self.role.unwrap_or(earlier.role), earlier.scope.clone()),
            None => bail!(
                "{} has no access yet: pass --namespace NAME, or --all-namespaces for the whole cluster",
                self.user
            ),
        };
        ensure!(
            role != Role::ClusterAdmin || scope.all_namespaces,
            "the role cluster-admin needs --all-namespaces; within a namespace, use --role admin"
        );
        Ok((role, scope))
    }
}

/// Fails if a namespace does not exist.
async fn namespaces(client: &Client, scope: &Scope) -> anyhow::Result<Vec<Namespace>> {
    let mut found = Vec::new();
    for name in &scope.namespaces {
        found.push(Api::<Namespace>::all(client.clone()).get_opt(name).await?.with_context(|| {
            format!("there is no namespace {name}: create it first, or choose others with --namespace")
        })?);
    }
    Ok(found)
}

/// During a rotation it has the old CA and the new one.
async fn authorities(client: &Client) -> anyhow::Result<String> {
    let map = Api::<ConfigMap>::namespaced(client.clone(), "kube-system").get("kube-root-ca.crt").await;
    let data = map.context("failed to read the cluster's CA")?.data;
    data.and_then(|mut data| data.remove("ca.crt")).context("the ConfigMap kube-root-ca.crt has no ca.crt")
}

fn warn(user: &str, record: &Record, server: &str) {
    if record.role != Role::View && record.scope.all_namespaces {
        errln!("warning: with this role in all namespaces, {user} can become root on every node");
    }
    let url = server.parse::<http::Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    if host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()) {
        errln!(
            "warning: {server} works only on this machine; for another one, run this again with --server URL"
        );
    }
}

fn lifetime(text: &str) -> Result<i32, &'static str> {
    let duration =
        text.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let seconds = duration.ok().and_then(|duration| i32::try_from(duration.as_secs()).ok());
    seconds.filter(|seconds| LIFETIME_SECONDS.contains(seconds)).ok_or("expected a duration from 10m to 365d")
}

fn https_url(text: &str) -> Result<String, &'static str> {
    let is_valid = text.parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https"));
    is_valid.then(|| text.to_owned()).ok_or("expected https://HOST:PORT")
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    fn permissions(flags: &str, earlier: Option<&Record>) -> anyhow::Result<String> {
        let command = Create::augment_args(clap::Command::new("create").no_binary_name(true));
        let matches = command.try_get_matches_from(format!("alice {flags}").split_whitespace())?;
        let (role, scope) = Create::from_arg_matches(&matches)?.permissions(earlier)?;
        Ok(format!("{} in {}", role.name(), scope.describe()))
    }

    #[test]
    fn nothing_is_granted_that_was_not_asked_for() {
        let stored = include_str!("../../../compat/releases/kubeconfig-user.json");
        let earlier: Record = serde_json::from_str(stored).unwrap();
        for (flags, earlier, expected) in [
            ("-n b,a -n a", None, "view in the namespaces a, b"),
            ("-A --role cluster-admin --ttl 365d", None, "cluster-admin in all namespaces"),
            ("--ttl 10m", Some(&earlier), "edit in the namespace alice"),
            ("--role view", Some(&earlier), "view in the namespace alice"),
            ("-A", Some(&earlier), "view in all namespaces"),
        ] {
            assert_eq!(permissions(flags, earlier).unwrap(), expected, "{flags}");
        }
        for (flags, expected) in [
            ("--role edit", "pass --namespace NAME"),
            ("-n a --role cluster-admin", "needs --all-namespaces"),
            ("-n a -A", "cannot be used with"),
            ("-A --ttl 366d", "from 10m to 365d"),
            ("-A --ttl 9m", "from 10m to 365d"),
            ("-A --server http://192.0.2.1", "expected https://"),
        ] {
            let error = permissions(flags, None).unwrap_err().to_string();
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }
}
