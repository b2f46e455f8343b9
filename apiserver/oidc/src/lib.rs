//! Authentication by the ID tokens of OpenID Connect, with kube-apiserver's `--oidc-*` flags or its
//! `AuthenticationConfiguration` (KEP-3331).
//!
//! Only configured issuers are ever contacted: no URL or key is taken from a token. Nothing here reads the store or
//! knows a request, and without an issuer or a file nothing runs.

mod authenticator;
mod config;
mod discovery;
mod expression;
mod issuer;
mod keys;
mod mapping;
mod options;
mod remote_keys;
mod token;

pub use authenticator::Authenticator;
pub use config::ConfigError;
pub use mapping::User;
pub use options::OidcOptions;
pub use token::TokenError;
