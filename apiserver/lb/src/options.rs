//! The flags of `litek8s lb`.

use std::net::SocketAddr;
use std::path::PathBuf;

use litek8s_daemon::serve;
use litek8s_daemon::servers::{ServerUrl, with_tls};

/// Where to listen, whom to begin with, and whom to believe.
///
/// Without a CA the servers are not verified here; clients verify them in any case.
#[derive(Debug, Clone, clap::Args)]
#[command(group(clap::ArgGroup::new("trust").args(["ca_file", "ca_hash", "token_file", "tcp_check"])))]
pub struct Options {
    /// Address and port for clients; a socket passed by LISTEN_FDS is used instead
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = serve::address)]
    pub listen: SocketAddr,
    /// An API server, as https://HOST:PORT; may be repeated. The other servers are discovered
    /// automatically
    #[arg(long = "server", value_name = "URL", required = true)]
    #[arg(value_parser = |url: &str| with_tls(url).parse::<ServerUrl>())]
    pub servers: Vec<ServerUrl>,
    /// The cluster's CA certificate: DIR/pki/ca.crt of a server, or from a kubeconfig
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// The SHA-256 hash of the cluster's CA certificate: the 64 hex digits after K10 in a join
    /// token
    #[arg(long, value_name = "HASH", value_parser = ca_hash)]
    pub ca_hash: Option<String>,
    /// File with a join token (mode 0600). Only the CA hash in the token is used
    #[arg(long, value_name = "FILE", env = "LITEK8S_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// Check servers with a TCP connection instead of a request for /readyz
    #[arg(long)]
    pub tcp_check: bool,
    /// Where to save the list of discovered servers. It is used at startup if the given servers are
    /// unreachable
    #[arg(long = "data-dir", visible_alias = "state-dir", value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Serve /healthz, /readyz and /metrics on this address, over plain HTTP without authentication
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = serve::address)]
    pub metrics_listen: Option<SocketAddr>,
}

/// The flag `--https-check`, which names the default and so has no field in [`Options`].
pub fn https_check_flag() -> clap::Arg {
    clap::Arg::new("https_check")
        .long("https-check")
        .action(clap::ArgAction::SetTrue)
        .conflicts_with("tcp_check")
        .help("Check /readyz over TLS, of kube-apiservers too; this is the default")
}

/// Parses the SHA-256 of a CA certificate.
fn ca_hash(text: &str) -> Result<String, String> {
    let digits = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    digits.then(|| text.to_ascii_lowercase()).ok_or_else(|| "expected 64 hexadecimal digits".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    #[test]
    fn a_server_given_with_http_is_asked_over_tls() {
        let command = Options::augment_args(clap::Command::new("lb"));
        let arguments = ["lb", "--listen", "127.0.0.1:6443", "--server", "http://192.0.2.1:6443"];
        let options = Options::from_arg_matches(&command.try_get_matches_from(arguments).unwrap()).unwrap();
        assert_eq!(options.servers[0].to_string(), "https://192.0.2.1:6443");
    }
}
