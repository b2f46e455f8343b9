//! Further faults, SFTP, REST and S3. Their servers run on the first node.

#[path = "through_the_mesh.rs"]
mod through_the_mesh;

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, eventually, within};
use litek8s_lab::{Layout, Member, Role};
use serde_json::{Value, json};

use super::{FOLDER, NODE, PASSPHRASE, PASSWORD, TIMEOUT, Test, WORKLOAD};

const REFERENCE: &str = include_str!("../../../../../docs/operate/backups.md");
const SECOND: Member = Member::Node(2);

#[tokio::test]
async fn new_keys_are_not_stored_under_a_passphrase_that_a_lost_machine_knew() -> Result<()> {
    let test = Test::vm_and_home("bklost").await?;
    test.secret(json!({}))?;
    test.configure(&json!({"repository": FOLDER, "node": "node-1"}))?;
    test.await_success()?;
    let mut command = std::process::Command::new(test.cluster.program());
    command.args(["revoke-machine", "--all-keys", "--yes", "--grace=0", "--timeout=120"]);
    let output = command.env("KUBECONFIG", test.cluster.lab.kubeconfig()).output()?;
    ensure!(String::from_utf8_lossy(&output.stdout).contains("new SNAPSHOT_PASSPHRASE"), "{output:?}");
    test.cluster.pod("app").await_output("echo", "\n")?;
    test.request()?;
    test.await_status("the refusal", |status| {
        status["conditions"].to_string().contains("a revoked machine knew")
    })?;
    test.check_newest()?;
    test.check_server_snapshot(PASSPHRASE)?;
    ensure!(test.snapshots("server")?.len() == 1);

    test.secret(json!({"SNAPSHOT_PASSPHRASE": "known to no lost machine"}))?;
    test.await_success()?;
    test.check_server_snapshot("known to no lost machine")?;
    test.passed()
}

#[tokio::test]
async fn a_folder_is_full_locked_damaged_and_gone() -> Result<()> {
    let test = Test::vm_and_home("bkfault").await?;
    let backups = || Ok::<_, anyhow::Error>(test.snapshots("complete,claim=default/data")?.len());
    test.shell("restic init; echo x | restic backup --stdin --tag foreign")?;
    test.secret(json!({}))?;
    test.configure(&json!({"repository": FOLDER, "node": "node-1", "keep": {"last": 1}}))?;
    test.await_success()?;

    test.shell("mount -o remount,size=16m /run/disk; ! head -c 16M /dev/zero >/run/disk/filler")?;
    test.request()?;
    test.await_failure("BackedUp", "Full")?;
    ensure!(test.newest()? == 0);
    test.shell("mount -o remount,size=1g /run/disk")?;
    test.await_success()?;
    test.check_newest()?;

    // It holds the exclusive lock while it waits for the new password.
    test.shell("mkfifo /run/disk/new")?;
    let password = test.file("password", PASSWORD)?;
    let holder = test.serve(&format!(
        "restic --no-cache -r {FOLDER} -p {password} key passwd --new-password-file /run/disk/new"
    ))?;
    eventually("the lock", || test.shell("ls $RESTIC_REPOSITORY/locks | grep -x '[0-9a-f]*'"))?;
    test.request()?;
    test.await_failure("BackedUp", "Locked")?;
    test.shell("timeout 60 cp $RESTIC_PASSWORD_FILE /run/disk/new")?;
    test.await_success()?;
    drop(holder);
    test.check_newest()?;

    // The largest pack has the server's snapshot, which no later backup reads.
    let (before, pack) = (backups()?, test.shell("ls -S $RESTIC_REPOSITORY/data/*/* | head -1")?);
    test.shell(&format!("mv {} /run/disk/pack", pack.trim()))?;
    test.request()?;
    test.await_failure("Maintained", "Damaged")?;
    ensure!(backups()? == before + 1, "a backup has expired in a damaged repository");
    test.shell(&format!("mv /run/disk/pack {}", pack.trim()))?;
    test.await_success()?;

    test.shell("mv $RESTIC_REPOSITORY /run/disk/away")?;
    test.request()?;
    test.await_failure("BackedUp", "NotFound")?;
    test.shell("test ! -e $RESTIC_REPOSITORY; mv /run/disk/away $RESTIC_REPOSITORY")?;
    test.await_success()?;
    ensure!(
        backups()? == 1 && test.snapshots("partial")?.len() <= 1 && test.snapshots("foreign")?.len() == 1
    );

    let volume = test.cluster.kubectl.ok(&["get", "pv", "-ojsonpath={.items[0].spec.local.path}"])?;
    std::fs::rename(&volume, format!("{volume}.lost"))?;
    test.request()?;
    test.await_failure("BackedUp", "VolumeUnavailable")?;
    ensure!(test.newest()? == test.requests.get() - 1);
    test.shell("restic --no-lock check --read-data")?;
    test.passed()
}

#[tokio::test]
async fn a_job_outlives_its_leader_and_is_repeated_after_its_agent() -> Result<()> {
    let test = Test::up("bklead", Layout { servers: 3, ..Layout::lan(2) }, &SECOND).await?;
    let (lab, kubectl) = (&test.cluster.lab, &test.cluster.kubectl);
    test.secret(json!({"SNAPSHOT_PASSPHRASE": "only for servers"}))?;
    test.configure(&json!({"repository": FOLDER, "node": "node-1"}))?;
    test.await_success()?;
    test.check_server_snapshot("only for servers")?;
    ensure!(test.check_server_snapshot(PASSWORD).is_err());

    let begin_upload = || {
        test.cluster.pod("app").shell("dd if=/dev/urandom of=/data/large bs=1M count=100")?;
        test.request()?;
        test.await_status("the claim's job", |status| status["claims"]["default/data"]["job"].is_object())?;
        eventually("its lock", || test.shell("ls $RESTIC_REPOSITORY/locks | grep ."))
    };
    let members: Value =
        serde_json::from_str(&kubectl.ok(&["get", "--raw", "/v1-litek8s/servers/:members"])?)?;
    let mut servers = members["servers"].as_array().into_iter().flatten();
    let name = &servers.find(|server| server["role"] == "leader").context("no leader")?["name"];
    let leader =
        lab.topology().servers().find(|server| *name == server.to_string()).context("no such server")?;
    begin_upload()?;
    lab.kill(Role::Apiserver, &leader)?;
    test.await_success()?;
    test.check_newest()?;
    ensure!(test.snapshots("complete,claim=default/data")?.len() == 2, "the job was repeated");

    for node in [SECOND, NODE] {
        begin_upload()?;
        lab.kill(Role::Agent, &node)?;
        lab.revive().await?;
        test.await_success()?;
        test.check_newest()?;
    }
    test.shell("restic check --read-data")?;
    test.passed()
}

#[tokio::test]
async fn an_sftp_server_is_away_and_then_has_another_key() -> Result<()> {
    let test = Test::up("bksftp", Layout::lan(2), &SECOND).await?;
    let address = test.address()?;
    test.create_ssh_keys()?;
    let trust = |key: &str| test.trust_ssh_key(&format!("[{address}]:2222"), key);
    trust("user")?;
    test.configure(
        &json!({"repository": format!("sftp://root@{address}:2222/{FOLDER}"), "keep": {"last": 1}}),
    )?;
    test.await_failure("Ready", "Unreachable")?;
    let _sshd = test.serve_sftp(&address.to_string())?;
    test.await_failure("Ready", "AccessDenied")?;
    trust("host")?;
    test.check_two_runs()
}

#[tokio::test]
async fn an_s3_server_is_away_and_then_refuses_the_key() -> Result<()> {
    let mut test = Test::up("bks3", Layout::lan(2), &SECOND).await?;
    let address = test.address()?;
    let repository = format!("s3:http://{address}:8333/backups");
    test.environment =
        format!("RESTIC_REPOSITORY={repository} AWS_ACCESS_KEY_ID=cluster AWS_SECRET_ACCESS_KEY=right-key");
    let use_key =
        |key: &str| test.secret(json!({"AWS_ACCESS_KEY_ID": "cluster", "AWS_SECRET_ACCESS_KEY": key}));
    use_key("wrong-key")?;
    test.configure(&json!({"repository": repository, "keep": {"last": 1}}))?;
    test.await_failure("Ready", "Unreachable")?;
    let credentials = json!([{"accessKey": "cluster", "secretKey": "right-key"}]);
    let users =
        json!({"identities": [{"name": "cluster", "credentials": credentials, "actions": ["Admin"]}]});
    let users = test.file("s3.json", &users.to_string())?;
    test.shell("command -v weed").context("SeaweedFS is not in PATH")?;
    // It leaves sockets in /tmp, so it gets one of its own. That may hide the program, which is opened before.
    let _weed = test.serve(&format!(
        "unshare -m sh -c 'mount -t tmpfs tmp /tmp && exec /proc/self/fd/3 \"$@\"' 3<$(command -v weed) \
         weed server -dir=/run/disk -ip={address} -master.telemetry=false -master.volumeSizeLimitMB=16 \
         -volume.max=32 -s3 -s3.config={users} 2>/run/disk/weed.log"
    ))?;
    within(TIMEOUT, "the S3 port", || test.shell("ss -Hltn sport 8333 | grep ."))?;
    test.await_failure("Ready", "AccessDenied")?;
    use_key("right-key")?;
    test.check_two_runs()
}

#[tokio::test]
async fn an_append_only_server_is_verified_and_is_pruned_only_by_its_owner() -> Result<()> {
    let test = Test::up("bkappend", Layout::lan(2), &SECOND).await?;
    let address = test.address()?;
    let _server = test.serve(&format!(
        "restic-rest-server --append-only --no-auth --path {FOLDER} --listen {address}:8000"
    ))?;
    test.secret(json!({}))?;
    test.configure(&json!({"repository": format!("rest:http://{address}:8000/"), "keep": {"last": 1}}))?;
    test.await_success()?;
    test.request()?;
    let status = test.await_success()?;
    let claim = &status["claims"]["default/data"];
    ensure!(status["deletionRefusedTime"].is_string(), "{status:#}");
    ensure!(claim["verified"]["snapshot"] == claim["lastBackup"]["snapshot"], "{status:#}");
    ensure!(test.snapshots("complete")?.len() == 4 && test.shell("ls $RESTIC_REPOSITORY/locks")?.is_empty());

    let section = REFERENCE.split("\n### ").find(|it| it.starts_with("Append-only")).context("no section")?;
    test.shell(section.split("```").find_map(|it| it.strip_prefix("sh\n")).context("no commands")?)?;
    ensure!(test.snapshots("partial")?.len() == 1 && test.snapshots("complete")?.len() == 4);

    test.shell(
        "echo damage | dd of=$(ls -S $RESTIC_REPOSITORY/data/*/* | head -1) bs=1 seek=50 conv=notrunc",
    )?;
    test.request()?;
    let status = test.await_failure("BackedUp", "Damaged")?;
    ensure!(status["claims"]["default/data"]["state"] == "Damaged", "{status:#}");
    ensure!(status["damage"].to_string().contains("it is append-only"), "{status:#}");
    test.passed()
}

#[tokio::test]
async fn a_claim_is_backed_up_during_the_limited_upload_of_another() -> Result<()> {
    let test = Test::up("bkslow", Layout::lan(2), &SECOND).await?;
    let kubectl = &test.cluster.kubectl;
    test.secret(json!({}))?;
    test.configure(&json!({"repository": FOLDER, "node": "node-1", "uploadBytesPerSecond": "64Ki"}))?;
    test.await_success()?;
    let photos =
        WORKLOAD.replace("{name: data}", "{name: photos}").replace("claimName: data", "claimName: photos");
    kubectl.apply(&photos.replace("{name: app}", "{name: gallery}").replace("NODE", &SECOND.to_string()))?;
    test.cluster.pod("gallery").await_ready()?;
    // At that limit, it takes half an hour.
    test.cluster
        .pod("gallery")
        .shell("mkdir /data/films; dd if=/dev/urandom of=/data/films/1 bs=1M count=120")?;
    test.await_status("the new claim", |status| status["claims"]["default/photos"].is_object())?;

    test.request()?;
    let status = test.await_status("the small claim", |status| {
        let claim = &status["claims"]["default/data"];
        claim["pending"].is_null() && claim["job"].is_null()
    })?;
    test.check_newest()?;
    ensure!(status["claims"]["default/photos"]["job"]["phase"] == "Uploading", "{status:#}");

    // Excluding the claim cancels its job.
    kubectl.ok(&[
        "annotate",
        "pvc/photos",
        "litek8s.dev/backup=false",
        "litek8s.dev/backup-exclude=films",
    ])?;
    test.await_status("the exclusion", |status| status["notCovered"]["default/photos"] == "Excluded")?;
    kubectl.ok(&["annotate", "pvc/photos", "litek8s.dev/backup-"])?;
    test.request()?;
    let status = test.await_success()?;
    ensure!(status["claims"]["default/photos"]["lastBackup"]["hasExclusions"] == true, "{status:#}");
    test.passed()
}

impl Test {
    fn address(&self) -> Result<std::net::IpAddr> {
        self.cluster.lab.topology().reached_at(&NODE).first().copied().context("the node has no address")
    }

    fn create_ssh_keys(&self) -> Result<()> {
        self.shell("mkdir -p /run/sshd; for key in host user; do ssh-keygen -qt ed25519 -N '' -f /run/disk/$key; done").map(drop)
    }

    /// Expects that key, `host` or `user`, of the SFTP server `name`.
    fn trust_ssh_key(&self, name: &str, key: &str) -> Result<()> {
        let known = format!("{name} {}", self.shell(&format!("cat /run/disk/{key}.pub"))?);
        self.secret(json!({"SSH_PRIVATE_KEY": self.shell("cat /run/disk/user")?, "SSH_KNOWN_HOSTS": known}))
    }

    /// Listens on port 2222.
    fn serve_sftp(&self, address: &str) -> Result<Background> {
        // sshd is not installed, so the user of its privilege separation exists only in its own mounts.
        self.shell("(cat /etc/passwd; echo sshd:x:65533:65534::/run/sshd:/bin/false) >/run/disk/passwd")?;
        let tools = concat!(env!("CARGO_MANIFEST_DIR"), "/../.tools/sshd/usr");
        self.serve(&format!(
        "unshare -m sh -c 'mount --bind passwd /etc/passwd && exec env \"$@\"' sshd \
         LD_LIBRARY_PATH={tools}/lib/$(uname -m)-linux-gnu \
         {tools}/sbin/sshd -De -f /dev/null -h /run/disk/host -oListenAddress={address}:2222 -oPidFile=none -oStrictModes=no \
         -oAuthorizedKeysFile=/run/disk/user.pub -oAuthenticationMethods=publickey -oLogLevel=ERROR \
         -oForceCommand=internal-sftp '-oSubsystem=sftp internal-sftp'"
    ))
    }

    /// Starts a program on the first node.
    fn serve(&self, line: &str) -> Result<Background> {
        let mut command = self.cluster.lab.exec(&NODE, "sh");
        command
            .args(["-c", &format!("cd /run/disk && exec {line}")])
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        Background::start(command)
    }

    pub(super) fn snapshots(&self, tags: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_str(&self.shell(&format!("restic --no-lock snapshots --json --tag {tags}"))?)?)
    }

    /// The second run replaces the first.
    fn check_two_runs(&self) -> Result<()> {
        self.await_success()?;
        self.request()?;
        self.await_success()?;
        ensure!(self.snapshots("complete")?.len() == 2);
        self.check_newest()?;
        self.check_server_snapshot(PASSPHRASE)?;
        self.shell("restic check --read-data")?;
        self.passed()
    }
}
