//! This server's knowledge of the cluster's CA: which CAs it trusts, which one signs, what is revoked, and whether the
//! clock is fit for signing. [`pki`](crate::pki) changes it.

mod clock;
pub(crate) mod envelope;
mod keys;
mod state;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::SystemTime;

use anyhow::Context;
use litek8s_daemon::files;
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki::{self, Authority, CertificateInfo};
use litek8s_daemon::tls::Roots;
use litek8s_raft::Signal;

pub(crate) use clock::wait_for_clock;
pub(crate) use litek8s_cluster::revocation::{Machine, Revocation, Stage};
pub(crate) use state::State;

/// The copy of the state that a server needs before it can reach the others.
const STATE_FILE: &str = "state.json";

/// This server's knowledge of the CA.
#[derive(Debug)]
pub(crate) struct Pki {
    pub(crate) directory: PathBuf,
    current: RwLock<Arc<Trust>>,
    /// The trusted CAs, for all TLS of this server.
    pub(crate) roots: Arc<Roots>,
    /// Raised when there is a new [`Trust`], or a new address for the serving certificate.
    pub(crate) changed: Signal,
    /// The address in the mesh that the serving certificate has to name.
    mesh_address: Mutex<Option<IpAddr>>,
    /// The same for the address that the machine has got since the start.
    moved_address: Mutex<Option<IpAddr>>,

    /// What the clocks of the other live servers showed last.
    other_clocks: Mutex<Vec<jiff::Timestamp>>,
}

/// One [`State`], parsed.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) state: State,
    signer: Arc<Authority>,
    signer_info: CertificateInfo,
    /// The trusted CA certificates in PEM, oldest first. The last one signs.
    pub(crate) bundle: Arc<str>,
    /// `bundle`, followed by the retired CAs, which older tokens name.
    pub(crate) published: String,
}

impl Trust {
    pub(crate) fn new(state: State, directory: &Path, now: SystemTime) -> anyhow::Result<Self> {
        let signer = match state.signer()? {
            Some(signer) => signer,
            None => Authority::open(directory, "ca", now)?,
        };
        let signer = Arc::new(signer.in_epoch(state.epoch, state.chain()));
        let bundle = state.bundle().unwrap_or_else(|| signer.pem().to_owned());
        let (published, signer_info) = (format!("{bundle}{}", state.retired()), pki::inspect(signer.pem())?);
        Ok(Self { state, signer, signer_info, bundle: bundle.into(), published })
    }

    /// See [`pki::epoch_of`].
    pub(crate) fn epoch(&self) -> u32 {
        self.state.epoch
    }

    /// The CA that signs. Whoever uses it has checked the clock.
    pub(crate) fn authority(&self) -> &Arc<Authority> {
        &self.signer
    }

    /// The fingerprint of the CA in `pki/ca.crt`, which join tokens name.
    pub(crate) fn pin(&self) -> String {
        pki::der_of_pem(&self.bundle).map(|der| pki::sha256_fingerprint(&der)).unwrap_or_default()
    }

    /// Whether a trusted CA signed this certificate.
    pub(crate) fn has_signed(&self, der: &[u8]) -> bool {
        pki::ders_of_pem(&self.bundle).is_ok_and(|all| all.iter().any(|ca| pki::is_signed_by(der, ca)))
    }

    /// Whether a certificate that a TLS handshake once accepted is from a CA that has been retired.
    pub(crate) fn is_retired(&self, der: &[u8]) -> bool {
        self.published.len() > self.bundle.len() && !self.has_signed(der)
    }

    /// Whether the certificates that `user` got in `epoch` are revoked.
    pub(crate) fn is_revoked(&self, user: &str, epoch: u32) -> bool {
        self.state.revoked.get(user).is_some_and(|before| epoch < *before)
    }

    /// `token` with the present [`pin`](Self::pin), if it names another CA of this cluster.
    pub(crate) fn repinned(&self, token: &JoinToken) -> Option<JoinToken> {
        let pin = Some(self.pin()).filter(|pin| pin != token.ca_hash())?;
        pki::pinned(&self.published, token.ca_hash())?;
        token.reveal().replacen(token.ca_hash(), &pin, 1).parse().ok()
    }
}

impl Pki {
    /// Opens the CA in `directory`, or creates it.
    pub(crate) fn open(directory: &Path, now: SystemTime) -> anyhow::Result<Self> {
        let state = read_state(directory)?;
        write_authority(directory, &state)?;
        let trust = Trust::new(state, directory, now)?;
        Ok(Self {
            directory: directory.to_owned(),
            roots: Arc::new(Roots::new(&pki::ders_of_pem(&trust.bundle)?)?),
            current: RwLock::new(Arc::new(trust)),
            changed: Signal::default(),
            mesh_address: Mutex::default(),
            moved_address: Mutex::default(),

            other_clocks: Mutex::default(),
        })
    }

    pub(crate) fn trust(&self) -> Arc<Trust> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The addresses that the serving certificate has to name besides those of the start.
    pub(crate) fn further_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let all = [&self.mesh_address, &self.moved_address];
        all.into_iter().filter_map(|address| *address.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn set_moved_address(&self, address: IpAddr) {
        *self.moved_address.lock().unwrap_or_else(PoisonError::into_inner) = Some(address);
        self.changed.raise();
    }

    pub(crate) fn set_mesh_address(&self, address: IpAddr) {
        if self.mesh_address.lock().unwrap_or_else(PoisonError::into_inner).replace(address) != Some(address)
        {
            self.changed.raise();
        }
    }

    /// The certificate and key in `NAME.crt` and `NAME.key`.
    pub(crate) fn read_identity(&self, name: &str) -> anyhow::Result<pki::Identity> {
        Ok(pki::Identity {
            certificate: self.read(&format!("{name}.crt"))?,
            key: self.read(&format!("{name}.key"))?,
        })
    }

    pub(crate) fn read(&self, file: &str) -> anyhow::Result<String> {
        let path = self.directory.join(file);
        std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
    }

    /// The certificate and key with which this server connects to other members.
    pub(crate) fn member_identity(&self) -> Option<pki::Identity> {
        let (certificate, key) = (self.read("peer.crt").ok()?, self.read("peer.key").ok()?);
        Some(pki::Identity { certificate, key })
    }

    /// Gives the token in `path` the present pin, if a rotation was interrupted before that.
    pub(crate) fn repin(&self, path: &Path) -> anyhow::Result<()> {
        let token = files::read_if_exists(path).ok().flatten().and_then(|text| text.parse().ok());
        let Some(token) = token.and_then(|token| self.trust().repinned(&token)) else { return Ok(()) };
        write(path, &format!("{}\n", token.reveal()))
    }

    /// Takes `trust` into use. A revocation takes effect even if the disk refuses the files.
    pub(crate) fn adopt(&self, trust: Arc<Trust>) -> anyhow::Result<()> {
        self.roots.replace(&pki::ders_of_pem(&trust.bundle)?)?;
        // The state first: `open` repairs the other files from it.
        let written = write(&self.directory.join(STATE_FILE), &serde_json::to_string(&trust.state)?)
            .and_then(|()| write_authority(&self.directory, &trust.state));
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = trust;
        self.changed.raise();
        written
    }
}

fn read_state(directory: &Path) -> anyhow::Result<State> {
    let path = directory.join(STATE_FILE);
    let text = files::read_if_exists(&path).with_context(|| format!("read {}", path.display()))?;
    let state = text.map(|text| serde_json::from_str::<State>(&text)).transpose();
    let state =
        state.with_context(|| format!("{} is damaged: copy it from another server", path.display()))?;
    Ok(state.unwrap_or_default())
}

/// Whether the cluster with this `pki` directory has, or had before a rotation, the CA with this fingerprint.
pub(crate) fn has_had(directory: &Path, fingerprint: &str) -> anyhow::Result<bool> {
    let state = read_state(directory)?;
    Ok(pki::pinned(&(state.bundle().unwrap_or_default() + &state.retired()), fingerprint).is_some())
}

/// Makes `ca.crt` and `ca.key` the oldest trusted CA, and the other keys' files the newest. Joining servers and backups
/// get these files.
fn write_authority(directory: &Path, state: &State) -> anyhow::Result<()> {
    state.keys.files().into_iter().try_for_each(|(name, text)| write(&directory.join(name), text))?;
    let Some((certificate, key)) = state.trusted().next() else { return Ok(()) };
    write(&directory.join("ca.key"), key)?;
    write(&directory.join("ca.crt"), certificate)
}

/// Writes a private file, unless it has this content.
fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if files::read_if_exists(path).ok().flatten().as_deref() == Some(text) {
        return Ok(());
    }
    files::write_private(path, text.as_bytes()).with_context(|| format!("write {}", path.display()))
}

/// The key and the data of a sealed record in the format that releases have stored.
#[cfg(test)]
pub(crate) fn released_record(
    record: litek8s_cluster::record::Record,
) -> (litek8s_cluster::cluster_key::ClusterKey, litek8s_cluster::record::Data) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("pki")).unwrap();
    std::fs::write(directory.path().join("pki/service-account.key"), "placeholder").unwrap();
    let all: serde_json::Value =
        serde_json::from_str(include_str!("../../compat/releases/sealed.json")).unwrap();
    let key = litek8s_cluster::cluster_key::ClusterKey::read(directory.path()).unwrap();
    (key, serde_json::from_value(all[record.0].clone()).unwrap())
}
