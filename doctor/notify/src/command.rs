//! `litek8s notify`. The command only edits and reads the Notification and its Secret: every message, including a test,
//! is sent by the cluster.

mod receivers;
mod report;
mod silences;
mod test;

use anyhow::{Context, Result, bail};
use futures::future::BoxFuture;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client};
use litek8s_client::transport;
use litek8s_command::ClientArgs;
use litek8s_command::output::Output;
use serde_json::{Value, json};

use crate::object::{NAME, Notification, Spec};

/// How often a change is repeated if someone else has changed the object at the same time.
const ATTEMPTS: usize = 10;

/// The arguments of `litek8s notify`.
#[derive(Debug, clap::Args)]
pub struct Command {
    #[command(flatten)]
    client: ClientArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Add or change a receiver or the heartbeat, and send it a test message. Asks for the URL
    Add(receivers::Add),
    /// Remove a receiver or the heartbeat, with its URL and token
    #[command(visible_alias = "rm")]
    Remove(receivers::Remove),
    /// Have the cluster send a test message to every receiver, and show the results
    Test(test::Wait),
    /// Show what was delivered to each receiver, the present problems, and the silences
    Status(Output),
    /// Send no messages about an object, for a while or until you run `unsilence`
    Silence(silences::Add),
    /// Remove the silences of an object
    Unsilence(silences::Remove),
}

impl Command {
    /// Runs the command.
    ///
    /// # Errors
    /// When a request or the input is refused, or a receiver does not accept the test message.
    pub fn run(self) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let client = transport::command_client(self.client.config().await?)?;
            let finished = match self.action {
                Action::Add(add) => add.run(&client).await,
                Action::Remove(remove) => remove.run(&client).await,
                Action::Test(wait) => wait.test(&client, None).await,
                Action::Status(output) => report::print(&client, output.format).await,
                Action::Silence(add) => add.run(&client).await,
                Action::Unsilence(remove) => remove.run(&client).await,
            };
            finished.map_err(litek8s_command::advise)
        })
    }
}

async fn find(client: &Client) -> Result<Option<Notification>> {
    match Api::<Notification>::all(client.clone()).list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            bail!(
                "this cluster cannot send notifications: they need litek8s servers of version 0.4.0 or later"
            )
        }
        listed => Ok(listed.context("failed to read the Notification")?.items.pop()),
    }
}

async fn get(client: &Client) -> Result<Notification> {
    find(client).await?.context("notifications are not set up: add a receiver with `litek8s notify add`")
}

/// Merges the fields that `change` returns into the spec, and returns the new object.
async fn edit(client: &Client, change: impl Fn(Spec) -> Result<Value>) -> Result<Notification> {
    let api = Api::<Notification>::all(client.clone());
    for _ in 0..ATTEMPTS {
        let Notification { metadata, spec, .. } = get(client).await?;
        let patch =
            json!({"metadata": {"resourceVersion": metadata.resource_version}, "spec": change(spec)?});
        match api.patch(NAME, &PatchParams::default(), &Patch::Merge(patch)).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            patched => return patched.context("failed to update the Notification"),
        }
    }
    bail!("the Notification is being changed all the time; run the command again")
}
