//! The kubelet's side of the service `pluginregistration.Registration`. A plugin that hangs or fails delays no other.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use litek8s_daemon::backoff::Retry;
use tokio_util::task::AbortOnDropHandle;

use crate::grpc::Endpoint;
use crate::sockets::{Socket, Sockets};

const GET_INFO: &str = "/pluginregistration.Registration/GetInfo";
const NOTIFY: &str = "/pluginregistration.Registration/NotifyRegistrationStatus";
const TIMEOUT: Duration = Duration::from_secs(10);
/// The first delay is short because the file appears with bind(2), before listen(2).
const BACKOFF: Retry = Retry::new(Duration::from_millis(20), Duration::from_secs(120));
/// Which failure in a row is logged.
const LOGGED_FAILURE: u64 = 8;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PluginInfo {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, tag = "3")]
    pub(crate) endpoint: String,
    #[prost(string, repeated, tag = "4")]
    pub(crate) supported_versions: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RegistrationStatus {
    #[prost(bool, tag = "1")]
    pub(crate) plugin_registered: bool,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

/// What a plugin says of itself. None of it has been checked.
#[derive(Clone, Debug)]
pub struct Plugin {
    /// `CSIPlugin`, `DevicePlugin` or `DRAPlugin`.
    pub kind: String,
    /// During an upgrade, two plugins may have the same.
    pub name: String,
    /// Where its own service is.
    pub endpoint: Endpoint,
    /// The versions of that service.
    pub versions: Vec<String>,
    /// When its registration socket was made.
    pub created: SystemTime,
}

/// Why a plugin is refused. The message is for the plugin.
#[derive(Debug, thiserror::Error)]
pub enum RegisterError {
    /// The node does not accept its kind, its name or its versions.
    #[error("{0}")]
    Unsupported(String),
    /// A call to the plugin failed, or its answer is invalid.
    #[error("{0}")]
    Call(String),
    /// A label of its topology has another value on the Node.
    #[error("{0}")]
    Topology(String),
    /// The node has this many resources of device plugins, and takes no more.
    #[error("the node already has {0} device plugin resources")]
    TooManyResources(usize),
}

/// Takes plugins into use.
pub trait Handler: Clone + Send + Sync + 'static {
    /// Dropped when the plugin's socket is removed or replaced.
    type Registration: Send;

    /// An error is sent to the plugin, which is asked again later.
    fn register(
        &self,
        plugin: Plugin,
    ) -> impl Future<Output = Result<Self::Registration, RegisterError>> + Send;
}

/// Keeps the plugins registered whose sockets are below `directory`; never returns.
pub async fn run<H: Handler>(directory: PathBuf, handler: H) {
    let mut sockets = Sockets::new(directory);
    let mut tasks: BTreeMap<Socket, AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        match sockets.list() {
            Ok(found) => {
                tasks.retain(|socket, _| found.contains(socket));
                for socket in found {
                    tasks.entry(socket).or_insert_with_key(|socket| {
                        AbortOnDropHandle::new(tokio::spawn(register(socket.clone(), handler.clone())))
                    });
                }
            }
            Err(error) => tracing::warn!(
                %error,
                retry = true,
                "failed to list the sockets of plugins, retrying"
            ),
        }
        sockets.changed().await;
    }
}

/// Holds the registration until it is aborted.
async fn register<H: Handler>(socket: Socket, handler: H) {
    let mut backoff = BACKOFF;
    for attempt in 1..=u64::MAX {
        match handshake(&socket, &handler).await {
            Ok(_registration) => std::future::pending::<()>().await,
            Err(error) if attempt == LOGGED_FAILURE => {
                tracing::warn!(
                    socket = %socket.path.display(),
                    %error,
                    retry = true,
                    "failed to register a plugin, retrying"
                );
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn handshake<H: Handler>(socket: &Socket, handler: &H) -> Result<H::Registration, String> {
    let registrar = Endpoint::new(&socket.path);
    let info: PluginInfo =
        registrar.call(GET_INFO, (), TIMEOUT).await.map_err(|error| format!("GetInfo: {error}"))?;
    let endpoint = match info.endpoint.trim_start_matches("unix://") {
        "" => registrar.clone(),
        path => Endpoint::new(path),
    };
    let plugin = Plugin {
        kind: info.kind,
        name: info.name,
        endpoint,
        versions: info.supported_versions,
        created: socket.created,
    };
    let registration = handler.register(plugin).await.map_err(|error| error.to_string());
    let status = RegistrationStatus {
        plugin_registered: registration.is_ok(),
        error: registration.as_ref().err().cloned().unwrap_or_default(),
    };
    let notified = registrar.call::<_, ()>(NOTIFY, status, TIMEOUT).await;
    // A refused registrar exits without an answer.
    let registration = registration?;
    notified.map_err(|error| format!("NotifyRegistrationStatus: {error}"))?;
    Ok(registration)
}
