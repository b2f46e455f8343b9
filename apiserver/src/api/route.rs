//! The form of the table that says which handler answers a request. The filters read it, and so know no handler.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::Api;
use crate::authentication::PeerCertificate;
use crate::request::{RequestBody, RequestContext, RequestInfo};
use crate::response::Response;
use crate::server::Account;

/// A request as handlers get it.
pub(crate) type Request = http::Request<RequestBody>;

/// All routes. In each list the first that handles a request answers it.
#[derive(Clone, Copy)]
pub(crate) struct Routes {
    pub(crate) public: &'static [PublicRoute],
    pub(crate) authorized: &'static [Route],
}

/// A handler behind authentication, flow control and authorization.
pub(crate) struct Route {
    pub(crate) handles: fn(&Api, &RequestInfo) -> bool,
    pub(crate) serve: fn(&Arc<Api>, RequestContext, Request) -> BoxFuture<'_, Response>,
}

/// A handler that anybody reaches.
pub(crate) struct PublicRoute {
    pub(crate) handles: fn(&RequestInfo) -> bool,
    pub(crate) serve: fn(Anonymous<'_>, Request) -> BoxFuture<'_, Response>,
}

/// The context of a request that was not authenticated.
#[derive(Clone, Copy)]
pub(crate) struct Anonymous<'a> {
    pub(crate) api: &'a Arc<Api>,
    pub(crate) info: &'a RequestInfo,
    /// The client certificate of the connection, if any.
    pub(crate) peer: Option<&'a Arc<PeerCertificate>>,
    /// The accounting of the request, which knows its source.
    pub(crate) account: Option<&'a Account>,
}
