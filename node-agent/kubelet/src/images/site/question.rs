//! What one node asks another about an image: `GET /images?QUERY`, where the query is JSON.

use http::Uri;
use litek8s_image::Digest;
use serde::{Deserialize, Serialize};

const PATH: &str = "/images";

/// One request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Query {
    /// The node that asks.
    pub(super) node: String,
    /// The image's name, spelled as in the pod.
    pub(super) image: String,
    pub(super) question: Question,
}

/// A layer is always asked for within the image's repository, as at a registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Question {
    /// The asking node begins a pull. The answer is whether the other node has or pulls anything from that repository.
    Pulling,
    /// The asking node wants this layer now. The answer is a [`Stage`](super::election::Stage).
    Wanting(Digest),
    /// The answer is the layer's bytes from `offset` on.
    Layer { digest: Digest, offset: u64 },
    /// The answer is the [`Lookup`](litek8s_image::Lookup) for a pod whose credentials have these fingerprints.
    Describe(Vec<Digest>),
    /// The asking node has imported the image. The answer is `null`.
    Imported,
}

/// Whether a request of another node is a [`Query`].
pub(crate) fn is_about_images(uri: &Uri) -> bool {
    uri.path() == PATH
}

impl Query {
    pub(super) fn to_uri(&self) -> serde_json::Result<String> {
        let json = serde_json::to_vec(self)?;
        Ok(format!("{PATH}?{}", String::from_iter(form_urlencoded::byte_serialize(&json))))
    }

    pub(super) fn from_uri(uri: &Uri) -> Option<Self> {
        let (json, _) = form_urlencoded::parse(uri.query()?.as_bytes()).next()?;
        serde_json::from_str(&json).ok()
    }
}
