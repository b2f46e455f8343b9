//! This server's part in a cluster of several servers. The flags determine it at the first start, the data directory
//! from then on.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use litek8s_cluster::encryption::Encryption;
use litek8s_cluster::joining::{Application, Joining, told};
use litek8s_cluster::raft_port::RaftPort;
use litek8s_daemon::files;
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::servers::{ServerUrl, ServersFile, Told};
use litek8s_raft::{Config, OpenError, Replica};

use super::data_dir::{advise, check_store, restore_advice};
use super::startup::Startup;
use crate::options::Options;
use crate::options::settings::Settings;

/// The file that marks a server of a cluster of several. It has the listen address of the Raft port.
const NOTE: &str = "cluster";

/// Whether this server is, or will be, one of several.
pub(super) fn is_clustered(options: &Options) -> bool {
    options.cluster_init || options.server.is_some() || options.data_dir.join(NOTE).exists()
}

/// How this server takes part in the cluster.
pub(super) struct Member {
    /// The Raft port, which connects the servers; `None` for a server that is alone.
    pub(super) port: Option<RaftPort>,
    /// The address at which the other servers reach this one.
    pub(super) address: String,
    joining: Option<Joining>,
}

impl Member {
    /// Opens the Raft port, and starts or resumes a join if the flags or the data directory ask for one.
    pub(super) async fn prepare(
        options: &Options,
        advertised: SocketAddr,
        startup: &Startup,
    ) -> anyhow::Result<Self> {
        let note = options.data_dir.join(NOTE);
        let noted = files::read_if_exists(&note).with_context(|| format!("read {}", note.display()))?;
        let listen = match (&noted, options.raft_listen, options.raft_port) {
            (_, Some(listen), _) => listen,
            (_, None, Some(port)) => SocketAddr::new(first(options)?.ip(), port),
            (Some(text), None, None) => {
                let noted = text.trim().parse();
                let noted = noted.with_context(|| {
                    format!("{} does not contain an address: specify --raft-listen", note.display())
                })?;
                startup.raft_listen(noted, first(options)?)
            }
            (None, None, None) => {
                let port = advertised.port().checked_add(1);
                let port = port.context("--raft-port is required when the API port is 65535")?;
                SocketAddr::new(first(options)?.ip(), port)
            }
        };
        let own = options.raft_address().unwrap_or(advertised.ip());
        if !is_clustered(options) {
            let address = SocketAddr::new(own, listen.port()).to_string();
            return Ok(Self { port: None, address, joining: None });
        }
        let port = RaftPort::open(listen)
            .with_context(|| format!("cannot listen on {listen} for connections from other servers"))?;
        let number = port.port()?;
        let address = SocketAddr::new(own, number).to_string();
        let own = (advertised, [SocketAddr::new(listen.ip(), number), SocketAddr::new(own, number)]);
        let joining = join(options, &address, |told, cluster| startup.check_join(own, told, cluster)).await?;
        if listen.ip().is_loopback() && options.raft_listen.is_none() {
            tracing::warn!(%listen, "servers on other machines cannot reach this one: add --listen 0.0.0.0:6443");
        }
        let text = format!("{}\n", SocketAddr::new(listen.ip(), number));
        // Written only if it changed, so that a full disk does not keep the server from starting.
        if noted.as_ref() != Some(&text) {
            files::write_private(&note, text.as_bytes())
                .with_context(|| format!("write {}", note.display()))?;
        }
        Ok(Self { port: Some(port), address, joining })
    }

    /// Opens the store. If the store is damaged or its cluster was replaced, a server of several joins the others anew.
    pub(super) async fn open_replica(&mut self, options: &Options) -> anyhow::Result<(Replica, Encryption)> {
        if self.joining.is_none() {
            check_store(&options.data_dir)?;
        }
        let error = match self.try_open(options).await {
            Err(error) if self.port.is_some() => error,
            opened => return opened.map_err(|error| advise(error, &options.data_dir, false)),
        };
        let anew = error.downcast_ref::<OpenError>().filter(|error| error.wants_to_join_anew());
        let others = ServersFile::of(&options.data_dir).load();
        let Some(anew) = anew.filter(|_| !others.is_empty()) else {
            return Err(advise(error, &options.data_dir, true));
        };
        let aside = if matches!(anew, OpenError::Superseded { .. }) {
            // The superseded store may have data that no other server has, so it is never overwritten.
            unused(&options.data_dir.join("raft.superseded"))
        } else {
            options.data_dir.join("raft.damaged")
        };
        tracing::error!(
            error = format!("{error:#}"),
            "failed to open the store, rejoining with a new member ID"
        );
        self.joining = Some(self.join_anew(options, &others, &aside).await.context(format!("{error:#}"))?);
        self.try_open(options).await
    }

    /// Joins the cluster under the same name but with a new node id, as if the directory were empty: without its log,
    /// the server does not know how it voted. The old store is moved to `aside` and replaces what is there.
    async fn join_anew(
        &self,
        options: &Options,
        others: &[ServerUrl],
        aside: &Path,
    ) -> anyhow::Result<Joining> {
        let (path, _) = token_files(options);
        let (token, name) = (TokenSource::file(path).read()?, options.node_name());
        let application = Application { data_dir: &options.data_dir, name: &name, address: &self.address };
        let ca = std::fs::read_to_string(options.data_dir.join("pki/ca.crt")).unwrap_or_default();
        let mut others = others.to_vec();
        // A server of a recovered cluster is asked first. The others may be as outdated as this one, and would have it
        // retry for long.
        for at in 0..others.len() {
            let recovered =
                told(&others[at].to_string(), &ca, None).await.is_ok_and(|told| !told.former.is_empty());
            if recovered {
                others.swap(0, at);
                break;
            }
        }
        let mut last = anyhow::anyhow!("no other server is known");
        for server in &others {
            match application.begin(&server.to_string(), &token).await {
                Ok(joining) => {
                    let store = options.data_dir.join("raft");
                    if aside.exists() {
                        let removed = std::fs::remove_dir_all(aside);
                        removed.with_context(|| format!("remove {}", aside.display()))?;
                    }
                    std::fs::rename(&store, aside).with_context(|| format!("rename {}", store.display()))?;
                    litek8s_raft::release_reserved_space(aside);
                    return Ok(joining);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Opens the replica, on the threads of the Raft port if there is one.
    async fn try_open(&self, options: &Options) -> anyhow::Result<(Replica, Encryption)> {
        let mut config = Config::new(&options.data_dir, options.node_name());
        config.address.clone_from(&self.address);
        config.timers = options.heartbeat.timers();
        if let Some(joining) = &self.joining {
            config.start = joining.start()?;
        }
        config.transport = self.port.as_ref().map(RaftPort::transport);
        let context = || format!("cannot open the store in {}", options.data_dir.display());
        let encryption = Encryption::open(&mut config).with_context(context)?;
        let opened = match &self.port {
            None => Replica::open(config).await,
            Some(port) => port.threads().run(Replica::open(config)).await?,
        };
        Ok((opened.with_context(context)?, encryption))
    }

    /// The cluster's settings, if this server is joining it.
    pub(super) fn joined(&self) -> Option<Settings> {
        self.joining.as_ref().map(|joining| joining.settings.clone())
    }

    /// Takes the join that is still to be completed.
    pub(super) fn joining(&mut self) -> Option<Joining> {
        self.joining.take()
    }
}

/// Starts a join, or finds the one that an earlier start began.
async fn join(
    options: &Options,
    address: &str,
    fits: impl Fn(&Told, &Settings) -> anyhow::Result<()>,
) -> anyhow::Result<Option<Joining>> {
    let name = options.node_name();
    let application = Application { data_dir: &options.data_dir, name: &name, address };
    // Checked first, because joining anew may have been interrupted after the old store was moved away.
    if let Some(begun) = application.begun()? {
        return Ok(Some(begun));
    }
    if options.data_dir.join("raft/identity").exists() {
        return Ok(None);
    }
    let Some(server) = &options.server else {
        let (note, key) = (options.data_dir.join(NOTE), options.data_dir.join("pki/ca.key"));
        ensure!(
            !(note.exists() && key.exists()),
            "{} contains the keys of a cluster but none of its state: join with --server and --token-file, or {}",
            options.data_dir.display(),
            restore_advice(&options.data_dir)
        );
        return Ok(None);
    };
    let token = options.token.read_for(crate::join::SERVER_TOKEN_USER)?;
    application.begin_if(server, &token, fits).await.map(Some)
}

/// A path that does not exist yet: `path`, or `path` with a number if it exists.
fn unused(path: &Path) -> PathBuf {
    let numbered = (2..).map(|number| PathBuf::from(format!("{}.{number}", path.display())));
    let mut names = std::iter::once(path.to_owned()).chain(numbered);
    names.find(|name| !name.exists()).unwrap_or_else(|| path.to_owned())
}

fn first(options: &Options) -> anyhow::Result<SocketAddr> {
    options.listen.first().copied().context("--listen needs at least one address")
}

/// The files of the join tokens for servers and for agents.
pub(super) fn token_files(options: &Options) -> (PathBuf, PathBuf) {
    let file =
        |given: &Option<PathBuf>, name: &str| given.clone().unwrap_or_else(|| options.data_dir.join(name));
    (
        file(&options.server_token_file, litek8s_cluster::shared::SERVER_TOKEN),
        file(&options.agent_token_file, litek8s_cluster::shared::AGENT_TOKEN),
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[derive(clap::Parser)]
    struct Flags {
        #[command(flatten)]
        options: Options,
    }

    #[tokio::test]
    async fn a_server_that_starts_as_before_writes_no_note() {
        let directory = tempfile::tempdir().unwrap();
        let advertised: SocketAddr = "127.0.0.1:6443".parse().unwrap();
        let known = ["litek8s", "--node-name", "s1", "--data-dir", directory.path().to_str().unwrap()];
        let new = ["--cluster-init", "--raft-listen", "127.0.0.1:0"];
        let Flags { options } = clap::Parser::try_parse_from(known.into_iter().chain(new)).unwrap();
        drop(
            Member::prepare(
                &options,
                advertised,
                &Startup::new(&options, &Default::default(), Default::default()),
            )
            .await
            .unwrap(),
        );
        let written = || std::fs::metadata(directory.path().join(NOTE)).unwrap().ino();
        let before = written();
        let Flags { options } = clap::Parser::try_parse_from(known).unwrap();
        drop(
            Member::prepare(
                &options,
                advertised,
                &Startup::new(&options, &Default::default(), Default::default()),
            )
            .await
            .unwrap(),
        );
        assert_eq!(written(), before);
    }
}
