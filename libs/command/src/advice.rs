//! The next step after a failed request.

use std::fmt::Display;

use anyhow::{Error, anyhow};

use crate::{NEW_KUBECONFIG, TlsFailure};

/// An error that ends with what to do. `code` is the HTTP status, if there was a response.
pub fn failure(code: Option<u16>, message: impl Display) -> Error {
    if let (None, Some(tls)) = (code, TlsFailure::of(&message.to_string())) {
        return anyhow!("{message}; {tls}");
    }
    let advice = match code {
        None => {
            "check that a server runs at the kubeconfig's address, that its CA matches the kubeconfig, \
         and that no firewall blocks the connection"
        }
        Some(401) => return anyhow!("{message}; the server rejected your credentials; {NEW_KUBECONFIG}"),
        Some(403) => "ask an administrator for this permission, or use another kubeconfig",
        Some(429 | 500..) => "try again, or see `litek8s doctor`",
        Some(_) => return anyhow!("{message}"),
    };
    anyhow!("{message}; {advice}")
}

/// Adds what to do to an error whose cause is a request to the API. Others stay as they are.
pub fn advise(error: Error) -> Error {
    let request = error.chain().find_map(|cause| cause.downcast_ref::<kube::Error>());
    let (code, cause) = match request {
        Some(kube::Error::Api(status)) => (Some(status.code), status.message.clone()),
        Some(kube::Error::Service(cause)) => (None, cause.to_string()),
        Some(_) | None => return error,
    };
    let steps = error.chain().take_while(|step| !step.is::<kube::Error>()).map(ToString::to_string);
    failure(code, steps.chain([cause]).collect::<Vec<_>>().join(": "))
}
