//! Compares the flags of a start with the last start and with the cluster. It refuses what cannot work, with the next
//! step, and settles the options that the server runs with.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use litek8s_cluster::features;
use litek8s_cluster::joining::member_at;
use litek8s_cluster::last_start::LastStart;
use litek8s_cluster::succession::member_id;
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::servers::{ServerUrl, ServersFile, Told};
use litek8s_raft::Replica;
use litek8s_store::{Command, Outcome};

use super::member::{is_clustered, token_files};
use crate::join::SERVER_TOKEN_USER;
use crate::options::settings::{API_VIP, HEARTBEAT, SERVICE_CIDR, Settings};
use crate::options::{ControllerOptions, Hardening, Options, settings};
use crate::servers::{Pending, ranges};

/// How long the server at this one's former address may take to say who it is.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// One start of a server.
pub(super) struct Startup {
    last: Option<LastStart>,
    given: Settings,
    /// The cluster's settings, if this start joins it.
    joined: Option<Settings>,
}

impl Startup {
    /// `hardening` has the further settings that the operator gave.
    pub(super) fn new(options: &Options, controllers: &ControllerOptions, hardening: Settings) -> Self {
        Self {
            last: LastStart::load(&options.data_dir),
            given: settings::given(options, controllers).into_iter().chain(hardening).collect(),
            joined: None,
        }
    }

    /// For a start without `--listen`. A server that has known others on other machines listens where it did before,
    /// because neither they nor their nodes could reach it on loopback.
    pub(super) fn keep_listen(&self, options: &mut Options) {
        let Some(last) = self.last.as_ref().map(|last| last.listen) else { return };
        let has_others =
            is_clustered(options) && !ServersFile::of(&options.data_dir).load().iter().all(is_local);
        if last.ip().is_loopback() || !has_others {
            return;
        }
        // The first address is the flag's default, and any other is the in-cluster port beside it.
        if let Some((first, others)) =
            options.listen.split_first_mut().filter(|(first, _)| first.ip().is_loopback())
        {
            *first = last;
            others.iter_mut().for_each(|other| other.set_ip(last.ip()));
            tracing::info!(listen = %last, "--listen is not given, so this server keeps its last address");
        }
    }

    /// Where the Raft port listens if no flag says so, when it was `noted` before. It follows a changed `--listen`,
    /// unless a flag had once put it elsewhere; it never goes back to loopback.
    pub(super) fn raft_listen(&self, noted: SocketAddr, listen: SocketAddr) -> SocketAddr {
        let last = self.last.as_ref().map(|last| last.listen);
        let followed = last.map_or(noted.ip().is_loopback(), |last| last.ip() == noted.ip());
        let ip = if followed && !listen.ip().is_loopback() { listen.ip() } else { noted.ip() };
        let followed = last.is_some_and(|last| last.port().checked_add(1) == Some(noted.port()));
        let port = listen.port().checked_add(1).filter(|_| followed && listen.port() != 0);
        SocketAddr::new(ip, port.unwrap_or(noted.port()))
    }

    /// The address that was `found`, or for loopback that of the last start. After a power cut a machine may be up
    /// before its router, and its clients then need the certificate for the address that it gets back.
    pub(super) fn or_last_address(&self, found: IpAddr) -> IpAddr {
        let last = self.last.as_ref().map(|last| last.advertised.ip());
        last.filter(|last| found.is_loopback() && last.is_ipv4() == found.is_ipv4()).unwrap_or(found)
    }

    /// Refuses a data directory that is not this server's to use.
    pub(super) async fn check_directory(
        &self,
        options: &Options,
        advertised: SocketAddr,
    ) -> anyhow::Result<()> {
        let Some(last) = &self.last else { return Ok(()) };
        let (directory, reset) =
            (options.data_dir.display(), litek8s_cluster::reset::advice(&options.data_dir));
        if let Some(server) = options.server.as_ref().filter(|_| options.server != last.server)
            && let (Ok(given), Ok(own)) =
                (options.token.read(), TokenSource::file(token_files(options).0).read())
        {
            ensure!(
                given.ca_hash() == own.ca_hash()
                    || crate::authority::has_had(&options.data_dir.join("pki"), given.ca_hash())?,
                "{directory} holds a different cluster than the one that the token is for. To join {server}, \
                 {reset}. To keep the existing cluster, omit --server and the token"
            );
        }
        // A short token does not say which cluster it is for, but a server that was always alone is a member of none.
        if let Some(server) = options.server.as_ref().filter(|_| last.server.is_none())
            && options.token.read_for(SERVER_TOKEN_USER).is_ok_and(|token| token.is_short())
        {
            ensure!(
                options.data_dir.join("cluster").exists(),
                "{directory} holds a cluster of its own. To join {server}, {reset}. To keep the existing \
                 cluster, omit --server"
            );
        }
        // Two servers with one id would vote twice.
        if is_clustered(options) && advertised != last.advertised {
            let ca = std::fs::read_to_string(options.data_dir.join("pki/ca.crt")).unwrap_or_default();
            let url = format!("https://{}", last.advertised);
            let found = tokio::time::timeout(PROBE_TIMEOUT, member_at(&url, &ca)).await;
            ensure!(
                found.ok().flatten().as_ref() != Some(&last.member),
                "{directory} is a copy of the data directory of the server that runs at {url}. To add this \
                 machine, {reset}, and then join with --server, --token-file and a different --node-name"
            );
        }
        Ok(())
    }

    /// Refuses a join, before anything is written, if this server does not fit the cluster that `told` of itself.
    /// `raft` has the addresses at which this server's Raft port listens and is advertised.
    pub(super) fn check_join(
        &self,
        (api, raft): (SocketAddr, [SocketAddr; 2]),
        told: &Told,
        cluster: &Settings,
    ) -> anyhow::Result<()> {
        if let Some(local) = raft.iter().find(|address| address.ip().is_loopback())
            && !told.servers.iter().any(is_local)
        {
            bail!("the other servers cannot reach this one at {local}: add --listen 0.0.0.0:{}", api.port());
        }
        let others =
            told.servers.iter().filter_map(|url| Some(SocketAddr::new(url.host().parse().ok()?, url.port())));
        for other in others.filter(|other| !other.ip().is_loopback()) {
            ensure!(
                other.port() == api.port() && other.is_ipv4() == api.is_ipv4(),
                "this server would listen on {api}, but another server listens on {other}. The Service \
                 kubernetes has one port and one address family, so use the same port and family in --listen"
            );
        }
        match settings::differences(&self.given, cluster) {
            Some(differences) => bail!("{differences}: omit the flag to use the cluster's value"),
            None => Ok(()),
        }
    }

    /// Applies what is known of the cluster's settings before the store is open; Raft needs its timers.
    pub(super) fn prepare(&mut self, options: &mut Options, joined: Option<Settings>) {
        self.joined = joined;
        let mut cluster = self.known();
        cluster.extend(self.changes(&cluster, false));
        cluster.retain(|flag, _| flag == HEARTBEAT);
        // An invalid value is reported by `settle`.
        let _ = settings::apply(&cluster, options, &mut ControllerOptions::default());
    }

    fn known(&self) -> Settings {
        let last = || self.last.as_ref().map(|last| last.cluster.clone());
        self.joined.clone().or_else(last).unwrap_or_default()
    }

    /// Without a last start, as after a restore or an upgrade, only a server that is alone overrides the cluster.
    fn changes(&self, cluster: &Settings, alone: bool) -> Settings {
        match &self.last {
            Some(last) => settings::changes(&last.given, &self.given, cluster),
            None if alone => settings::changes(&Settings::new(), &self.given, cluster),
            None => Settings::new(),
        }
    }

    /// Makes the options those of the cluster, with the changes of this start.
    pub(super) async fn settle(
        mut self,
        replica: &Replica,
        (advertised, joined): (SocketAddr, Option<Settings>),
        (options, controllers): (&mut Options, &mut ControllerOptions),
    ) -> anyhow::Result<(Pending, Hardening)> {
        // Opening the store may have begun a join.
        self.joined = joined;
        // Only a server that is alone has the newest state when it opens.
        let (view, alone) = (replica.view(), self.joined.is_none() && replica.members().len() == 1);
        features::check_own(&view)?;
        let mut cluster = settings::RECORD.read(&view);
        if !alone {
            cluster.extend(self.known());
        }
        let changes = self.changes(&cluster, alone);
        let outdated =
            ranges::check(&cluster, &changes, alone.then_some(&view)).map_err(anyhow::Error::msg)?;
        cluster.extend(changes.clone());
        if let Some(differences) = settings::differences(&self.given, &cluster) {
            tracing::warn!(
                "{differences}: the cluster's value is used. Remove the flag, or give it a new value to change \
                 the setting for the whole cluster"
            );
        }
        let mut applied = cluster.clone();
        applied.remove(HEARTBEAT);
        if let Some(first) =
            ranges::first_service_ranges(&view).filter(|_| !self.given.contains_key(SERVICE_CIDR))
        {
            applied.entry(SERVICE_CIDR.to_owned()).or_insert(first);
        }
        if let Err(error) = settings::apply(&applied, options, controllers) {
            tracing::warn!(error, "failed to apply kube-system/litek8s-settings; using the flags");
        }
        let hardening = Hardening::of(&self.given, &applied);
        super::check(options).context("with the cluster's settings")?;
        let is_given = self.given.get(API_VIP) == Some(&controllers.api_vip.to_string());
        controllers.api_vip = super::api_vip::settle(controllers.api_vip, is_given, options, advertised)?;
        if !outdated.is_empty()
            && let Outcome::Rejected(rejection) = replica.propose(Command::Batch(outdated), None).await?
        {
            bail!("failed to replace the Service range: {rejection}");
        }
        keep_name(replica, options);

        let mut given = self.given.clone();
        for flag in changes.keys() {
            // A change stays one until the cluster has stored it, even if this server stops first.
            match self.last.as_ref().and_then(|last| last.given.get(flag)) {
                Some(before) => given.insert(flag.clone(), before.clone()),
                None => given.remove(flag),
            };
            cluster.extend(self.known().remove_entry(flag));
        }
        let listen = options.listen.first().copied().unwrap_or(advertised);
        let (server, member) = (options.server.clone(), member_id(replica));
        let last_start = LastStart { given, cluster, listen, server, advertised, member };
        // A failure is reported when it is tried again.
        let saved = self.last.as_ref() == Some(&last_start) || last_start.save(&options.data_dir).is_ok();
        let (data_dir, offer_tokens) = (options.data_dir.clone(), self.joined.is_none());
        Ok((Pending { data_dir, given: self.given, changes, last_start, saved, offer_tokens }, hardening))
    }
}

fn is_local(url: &ServerUrl) -> bool {
    url.host().parse().is_ok_and(|host: IpAddr| host.is_loopback())
}

/// A member keeps its own name in a new container, and if its machine was given the name of another member.
fn keep_name(replica: &Replica, options: &mut Options) {
    let (members, id, name) = (replica.members(), replica.status().node, options.node_name());
    let Some(own) = members.iter().find(|member| member.id == id) else { return };
    if options.node_name.is_none()
        && litek8s_daemon::host_name::is_container_id(&name)
        && !own.name.is_empty()
    {
        options.node_name = Some(own.name.clone());
    } else if members.iter().any(|other| other.id != id && other.name == name) {
        tracing::warn!(
            "another server is named {name}, so this server keeps the name {}: choose another --node-name",
            own.name
        );
        options.node_name = Some(own.name.clone());
    }
}

/// Logs how other machines join. It names the files of the tokens, never their content.
pub(super) fn invite(options: &Options, advertised: SocketAddr) {
    let (server_token, agent_token) = token_files(options);
    let (url, server_token, agent_token) =
        (format!("https://{advertised}"), server_token.display(), agent_token.display());
    if advertised.ip().is_loopback() {
        tracing::info!(
            "only this machine can join, with the token in {agent_token}; --listen 0.0.0.0:6443 serves others"
        );
        return;
    }
    tracing::info!(
        "to add a node, copy {agent_token} to it and run: litek8s agent --join {url} --token-file agent-token"
    );
    if is_clustered(options) {
        let listen = options.listen.first().filter(|listen| listen.ip().is_unspecified()).copied();
        let listen =
            listen.map_or_else(|| format!("ITS-ADDRESS:{}", advertised.port()), |listen| listen.to_string());
        tracing::info!(
            "to add a server, copy {server_token} to it and run: litek8s apiserver --listen {listen} --server {url} \
             --token-file server-token"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_raft_port_follows_a_corrected_listen_flag() {
        let address = |text: &str| text.parse::<SocketAddr>().unwrap();
        for (last, noted, listen, expected) in [
            (None, "127.0.0.1:6444", "0.0.0.0:6443", "0.0.0.0:6444"),
            (None, "10.0.0.1:6444", "0.0.0.0:6443", "10.0.0.1:6444"),
            (Some("10.0.0.1:6443"), "10.0.0.1:6444", "10.0.0.2:7443", "10.0.0.2:7444"),
            (Some("0.0.0.0:6443"), "10.0.0.1:9000", "[::]:7443", "10.0.0.1:9000"),
            (Some("0.0.0.0:6443"), "0.0.0.0:6444", "127.0.0.1:6443", "0.0.0.0:6444"),
        ] {
            let last = last.map(address).map(|listen| {
                let (given, cluster) = Default::default();
                LastStart { given, cluster, listen, server: None, advertised: listen, member: String::new() }
            });
            let startup = Startup { last, given: Settings::new(), joined: None };
            assert_eq!(
                startup.raft_listen(address(noted), address(listen)),
                address(expected),
                "{noted} {listen}"
            );
        }
    }
}
