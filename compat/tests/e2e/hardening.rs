//! A cluster with the settings of `docs/security/hardening.md`, in which `docs/security/users.md` is followed.
//! Only the first server has the settings; the second one, the node and the load balancer come after it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, Kubectl, eventually, litek8s, tool};
use litek8s_lab::{Lab, LabOptions, Layout, Member, Role, Runtime};

const HARDENING: &str = include_str!("../../../docs/security/hardening.md");
const USERS: &str = include_str!("../../../docs/security/users.md");
const SAMPLE: &str = include_str!("../../../docs/samples/lending/namespace.yaml");
const NODE: Member = Member::Node(1);
const RUN: &str = "run web --image localhost/busybox:debian";
const SERVE: &str = r#"--port 8080 --expose --overrides {"spec":{"terminationGracePeriodSeconds":1}} --command -- httpd -f -p 8080 -h /etc"#;

#[tokio::test]
async fn a_hardened_cluster_lends_a_namespace() -> Result<()> {
    let files = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let (files, layout) = (files.path(), Layout { servers: 2, ..Layout::lan(1) });
    let options = LabOptions {
        name: "hardened".to_owned(),
        layout,
        program: hardened(files)?,
        suite: true,
        disks: None,
    };
    let cluster = Cluster::of(Lab::builder(options).runtime(Runtime::Auto)).await?.load(&["busybox"])?;
    fs::write(files.join("namespace.yaml"), SAMPLE)?;
    let (lending, _) = USERS.split_once("\n## Log in with").context("the page lacks the heading")?;
    let steps = blocks(lending, "sh");
    let (take_back, lend) = steps.split_last().context("the page has no commands")?;
    let printed = shell(&cluster, files, &lend.concat())?;
    ensure!(printed.contains("alice has the role edit in the namespace alice"), "{printed}");
    fs::copy(files.join("alice.kubeconfig"), files.join("first.kubeconfig"))?;
    // The page can be repeated at once.
    shell(&cluster, files, &lend.concat())?;

    let alice = Kubectl::new(&files.join("alice.kubeconfig"))?;
    for user in [&alice, &cluster.kubectl] {
        run(user, &format!("{RUN} {SERVE}"))?;
    }
    every_server_has_the_settings(&cluster)?;
    wrong_tokens_are_slowed_and_logged(&cluster)?;
    she_cannot_exceed_her_share(&alice)?;
    her_pods_reach_only_each_other(&cluster, &alice)?;

    no_namespace_is_lent_that_leads_to_a_node(&cluster, files)?;
    a_reader_gets_no_more_than_was_asked_for(&cluster, files)?;
    her_access_ends_for_good(&cluster, files, take_back)?;
    cluster.passed()
}

fn no_namespace_is_lent_that_leads_to_a_node(cluster: &Cluster, files: &Path) -> Result<()> {
    let lend = |namespaces: &str| {
        shell(cluster, files, &format!("litek8s kubeconfig create carol --role admin -n {namespaces}"))
    };
    let (owner, level) = (&cluster.kubectl, "pod-security.kubernetes.io/enforce");
    is_refused(lend("kube-system"), "the cluster's own state")?;
    run(owner, "create namespace blog")?;
    run(owner, "create namespace shop")?;
    let unschedulable = r#"--overrides {"spec":{"nodeSelector":{"no":"node"}}}"#;
    for (change, reason) in [
        (vec![format!("label namespace shop {level}=privileged")], "enforce=privileged"),
        (
            vec![
                format!("-n shop run root --image none --privileged {unschedulable}"),
                format!("label namespace shop {level}=baseline --overwrite"),
            ],
            "root: privileged",
        ),
        (vec![format!("label namespace shop {level}-")], "root: privileged"),
        (
            vec![
                "-n shop delete pod root".to_owned(),
                "-n kube-system create rolebinding robot --clusterrole edit --serviceaccount shop:robot".to_owned(),
            ],
            "shop/robot, which may create pods in the namespace kube-system",
        ),
        (
            vec![
                "-n kube-system delete rolebinding robot".to_owned(),
                "-n shop create rolebinding all --clusterrole cluster-admin --group system:serviceaccounts:shop".to_owned(),
            ],
            "shop/default, which may patch namespaces",
        ),
    ] {
        for line in &change {
            eventually(line, || run(owner, line))?;
        }
        is_refused(lend("blog,shop"), reason).context(reason)?;
    }
    ensure!(!files.join("carol.kubeconfig").exists());
    ensure!(!run(owner, "get namespace blog --show-labels")?.contains(level));

    lend("blog")?;
    let carol = Kubectl::new(&files.join("carol.kubeconfig"))?;
    eventually("her role", || run(&carol, "get secrets"))?;
    is_refused(run(&carol, &format!("label namespace blog {level}-")), "cannot patch")?;
    let is_reported = || -> Result<bool> {
        let report = shell(cluster, files, "litek8s doctor --no-probes || true")?;
        Ok(report.contains("Namespace blog: SharedNamespaceUnconfined"))
    };
    ensure!(!is_reported()?);
    run(owner, &format!("label namespace blog {level}-"))?;
    ensure!(is_reported()?);
    shell(cluster, files, "litek8s kubeconfig revoke carol").map(drop)
}

fn a_reader_gets_no_more_than_was_asked_for(cluster: &Cluster, files: &Path) -> Result<()> {
    let command = |line: &str| shell(cluster, files, &format!("litek8s kubeconfig {line}"));
    for (line, reason) in [
        ("create bob", "pass --namespace NAME"),
        ("create bob -n nowhere", "there is no namespace nowhere"),
        ("create bob -A --file namespace.yaml", "is not a kubeconfig that this command wrote"),
        ("revoke alcie", "alcie has no kubeconfig"),
    ] {
        is_refused(command(line), reason).context(line)?;
    }
    let printed = command("create bob -n default --role edit 2>&1")?;
    ensure!(printed.contains("default now enforces the Pod Security level baseline"), "{printed}");
    ensure!(fs::metadata(files.join("bob.kubeconfig"))?.permissions().mode() & 0o777 == 0o600);
    let bob = Kubectl::new(&files.join("bob.kubeconfig"))?;
    eventually("his first role", || run(&bob, "get secrets"))?;

    command("create bob -A --ttl 1h")?;
    eventually("his second role", || run(&bob, "get pods -n alice"))?;
    eventually("the end of his first role", || is_refused(run(&bob, "get secrets"), "cannot list"))?;
    is_refused(run(&bob, "delete pod web"), "cannot delete")?;
    let list: serde_json::Value = serde_json::from_str(&command("list -o json")?)?;
    let (alice, bob) = (&list["users"][0], &list["users"][1]);
    ensure!(
        alice["namespaces"][0] == "alice" && alice["role"] == "edit" && alice["expired"] == false,
        "{list}"
    );
    ensure!(bob["allNamespaces"] == true && bob["role"] == "view", "{list}");

    let account = "create rolebinding robot --clusterrole admin --serviceaccount default:robot";
    run(&cluster.kubectl, account)?;
    let printed = command("revoke bob")?;
    ensure!(printed.contains("until you delete the account: default/robot"), "{printed}");
    let bindings = run(&cluster.kubectl, "get rolebindings,clusterrolebindings,csr -A -o name")?;
    ensure!(!bindings.contains(":bob:") && !bindings.contains("litek8s-user-"), "{bindings}");
    Ok(())
}

/// Neither her open watch nor any of her files outlasts the revocation, although her name is used again.
fn her_access_ends_for_good(cluster: &Cluster, files: &Path, take_back: &str) -> Result<()> {
    fs::rename(files.join("alice.kubeconfig"), files.join("second.kubeconfig"))?;
    let first = Kubectl::new(&files.join("first.kubeconfig"))?;
    let second = Kubectl::new(&files.join("second.kubeconfig"))?;
    let printed = tempfile::NamedTempFile::new()?;
    let mut watch = first.command(&["get", "--raw", "/api/v1/namespaces/alice/configmaps?watch=true"]);
    watch.stdout(printed.reopen()?);
    let watch = Background::start(watch)?;
    eventually("her watch", || {
        ensure!(fs::read_to_string(&printed)?.contains("kube-root-ca.crt"), "it has printed nothing");
        Ok(())
    })?;

    shell(cluster, files, take_back)?;
    eventually("the end of her watch", || {
        // A process that has ended has no arguments.
        ensure!(watch.arguments()?.is_empty(), "it goes on");
        Ok(())
    })?;
    let printed = shell(cluster, files, "litek8s kubeconfig revoke alice; litek8s kubeconfig list")?;
    ensure!(printed.contains("nobody has a kubeconfig"), "{printed}");
    shell(cluster, files, "litek8s kubeconfig create alice -n default")?;
    let namesake = Kubectl::new(&files.join("alice.kubeconfig"))?;
    eventually("the new user's access", || run(&namesake, "get pods"))?;
    for old in [&first, &second] {
        is_refused(run(old, "get --raw /api"), "You must be logged in")?;
    }
    Ok(())
}

pub(super) fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    page.split("```").filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// A program that is litek8s, and gives the first server the page's files.
fn hardened(files: &Path) -> Result<PathBuf> {
    let (directory, program) = (files.display().to_string(), files.join("litek8s"));
    for (name, text) in ["server.yaml", "admission.yaml"].into_iter().zip(blocks(HARDENING, "yaml")) {
        fs::write(files.join(name), text.replace("/etc/litek8s", &directory))?;
    }
    let first = format!(
        "case \"$*\" in *--cluster-init*) export LITEK8S_CONFIG_FILE='{directory}/server.yaml';; esac"
    );
    fs::write(&program, format!("#!/bin/sh\n{first}\nexec '{}' \"$@\"\n", litek8s()?.display()))?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    Ok(program)
}

/// Runs commands of the page as the administrator.
fn shell(cluster: &Cluster, files: &Path, script: &str) -> Result<String> {
    let output = Command::new("bash")
        .args(["-e", "-o", "pipefail", "-c", script])
        .current_dir(files)
        .env("PATH", format!("{}:{}:{}", files.display(), tool("bin")?.display(), std::env::var("PATH")?))
        .env("HOME", files)
        .env("KUBECONFIG", cluster.lab.kubeconfig())
        .env("SERVER", run(&cluster.kubectl, "config view --minify -o jsonpath={..server}")?.trim())
        .output()?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn run(kubectl: &Kubectl, line: &str) -> Result<String> {
    kubectl.ok(&line.split(' ').collect::<Vec<_>>())
}

fn is_refused(result: Result<String>, reason: &str) -> Result<()> {
    let error = result.err().with_context(|| format!("it succeeded, expected {reason:?}"))?;
    ensure!(format!("{error:#}").contains(reason), "expected {reason:?}: {error:#}");
    Ok(())
}

/// The status codes that the node's machine gets from a server.
fn codes(cluster: &Cluster, server: &Member, path: &str, flags: &[&str]) -> Result<String> {
    let url = format!("https://{}:6443{path}", cluster.lab.topology().reached_at(server)[0]);
    let curl = ["curl", "-ks", "-m", "60", "-o", "/dev/null", "-w", "%{http_code} ", &url];
    Ok(cluster.run(&NODE, &[&curl, flags].concat())?.trim().to_owned())
}

fn every_server_has_the_settings(cluster: &Cluster) -> Result<()> {
    let (kubectl, kubeconfig) = (tool("bin/kubectl")?, cluster.lab.kubeconfig());
    for server in cluster.lab.topology().servers() {
        ensure!(codes(cluster, &server, "/{readyz,version}", &[])? == "401 401");
        let line = format!(
            "{} --kubeconfig {} --cache-dir= --server https://{}:6443 {RUN} --privileged --dry-run=server",
            kubectl.display(),
            kubeconfig.display(),
            cluster.lab.topology().reached_at(&server)[0]
        );
        is_refused(cluster.run(&NODE, &line.split(' ').collect::<Vec<_>>()), "violates PodSecurity")?;
    }
    Ok(())
}

/// They come from the node's address, whose agent has yet to serve the other checks.
fn wrong_tokens_are_slowed_and_logged(cluster: &Cluster) -> Result<()> {
    let token = fs::read_to_string(cluster.lab.data_dir(&Member::Server).join("agent-token"))?;
    let ask = |token: &str| {
        let flags = ["--parallel", "--parallel-max", "16", "--oauth2-bearer", token];
        codes(cluster, &Member::Server, "/v1-litek8s/ranges?[1-100]", &flags)
    };
    let wrong = ask(&format!("{}x", token.trim()))?;
    ensure!(wrong.contains("401") && wrong.contains("429") && !wrong.contains("200"), "{wrong}");
    let right = ask(token.trim())?;
    ensure!(right.contains("200") && !right.contains("429"), "{right}");
    let log = fs::read_to_string(cluster.lab.log(Role::Apiserver, &Member::Server))?;
    let lines = log.matches("failed to authenticate a client source=192.0.2.1 ").count();
    ensure!((10..=20).contains(&lines) && log.contains("mistyped") && !log.contains(token.trim()), "{log}");
    Ok(())
}

fn she_cannot_exceed_her_share(alice: &Kubectl) -> Result<()> {
    for (line, reason) in [
        ("get secrets -n default", "cannot list"),
        ("delete quota share", "cannot delete"),
        ("label namespace alice pod-security.kubernetes.io/enforce-", "cannot patch"),
        ("run root --image none --privileged", "violates PodSecurity"),
        (
            r#"run first --image none --overrides {"spec":{"priorityClassName":"system-node-critical"}}"#,
            "exceeded quota",
        ),
        (
            r#"run large --image none --override-type strategic --overrides {"spec":{"containers":[{"name":"large","resources":{"limits":{"ephemeral-storage":"3Gi"}}}]}}"#,
            "exceeded quota",
        ),
        (
            r#"run boundless --image none --override-type strategic --overrides {"spec":{"containers":[{"name":"boundless","resources":{"limits":{"ephemeral-storage":"0"}}}]}}"#,
            "minimum ephemeral-storage usage",
        ),
        ("create service loadbalancer port --tcp 80", "exceeded quota"),
        ("expose pod web --name address --external-ip 192.0.2.99", "external IPs is denied"),
        ("create ingress host --rule shop.example.org/=web:8080", "only hosts that end in"),
        ("create ingress all --rule /=web:8080", "only hosts that end in"),
    ] {
        is_refused(run(alice, line), reason).context(line)?;
    }
    let limit =
        run(alice, "get pod web -o jsonpath={.spec.containers[0].resources.limits.ephemeral-storage}")?;
    ensure!(limit.trim() == "256Mi", "{limit}");
    run(alice, "create ingress own --rule blog.alice.example.org/=web:8080,tls=blog").map(drop)
}

fn her_pods_reach_only_each_other(cluster: &Cluster, alice: &Kubectl) -> Result<()> {
    let owner = &cluster.kubectl;
    let connect = |from, to: &str| run(from, &format!("exec web -- nc -w 1 {to} -e true"));
    for user in [alice, owner] {
        eventually("her Service", || connect(user, "web.alice.svc.cluster.local 8080"))?;
    }
    for to in ["web.default.svc.cluster.local 8080", "192.0.2.1 10250"] {
        eventually("a connection of the owner's pod", || connect(owner, to))?;
        is_refused(connect(alice, to), "timed out").context(to)?;
    }
    Ok(())
}
