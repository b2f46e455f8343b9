//! The commands that a new server prints: for kubectl, and for the machines that are to join it.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use crate::binary;
use crate::directories::Snapshots;
use crate::machine::Machine;
use crate::service::{KUBECONFIG_LINK, SHARED_KUBECONFIG, Service};

/// The variable in which `install.sh` passes its own URL.
pub(crate) const SCRIPT_URL: &str = "LITEK8S_SCRIPT_URL";
/// How long the printed token is valid.
const TOKEN_HOURS: u32 = 24;
const TOKEN_HINT: &str =
    "To keep the token out of ps and the shell's history, use --token-file FILE or LITEK8S_TOKEN.\n";

/// The source address of the default route. Connecting a UDP socket sends nothing.
pub(crate) fn default_source() -> Option<IpAddr> {
    let towards = |any: IpAddr, to: IpAddr| {
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((to, 9)).ok()?;
        Some(socket.local_addr().ok()?.ip()).filter(|address| !address.is_loopback())
    };
    // Addresses for documentation, which only a default route covers.
    towards(Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::new(192, 0, 2, 1).into()).or_else(|| {
        towards(Ipv6Addr::UNSPECIFIED.into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into())
    })
}

/// What a new installation does and this one, which is older, does not, until its flags say yes or no.
pub(crate) fn undecided(service: &Service) -> String {
    let mut text = String::new();
    for (choice, flag, effect) in [
        (service.manages_firewall, "manage-firewall", "lets pods and Services pass the host's firewall"),
        (
            service.manages_sysctls,
            "manage-sysctls",
            "sizes the connection tracking table and sets the kubelet's sysctls",
        ),
    ] {
        if service.state_dir.is_some() && choice.is_none() {
            let role = service.role.name();
            let _ = writeln!(
                text,
                "note: a newly installed node {effect}; to do the same on this node, run `litek8s \
                 install {role} --{flag}=true`"
            );
        }
    }
    text
}

/// For a server that keeps its snapshots elsewhere than their generated passphrase.
pub(crate) fn passphrase_note(service: &Service) -> Option<String> {
    let Snapshots { directory, passphrase } =
        Snapshots::of_flags(service).filter(|_| service.snapshot_passphrase_file.is_none())?;
    Some(format!(
        "note: the snapshots in {} can only be decrypted with {}; copy that file to another machine \
         after the first snapshot\n",
        directory.display(),
        passphrase.display()
    ))
}

/// The command that runs `install.sh` on another machine. The script sets [`SCRIPT_URL`] if it downloaded a published
/// release, because the other machines then have no copy of it either.
pub(crate) fn script_command(url: Option<&str>) -> String {
    url.map_or_else(|| "sh install.sh".to_owned(), |url| format!("curl -fsSL {url} | sh -s --"))
}

/// A new token for nodes; `None` if the server is not ready yet.
fn expiring_token(machine: &Machine, service: &Service) -> Option<String> {
    let kubeconfig = format!("--kubeconfig={}", service.kubeconfig.as_ref()?.display());
    let arguments =
        ["token", "create", &format!("--ttl={TOKEN_HOURS}h"), "--description=installer", &kubeconfig];
    machine.run(binary::destination(machine), &arguments).ok()
}

/// A permanent token is never shown, and one that expires only on a `terminal`: other output may be a log, such as that
/// of cloud-init.
pub(crate) fn text(
    machine: &Machine,
    service: &Service,
    source: Option<IpAddr>,
    script: &str,
    terminal: bool,
) -> String {
    let Some([_, server_token]) = &service.token_files else { return String::new() };
    let is_shared = service.kubeconfig.as_ref().is_some_and(|file| file.as_os_str() == SHARED_KUBECONFIG);
    let kubeconfig = if is_shared { SHARED_KUBECONFIG } else { KUBECONFIG_LINK };
    let mut text = format!("\nUse the cluster:\n  export KUBECONFIG={kubeconfig}\n  kubectl get nodes\n");
    let Some(listen) = service.listen.iter().find(|listen| !listen.ip().is_loopback()) else {
        let port = service.listen.first().map_or(6443, SocketAddr::port);
        return format!(
            "{text}To let other machines join:\n  litek8s install server --listen 0.0.0.0:{port}\n"
        );
    };
    if let Some(vip) = service.api_vip.first() {
        let vip = SocketAddr::new(*vip, listen.port());
        let _ = writeln!(
            text,
            "From another machine, with a copy of that file:\n  litek8s kubeconfig merge FILE --server https://{vip}"
        );
    }
    let address = service.address.or(Some(listen.ip()).filter(|ip| !ip.is_unspecified())).or(source);
    let url = match address {
        Some(address) => format!("https://{}", SocketAddr::new(address, listen.port())),
        None => format!("https://ADDRESS:{}", listen.port()),
    };
    let _ = match terminal.then(|| expiring_token(machine, service)).flatten() {
        Some(token) => writeln!(
            text,
            "Add a node (this token expires in {TOKEN_HOURS} hours; `litek8s token create` makes another):\n  \
             {script} agent --server {url} --token {token}"
        ),
        None => writeln!(
            text,
            "Add a node, with a TOKEN from `litek8s token create`:\n  {script} agent --server {url} --token TOKEN"
        ),
    };
    if service.raft.is_none() {
        return text + TOKEN_HINT + "To let other servers join:\n  litek8s install server --cluster-init\n";
    }
    // All servers use one port.
    let port =
        if listen.port() == 6443 { String::new() } else { format!(" --listen 0.0.0.0:{}", listen.port()) };
    let _ = writeln!(
        text,
        "Add a server, with the TOKEN in {}:\n  {script} server --server {url}{port} --token TOKEN",
        server_token.display()
    );
    text + TOKEN_HINT
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Role;
    use crate::testing::{Fixture, service};

    #[test]
    fn the_commands_have_the_public_address_and_on_a_terminal_a_token_that_expires() {
        let fixture = Fixture::new();
        fixture.write("/var/lib/litek8s/agent-token", "permanent-for-nodes\n");
        fixture.write("/var/lib/litek8s/server-token", "permanent-for-servers\n");
        let printed = |flags, terminal| {
            let source = "10.0.0.1".parse().ok();
            text(&fixture.machine, &service(Role::Server, flags), source, &script_command(None), terminal)
        };
        let unanswered = printed("--listen 0.0.0.0:6443", true);
        assert!(unanswered.contains("a TOKEN from `litek8s token create`"), "{unanswered}");
        fixture.answer("/usr/local/bin/litek8s token create --ttl=24h", "expiring\n");
        let single = printed("--listen 0.0.0.0:6443", true);
        let line =
            format!("sh install.sh agent --server https://10.0.0.1:6443 --token expiring\n{TOKEN_HINT}");
        assert!(single.contains(&line), "{single}");
        let flags = "--listen [::]:6443 --cluster-init --node-external-ip 2001:db8::1";
        let several = printed(flags, true);
        let line = format!("server --server https://[2001:db8::1]:6443 --token TOKEN\n{TOKEN_HINT}");
        assert!(several.ends_with(&line), "{several}");
        assert!(![unanswered, single, several].concat().contains("permanent"));

        let calls = fixture.calls();
        let with_vip = printed("--listen 0.0.0.0:6443 --api-vip 10.0.0.9,2001:db8::9", false);
        assert!(with_vip.contains("merge FILE --server https://10.0.0.9:6443\n"), "{with_vip}");
        assert!(printed("--listen 127.0.0.1:7443", true).ends_with("install server --listen 0.0.0.0:7443\n"));
        assert_eq!(fixture.calls(), calls, "no token is created that is not shown");
    }

    #[test]
    fn other_machines_download_the_same_release() {
        let (fixture, server) = (Fixture::new(), service(Role::Server, "--listen 10.0.0.1:6443"));
        let script = script_command(Some("https://example.org/v1/install.sh"));
        let printed = text(&fixture.machine, &server, None, &script, false);
        let line =
            "curl -fsSL https://example.org/v1/install.sh | sh -s -- agent --server https://10.0.0.1:6443";
        assert!(printed.contains(line), "{printed}");
    }

    #[test]
    fn an_upgraded_node_is_told_until_it_has_chosen() {
        let told = |flags| undecided(&service(Role::Server, flags)).lines().count();
        assert_eq!(["", "--node-dir /a", "--node-dir /a --manage-firewall false"].map(told), [0, 2, 1]);
    }

    #[test]
    fn a_generated_passphrase_is_named_if_the_snapshots_are_elsewhere() {
        let note = |flags| passphrase_note(&service(Role::Server, flags));
        assert!(
            note("--snapshot-dir /nas")
                .unwrap()
                .contains("/var/lib/litek8s/secrets-encryption/snapshot-passphrase")
        );
        assert_eq!(["", "--snapshot-dir /nas --snapshot-passphrase-file /own"].map(note), [None, None]);
    }
}
