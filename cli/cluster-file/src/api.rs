//! The running cluster, as seen through one of its servers: its API, and the `litek8s` command on that machine.
//!
//! The laptop connects to the API directly if it can, and otherwise through an SSH tunnel.

use std::io::IsTerminal;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use http::Method;
use kube::config::Kubeconfig;
use kube::{Client, Config};
use litek8s_client::transport;
use serde_json::{Value, json};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Child;
use tokio::time::timeout;

use crate::facts::{DEFAULT_PORT, Facts, api_port};
use crate::host::Host;
use crate::login::Login;
use crate::session::Reply;
use crate::state::{self, Member, Node, State};

const SYSTEM_NAMESPACE: &str = "/api/v1/namespaces/kube-system";
const UNCONFIRMED: &str = "litek8s.dev/restore-unconfirmed";
pub(crate) const BACKUP_CONFIG: &str = "/apis/litek8s.dev/v1/backupconfigs/default";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A name in every server's certificate, whatever the address.
const SERVER_NAME: &str = "kubernetes";

pub(crate) struct Api {
    /// The index of the server's machine.
    pub(crate) index: usize,
    pub(crate) host: Host,
    pub(crate) facts: Facts,
    /// The administrator's kubeconfig.
    pub(crate) kubeconfig: String,
    client: Client,
    _tunnel: Option<Child>,
}

impl Api {
    /// Fails unless the server answers with a quorum.
    pub(crate) async fn connect(index: usize, host: &Host, facts: &Facts, address: &str) -> Result<Self> {
        let [kubeconfig] = host.read([&facts.kubeconfig()]).await?;
        let local = local_address(facts);
        let (mut client, mut tunnel) = (None, None);
        if accepts_connections(address, local.port()).await {
            let direct = client_for(&kubeconfig, &url(address, local.port()), Some(SERVER_NAME)).await?;
            // Another program may answer there, for example behind a forwarded port.
            let answer = send(&direct, Method::GET, "/version", None).await;
            client = answer.is_ok().then_some(direct);
        }
        let client = match client {
            Some(client) => client,
            None => {
                let (process, port) = open_tunnel(host, local).await?;
                tunnel = Some(process);
                client_for(&kubeconfig, &url("127.0.0.1", port), Some(SERVER_NAME)).await?
            }
        };
        let advice = match tunnel {
            Some(_) => format!("the API answers neither at {} nor through SSH", url(address, local.port())),
            None => "the API does not answer".to_owned(),
        };
        let api =
            Self { index, host: host.clone(), facts: facts.clone(), kubeconfig, client, _tunnel: tunnel };
        api.get(SYSTEM_NAMESPACE).await.context(advice)?;
        Ok(api)
    }

    /// The administrator's client.
    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    /// `Value::Null` if there is no such object.
    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.request(Method::GET, path, None).await
    }

    pub(crate) async fn is_answering(&self) -> bool {
        self.get("/version").await.is_ok()
    }

    /// A merge patch. It does nothing if there is no such object.
    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<()> {
        self.request(Method::PATCH, path, Some(("application/merge-patch+json", patch))).await.map(drop)
    }

    /// The answer, or `Value::Null` if there is no such object. `body` has a content type.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<Value> {
        send(&self.client, method, path, body).await
    }

    /// Records the machines that `litek8s cluster apply` must not add again.
    pub(crate) async fn set_removed(&self, names: impl IntoIterator<Item = &String>) -> Result<()> {
        let patch = json!({"metadata": {"annotations": {state::REMOVED: state::list_value(names)}}});
        self.patch(SYSTEM_NAMESPACE, &patch).await.context("failed to record the removed machines")
    }

    pub(crate) async fn pods_on(&self, node: &str) -> Result<Vec<Value>> {
        let selector: String =
            form_urlencoded::byte_serialize(format!("spec.nodeName={node}").as_bytes()).collect();
        Ok(state::items(&self.get(&format!("/api/v1/pods?fieldSelector={selector}")).await?["items"])
            .cloned()
            .collect())
    }

    /// Fails if a PodDisruptionBudget forbids it.
    pub(crate) async fn evict(&self, namespace: &str, name: &str) -> Result<()> {
        let metadata = json!({"name": name, "namespace": namespace});
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata});
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
        self.request(Method::POST, &path, Some(("application/json", &eviction))).await.map(drop)
    }

    /// The words that run `litek8s` with these arguments on the server, as the administrator.
    pub(crate) fn admin_command(&self, arguments: &str) -> Vec<String> {
        let command = ["as_admin".to_owned(), self.facts.kubeconfig()];
        command.into_iter().chain(arguments.split(' ').map(str::to_owned)).collect()
    }

    pub(crate) async fn litek8s(&self, arguments: &str) -> Result<Reply> {
        let reply = self.host.call_with(&self.admin_command(arguments), b"").await;
        reply.with_context(|| format!("`litek8s {arguments}` failed on {}", self.host.name))
    }

    /// What `litek8s volume list` shows, and its warnings about nodes that do not answer.
    pub(crate) async fn volumes(&self) -> Result<(Vec<Value>, String)> {
        let reply = self.litek8s("volume list -o json").await?;
        Ok((serde_json::from_str(&reply.output).context("failed to read the list of volumes")?, reply.errors))
    }

    pub(crate) async fn state(&self) -> Result<State> {
        let (system, nodes, servers) = tokio::try_join!(
            self.get(SYSTEM_NAMESPACE),
            self.get("/api/v1/nodes"),
            self.litek8s("server list -o json")
        )?;
        let servers: Value =
            serde_json::from_str(&servers.output).context("failed to read the list of servers")?;
        let members: Vec<Member> = serde_json::from_value(json!(servers["servers"]))?;
        let node = |object: &Value| (state::text(&object["metadata"]["name"]), Node::of(object));
        Ok(State {
            uid: state::text(&system["metadata"]["uid"]),
            is_unconfirmed: system["metadata"]["annotations"][UNCONFIRMED].is_string(),
            removed: state::listed(&system, state::REMOVED).map(str::to_owned).collect(),
            members: members.into_iter().map(|member| (member.name.clone(), member)).collect(),
            nodes: state::items(&nodes["items"]).map(node).collect(),
        })
    }

    /// Whether kubectl on this computer would get an answer at this address.
    pub(crate) async fn answers_at(&self, address: &str, port: u16) -> bool {
        let ask = async {
            ensure!(accepts_connections(address, port).await);
            let client = client_for(&self.kubeconfig, &url(address, port), None).await?;
            send(&client, Method::GET, SYSTEM_NAMESPACE, None).await
        };
        ask.await.is_ok()
    }
}

pub(crate) fn url(address: &str, port: u16) -> String {
    if address.contains(':') {
        format!("https://[{address}]:{port}")
    } else {
        format!("https://{address}:{port}")
    }
}

/// Where a server's own machine reaches it.
pub(crate) fn local_address(facts: &Facts) -> SocketAddr {
    let port = api_port(|key| facts.server_setting(key)).unwrap_or(DEFAULT_PORT);
    let listen = facts.server_setting("listen").and_then(|listen| listen.parse::<SocketAddr>().ok());
    listen.filter(|listen| !listen.ip().is_unspecified()).unwrap_or((Ipv4Addr::LOCALHOST, port).into())
}

async fn accepts_connections(address: &str, port: u16) -> bool {
    timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await.is_ok_and(|stream| stream.is_ok())
}

async fn client_for(kubeconfig: &str, url: &str, server_name: Option<&str>) -> Result<Client> {
    // The parser's error could quote the key.
    let file = Kubeconfig::from_yaml(kubeconfig).map_err(|_| anyhow!("its kubeconfig is not valid"))?;
    // A kubeconfig can name programs to run and files to read. The servers' own never do, and a machine gets no such
    // power over the owner's computer.
    let names_more = |user: &kube::config::AuthInfo| {
        let files = [&user.token_file, &user.client_key, &user.client_certificate];
        user.exec.is_some() || user.auth_provider.is_some() || files.iter().any(|file| file.is_some())
    };
    ensure!(
        !file.auth_infos.iter().filter_map(|entry| entry.auth_info.as_ref()).any(names_more),
        "its kubeconfig refers to a program or a file, so the server did not write it"
    );
    let mut config: Config =
        transport::from_kubeconfig(file).await.context("it has not written its kubeconfig")?;
    config.cluster_url = url.parse()?;
    config.tls_server_name = server_name.map(str::to_owned);
    (config.proxy_url, config.default_retry) = (None, false);
    transport::http1_client(config)
}

async fn send(client: &Client, method: Method, path: &str, body: Option<(&str, &Value)>) -> Result<Value> {
    let (content_type, content) =
        body.map_or(("application/json", String::new()), |(kind, it)| (kind, it.to_string()));
    let request = http::Request::builder().method(method).uri(path).header("content-type", content_type);
    let answer = timeout(REQUEST_TIMEOUT, client.request_text(request.body(content.into_bytes())?)).await;
    match answer.map_err(|_| anyhow!("no answer within {} s", REQUEST_TIMEOUT.as_secs()))? {
        Ok(text) => Ok(serde_json::from_str(&text)?),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Value::Null),
        Err(kube::Error::Api(status)) => bail!("{}", status.message),
        Err(error) => Err(error.into()),
    }
}

/// Forwards a port on this computer's loopback to `target` on the machine. The remote `cat` ends when this process does.
async fn open_tunnel(host: &Host, target: SocketAddr) -> Result<(Child, u16)> {
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
    let forward = format!("127.0.0.1:{port}:{target}");
    let batch = if std::io::stdin().is_terminal() { "BatchMode=no" } else { "BatchMode=yes" };
    let mut command = host.route.command(&["-o", batch, "-o", "ControlPath=none", "-L", &forward]);
    let mut process =
        command.arg("cat").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut login = Login::new(&host.name, process.stderr.take().context("ssh has no pipes")?);
    let (input, output) = process.stdin.as_mut().zip(process.stdout.as_mut()).context("ssh has no pipes")?;
    // If ssh has ended already, its output says why.
    let _ = async { input.write_all(b"\nconnected\n").await.and(input.flush().await) }.await;
    let connected = login.until(&mut BufReader::new(output), "connected").await;
    connected
        .map_err(|ended| host.route.failure(ended))
        .context("failed to open an SSH tunnel to the API")?;
    Ok((process, port))
}
