//! Limits the controllers' writes in time. Reads pass unchanged.
//!
//! A controller awaits its writes before it decides again, so none may hang. And a replica writes only within the
//! [`Tenure`] of its last renewal of the Lease, so that another one can take over without waiting for the Lease to
//! expire.

use std::time::Duration;

use http::{Method, Request, Response};
use kube::Client;
use kube::client::Body;
use tokio::sync::watch;
use tokio::time::Instant;
use tower::BoxError;

/// The time limit of a write with its retries. It allows for an admission webhook that takes its default 10 s.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The time until which this process may write; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Tenure(watch::Sender<Instant>);

impl Tenure {
    /// A tenure that has ended.
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(Instant::now()))
    }

    pub(crate) fn set_end(&self, end: Instant) {
        self.0.send_replace(end);
    }

    pub(crate) fn end(&self) -> Instant {
        *self.0.borrow()
    }

    /// Starts `write` once the tenure is valid, and abandons it when the tenure ends: a retry must not be sent later.
    async fn run<T>(&self, write: impl Future<Output = T>) -> Option<T> {
        // `self` is a sender, so the channel is open.
        let _ = self.0.subscribe().wait_for(|end| Instant::now() < *end).await.map(drop);
        let mut write = std::pin::pin!(write);
        let guarded = std::future::poll_fn(|context| {
            if Instant::now() < self.end() { write.as_mut().poll(context).map(Some) } else { None.into() }
        });
        let ended = async {
            while Instant::now() < self.end() {
                tokio::time::sleep_until(self.end()).await;
            }
        };
        tokio::select! {
            result = guarded => result,
            () = ended => None,
        }
    }
}

/// A client whose writes fail after [`TIMEOUT`], and are sent only during the tenure if there is one.
pub(crate) fn limited(client: Client, tenure: Option<Tenure>) -> Client {
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request| send(client.clone(), tenure.clone(), request));
    Client::new(service, namespace)
}

async fn send(
    client: Client,
    tenure: Option<Tenure>,
    request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    if request.method() == Method::GET {
        return Ok(client.send(request).await?);
    }
    let write = async {
        match &tenure {
            Some(tenure) => tenure.run(client.send(request)).await,
            None => Some(client.send(request).await),
        }
    };
    match tokio::time::timeout(TIMEOUT, write).await {
        Ok(Some(response)) => Ok(response?),
        Ok(None) => Err("the controllers' Lease was not renewed in time".into()),
        Err(_) => Err(format!("the API did not answer in {} s", TIMEOUT.as_secs()).into()),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tokio::sync::mpsc;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A client of an API that answers after `delay`, and the methods of the requests that reached it.
    fn api(delay: Duration, tenure: Option<Tenure>) -> (Client, mpsc::UnboundedReceiver<Method>) {
        let (seen, methods) = mpsc::unbounded_channel();
        let service = tower::service_fn(move |request: Request<Body>| {
            seen.send(request.method().clone()).unwrap();
            async move {
                tokio::time::sleep(delay).await;
                Ok::<_, Infallible>(Response::new(Body::empty()))
            }
        });
        (limited(Client::new(service, "default"), tenure), methods)
    }

    async fn call(client: Client, method: Method) -> Result<(), String> {
        let request = Request::builder().method(method).uri("/").body(Body::empty()).unwrap();
        client.send(request).await.map(drop).map_err(|error| error.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_has_a_time_limit_and_a_read_has_none() {
        let (client, _methods) = api(60 * SECOND, None);
        assert!(call(client.clone(), Method::PATCH).await.unwrap_err().contains("did not answer in 15 s"));
        assert_eq!(call(client, Method::GET).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_for_the_next_renewal() {
        let tenure = Tenure::new();
        let (client, mut methods) = api(Duration::ZERO, Some(tenure.clone()));
        let write = tokio::spawn(call(client.clone(), Method::DELETE));
        tokio::time::sleep(5 * SECOND).await;
        assert_eq!(call(client, Method::GET).await, Ok(()));
        assert_eq!((methods.try_recv().ok(), methods.try_recv().ok()), (Some(Method::GET), None));
        tenure.set_end(Instant::now() + SECOND);
        assert_eq!(write.await.unwrap(), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_write_lasts_only_while_the_lease_is_renewed() {
        let tenure = Tenure::new();
        let (client, _methods) = api(3 * SECOND, Some(tenure.clone()));
        tenure.set_end(Instant::now() + 2 * SECOND);
        let write = tokio::spawn(call(client.clone(), Method::POST));
        tokio::time::sleep(SECOND).await;
        tenure.set_end(Instant::now() + 3 * SECOND);
        assert_eq!(write.await.unwrap(), Ok(()));
        assert!(call(client, Method::POST).await.unwrap_err().contains("not renewed in time"));
    }
}
