//! Makes the keys and tokens that a fixture has placeholders for, in the encodings of the release.
//!
//! The release's certificates are signed again for the new keys, with their subjects and extensions unchanged. They are
//! valid from now on, so the test does not depend on the date.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Certificates and their issuers, each after its issuer.
const CERTIFICATES: [(&str, &str); 7] = [
    ("server/pki/ca", "server/pki/ca"),
    ("server/pki/admin", "server/pki/ca"),
    ("server/pki/peer", "server/pki/ca"),
    ("server/pki/server", "server/pki/ca"),
    ("agent/node", "server/pki/ca"),
    ("server/pki/front-proxy-ca", "server/pki/front-proxy-ca"),
    ("server/pki/front-proxy-client", "server/pki/front-proxy-ca"),
];

/// The id of the agent's new key, as a node's binding has it.
pub(super) fn node_key_id(fixture: &Path) -> Result<String> {
    let script = "openssl pkey -in agent/node.key -pubout -outform DER | sha256sum | head -c 60";
    let output = Command::new("sh").args(["-c", script]).current_dir(fixture).output()?;
    ensure!(output.status.success() && output.stderr.is_empty(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Replaces the placeholders of an unpacked fixture.
pub(super) fn make(fixture: &Path) -> Result<()> {
    let openssl = |line: &str| {
        let output = Command::new("openssl").args(line.split(' ')).current_dir(fixture).output();
        let output = output.context("start openssl")?;
        ensure!(output.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    };
    let new_key =
        |name: &str| openssl(&format!("genpkey -algorithm EC -pkeyopt group:P-256 -out {name}.key"));
    for (name, issuer) in CERTIFICATES {
        new_key(name)?;
        let copy = "-copy_extensions copyall";
        openssl(&format!("x509 -x509toreq -in {name}.crt -key {name}.key {copy} -out request.pem"))?;
        let signer = match name == issuer {
            true => format!("-key {name}.key -days 3650"),
            false => format!("-CA {issuer}.crt -CAkey {issuer}.key -days 365"),
        };
        openssl(&format!("x509 -req -in request.pem {copy} {signer} -out {name}.crt"))?;
    }
    new_key("server/pki/service-account")?;
    fs::copy(fixture.join("server/pki/ca.crt"), fixture.join("agent/ca.crt"))?;
    fs::write(fixture.join("agent/wireguard.key"), openssl("rand -base64 32")?)?;

    let fingerprint = openssl("x509 -in server/pki/ca.crt -noout -fingerprint -sha256")?;
    let (_, hash) = fingerprint.trim().split_once('=').context("no fingerprint")?;
    let hash = hash.replace(':', "").to_lowercase();
    for (file, user) in [("server/server-token", "server"), ("server/agent-token", "node")] {
        fs::write(fixture.join(file), format!("K10{hash}::{user}:{}", openssl("rand -hex 16")?))?;
    }
    Ok(())
}
