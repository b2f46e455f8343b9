//! Budgets, with responses that are held instead of sent.

use bytes::Bytes;
use futures::FutureExt;
use http_body_util::BodyExt;
use litek8s_daemon::connections::{Limiter, Limits};

use super::*;
use crate::response::{full, streamed};

const LIST: &str = "/api/v1/pods";
const WATCH: &str = "/api/v1/pods?watch=1";

async fn connection() -> Arc<Connection> {
    let slot = Limiter::new("test", Limits::of(16)).admit([192, 0, 2, 1].into()).await.unwrap();
    Arc::new(Connection::new(slot, Arc::default()))
}

fn request(connection: &Arc<Connection>, user: &str, url: &str, body: u64) -> Result<Arc<Account>, u16> {
    let info = RequestInfo::parse(&http::Method::GET, &url.parse().unwrap()).unwrap();
    let account = Account::open(connection.clone());
    let admitted = account.admit(&UserInfo::new(user, [user]), &info, &SizeHint::with_exact(body));
    admitted.map(|()| account).map_err(|status| status.code)
}

#[tokio::test]
async fn watches_leave_room_for_other_requests_and_other_clients() {
    let connection = connection().await;
    let ask = |user, url| request(&connection, user, url, 0);
    let mut watches: Vec<_> = (0..MAX_WATCHES).map(|_| ask("jane", WATCH).unwrap()).collect();
    assert_eq!(ask("jane", WATCH).err(), Some(429));
    assert!(ask("jane", LIST).is_ok() && ask("bob", WATCH).is_ok());
    watches.pop();
    assert!(ask("jane", WATCH).is_ok());
    watches.extend((0..3 * MAX_REQUESTS).map(|_| ask(MASTERS, WATCH).unwrap()));
}

#[tokio::test]
async fn unread_responses_count_until_their_last_frame_is_dropped() {
    let (connection, large) = (connection().await, Bytes::from(vec![0; MAX_CHARGE]));
    let list = |body: &Bytes| {
        let (account, response) = (request(&connection, "jane", LIST, 0)?, Response::new(full(body.clone())));
        account.admit_response(&response, true).map_err(|status| status.code)?;
        Ok::<_, u16>(account.meter(response).into_body().frame().now_or_never())
    };
    let event = futures::stream::iter([Ok(large.slice(..=LARGE))]);
    let watch = request(&connection, "jane", WATCH, 0).unwrap().meter(Response::new(streamed(event)));
    let mut unread: Vec<_> = (0..4).map(|_| list(&large).unwrap()).collect();
    assert_eq!(list(&large).err(), Some(429));
    assert_eq!(request(&connection, "jane", LIST, 1 << 20).err(), Some(429));
    assert!(watch.into_body().frame().await.unwrap().is_err());
    assert!(list(&large.slice(..LARGE)).is_ok());
    unread.pop();
    assert!(list(&large).is_ok());
}

#[tokio::test]
async fn a_stream_waits_until_its_frame_is_written() {
    let frames = futures::stream::repeat_with(|| Ok(Bytes::from(vec![0; 20_000])));
    let account = request(&connection().await, MASTERS, WATCH, 0).unwrap();
    let mut body = account.meter(Response::new(streamed(frames))).into_body();
    let first = body.frame().await;
    assert!(body.frame().now_or_never().is_none());
    drop(first);
    assert!(body.frame().now_or_never().is_some());
}

#[tokio::test]
async fn a_connection_without_credentials_that_reads_nothing_is_closed() {
    let connection = connection().await;
    let answer = || Account::open(connection.clone()).meter(Response::new(full("ok")));
    let mut unread: Vec<_> = (0..MAX_UNAUTHENTICATED).map(|_| answer()).collect();
    assert!(connection.slot.closed().now_or_never().is_none());
    unread.push(answer());
    assert!(connection.slot.closed().now_or_never().is_some());
}

#[tokio::test]
async fn a_connection_without_credentials_sends_few_bodies_at_a_time() {
    let connection = connection().await;
    let upload = |body: SizeHint| {
        let account = Account::open(connection.clone());
        account.admit_public(&body);
        account
    };
    let mut open: Vec<_> = (0..MAX_UPLOADS).map(|_| upload(SizeHint::default())).collect();
    open.push(upload(SizeHint::with_exact(0)));
    assert!(connection.slot.closed().now_or_never().is_none());
    open.push(upload(SizeHint::with_exact(1)));
    assert!(connection.slot.closed().now_or_never().is_some());
}
