//! `litek8s notify add` and `remove`. A URL is a secret, so it comes from a file or standard input, and never from an
//! argument.

use std::io::{BufRead, IsTerminal, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use litek8s_crds::notification::Receiver;
use litek8s_daemon::{eprint, outln};
use serde_json::{Value, json};

use super::test::Wait;
use crate::destination::{MAX_VALUE, parse_token, parse_url, token_key, url_key};
use crate::object::{Format, HEARTBEAT, NAME, Notification, SECRET_NAMESPACE};

#[derive(Debug, clap::Args)]
pub(super) struct Add {
    /// The API of the receiver, or `heartbeat` for a URL that the cluster calls while it is running
    #[arg(value_parser = PossibleValuesParser::new(Format::ALL.map(Format::name)).try_map(|name| Format::named(&name).ok_or("unknown format")))]
    format: Format,
    /// The name of the receiver, if you have several with one format; the format by default
    #[arg(long)]
    name: Option<String>,
    /// Read the URL from this file instead of standard input
    #[arg(long, value_name = "FILE")]
    url_file: Option<PathBuf>,
    /// A file with the access token, if the receiver needs one
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The name of this cluster in the title of each message
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

impl Add {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let name = self.name.as_deref().unwrap_or(self.format.name());
        let is_heartbeat = self.format == Format::Heartbeat;
        ensure!(
            is_heartbeat == (name == HEARTBEAT),
            "--name: the heartbeat, and nothing else, is named {HEARTBEAT}"
        );
        let exists = super::find(client).await?.is_some();
        let url = match &self.url_file {
            Some(file) => read(file)?,
            None => ask_for_url().await?,
        };
        parse_url(self.format, &url).map_err(|error| anyhow!("invalid URL: {error}"))?;
        let token = self.token_file.as_deref().map(read).transpose()?;
        token.as_deref().map(parse_token).transpose().map_err(|error| anyhow!("invalid token: {error}"))?;

        let fields = |mut receivers: Vec<Receiver>| {
            receivers.retain(|receiver| receiver.name != name);
            receivers.extend((!is_heartbeat).then(|| Receiver::new(name, self.format.name())));
            let mut fields = json!({"receivers": receivers});
            if let Some(cluster_name) = &self.cluster_name {
                fields["clusterName"] = json!(cluster_name);
            }
            fields
        };
        // The object comes first, so that the server has accepted the name before the Secret gets a key with it.
        let object = match exists {
            true => super::edit(client, |spec| Ok(fields(spec.receivers))).await?,
            false => create(client, fields(Vec::new())).await?,
        };
        let secret = &object.spec.secret_name;
        let data = json!({url_key(name): ByteString(url), token_key(name): token.map(ByteString)});
        store(client, secret, data).await?;
        outln!("stored the URL of {name} in the Secret {SECRET_NAMESPACE}/{secret}");
        self.wait.test(client, Some(name)).await
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Remove {
    /// The name of the receiver, or `heartbeat`
    name: String,
}

impl Remove {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let (name, spec) = (&self.name, super::get(client).await?.spec);
        let secret = secrets(client).get_opt(&spec.secret_name).await.context("failed to read the Secret")?;
        let has_url =
            secret.and_then(|secret| secret.data).is_some_and(|data| data.contains_key(&url_key(name)));
        ensure!(
            has_url || spec.receivers.iter().any(|receiver| receiver.name == *name),
            "there is no receiver {name}: see `litek8s notify status`"
        );
        super::edit(client, |mut spec| {
            spec.receivers.retain(|receiver| receiver.name != *name);
            Ok(json!({"receivers": spec.receivers}))
        })
        .await?;
        if has_url {
            store(client, &spec.secret_name, json!({url_key(name): null, token_key(name): null})).await?;
        }
        outln!("removed {name}");
        Ok(())
    }
}

/// Reads a little more than a value may have, so that a longer one is refused.
fn read(file: &Path) -> Result<Vec<u8>> {
    let mut value = Vec::new();
    let read =
        std::fs::File::open(file).and_then(|file| file.take(MAX_VALUE as u64 + 1).read_to_end(&mut value));
    read.with_context(|| format!("cannot read {}", file.display()))?;
    Ok(value)
}

async fn ask_for_url() -> Result<Vec<u8>> {
    if std::io::stdin().is_terminal() {
        eprint!("URL: ");
    }
    // The runtime would wait for a blocking task of its own, so Ctrl-C would not end the command.
    let (sender, line) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let mut line = Vec::new();
        let read = std::io::stdin().lock().take(MAX_VALUE as u64 + 1).read_until(b'\n', &mut line);
        drop(sender.send(read.map(|_| line)));
    });
    line.await?.context("cannot read the URL from standard input")
}

/// Untyped, so that the server fills in the defaults of the other fields.
async fn create(client: &Client, spec: Value) -> Result<Notification> {
    let resource = ApiResource::erase::<Notification>(&());
    let object = DynamicObject::new(NAME, &resource).data(json!({"spec": spec}));
    let api = Api::<DynamicObject>::all_with(client.clone(), &resource);
    api.create(&PostParams::default(), &object).await.context("failed to create the Notification")?;
    outln!("created the Notification {NAME}");
    super::get(client).await
}

/// Sets or removes keys of the Secret, and creates it if necessary.
async fn store(client: &Client, name: &str, data: Value) -> Result<()> {
    let failed = || format!("failed to write the Secret {SECRET_NAMESPACE}/{name}");
    if secrets(client).get_opt(name).await.with_context(failed)?.is_none() {
        let mut secret = Secret::default();
        secret.metadata.name = Some(name.to_owned());
        secrets(client).create(&PostParams::default(), &secret).await.with_context(failed)?;
    }
    let patch = Patch::Merge(json!({"data": data}));
    secrets(client).patch(name, &PatchParams::default(), &patch).await.map(drop).with_context(failed)
}

fn secrets(client: &Client) -> Api<Secret> {
    Api::namespaced(client.clone(), SECRET_NAMESPACE)
}
