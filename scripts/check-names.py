"""Every label, annotation and reason that the programs use is in a page of docs/, in backticks.

Names are the strings with one of our two domains, in every crate. Reasons are the CamelCase strings of the code that
writes the suite's conditions and Events; those of pods and workloads are Kubernetes' own.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).absolute().parent.parent
NAME = re.compile(r'"((?:netwrangler|litek8s)\.dev/(?!v\d)[\w.-]+)"')
REASON = re.compile(r'"([A-Z][a-z]+[A-Za-z0-9]*)"')
WRITES_REASONS = re.compile(
    r"controllers/(src|policy/src/check)|doctor/src|crds/src/(names|mesh)\b|libs/client/src/node"
    r"|node-agent/(src|plan|policy|proxy|dns)|libs/protocol/.*reachability"
)
TESTS = re.compile(r"^(bench|compat)/|(^|/)(tests?|fixtures?)[/.]|_tests\.rs$")
TEST_MODULE = re.compile(r"^#\[cfg\(test\)\]\n(?:#.*\n)*(?:pub\S* )?mod \w+ \{", re.MULTILINE)
# Lines whose strings name Rust types, or that only compare with something that others have written.
NO_REASONS = re.compile(r"^\s*(//|#\[)|debug_struct|debug_tuple|[=!]= (Some\()?\"|matches!\(")
# Kinds and values of Kubernetes' API.
OTHER_WORDS = """
Class Completed CronJob DaemonSet Deployment Error Exact Insufficient Job PersistentVolumeClaim PodSecurity Prefix
BgpPeers CronJobs DaemonSets Deployments Ingresses IngressClasses Jobs MeshPeers ReplicaSets StatefulSet StatefulSets
ClusterNetworkPolicy Complete ContainerCreating Egress Hostname Ingress InvalidImageName Lease Linux NetworkPolicy
Node Normal Pod PodInitializing ReplicaSet Service Services Suspended VipAddress VipConfig VipGateway VipNetwork Warning
ClusterFirstWithHostNet ContainersReady FailedToRetrieveImagePullSecret No OutOf ReadWriteOncePod
Upgrade
ClusterRoleBinding ConfigMap Forbid Liveness Port Readiness RoleBinding RollingUpdate RunContainerError Secret
FailedPreStopHook ServiceAccount Startup Unhealthy Vip
""".split()


def used() -> Iterator[tuple[str, str]]:
    """Each name or reason, and where it stands."""
    listed = subprocess.check_output(["git", "ls-files", "*.rs"], cwd=ROOT, text=True).split()
    for path in listed:
        if TESTS.search(path) or not (ROOT / path).exists():
            continue
        source = TEST_MODULE.split((ROOT / path).read_text())[0]
        for number, line in enumerate(source.splitlines(), 1):
            words = NAME.findall(line)
            if WRITES_REASONS.match(path) and not NO_REASONS.search(line):
                words += [word for word in REASON.findall(line) if word not in OTHER_WORDS]
            yield from ((word, f"{path}:{number}") for word in words)


def main() -> None:
    pages = "\n".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
    missing = {word: place for word, place in used() if not re.search(rf"`{re.escape(word)}[`:=]", pages)}
    for word, place in missing.items():
        print(f"{place}: no page of docs/ has `{word}`")
    if missing:
        sys.exit("add them to docs/reference/labels.md or reasons.md; what is no reason goes into OTHER_WORDS")


if __name__ == "__main__":
    main()
