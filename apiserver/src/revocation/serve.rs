//! The requests behind `litek8s revoke-machine`, for administrators and holders of the server token.

use http::{Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use litek8s_cluster::revocation::{Report, Request};
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::View;
use serde_json::json;

use super::plan::plan;
use super::{exposure, progress};
use crate::api::{Api, route};
use crate::authority::{Revocation, Stage};
use crate::pki;
use crate::response::{Failure, Response, failure, json_answer, method_not_allowed};
use crate::storage::newest;

/// The largest body, in bytes.
const MAX_BODY: usize = 64 * 1024;

/// Answers an authorized request.
pub(crate) async fn serve(api: &Api, request: route::Request) -> Response {
    if request.method() != Method::POST {
        return method_not_allowed();
    }
    let report = answer(api, request).await;
    report.map_or_else(|status| failure(&status), |report| json_answer(StatusCode::OK, &json!(report)))
}

async fn answer(api: &Api, request: route::Request) -> Result<Report, Failure> {
    let body = Limited::new(request.into_body(), MAX_BODY).collect().await;
    let body = body.map_err(|_| Status::request_entity_too_large(format!("limit is {MAX_BODY}")))?.to_bytes();
    let request: Request =
        serde_json::from_slice(&body).map_err(|error| Status::bad_request(error.to_string()))?;
    let view = newest(&api.replica).await?;
    check(api, &view, &request)?;
    let found: Vec<_> = request.names.iter().map(|name| exposure::find(api, &view, name)).collect();
    let stored = pki::update(api, |state| {
        if request.dry_run {
            return Ok(());
        }
        let mut next = plan(state.revocation.as_ref(), &request, &found)?;
        if next.begun == 0 {
            state.renew();
            next.begun = state.epoch;
            if next.all_keys {
                state.exposed_passphrases.extend(exposure::backup_passphrases(&view));
            }
        }
        state.revocation = Some(next);
        Ok(())
    });
    let revocation = plan(stored.await?.revocation.as_ref(), &request, &found)?;
    Ok(report(&api.replica.view(), revocation))
}

fn check(api: &Api, view: &View, request: &Request) -> Result<(), Failure> {
    let conflict = |message: String| Err(Status::new(409, Reason::Conflict, message));
    let own = &api.servers.own().name;
    if request.names.contains(own) {
        return conflict(format!(
            "{own} is the server that is handling this request: run the command against another server. If \
             this server replaces the lost machine, use --all-keys without a name"
        ));
    }
    if let Some(name) = request.skipped.iter().find(|name| exposure::node(view, name).is_none()) {
        return Err(Status::bad_request(format!("--skip: there is no node named {name:?}")));
    }
    Ok(())
}

fn report(view: &View, revocation: Revocation) -> Report {
    let is_running = revocation.begun > 0 && revocation.stage != Stage::Done;
    let mut report = Report {
        waiting: progress::RECORD.read(view).remove(progress::WAITING).filter(|_| is_running),
        secrets: if revocation.all_keys { exposure::all_secrets(view) } else { revocation.secrets.clone() },
        ..Report::default()
    };
    if revocation.retired > 0 {
        report.unconfirmed = progress::nodes_before(view, revocation.retired);
    }
    report.backup_secret = exposure::backup_secret(view).map(|secret| exposure::path(secret));
    report.claims = exposure::claims(view, &revocation.machines);
    report.revocation = revocation;
    report
}
