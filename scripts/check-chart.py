"""The Helm chart lints, renders what charts/golden says, and refuses what it should; its metrics are documented.

With --write the policy definitions, the golden renderings and the table of values in the chart's README are made anew.
"""

import json
import pathlib
import re
import subprocess
import sys

import chart_values

ROOT = pathlib.Path(__file__).resolve().parent.parent
CHART = ROOT / "charts/litek8s"
GOLDEN = ROOT / "charts/golden"
# A rendering depends on the Kubernetes it is for; the goldens are for this one.
KUBERNETES = "1.34.0"
# Forms without a value: of what Helm itself brings, what is only there to be refused, and what hardly anybody sets.
HIDDEN = ("global", "controllers.resources.claims", "agent.resources.claims")
TABLE = re.compile(r"(<!-- values: .* -->\n).*(<!-- end of values -->)", re.S)
# Values that are refused, and what has to be in the message.
REFUSED = [
    ("image.repository=", "no image is published"),
    ("vip.enabled=false,gateways.enabled=false", "nothing to install"),
    ("mesh.enabled=true,networkPolicy.enabled=true", "where none applies"),
    ("agent.listPods=false", "needs gateways.enabled=false"),
    ("mesh.clusterCIDR={10.42.0.0}", "/mesh/clusterCIDR"),
    ("metrics.podMonitor.enabled=true,agent.listen=loopback", "needs agent.listen: node"),
    ("metrics.prometheusRule.enabled=true,metrics.prometheusRule.disabled={VipNonsense}", "no alert VipNonsense"),
    ("apiServer.host=192.0.2.250:6443", "/apiServer/host"),
    ("policy.enabled=yes", "/policy/enabled"),
    ("agent.port=0", "/agent/port"),
    ("image.digest=sha256:1", "/image/digest"),
    ("controllers.replica=2", "'replica' not allowed"),
]
# Whether policies are enforced. A null removes a default, as `helm upgrade --reuse-values` from an older release does.
ENFORCED = [
    ("mesh.enabled=false", False),
    ("mesh.enabled=true", True),
    ("policy.enabled=true", True),
    ("mesh.enabled=true,policy.enabled=false", False),
    ("mesh.enabled=true,policy.enabled=false,defaultsVersion=null", True),
    ("mesh.enabled=true,policy=null,defaultsVersion=null", True),
    ("mesh.enabled=false,policy.enabled=false,defaultsVersion=null", False),
]


def helm(*arguments):
    return subprocess.run(["helm", *map(str, arguments)], capture_output=True, text=True, check=False)


def template(*arguments):
    return helm("template", "suite", CHART, "--namespace", "vips", "--kube-version", KUBERNETES, *arguments)


def shortened(rendering):
    """A definition is one line: the test of the definitions compares the whole."""
    documents = []
    for document in rendering.split("\n---\n"):
        if "\nkind: CustomResourceDefinition\n" in document:
            name = re.search(r"^  name: (.*)$", document, re.M).group(1)
            kept = "kept at uninstall" if "helm.sh/resource-policy: keep" in document else "deleted at uninstall"
            document = f"# CustomResourceDefinition {name}, {kept}"
        documents.append(document.strip())
    return "\n---\n".join(documents).removeprefix("---\n") + "\n"


def readme_values(write):
    """The README's table is that of values.yaml and its schema, which agree."""
    text, schema = ((CHART / name).read_text() for name in ("values.yaml", "values.schema.json"))
    yield from chart_values.problems(text, schema, HIDDEN)
    readme = CHART / "README.md"
    before = readme.read_text()
    after = TABLE.sub(lambda found: f"{found[1]}{chart_values.table(text, json.loads(schema))}\n{found[2]}", before)
    if write:
        readme.write_text(after)
    elif before != after:
        yield "the values in charts/litek8s/README.md are not those of values.yaml: scripts/check-chart.py --write"


def policy_definitions(write):
    """The templates of the policy definitions are the manifests in crds/policy."""
    for manifest in sorted((ROOT / "crds/policy").glob("*.yaml")):
        text = manifest.read_text()
        # Only the definition of users' objects outlives the release. Without the others, no pod waits for its rules.
        if not manifest.stem.endswith(".litek8s.dev"):
            keep = "    {{- if .Values.crds.keep }}\n    helm.sh/resource-policy: keep\n    {{- end }}\n"
            text = text.replace("\n  annotations:\n", f"\n  annotations:\n{keep}", 1)
        condition = f'include "litek8s.installsPolicyCrd" (dict "root" . "name" "{manifest.stem}")'
        text = f"{{{{- if {condition} }}}}\n{text}{{{{- end }}}}\n"
        copy = CHART / "templates/policy-crds" / manifest.name
        if write:
            copy.parent.mkdir(exist_ok=True)
            copy.write_text(text)
        elif not copy.exists() or copy.read_text() != text:
            yield f"{copy.relative_to(ROOT)} is not crds/policy/{manifest.name}: scripts/check-chart.py --write"


def problems(write):
    yield from policy_definitions(write)
    lint = helm("lint", "--strict", "--quiet", CHART, "--set", "image.repository=example.org/litek8s")
    if lint.returncode:
        yield "helm lint:\n" + lint.stdout + lint.stderr
    for values in sorted(GOLDEN.glob("*.values.yaml")):
        golden = values.with_name(values.name.replace(".values.yaml", ".yaml"))
        rendered = template("--values", values)
        if rendered.returncode:
            yield f"{values.name}: {rendered.stderr}"
            continue
        text = shortened(rendered.stdout)
        if write:
            golden.write_text(text)
        elif not golden.exists() or golden.read_text() != text:
            yield f"{golden.name} is not what the chart renders: scripts/check-chart.py --write, and look at the difference"
    for setting, message in REFUSED:
        refused = template("--set", "image.repository=r", "--set", setting)
        if refused.returncode == 0 or message not in refused.stderr:
            yield f"--set {setting} should be refused with {message!r}:\n{refused.stderr}"
    for setting, is_enforced in ENFORCED:
        rendered = template("--set", "image.repository=r", "--set", setting)
        if rendered.returncode or ("--policy=true" in rendered.stdout) != is_enforced:
            yield f"--set {setting} should {'' if is_enforced else 'not '}enforce policies:\n{rendered.stderr}"
    yield from readme_values(write)
    documented = (ROOT / "docs/reference/metrics.md").read_text()
    for name in ("alerts.yaml", "dashboard.json"):
        text = (CHART / "files" / name).read_text()
        for metric in sorted(set(re.findall(r"\blitek8s_\w+", text))):
            if f"`{re.sub('_(bucket|sum|count)$', '', metric)}`" not in documented:
                yield f"{name} names {metric}, which docs/reference/metrics.md does not"
        for alert in re.findall(r"alert: (\w+)", text):
            if f"`{alert}`" not in documented:
                yield f"the alert {alert} is not in docs/reference/metrics.md"


found = list(problems("--write" in sys.argv[1:]))
print("\n".join(found))
sys.exit(1 if found else 0)
