//! Gets a user's certificate through a CertificateSigningRequest. Each request has a new name, so it never finds the
//! answer to an earlier one.

use std::time::Duration;

use anyhow::{Context, bail};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use litek8s_daemon::pki;
use serde_json::json;
use tokio::time::{Instant, sleep};

const SIGNER: &str = "kubernetes.io/kube-apiserver-client";
/// The leader signs, so this outlasts an election.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// A key and its certificate, in PEM.
pub(crate) struct Credentials {
    pub(crate) key: String,
    pub(crate) certificate: String,
    pub(crate) expires: Timestamp,
}

/// A new key, with a certificate for `user` that has no groups and lasts `seconds`.
pub(crate) async fn obtain(client: &Client, user: &str, seconds: i32) -> anyhow::Result<Credentials> {
    let pki::KeyAndRequest { key, request } = pki::key_and_request(user)?;
    let request = CertificateSigningRequest {
        metadata: ObjectMeta { generate_name: Some("litek8s-user-".to_owned()), ..ObjectMeta::default() },
        spec: CertificateSigningRequestSpec {
            request: ByteString(request.into_bytes()),
            signer_name: SIGNER.to_owned(),
            usages: Some(vec!["client auth".to_owned()]),
            expiration_seconds: Some(seconds),
            ..CertificateSigningRequestSpec::default()
        },
        status: None,
    };
    let api = Api::<CertificateSigningRequest>::all(client.clone());
    let created = api.create(&PostParams::default(), &request).await;
    let name = created.context("failed to request a certificate")?.name_any();
    let certificate = approve(&api, &name).await;
    // The server deletes a request that is left over.
    drop(api.delete(&name, &DeleteParams::default()).await);
    let certificate = certificate?;
    let expires = Timestamp::try_from(pki::inspect(&certificate)?.not_after)?;
    Ok(Credentials { key, certificate, expires })
}

/// Approves a request, and waits for its certificate.
async fn approve(api: &Api<CertificateSigningRequest>, name: &str) -> anyhow::Result<String> {
    let approved = json!({"type": "Approved", "status": "True", "reason": "KubeconfigCreate"});
    let patch = Patch::Merge(json!({"status": {"conditions": [approved]}}));
    let approval = api.patch_approval(name, &PatchParams::default(), &patch).await;
    let mut request = approval.context("failed to approve the certificate")?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = request.status.unwrap_or_default();
        if let Some(ByteString(pem)) = status.certificate.filter(|pem| !pem.0.is_empty()) {
            return Ok(String::from_utf8(pem)?);
        }
        if let Some(failed) = status.conditions.into_iter().flatten().find(|it| it.type_ == "Failed") {
            bail!("the cluster refused to sign the certificate: {}", failed.message.unwrap_or_default());
        }
        if Instant::now() >= deadline {
            bail!(
                "no server has signed the certificate within a minute: check the servers with `litek8s doctor`"
            );
        }
        sleep(POLL).await;
        request = api.get(name).await.context("failed to fetch the certificate")?;
    }
}
