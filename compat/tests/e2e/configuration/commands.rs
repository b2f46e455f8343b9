//! All client commands choose a cluster and name objects as kubectl does, and fail with one line that says what to do.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, Kubectl, eventually, litek8s};
use litek8s_daemon::pki::{Authority, Leaf, Usage};
use litek8s_lab::Member;
use tokio::net::TcpListener;

/// Per line: the context, the command or `*` for all of [`COMMANDS`], `ok`, `error` or `report`, and a part of the
/// output; ` or ` separates alternatives, and `!` negates.
const CASES: &str = include_str!("commands.txt");
const COMMANDS: &str = "tree, query up, policy explain a b 80, vip explain, vip doctor, vip drain a --dry-run, vip diff a, \
    server list, server remove a, token list, token create, token delete abcdef, token rotate, certificate check, \
    certificate rotate, certificate revoke a, certificate rotate-ca, secrets-encrypt status, \
    secrets-encrypt rotate, volume list, volume import /a --node a --claim a, volume move a --to a, \
    volume rebind a, backup run, backup list, backup check, \
    restore list, restore claim a, restore claim --missing, restore files a b, restore discard a, \
    notify status, notify test, notify add ntfy, notify remove a, notify silence node/a, notify unsilence node/a, \
    peer list, peer add a, peer remove a, kubeconfig list, kubeconfig create a -A, kubeconfig revoke a";

fn command(kubeconfig: &Path, context: &str, line: &str) -> Result<Command> {
    let mut command = Command::new(litek8s()?);
    command.args(line.split(' ')).env("KUBECONFIG", kubeconfig).env_remove("KUBERNETES_SERVICE_HOST");
    command.args((context != "-").then(|| format!("--context={context}")));
    Ok(command)
}

fn check(kubeconfig: &Path, [context, line, outcome, wanted]: [&str; 4]) -> Result<()> {
    let output = command(kubeconfig, context, line)?.output()?;
    let text = String::from_utf8(output.stdout)? + &String::from_utf8(output.stderr)?;
    let holds = |part: &str| part.strip_prefix('!').map_or(text.contains(part), |part| !text.contains(part));
    ensure!(
        output.status.success() == (outcome == "ok")
            && (outcome != "error" || text.lines().count() == 1)
            && wanted.split(" or ").any(holds),
        "{line}, in the context {context}: {text}"
    );
    Ok(())
}

/// As in `litek8s server list | head -0`.
fn check_closed_pipe(kubeconfig: &Path) -> Result<()> {
    for line in ["server list", "token list", "certificate check", "secrets-encrypt status", "peer list"] {
        let (_, writer) = std::io::pipe()?;
        let output = command(kubeconfig, "admin", line)?.stdout(writer).output()?;
        ensure!(output.status.success(), "{line}: {output:?}");
    }
    Ok(())
}

/// One Ctrl-C ends the wait for a server that does not answer.
async fn check_interrupt(kubeconfig: &Path, silent: TcpListener) -> Result<()> {
    let child = command(kubeconfig, "down", "tree")?.stderr(Stdio::piped()).spawn()?;
    let _connection = tokio::time::timeout(Duration::from_secs(60), silent.accept()).await??;
    Command::new("sh").args(["-c", &format!("kill -INT {}", child.id())]).status()?;
    let text = String::from_utf8(child.wait_with_output()?.stderr)?;
    ensure!(text.ends_with("interrupted\n"), "{text}");
    Ok(())
}

/// Adds the contexts `expired`, `revoked`, `replaced` (another CA has signed its user) and `reinstalled` (it trusts
/// only that CA).
fn add_outdated_contexts(cluster: &Cluster, kubeconfig: &Path, name: &str) -> Result<()> {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    let (kubectl, scratch, now) = (Kubectl::new(kubeconfig)?, tempfile::tempdir()?, SystemTime::now());
    let run = |line: String| kubectl.ok(&line.split_whitespace().collect::<Vec<_>>());
    let read = |file| std::fs::read_to_string(cluster.lab.data_dir(&Member::Server).join(file));
    let own = Authority::from_pem(&read("pki/ca.crt")?, &read("pki/ca.key")?)?.context("the cluster's CA")?;
    let (other, directory) = (Authority::open(scratch.path(), "ca", now)?, scratch.path().display());
    for (user, authority, issued) in
        [("expired", &own, now - 2 * DAY), ("revoked", &own, now), ("replaced", &other, now)]
    {
        let leaf = Leaf {
            common_name: user.to_owned(),
            organizations: vec!["system:masters".to_owned()],
            hostnames: Vec::new(),
            addresses: Vec::new(),
            usage: Usage::Client,
            life: DAY,
        };
        let identity = authority.issue(&leaf, issued)?;
        std::fs::write(scratch.path().join("user.crt"), &identity.certificate)?;
        std::fs::write(scratch.path().join("user.key"), &identity.key)?;
        run(format!(
            "config set-credentials {user} --embed-certs --client-certificate={directory}/user.crt \
             --client-key={directory}/user.key"
        ))?;
        run(format!("config set-context {user} --user={user} --cluster={name}"))?;
    }
    let server = run("config view --minify -o jsonpath={.clusters[0].cluster.server}".to_owned())?;
    run(format!(
        "config set-cluster other --server={server} --embed-certs --certificate-authority={directory}/ca.crt"
    ))?;
    run("config set-context reinstalled --user=replaced --cluster=other".to_owned())?;
    let revoked = command(kubeconfig, "-", "certificate revoke revoked")?.output()?;
    ensure!(revoked.status.success(), "{revoked:?}");
    Ok(())
}

#[tokio::test]
async fn every_command_takes_a_context_and_says_what_to_do() -> Result<()> {
    let cluster = Cluster::up("commands", 1).await?;
    let kubeconfig = cluster.lab.kubeconfig().with_file_name("contexts.yaml");
    std::fs::copy(cluster.lab.kubeconfig(), &kubeconfig)?;
    let kubectl = Kubectl::new(&kubeconfig)?;
    let run = |line: &str| kubectl.ok(&line.split_whitespace().collect::<Vec<_>>());
    run("create namespace shop")?;
    run("create serviceaccount guest")?;
    run("create rolebinding guest -n shop --clusterrole=view --serviceaccount=default:guest")?;
    run("create deployment web -n shop --image=none")?;
    run("expose deployment web -n shop --port=80")?;
    run("expose deploy/web -n shop --port=80 --name=front --external-ip=203.0.113.7")?;
    run("label service front -n shop netwrangler.dev/ingress=enabled")?;
    kubectl.apply(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {namespace: shop, name: data}\n\
         spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}",
    )?;
    let pod = eventually("a pod", || run("get pods -n shop -o jsonpath={.items[0].metadata.name}"))?;
    let status = r#"{"status":{"podIP":"10.42.0.9","podIPs":[{"ip":"10.42.0.9"}]}}"#;
    run(&format!("patch pod {pod} -n shop --subresource=status -p {status}"))?;

    // Bound and not listening, so connections are refused.
    let closed = tokio::net::TcpSocket::new_v4()?;
    closed.bind("127.0.0.1:0".parse()?)?;
    let name = run("config view -o jsonpath={.clusters[0].name}")?;
    let admin = run("config view -o jsonpath={.users[0].name}")?;
    let server = run("config view -o jsonpath={.clusters[0].cluster.server}")?;
    add_outdated_contexts(&cluster, &kubeconfig, &name)?;
    for edit in [
        format!("set-credentials guest --token={}", run("create token guest")?),
        "set-credentials refused --token=wrong".to_owned(),
        format!("set-cluster down --insecure-skip-tls-verify --server=https://{}", closed.local_addr()?),
        format!("set-context guest --user=guest --cluster={name}"),
        format!("set-context tenant --user=guest --cluster={name} --namespace=shop"),
        format!("set-context shop --user={admin} --cluster={name} --namespace=shop"),
        format!("set-context refused --user=refused --cluster={name}"),
        "set-context down --user=refused --cluster=down".to_owned(),
        format!("rename-context {} admin", run("config current-context")?),
        "unset current-context".to_owned(),
    ] {
        run(&format!("config {edit}"))?;
    }

    let mut failures = Vec::new();
    for case in CASES.lines().filter(|line| !line.is_empty()) {
        let fields: Vec<&str> = case.split(" | ").collect();
        let [context, lines, outcome, wanted] = <[&str; 4]>::try_from(fields).ok().context(case)?;
        for line in lines.replace('*', COMMANDS).split(", ") {
            failures.extend(
                check(&kubeconfig, [context, line, outcome, wanted]).err().map(|error| error.to_string()),
            );
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    // Without a token, --server uses the kubeconfig's credentials.
    for url in [server.trim().to_owned(), server.trim().replace("https://", "http://")] {
        let line = format!("server list --server {url}");
        check(&kubeconfig, ["admin", line.as_str(), "ok", "ROLE"])?;
        check(&kubeconfig, ["guest", line.as_str(), "error", "use the admin.kubeconfig"])?;
    }
    check_closed_pipe(&kubeconfig)?;
    check_interrupt(&kubeconfig, closed.listen(1024)?).await?;
    cluster.passed()
}
