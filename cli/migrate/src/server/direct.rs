//! Calls the temporary server without a connection. TLS and HTTP/2 would cost more than the validation of an object.

use anyhow::{Context, anyhow};
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use kube::Client;
use litek8s_apiserver::run::Server;
use serde_json::{Value, json};
use tokio_util::bytes::Bytes;

const ACCOUNT: &str = "litek8s-migrate-check";
const ACCOUNTS: &str = "/api/v1/namespaces/kube-system/serviceaccounts";
/// Longer than any check. The key that signs the token is deleted with the server.
const TOKEN_SECONDS: u32 = 7 * 24 * 3600;

type Handler =
    dyn Fn(Request<Bytes>) -> BoxFuture<'static, anyhow::Result<(StatusCode, Bytes)>> + Send + Sync;

pub(super) struct Direct {
    handler: Box<Handler>,
    authorization: String,
}

impl Direct {
    /// It has no rights until [`Self::log_in`].
    pub(super) fn new(server: &Server) -> Self {
        let answer = server.handler();
        let handler: Box<Handler> = Box::new(move |request| {
            let response = answer(request);
            Box::pin(async move {
                let (head, body) = response.await.into_parts();
                Ok((head.status, body.collect().await.map_err(|error| anyhow!(error))?.to_bytes()))
            })
        });
        Self { handler, authorization: String::new() }
    }

    /// Gets the token of an administrator, since a request without a connection has no certificate.
    pub(super) async fn log_in(&mut self, administrator: &Client) -> anyhow::Result<()> {
        let post = |path: &str, body: Value| {
            let request = Request::post(path).header(CONTENT_TYPE, "application/json");
            anyhow::Ok(request.body(body.to_string().into_bytes())?)
        };
        let binding = json!({"metadata": {"name": ACCOUNT},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": "kube-system", "name": ACCOUNT}]});
        administrator.request_text(post(ACCOUNTS, json!({"metadata": {"name": ACCOUNT}}))?).await?;
        administrator
            .request_text(post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding)?)
            .await?;
        let request = post(
            &format!("{ACCOUNTS}/{ACCOUNT}/token"),
            json!({"spec": {"expirationSeconds": TOKEN_SECONDS}}),
        )?;
        let issued: Value = administrator.request(request).await?;
        self.authorization =
            format!("Bearer {}", issued["status"]["token"].as_str().context("it issued no token")?);
        Ok(())
    }

    /// The status and the body of the response. A `PATCH` is a merge patch.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        content: &Value,
    ) -> anyhow::Result<(StatusCode, Value)> {
        let media = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path);
        let request = request.header(CONTENT_TYPE, media).header(AUTHORIZATION, &self.authorization);
        let Ok(request) = request.body(serde_json::to_vec(content)?.into()) else {
            return Ok((
                StatusCode::BAD_REQUEST,
                json!({"message": "the name of its namespace is not valid"}),
            ));
        };
        let (status, body) = (self.handler)(request).await?;
        let as_message = |_| json!({"message": String::from_utf8_lossy(&body)});
        Ok((status, serde_json::from_slice(&body).unwrap_or_else(as_message)))
    }
}
