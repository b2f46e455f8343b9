//! Hands an image from one node's store to another's without a registry: one describes it, and the other copies it.
//!
//! The copy believes the description about what a tag means and who may use it. It verifies everything that has a digest.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::records::Name;
use super::{Contents, Origin, Store};
use crate::error::{Result, StoreError};
use crate::manifest::Manifests;
use crate::{Blob, Credential, Digest, Image, Neighbours, Progress, PullError, Reference};

/// The most fingerprints that a pod shows to another node.
const MAX_OFFERED: usize = 200;

/// What a store has under a name, for a pod with certain credentials.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Lookup {
    /// It has nothing that it can hand on.
    Absent,
    /// It took a credential to pull the image, and the pod has shown none of those.
    Private,
    /// The pod may have this image.
    Found(Box<Description>),
}

/// An image but for the content of its layers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Description {
    configuration: String,
    blobs: Vec<Blob>,
    manifests: Option<Manifests>,
    /// The fingerprint that admitted the pod, if the image is private.
    admitted_by: Option<Digest>,
    /// Whether an administrator has imported the image under this name, on that node or on another.
    pub is_imported: bool,
    /// How long ago a registry or an import gave the image this name.
    pub age: Duration,
}

impl Description {
    /// What a pod shows to [`Store::describe`].
    pub fn fingerprints(reference: &Reference, credentials: &[Credential]) -> Vec<Digest> {
        let name = reference.to_string();
        credentials.iter().flat_map(|credential| credential.fingerprints(&name)).take(MAX_OFFERED).collect()
    }

    /// Whether both describe the same image, with the same blobs.
    pub fn has_contents_of(&self, other: &Self) -> bool {
        (&self.configuration, &self.blobs) == (&other.configuration, &other.blobs)
    }

    /// Fails unless the manifests lead to the configuration, from the digest that `reference` may have.
    fn verify(&self, reference: &Reference) -> Result<()> {
        let digest = self.manifests.as_ref().map(|manifests| manifests.digest);
        if reference.digest().is_some_and(|wanted| Some(wanted) != digest) {
            return Err(StoreError::invalid("the node has no manifest with the image's digest"));
        }
        self.manifests.as_ref().map_or(Ok(()), |manifests| manifests.verify(self.configuration.as_bytes()))
    }

    /// The credential that admitted the pod, if the image is private.
    fn credential<'a>(
        &self,
        reference: &Reference,
        credentials: &'a [Credential],
    ) -> Result<Option<&'a Credential>> {
        let find = |fingerprint: Digest| {
            let found =
                credentials.iter().find(|it| it.fingerprints(&reference.to_string()).contains(&fingerprint));
            found.ok_or_else(|| StoreError::invalid("the node has the image only for other credentials"))
        };
        self.admitted_by.map(find).transpose()
    }
}

impl Store {
    /// Describes the image of that name for a pod whose credentials have these fingerprints.
    pub fn describe(&self, reference: &Reference, fingerprints: &[Digest]) -> Result<Lookup> {
        let Some(name) = self.name(&reference.to_string())? else { return Ok(Lookup::Absent) };
        let Some(Contents { configuration, blobs }) = self.contents(name.image)? else {
            return Ok(Lookup::Absent);
        };
        let Ok(configuration) = String::from_utf8(configuration) else { return Ok(Lookup::Absent) };
        let admitted_by =
            name.fingerprints.iter().flatten().find(|known| fingerprints.contains(known)).copied();
        if name.fingerprints.is_some() && admitted_by.is_none() {
            return Ok(Lookup::Private);
        }
        let of_digest = name.repo_digest.as_ref().map(|digest| self.name(digest)).transpose()?.flatten();
        let named =
            name.named.and_then(|seconds| SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds)));
        Ok(Lookup::Found(Box::new(Description {
            configuration,
            blobs,
            manifests: of_digest.filter(|it| it.image == name.image).and_then(|it| it.manifests),
            admitted_by,
            is_imported: name.imported,
            age: named.unwrap_or(SystemTime::UNIX_EPOCH).elapsed().unwrap_or_default(),
        })))
    }

    /// The blobs of all images from the repository of `reference`. The store need not have each of them.
    pub fn repository_blobs(&self, reference: &Reference) -> Result<BTreeSet<Digest>> {
        let is_in_repository = |name: &Name| {
            name.name.parse().is_ok_and(|other: Reference| other.is_in_repository_of(reference))
        };
        let (mut blobs, mut images) = (BTreeSet::new(), BTreeSet::new());
        for name in self.names()?.into_iter().filter(is_in_repository) {
            // An image on a layer that 0.4.0 has unpacked has no contents, but its other blobs are there.
            blobs.extend(name.manifests.iter().flat_map(Manifests::layers));
            images.insert(name.image);
        }
        for image in images {
            blobs.extend(self.contents(image)?.into_iter().flat_map(|it| it.blobs).map(|blob| blob.digest));
        }
        Ok(blobs)
    }

    /// Gets the layers of a described image from `neighbours`, and names it `reference`. A private image stays private.
    pub async fn copy(
        &self,
        reference: &Reference,
        credentials: &[Credential],
        description: &Description,
        neighbours: Arc<dyn Neighbours>,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Image, PullError> {
        description.verify(reference).map_err(PullError::Store)?;
        let credential = description.credential(reference, credentials).map_err(PullError::Store)?.cloned();
        let Description { configuration, blobs, manifests, is_imported, age, .. } = description.clone();
        let contents = Contents { configuration: configuration.into_bytes(), blobs };
        let image = self.pull_contents(&contents, neighbours, progress).await?;
        let reference = reference.clone();
        let name = move |store: &Self| {
            let origin = Origin { credential: credential.as_ref(), is_import: is_imported, age };
            store.add_name(image, &reference, manifests, origin)
        };
        self.blocking(name).await.map_err(PullError::Store)
    }
}
