//! `litek8s kubeconfig create`, `list` and `revoke`. A user is a client certificate, the bindings of one role, and a
//! [record](record) in the cluster. The private key is written to the user's file, and never reaches the cluster.

mod bindings;
mod certificate;
mod confinement;
mod create;
mod file;
mod list;
mod record;
mod revoke;

use futures::future::BoxFuture;
use litek8s_client::transport;
use litek8s_command::ClientArgs;
use litek8s_command::output::Output;

/// The subcommands of `litek8s kubeconfig` that concern other people.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a kubeconfig for another person, or renew it. By default it can only read
    Create(create::Create),
    /// List the people who got a kubeconfig, with their permissions and the day it expires
    #[group(skip)]
    List {
        /// Which cluster to ask.
        #[command(flatten)]
        cluster: Cluster,
        /// How to print the list.
        #[command(flatten)]
        output: Output,
    },
    /// Take back a person's access: all of their kubeconfigs stop working, and open sessions end
    Revoke(revoke::Revoke),
}

/// The administrator's way to the cluster.
#[derive(Debug, clap::Args)]
pub struct Cluster {
    #[command(flatten)]
    client: ClientArgs,
}

impl Command {
    /// Carries the command out, and prints what it did. An interrupted command can be repeated.
    pub fn run(self) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let result = match self {
                Self::Create(create) => create.run().await,
                Self::List { cluster, output } => list::run(&cluster, output.format).await,
                Self::Revoke(revoke) => revoke.run().await,
            };
            result.map_err(litek8s_command::advise)
        })
    }
}

impl Cluster {
    async fn connect(&self) -> anyhow::Result<(kube::Client, kube::Config)> {
        let mut config = self.client.config().await?;
        // The library would repeat a request to a cluster without a quorum for many minutes.
        config.default_retry = false;
        Ok((transport::command_client(config.clone())?, config))
    }
}

/// The name of a user or of a namespace. Without a colon it is never one of Kubernetes' own users, and it is safe in
/// the names of files and objects.
fn name(text: &str) -> Result<String, &'static str> {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_valid = text.len() <= 63
        && text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|letter| is_plain(letter) || letter == '-');
    let expected = "expected at most 63 lowercase letters, digits and inner hyphens, as in alice or home-lab";
    is_valid.then(|| text.to_owned()).ok_or(expected)
}

/// Refuses to change the access with which the command runs, because it could not finish.
async fn refuse_self(client: &kube::Client, user: &str) -> anyhow::Result<()> {
    use k8s_openapi::api::authentication::v1::SelfSubjectReview;
    let reviews = kube::Api::<SelfSubjectReview>::all(client.clone());
    let review = reviews.create(&kube::api::PostParams::default(), &SelfSubjectReview::default()).await?;
    let own = review.status.and_then(|status| status.user_info?.username);
    anyhow::ensure!(
        own.as_deref() != Some(user),
        "you are logged in as {user}: ask another administrator, or use a server's kubeconfig"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::name;

    #[test]
    fn a_name_is_neither_a_system_user_nor_a_path() {
        for text in ["alice", "a", "2nd-admin", &"a".repeat(63)] {
            assert!(name(text).is_ok(), "{text}");
        }
        for text in
            ["", "system:admin", "../alice", "Alice", "-a", "a-", "a b", "a,b", "zoë", &"a".repeat(64)]
        {
            assert!(name(text).is_err(), "{text}");
        }
    }
}
