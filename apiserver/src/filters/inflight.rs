//! Limits how many requests are answered at a time, so that memory and latency stay bounded. Further requests wait for
//! a seat or are refused with a time to retry.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use litek8s_machinery::status::Status;

use crate::flow_control::{Flow, FlowControl, Seat};
use crate::metrics::{ApiMetrics, Counted, Executing, sli};
use crate::request::{MASTERS, RequestInfo, UserInfo};

/// Seconds after which a refused client may retry.
const RETRY_AFTER: u32 = 1;

/// A seat among the requests that are being answered, held until this is dropped.
#[derive(Debug)]
pub(super) struct Room {
    _seat: Option<Seat>,
    _counted: Option<(Counted, Option<Executing>)>,
}

/// Takes a seat for a request, waiting for one no longer than `patience`. Fails with 429 and a time to retry. Watches,
/// administrators and requests of an exempt priority level are never held up.
pub(super) async fn enter(
    flow_control: &FlowControl,
    info: &RequestInfo,
    user: &UserInfo,
    flow: Option<&Flow>,
    patience: Duration,
    metrics: &ApiMetrics,
) -> Result<Room, Status> {
    if info.is_long_running() {
        return Ok(Room { _seat: None, _counted: None });
    }
    let kind = if info.is_read_only() { "readOnly" } else { "mutating" };
    let seat = if user.in_group(MASTERS) || flow.is_some_and(|flow| flow.exempt) {
        None
    } else {
        let mut seat = pin!(flow_control.seat(flow, user, info, patience));
        let seat = match futures::poll!(seat.as_mut()) {
            Poll::Ready(seat) => seat,
            Poll::Pending => {
                let _waiting = flow.map(|flow| metrics.flows().waiting(flow.labels()));
                let _excluded = sli::Excluded::begin();
                seat.await
            }
        };
        let seat = seat.map_err(|refusal| {
            metrics.terminated(kind);
            if let Some(flow) = flow {
                metrics.flows().rejected(flow.labels(), refusal.as_str());
            }
            Status::too_many_requests("Too many requests, please try again later.", RETRY_AFTER)
        })?;
        Some(seat)
    };
    let executing = flow.map(|flow| metrics.flows().dispatched(flow.labels()));
    Ok(Room { _seat: seat, _counted: Some((metrics.in_flight(kind), executing)) })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::json;

    use super::*;
    use crate::endpoints::tests::Server;

    const FLOW: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
    const LONG: Duration = Duration::from_secs(600);

    fn info(method: &str, url: &str) -> RequestInfo {
        RequestInfo::parse(&method.parse().unwrap(), &url.parse().unwrap()).unwrap()
    }

    /// A server with one priority level of two seats for everybody, and an exempt one for the group `vip`.
    async fn with_flows(queuing: serde_json::Value) -> (Server, FlowControl) {
        let server = Server::start().await;
        let response = if queuing.is_null() {
            json!({"type": "Reject"})
        } else {
            json!({"type": "Queue", "queuing": queuing})
        };
        let limited = json!({"nominalConcurrencyShares": 1, "limitResponse": response});
        for (name, spec) in [
            ("all", json!({"type": "Limited", "limited": limited})),
            ("exempt", json!({"type": "Exempt", "exempt": {}})),
        ] {
            let level = json!({"metadata": {"name": name}, "spec": spec});
            let made = server.post(&format!("{FLOW}/prioritylevelconfigurations"), level).await;
            assert_eq!(made.code, 201, "{}", made.text);
        }
        for (name, level, group, precedence) in
            [("vip", "exempt", "vip", 2), ("rest", "all", "system:authenticated", 3)]
        {
            let schema = json!({"metadata": {"name": name}, "spec": {
                "priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence,
                "distinguisherMethod": {"type": "ByUser"},
                "rules": [{
                    "subjects": [{"kind": "Group", "group": {"name": group}}],
                    "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"],
                        "namespaces": ["*"], "clusterScope": true}],
                }],
            }});
            let made = server.post(&format!("{FLOW}/flowschemas"), schema).await;
            assert_eq!(made.code, 201, "{}", made.text);
        }
        let flow_control = FlowControl::new(&server.api.replica, 2, &server.api.metrics);
        (server, flow_control)
    }

    #[tokio::test]
    async fn a_full_house_says_when_to_come_back_but_lets_watches_and_administrators_in() {
        let (server, flow_control) = with_flows(json!(null)).await;
        let metrics = ApiMetrics::default();
        let ask = async |user: &UserInfo, method: &str, url: &str| {
            let info = info(method, url);
            let flow = flow_control.flow_of(&server.api.replica.view(), user, &info);
            enter(&flow_control, &info, user, flow.as_deref(), LONG, &metrics).await
        };
        let alice = UserInfo::new("alice", ["system:authenticated"]);
        let first = ask(&alice, "GET", "/api/v1/pods").await.unwrap();
        let _second = ask(&alice, "POST", "/api/v1/namespaces").await.unwrap();
        let refused = ask(&alice, "GET", "/api/v1/pods").await.unwrap_err();
        assert_eq!((refused.code, refused.details.unwrap().retry_after_seconds), (429, 1));
        assert!(ask(&alice, "GET", "/api/v1/pods?watch=1").await.is_ok());
        assert!(ask(&UserInfo::new("root", [MASTERS]), "GET", "/api/v1/pods").await.is_ok());
        assert!(ask(&UserInfo::new("bob", ["vip"]), "GET", "/api/v1/pods").await.is_ok());
        let text = metrics.registry.encode().unwrap();
        let of = "{priority_level=\"all\",flow_schema=\"rest\"";
        for line in [
            format!("apiserver_flowcontrol_dispatched_requests_total{of}}} 2"),
            format!("apiserver_flowcontrol_rejected_requests_total{of},reason=\"concurrency-limit\"}} 1"),
            format!("apiserver_flowcontrol_current_executing_requests{of}}} 2"),
        ] {
            assert!(text.contains(&line), "{line} is not in {text}");
        }
        drop(first);
        assert!(ask(&alice, "GET", "/api/v1/pods").await.is_ok());
    }

    #[tokio::test]
    async fn one_user_in_a_loop_keeps_no_other_out() {
        let (server, flow_control) =
            with_flows(json!({"queues": 8, "handSize": 2, "queueLengthLimit": 5})).await;
        let metrics = ApiMetrics::default();
        let info = info("GET", "/api/v1/pods");
        let (noisy, quiet) = (
            UserInfo::new("noisy", ["system:authenticated"]),
            UserInfo::new("quiet", ["system:authenticated"]),
        );
        let flow = flow_control.flow_of(&server.api.replica.view(), &noisy, &info).unwrap();
        let ask = |user| Box::pin(enter(&flow_control, &info, user, Some(&flow), LONG, &metrics));
        let mut answered: Vec<Room> = Vec::new();
        let mut waiting = Vec::new();
        let mut refused = 0;
        for _ in 0..50 {
            let mut request = ask(&noisy);
            match request.as_mut().now_or_never() {
                Some(Ok(room)) => answered.push(room),
                Some(Err(status)) => refused += i32::from(status.code == 429),
                None => waiting.push(request),
            }
        }
        assert_eq!((answered.len(), waiting.len(), refused), (2, 10, 38));
        let mut other = ask(&quiet);
        assert!(other.as_mut().now_or_never().is_none(), "there is no seat for anybody");
        answered.pop();
        assert!(other.now_or_never().is_some_and(|room| room.is_ok()), "the first seat is for who has none");
    }
}
