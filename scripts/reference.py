"""Writes the reference of labels, reasons and metrics from the doc comments of the Rust sources.

    reference.py           fails if a page is stale, a name has no description, or a description has no name
    reference.py --write   rewrites the pages below their marker; the text above it is written by hand

A label, annotation or condition is described at its constant. `by the user` sorts it among those that users set,
which show their first paragraph. Other labels and annotations show their first sentence:

    /// Annotation of a Node, by the user: `true` moves its VIPs to other nodes.

Reasons and metrics are listed in the head comment of the file that writes them, under one of the SECTIONS:

    //! # Reasons: VipNetwork
    //!
    //! - `NoLink`: No node has found the network.
    //!
    //! # Metrics: Controllers
    //!
    //! - `litek8s_vip_nodes` (gauge, by `state`): Nodes that can or cannot hold VIPs.

A constant or an enum whose comment ends with `Reference: SECTION.` gives its own description, or those of its variants.
"""

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

ROOT = Path(__file__).absolute().parent.parent
MARKER = "<!-- `make fix` writes the rest of this page from the sources: see scripts/reference.py. -->\n"
# The sections of each page, in their order.
SECTIONS = {
    "labels": "Set by you; Set by litek8s",
    "reasons": """Conditions; Services; Events of Services; Events of Ingresses; VIPs without a node;
        Why a VIP stays or moves; VipAddress;
        VipConfig; VipNetwork; A node's problems with VIPs; BgpPeer; VipGateway; MeshPeer; Network policies; Nodes;
        The API's VIP; Pods; Volumes; Backups; The state of a backup; Why a PVC is not backed up; Why a backup failed;
        Notifications; doctor: servers; doctor: nodes; doctor: workloads; doctor: volumes and backups;
        doctor: Services and DNS; doctor: mesh and VIPs; doctor: not checked; Kinds of public ports""",
    "metrics": """Every process; API server; API server, as in Kubernetes; Load balancer; Controllers; Agents;
        Service proxy; Network policy; DNS; The kubelet port; Alerts""",
}
COLUMNS = {
    "labels": ("Name", "Where", "Meaning"),
    "reasons": ("Name", "Meaning"),
    "metrics": ("Name", "Type", "Description"),
}

TESTS = re.compile(r"^(bench|compat|fuzz)/|(^|/)(tests?|fixtures?)[/.]|_tests\.rs$")
TEST_MODULE = re.compile(r"^#\[cfg\(test\)\]\n(?:#.*\n)*(?:pub\S* )?mod \w+ \{", re.MULTILINE)
DOC = r"^((?: *///.*\n)+)(?: *#\[.*\n)* *"
CONSTANT = re.compile(DOC + r'(?:pub\S* )?const \w+: &str =\s*"([^"]+)"', re.MULTILINE)
ENUM = re.compile(DOC + r"(?:pub\S* )?enum \w+ \{\n((?:.*\n)*?)\}", re.MULTILINE)
VARIANT = re.compile(DOC + r"(\w+),", re.MULTILINE)
REFERENCE = re.compile(r" Reference: (.+)\.$")
LABEL = re.compile(r"[\w.-]*(litek8s\.dev|netwrangler\.dev|cni\.cncf\.io)/")
PLACE = re.compile(r"((?:Label|Annotation|Taint|Finalizer|Condition|Value|Extension|On)\b[^:.]*): (.+)")
LIST = re.compile(r"^//! # (Reasons|Metrics): (.+)\n//!\n((?://! [- ] .*\n)*)", re.MULTILINE)
ITEM = re.compile(r"((?:`[^`]+`(?:, )?)+)(?: \((\w+)(?:, (by [^)]+))?\))?: (.+\.)")

NAME = re.compile(r'"((?:[\w.-]+\.)?(?:netwrangler|litek8s)\.dev/(?!v\d)[\w.-]*)"')
METRIC = re.compile(r'"(litek8s_\w+)"')
REGISTERED = re.compile(r'\b(?:register|counter|gauge)\(\s*"([a-z_]+)"')
REASON = re.compile(r'"([A-Z][a-z]+[A-Za-z0-9]*)"')
# The reasons of pods and workloads are Kubernetes' own, so only in this code does each one need a description.
WRITES_REASONS = re.compile(
    r"controllers/(src|policy/src/check)|doctor/src|crds/src/(names|mesh)\b|libs/client/src/node"
    r"|node-agent/(src|plan|policy|proxy|dns|bgp)|libs/protocol/.*reachability"
)
# Lines whose strings name Rust types, or that only compare with something that others have written.
NO_REASONS = re.compile(r"^\s*#\[|debug_struct|debug_tuple|[=!]= (Some\()?\"|matches!\(")
# Strings that look like names of ours, but are kinds and values of Kubernetes' API, or prefixes.
OTHER_WORDS = """
Class Completed CronJob DaemonSet Deployment Error Exact Insufficient Job PersistentVolumeClaim PodSecurity Prefix
BgpPeers CronJobs DaemonSets Deployments Ingresses IngressClasses Jobs MeshPeers ReplicaSets StatefulSet StatefulSets
ClusterNetworkPolicy Complete ContainerCreating Egress Hostname Ingress InvalidImageName Linux NetworkPolicy
Node Normal Pod PodInitializing ReplicaSet Service Services Suspended VipAddress VipConfig VipGateway VipNetwork Warning
ClusterFirstWithHostNet ContainersReady FailedToRetrieveImagePullSecret No OutOf ReadWriteOncePod Upgrade
ClusterRoleBinding ConfigMap Forbid Liveness Port Readiness RoleBinding RollingUpdate RunContainerError Secret
FailedPreStopHook ServiceAccount Startup Unhealthy Vip
Accept Admin Baseline BgpPeer ClusterFirst Default Deny DoesNotExist Exists False In InternalIP Local MeshPeer NoExecute
NoSchedule NotIn Pass PodScheduled PreferNoSchedule ProbeWarning Retain Server Session Terminating True User
litek8s.dev/ litek8s.dev/wireguard- litek8s_policy litek8s_proxy
""".split()


@dataclass(frozen=True)
class Entry:
    """A row of a page. `cells` follow the names."""

    page: str
    section: str
    names: tuple[str, ...]
    cells: tuple[str, ...]


@dataclass
class Source:
    """A Rust file without its tests."""

    path: str
    text: str

    @cached_property
    def code(self) -> str:
        return re.sub(r"(?m)^ *//.*", "", self.text)

    def entries(self) -> Iterator[Entry]:
        for comment, name in CONSTANT.findall(self.text):
            summary = self.summary(comment)
            if section := REFERENCE.search(joined(comment)):
                yield Entry("reasons", section[1], (name,), (summary,))
            elif summary.startswith("Condition") and PLACE.match(summary):
                yield Entry("reasons", "Conditions", (name,), (summary.removeprefix("Condition").lstrip(": "),))
            elif LABEL.match(name) and (place := PLACE.match(summary)):
                where, is_users, _ = place[1].partition(", by the user")
                meaning = place[2] if is_users else re.split(r"(?<=\.) ", place[2])[0]
                yield Entry("labels", "Set by you" if is_users else "Set by litek8s", (name,), (where, meaning))
        for comment, body in ENUM.findall(self.text):
            if section := REFERENCE.search(joined(comment)):
                for about, name in VARIANT.findall(body):
                    yield Entry("reasons", section[1], (name,), (self.summary(about),))
        yield from self.listed()

    def listed(self) -> Iterator[Entry]:
        for page, section, lines in LIST.findall(self.text):
            for text in map(joined, lines.split("//! - ")[1:]):
                item = ITEM.fullmatch(text)
                if not item:
                    sys.exit(f"{self.path}: this is not in the form that scripts/reference.py shows: {text}")
                cells = (item[2] or "", f"{item[4]} {capitalized(item[3])}." if item[3] else item[4])
                names = tuple(re.findall(r"`([^`]+)`", item[1]))
                yield Entry(page.lower(), section, names, cells if page == "Metrics" else cells[1:])

    def summary(self, comment: str) -> str:
        """The first paragraph. A link to a constant of this file becomes its value, and any other link its text."""
        text = REFERENCE.sub("", joined(comment.split("///\n")[0]))
        values = dict(re.findall(r'const (\w+): &str =\s*"([^"]+)"', self.text))
        text = re.sub(r" \(\[`\w+`\](\([\w:]+\))?\)", "", text)
        return re.sub(r"\[`([\w:]+)`\](\([\w:]+\))?", lambda link: f"`{values.get(link[1], link[1])}`", text)

    @cached_property
    def spelling(self) -> re.Pattern[str]:
        """Matches the strings of the code, and what its format strings and prefixes make of them."""
        strings = set(re.findall(r'"([\w./{}]+)"', self.code))
        templates = {text for text in strings if "{" in text}
        templates |= {prefix + "_{}" for prefix in re.findall(r'with_prefix\("(\w+)"', self.code)}
        word = f"(?:{'|'.join(map(re.escape, strings - templates))})"
        # A template that is itself a reason, such as `Vip{reason}`, is completed by a reason from another file.
        filled = [(r"[A-Z]\w+" if text[0].isupper() else word).join(re.split(r"\{\w*\}", text)) for text in templates]
        return re.compile("|".join([word, *filled]))

    def spells(self, name: str) -> bool:
        return any(self.spelling.fullmatch(form) for form in (name, name.removesuffix("_total")))

    def used(self) -> Iterator[str]:
        """Each string that needs a description."""
        yield from NAME.findall(self.code)
        yield from METRIC.findall(self.code)
        if WRITES_REASONS.match(self.path):
            lines = (line for line in self.code.splitlines() if not NO_REASONS.search(line))
            yield from (word for line in lines for word in REASON.findall(line))


def joined(comment: str) -> str:
    return " ".join(re.sub(r"(?m)^ *//[/!]", "", comment).split())


def capitalized(text: str) -> str:
    return text[:1].upper() + text[1:]


def sources() -> list[Source]:
    listed = subprocess.check_output(["git", "ls-files", "*.rs"], cwd=ROOT, text=True).split()
    paths = [path for path in listed if not TESTS.search(path) and (ROOT / path).exists()]
    return [Source(path, TEST_MODULE.split((ROOT / path).read_text())[0]) for path in paths]


def alerts() -> Iterator[Entry]:
    rules = (ROOT / "charts/litek8s/files/alerts.yaml").read_text()
    for name, severity, summary in re.findall(r'(?s)alert: (\w+).*?severity: (\w+).*?summary: "?(.*?)"?\n', rules):
        text = re.sub(r"\{\{ \$(?:labels\.)?(\w+).*?\}\}", lambda value: value[1].upper(), summary)
        yield Entry("metrics", "Alerts", (name,), (severity, f"{text}."))


def sections(page: str) -> list[str]:
    return [section.strip() for section in SECTIONS[page].split(";")]


def render(page: str, entries: Iterable[Entry]) -> str:
    ordered = sorted(set(entries), key=lambda entry: (entry.names, entry.cells))
    columns = COLUMNS[page]
    text = ""
    for section in sections(page):
        text += f"\n## {section}\n\n| {' | '.join(columns)} |\n|{' --- |' * len(columns)}\n"
        for entry in ordered:
            if (entry.page, entry.section) == (page, section):
                *cells, meaning = entry.cells
                row = [", ".join(f"`{name}`" for name in entry.names), *cells, capitalized(meaning)]
                text += "| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |\n"
    return text


def problems(files: list[Source], entries: list[Entry]) -> Iterator[str]:
    described = {name for entry in entries for name in entry.names} | set(OTHER_WORDS)
    for file in files:
        missing = {name for name in file.used() if not {name, f"{name}_total"} & described}
        for entry in file.entries():
            if entry.section not in sections(entry.page):
                yield f"{file.path}: the page of {entry.page} has no section `{entry.section}`"
        listed = [name for entry in file.listed() for name in entry.names]
        yield from (f"{file.path} lists `{name}`, but does not write it" for name in listed if not file.spells(name))
        if "//! # Metrics: " in file.text:
            for ending in REGISTERED.findall(file.code):
                if not any(name.endswith((ending, f"{ending}_total")) for name in listed):
                    missing.add(ending)
        yield from (f"{file.path}: `{name}` has no description" for name in sorted(missing))


def main(write: bool) -> None:
    files = sources()
    entries = [entry for file in files for entry in file.entries()] + list(alerts())
    found = list(problems(files, entries))
    for page in SECTIONS:
        path = ROOT / f"docs/reference/{page}.md"
        written = path.read_text()
        wanted = written.partition(MARKER)[0] + MARKER + render(page, entries)
        if write:
            path.write_text(wanted)
        elif written != wanted:
            found.append(f"docs/reference/{page}.md is stale: run `python3 scripts/reference.py --write`")
    if found:
        sys.exit("\n".join([*found, "The head of scripts/reference.py says how to describe a name."]))


if __name__ == "__main__":
    if sys.argv[1:] not in ([], ["--write"]):
        sys.exit(__doc__)
    main(write=len(sys.argv) > 1)
