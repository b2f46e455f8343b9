//! The installer's checks, in a read-only root and a network of their own.

use std::process::Command;

use anyhow::{Result, ensure};

/// Arguments: an empty directory, the binary, a command that prepares the machine, and those of `install`.
const DRY_RUN: &str = r#"
mount -t tmpfs tmpfs "$1"; cd "$1"
mkdir -p usr etc proc dev run/systemd/system sys/fs/cgroup
for link in bin sbin lib lib64; do ln -s usr/$link $link; done
cp -a /etc/alternatives etc; cp -a /dev/null dev; touch litek8s
mount --bind -o ro /usr usr; mount --bind -o ro "$2" litek8s; mount -t proc -o ro proc proc
mount -o remount,ro "$1"
eval "$3"
exec chroot . /litek8s install $4 --dry-run --runtime none --skip-check kernel
"#;
const NETWORK: &str = "
ip link set lo up; ip link add eth0 up type veth peer name router; ip link set router up
ip address add 10.42.0.11/24 dev eth0; ip route add default via 10.42.0.1
";

/// Whether the checks pass in the network of `unshare`, and what they print.
pub(super) fn check(unshare: &mut Command, preparation: &str, arguments: &str) -> Result<(bool, String)> {
    let root = tempfile::tempdir()?;
    unshare.args(["--mount", "sh", "-ec", DRY_RUN, "sh"]).arg(root.path()).arg(litek8s_compat::litek8s()?);
    let output = unshare.args([preparation, arguments]).output()?;
    Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

fn dry_run(preparation: &str, flags: &str) -> Result<(bool, String)> {
    check(
        Command::new("unshare").arg("--net"),
        &format!("{NETWORK}{preparation}"),
        &format!("server {flags}"),
    )
}

#[test]
fn ranges_that_overlap_are_refused_and_the_proposed_ones_pass() -> Result<()> {
    let vpn = "ip route add 10.43.8.0/24 dev eth0 table 52";
    let proposed = "--cluster-cidr 10.44.0.0/16 --service-cidr 10.45.0.0/16";
    let (passed, said) = dry_run(vpn, "")?;
    ensure!(!passed && said.contains("10.42.0.0/24 on eth0") && said.contains(proposed), "{said}");
    let (passed, said) = dry_run(vpn, proposed)?;
    ensure!(passed && said.contains("--manage-firewall=true") && !said.contains("firewall:"), "{said}");
    Ok(())
}

#[test]
fn a_firewall_that_ends_in_reject_is_noticed() -> Result<()> {
    let (passed, said) = dry_run("iptables -A INPUT -j REJECT", "--cluster-cidr 10.44.0.0/16")?;
    ensure!(
        passed && said.contains("warning: firewall") && said.contains("--open-port 6443/tcp,51820/udp"),
        "{said}"
    );
    Ok(())
}

#[test]
fn the_flags_of_k3s_are_installed_and_the_token_is_not_shown() -> Result<()> {
    let flags = "--cluster-cidr 10.44.0.0/16 -t my-own-secret --disable traefik --write-kubeconfig-mode 644 \
                 --https-listen-port 7443 --flannel-iface eth0 --kubelet-arg --max-pods=42";
    let (passed, said) = dry_run("", flags)?;
    ensure!(passed && !said.contains("my-own-secret") && !said.contains("--listen"), "{said}");
    for once in
        ["`flannel-iface`", "--kubelet-arg=--max-pods=42", "--write-kubeconfig=/run/litek8s.kubeconfig"]
    {
        ensure!(said.matches(once).count() == 1, "{once}: {said}");
    }
    Ok(())
}
