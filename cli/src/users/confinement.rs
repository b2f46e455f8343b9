//! Makes sure that a role which can run pods in some namespaces gives no more than those: it enforces the Pod Security
//! level `baseline` there, and refuses a namespace that has another way to a node.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt};
use litek8s_daemon::outln;
use serde_json::{Value, json};

use crate::users::bindings::Bindings;

const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
const ENFORCE_VERSION: &str = "pod-security.kubernetes.io/enforce-version";
/// A server checks the existing pods only if the level or its version changes. So the dry run names a
/// version that no namespace has, and that has all checks.
const UNUSED_VERSION: &str = "v1.999";
/// Their objects decide who the cluster's servers and nodes are, and which nodes are alive.
const SYSTEM_NAMESPACES: [&str; 2] = ["kube-system", "kube-node-lease"];

/// A verb, an API group, and a resource with its subresource.
type Permission = [&'static str; 3];

/// What leads to the nodes if it is allowed in the whole cluster.
const OF_CLUSTER: [Permission; 9] = [
    ["create", "", "persistentvolumes"],
    ["create", "storage.k8s.io", "storageclasses"],
    ["get", "", "nodes/proxy"],
    ["impersonate", "", "users"],
    ["impersonate", "", "groups"],
    ["bind", "rbac.authorization.k8s.io", "clusterroles"],
    ["escalate", "rbac.authorization.k8s.io", "clusterroles"],
    ["create", "admissionregistration.k8s.io", "mutatingwebhookconfigurations"],
    ["update", "certificates.k8s.io", "certificatesigningrequests/approval"],
];
/// What gives control of another namespace.
const OF_NAMESPACE: [Permission; 11] = [
    ["create", "", "pods"],
    ["create", "", "pods/exec"],
    ["create", "apps", "daemonsets"],
    ["create", "apps", "deployments"],
    ["patch", "apps", "deployments"],
    ["create", "batch", "jobs"],
    ["create", "", "serviceaccounts/token"],
    ["get", "", "secrets"],
    ["list", "", "secrets"],
    ["create", "", "secrets"],
    ["patch", "", "configmaps"],
];

/// Checks all `namespaces`, and only then labels those that need it.
pub(crate) async fn confine(
    client: &Client,
    user: &str,
    namespaces: &[Namespace],
    bindings: &Bindings,
) -> anyhow::Result<()> {
    let shared: BTreeSet<String> = namespaces.iter().map(ResourceExt::name_any).collect();
    let refusal = |name: &str| format!("{user} could become root on the nodes through the namespace {name}");
    let mut unlabelled = Vec::new();
    for namespace in namespaces {
        let name = namespace.name_any();
        let check = async {
            let is_labelled = is_labelled(namespace)?;
            enforce_baseline(client, &name, true).await?;
            check_accounts(client, &name, &shared, bindings).await?;
            anyhow::Ok(is_labelled)
        };
        if !check.await.with_context(|| refusal(&name))? {
            unlabelled.push(name);
        }
    }
    for name in unlabelled {
        enforce_baseline(client, &name, false).await.with_context(|| refusal(&name))?;
        outln!(
            "the namespace {name} now enforces the Pod Security level baseline, which refuses privileged pods"
        );
    }
    Ok(())
}

/// Whether a namespace enforces `baseline` or more. Fails if it must not be made to.
fn is_labelled(namespace: &Namespace) -> anyhow::Result<bool> {
    let name = namespace.name_any();
    ensure!(
        !SYSTEM_NAMESPACES.contains(&name.as_str()),
        "it holds the cluster's own state, which Pod Security does not protect. Choose another namespace, or \
         --role view"
    );
    match namespace.labels().get(ENFORCE).map(String::as_str) {
        None => Ok(false),
        Some("baseline" | "restricted") => Ok(true),
        Some(level) => bail!(
            "it has the label {ENFORCE}={level}. Choose another namespace or --role view, or run `kubectl label \
             namespace {name} {ENFORCE}-` if no pod there needs privileges"
        ),
    }
}

/// Sets the label, and fails if the server warns of it. It does so if a pod violates the level, because `kubectl exec`
/// would still lead into that pod, and if the namespace is exempt.
async fn enforce_baseline(client: &Client, name: &str, is_dry_run: bool) -> anyhow::Result<()> {
    let mut labels = json!({ENFORCE: "baseline"});
    if is_dry_run {
        labels[ENFORCE_VERSION] = json!(UNUSED_VERSION);
    }
    let query = if is_dry_run { "&dryRun=All" } else { "" };
    let request =
        http::Request::patch(format!("/api/v1/namespaces/{name}?fieldManager=litek8s-kubeconfig{query}"))
            .header(http::header::CONTENT_TYPE, "application/merge-patch+json")
            .body(json!({"metadata": {"labels": labels}}).to_string().into_bytes().into())?;
    let failed = "failed to enforce the Pod Security level baseline";
    let (head, body) = client.send(request).await.context(failed)?.into_parts();
    if !head.status.is_success() {
        let status: Value = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();
        bail!("{failed}: {}", status["message"].as_str().unwrap_or(head.status.as_str()));
    }
    let warnings = head.headers.get_all(http::header::WARNING).iter().map(warning_text);
    let warnings: String = warnings.map(|text| format!("\n  {text}")).collect();
    ensure!(
        warnings.is_empty(),
        "Pod Security cannot protect it. Move its privileged pods to another namespace, or choose --role view. The \
         server says:{}",
        warnings.replace(&format!(":{UNUSED_VERSION}"), "")
    );
    Ok(())
}

/// The text of `299 - "TEXT"` (RFC 7234, section 5.5).
fn warning_text(header: &http::HeaderValue) -> String {
    let whole = String::from_utf8_lossy(header.as_bytes());
    let text = whole.split_once('"').map_or(&*whole, |(_, rest)| rest.strip_suffix('"').unwrap_or(rest));
    text.replace("\\\"", "\"")
}

/// The role can act as any ServiceAccount of the namespace, so none of them may reach beyond the `shared` ones.
async fn check_accounts(
    client: &Client,
    name: &str,
    shared: &BTreeSet<String>,
    bindings: &Bindings,
) -> anyhow::Result<()> {
    let mut accounts = bindings.service_accounts(&BTreeSet::from([name.to_owned()]));
    // It has what was given to all ServiceAccounts of the namespace.
    accounts.insert(format!("{name}/default"));
    let mut others = bindings.namespaces_for_accounts_of(name);
    others.insert("kube-system".to_owned());
    let mut questions = Vec::from(OF_CLUSTER.map(|permission| (permission, None)));
    questions.extend(["patch", "update"].map(|verb| ([verb, "", "namespaces"], Some(name))));
    for other in others.difference(shared) {
        questions.extend(OF_NAMESPACE.map(|permission| (permission, Some(other.as_str()))));
    }
    for account in &accounts {
        let asked =
            questions.iter().map(|&(permission, place)| is_allowed(client, account, permission, place));
        let answers = futures::future::try_join_all(asked).await?;
        if let Some((([verb, _, resource], place), _)) =
            questions.iter().zip(answers).find(|(_, allowed)| *allowed)
        {
            let place =
                place.map_or_else(|| "the whole cluster".to_owned(), |name| format!("the namespace {name}"));
            bail!(
                "its pods can use the ServiceAccount {account}, which may {verb} {resource} in {place}. Move the \
                 program that needs this to another namespace, or choose --role view"
            );
        }
    }
    Ok(())
}

/// `account` is `NAMESPACE/NAME`.
async fn is_allowed(
    client: &Client,
    account: &str,
    [verb, group, resource]: Permission,
    namespace: Option<&str>,
) -> anyhow::Result<bool> {
    let (home, name) = account.split_once('/').unwrap_or_default();
    let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    let attributes = ResourceAttributes {
        verb: Some(verb.to_owned()),
        group: Some(group.to_owned()),
        resource: Some(resource.to_owned()),
        subresource: Some(subresource.to_owned()),
        name: namespace.filter(|_| resource == "namespaces").map(str::to_owned),
        namespace: namespace.map(str::to_owned),
        ..ResourceAttributes::default()
    };
    let groups =
        ["system:authenticated", "system:serviceaccounts", &format!("system:serviceaccounts:{home}")]
            .map(str::to_owned);
    let spec = SubjectAccessReviewSpec {
        user: Some(format!("system:serviceaccount:{home}:{name}")),
        groups: Some(groups.into()),
        resource_attributes: Some(attributes),
        ..SubjectAccessReviewSpec::default()
    };
    let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
    let reviews = Api::<SubjectAccessReview>::all(client.clone());
    let answer = reviews.create(&PostParams::default(), &review).await;
    let answer =
        answer.with_context(|| format!("failed to check the permissions of the ServiceAccount {account}"))?;
    Ok(answer.status.is_some_and(|status| status.allowed))
}
