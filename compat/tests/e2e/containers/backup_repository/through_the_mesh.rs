//! The claim is on the VM, and the repository's server is at an address that only the node at home reaches.

use anyhow::{Result, ensure};
use litek8s_compat::eventually;
use litek8s_lab::Role;
use serde_json::{Value, json};

use super::super::{FOLDER, NODE, Test, is_settled};

const NAS: &str = "198.18.0.200";

#[tokio::test]
async fn an_sftp_server_refuses_sleeps_and_loses_the_node_in_charge() -> Result<()> {
    let test = with_nas("bkmesh").await?;
    test.create_ssh_keys()?;
    test.trust_ssh_key(&format!("[{NAS}]:2222"), "user")?;
    test.configure(&json!({"repository": format!("sftp://root@{NAS}:2222/{FOLDER}"), "node": "node-1"}))?;
    expect_quote(&test.await_failure("Ready", "Unreachable")?, "Connection refused")?;
    let _sshd = test.serve_sftp(NAS)?;
    expect_quote(&test.await_failure("Ready", "AccessDenied")?, "has changed")?;
    // ssh also accepts a line without the port.
    test.trust_ssh_key(NAS, "host")?;
    test.await_success()?;
    test.check_newest()?;

    // The NAS wakes up once the first attempt to connect has timed out, and a second has begun from another port.
    test.shell(&format!(
        "nft 'table ip sleep {{ set seen {{ type inet_service; flags dynamic; }}; \
         chain input {{ type filter hook input priority filter; ip daddr {NAS} tcp dport 2222 tcp flags syn \
         add @seen {{ tcp sport }} drop; }}; }}'"
    ))?;
    test.request()?;
    eventually("a second attempt", || test.shell("nft list set ip sleep seen | grep 'elements.*,'"))?;
    test.shell("nft delete table ip sleep")?;
    let status = test.await_status("the end of the run", is_settled)?;
    ensure!(!status.to_string().contains("failure"), "{status:#}");
    test.check_newest()?;

    let limit = r#"--patch={"spec": {"uploadBytesPerSecond": "64Ki"}}"#;
    test.cluster.kubectl.ok(&["patch", "backupconfig/default", "--type=merge", limit])?;
    test.cluster.pod("app").shell("dd if=/dev/urandom of=/data/large bs=1M count=50")?;
    test.request()?;
    let claim = |status: &Value| status["claims"]["default/data"].clone();
    test.await_status("the upload", |status| claim(status)["job"]["phase"] == "Uploading")?;
    test.cluster.lab.kill(Role::Agent, &NODE)?;
    let status = test.await_status("the failure", |status| claim(status)["failure"].is_object())?;
    expect_quote(&claim(&status)["failure"], "node-1")?;
    ensure!(test.newest()? == test.requests.get() - 1);
    test.cluster.pod("app").shell("rm /data/large")?;
    test.cluster.lab.revive().await?;
    test.await_success()?;
    test.check_newest()?;
    test.passed()
}

#[tokio::test]
async fn a_rest_server_shows_its_certificate_to_the_vm() -> Result<()> {
    let test = with_nas("bktls").await?;
    test.shell(&format!(
        "cd /run/disk; for name in nas other; do openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
         -subj /CN=$name -addext subjectAltName=IP:{NAS} -keyout $name.key -out $name.crt 2>&1; done"
    ))?;
    let _server = test.serve(&format!(
        "restic-rest-server --no-auth --path {FOLDER} --listen {NAS}:8000 --tls --tls-cert nas.crt --tls-key nas.key"
    ))?;
    let trust = |name: &str| {
        test.secret(json!({"CA_CERTIFICATE": test.shell(&format!("cat /run/disk/{name}.crt"))?}))
    };
    trust("other")?;
    test.configure(
        &json!({"repository": format!("rest:https://{NAS}:8000/"), "node": "node-1", "keep": {"last": 1}}),
    )?;
    expect_quote(&test.await_failure("Ready", "AccessDenied")?, "unknown authority")?;
    trust("nas")?;
    test.check_two_runs()
}

async fn with_nas(name: &str) -> Result<Test> {
    let test = Test::vm_and_home(name).await?;
    test.shell(&format!("ip address add {NAS}/32 dev lo scope host"))?;
    Ok(test)
}

fn expect_quote(status: &Value, words: &str) -> Result<()> {
    ensure!(status.to_string().contains(words), "{words:?} is missing from {status:#}");
    Ok(())
}
