//! Finds the manifest and the configuration that a name stands for.
//!
//! Docker Hub counts every GET of a manifest as a pull. So of the pulls of one name that overlap, only the first fetches
//! them. Each other sends a HEAD, which shows that it has access too and that the name has not moved.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::watch;

use super::Failure;
use super::session::Session;
use crate::error::{StoreError, verify_bytes};
use crate::manifest::{Configuration, Descriptor, Document, MAX_NESTING, Manifest, Manifests, select};
use crate::platform::Platform;
use crate::{Credential, Digest, Reference};

/// An image but for the content of its layers.
pub(super) struct Resolved {
    pub(super) manifests: Manifests,
    pub(super) layers: Vec<Descriptor>,
    pub(super) configuration: Configuration,
}

/// The URL of a manifest, and the fingerprint of a pod's credential.
type Key = (String, Option<Digest>);
/// Open while the first pull fetches. Then it has the result, for as long as any pull holds that.
type Outcome = watch::Receiver<Weak<Resolved>>;

/// The names that this process is pulling.
#[derive(Debug, Default)]
pub(crate) struct Resolver(Mutex<BTreeMap<Key, Outcome>>);

impl Resolver {
    pub(super) async fn resolve(
        &self,
        session: &Session,
        reference: &Reference,
        credential: Option<&Credential>,
    ) -> Result<Arc<Resolved>, Failure> {
        let url = session.endpoint.url("manifests", &reference.version()).to_string();
        let (sender, own) = watch::channel(Weak::new());
        if let Some(mut first) =
            self.join((url, credential.and_then(|it| it.fingerprints("").first().copied())), own)
        {
            // If the first fails or is dropped, the others go on side by side, and not one timeout after the other.
            let _ = first.changed().await;
            let shared = first.borrow().upgrade();
            if let Some(resolved) = shared
                && current_digest(session, reference).await? == Some(resolved.manifests.digest)
            {
                return Ok(resolved);
            }
        }
        let (manifests, manifest, is_selected) = fetch_manifest(session, reference).await?;
        let bytes = session.config(&manifest.config).await?;
        let configuration = manifest.configuration(&bytes, is_selected)?;
        let resolved = Arc::new(Resolved { manifests, layers: manifest.layers, configuration });
        sender.send_replace(Arc::downgrade(&resolved));
        Ok(resolved)
    }

    /// The outcome of the first pull. If there is none, `own` becomes that.
    fn join(&self, key: Key, own: Outcome) -> Option<Outcome> {
        let mut outcomes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        outcomes.retain(|_, outcome| outcome.has_changed().is_ok() || outcome.borrow().strong_count() > 0);
        let first = outcomes.get(&key).cloned();
        outcomes.entry(key).or_insert(own);
        first
    }
}

/// The digest that `reference` stands for, if a HEAD tells it.
pub(super) async fn current_digest(
    session: &Session,
    reference: &Reference,
) -> Result<Option<Digest>, Failure> {
    match session.head_manifest(&reference.version()).await {
        Ok(digest) => Ok(reference.digest().or(digest)),
        // The GET that follows has a body that says why.
        Err(Failure::Refused(_)) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns the documents that `reference` stands for, the manifest for this machine, and whether an index named its platform.
async fn fetch_manifest(
    session: &Session,
    reference: &Reference,
) -> Result<(Manifests, Manifest, bool), Failure> {
    let mut bytes = session.manifest(&reference.version()).await?;
    let top = reference.digest().unwrap_or_else(|| Digest::of(&bytes));
    let (mut expected, mut is_selected, mut documents) = (top, false, Vec::new());
    for _ in 0..=MAX_NESTING {
        verify_bytes(&bytes, expected).map_err(|error| error.within("manifest"))?;
        let document = Document::parse(&bytes)?;
        documents.push(bytes);
        match document {
            Document::Manifest(manifest) => {
                return Ok((Manifests::new(top, documents), *manifest, is_selected));
            }
            Document::Index(index) => {
                let entry = select(&index, &Platform::host())?;
                (expected, is_selected) = (entry.digest, entry.platform.is_some());
                bytes = session.manifest(&expected.to_string()).await?;
            }
        }
    }
    Err(StoreError::Invalid(format!("more than {MAX_NESTING} nested indexes")).into())
}
