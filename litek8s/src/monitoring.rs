//! Joins the collector of metrics and the API server, which do not know each other.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use litek8s_apiserver::api::Api;
use litek8s_apiserver::monitoring as server;
use litek8s_apiserver::response::Failure;
use litek8s_monitoring::{Cluster, FetchError, Monitor, Options, Reach};

/// Collects and answers queries until the server drains, unless the options switch that off.
pub(crate) fn start(options: &Options, api: &Arc<Api>) {
    let Some(monitor) = Monitor::new(options, Arc::new(ThisServer(api.clone()))).map(Arc::new) else {
        return;
    };
    // The two hold each other from here on; both live as long as the process.
    server::install(api, Arc::new(Routes(monitor.clone())));
    tokio::spawn(monitor.run(api.shutdown.clone()));
}

struct Routes(Arc<Monitor>);

impl server::Handler for Routes {
    fn query(&self, request: http::Request<Bytes>) -> BoxFuture<'_, http::Response<Bytes>> {
        self.0.query(request)
    }

    fn scrapes_since(&self, base: u64) -> BoxFuture<'_, std::io::Result<Bytes>> {
        self.0.scrapes_since(base)
    }
}

struct ThisServer(Arc<Api>);

impl Cluster for ThisServer {
    fn server_name(&self) -> String {
        self.0.servers.own().name.clone()
    }

    fn own_metrics(&self) -> Option<String> {
        self.0.metrics.registry.encode().ok()
    }

    fn nodes(&self) -> Vec<(String, Reach)> {
        let reach = |reach| match reach {
            server::Reach::Agent => Reach::Agent,
            server::Reach::Kubelet => Reach::Kubelet,
            server::Reach::Elsewhere => Reach::Elsewhere,
        };
        server::nodes(&self.0).into_iter().map(|(node, how)| (node, reach(how))).collect()
    }

    fn other_servers(&self) -> Vec<String> {
        server::other_servers(&self.0)
    }

    fn get_from_node<'a>(
        &'a self,
        node: &'a str,
        path: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        server::get_from_node(&self.0, node, path, limit).map_err(fetch_error).boxed()
    }

    fn scrapes_of_server_since<'a>(
        &'a self,
        name: &'a str,
        base: u64,
        limit: usize,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        server::scrapes_of_server_since(&self.0, name, base, limit).map_err(fetch_error).boxed()
    }
}

fn fetch_error(status: Failure) -> FetchError {
    FetchError { code: status.code, message: status.message }
}
