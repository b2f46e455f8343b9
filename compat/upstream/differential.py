"""Sends the same objects, and one-field mistakes in them, to kube-apiserver and litek8s, and compares the answers.

Two answers agree if both store the same object, or both refuse with the same code and blame one field for the same
reason. differences.txt lists the disagreements that have a reason.
"""

import argparse
import json
import re
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from harness import programs
from harness.client import Answer, Client, Json
from harness.servers import Servers
from harness.waiting import wait_for
from mutations import FieldPath, Mutation, changes, dotted, mistakes

HERE = Path(__file__).parent
QUERY = "?fieldValidation=Strict&fieldManager=differential"
DRY_RUN = f"{QUERY}&dryRun=All"
JSON_PATCH = "application/json-patch+json"
# Values that each server chooses by itself. Only their presence is compared.
CHOSEN = {"uid", "creationTimestamp", "clusterIP", "clusterIPs", "nodePort", "healthCheckNodePort", "username"}
IGNORED = {"resourceVersion", "managedFields", "lastTransitionTime", "lastPhaseTransitionTime"}
# Mistakes in these are tried once, not in every kind.
COMMON = re.compile(r"^metadata\.(labels|annotations)|^(spec\.jobTemplate\.)?(spec\.)?template\.spec\.containers")


def read(file: Path) -> Iterator[Json]:
    text = programs.run(
        "kubectl", "patch", "--local", f"--filename={file}", "--type=merge", "--patch={}", "-ojson"
    ).lstrip()
    while text:
        manifest, end = json.JSONDecoder().raw_decode(text)
        text = text[end:].lstrip()
        yield manifest


def steady(answer: Answer) -> Json:
    """An object without the random parts of its texts."""
    text = re.sub(r"kube-api-access-\w{5}", "kube-api-access", json.dumps(answer.body))
    # A LimitRange without a name is given a UUID.
    text = re.sub(r'"name": "\w{8}(-\w{4}){3}-\w{12}"', '"name": "UID"', text)
    found = json.loads(text.replace(answer.body["metadata"].get("uid") or "\0", "UID"))
    # Only litek8s records which node ports it has allocated.
    (found["metadata"].get("annotations") or {}).pop("litek8s.dev/allocated-node-ports", None)
    return found


def unequal(theirs: Json, ours: Json, path: FieldPath = ()) -> Iterator[str]:
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for key in sorted({*theirs, *ours} - IGNORED):
            if key not in CHOSEN or (key in theirs) != (key in ours):
                yield from unequal(theirs.get(key), ours.get(key), (*path, key))
    elif isinstance(theirs, list) and isinstance(ours, list) and len(theirs) == len(ours):
        for at, pair in enumerate(zip(theirs, ours, strict=True)):
            yield from unequal(*pair, (*path, at))
    # Go writes some empty fields that mean the same as absent ones.
    elif theirs != ours and not all(value in (None, "", [], {}) for value in (theirs, ours)):
        yield f"stored {dotted(path)}: {theirs!r:.200} upstream, {ours!r:.200} here"


def disagreements(theirs: Answer, ours: Answer, part: Callable[[Json], Json]) -> Iterator[str]:
    if theirs.ok and ours.ok:
        yield from unequal(part(steady(theirs)), part(steady(ours)))
    elif ours.ok:
        yield f"accepted, but upstream: {theirs}"
    elif theirs.ok:
        yield f"refused: {ours}"
    elif theirs.code == 0 < ours.code:
        # kube-apiserver panics on some mistakes, and closes the connection.
        return
    elif theirs.code != ours.code or (theirs.causes and not theirs.causes & ours.causes):
        yield f"refused otherwise: {theirs} upstream, {ours} here"


def whole(stored: Json) -> Json:
    return stored


def desired(stored: Json) -> Json:
    """Our controllers, which kube-apiserver lacks, write the status and metadata of stored objects, and taints."""
    if stored["kind"] == "Node":
        taints = [
            taint for taint in stored["spec"].pop("taints", []) if not taint["key"].startswith("node.kubernetes.io/")
        ]
        stored["spec"]["taints"] = taints
    return {key: part for key, part in stored.items() if key not in ("metadata", "status")}


def status(stored: Json) -> Json:
    return {"status": stored.get("status")}


class Comparison:
    """Asks both servers about one manifest after the other."""

    def __init__(self, theirs: Client, ours: Client) -> None:
        self.servers = (theirs, ours)
        self.pool = ThreadPoolExecutor(1)
        self.tried: set[tuple[str, ...]] = set()
        self.counts: Counter[str] = Counter()
        self.found: list[str] = []

    def both(self, method: str, path: str, body: Json = None, media: str = "application/json") -> tuple[Answer, Answer]:
        theirs = self.pool.submit(self.servers[0].call, method, path, body, media)
        ours = self.servers[1].call(method, path, body, media)
        return theirs.result(), ours

    def judge(self, case: str, answers: tuple[Answer, Answer], part: Callable[[Json], Json]) -> bool:
        self.counts["accepts" if answers[0].ok else "refuses"] += 1
        self.found += [f"{case}: {text}" for text in disagreements(*answers, part)]
        return answers[0].ok and answers[1].ok

    def untried(self, verb: str, manifest: Json, mutations: Iterator[Mutation]) -> Iterator[tuple[str, Mutation]]:
        for mutation in mutations:
            field, name = dotted(mutation.path), manifest["metadata"]["name"]
            owner = () if verb == "create" and COMMON.match(field) else (manifest["kind"], name)
            if (key := (*owner, verb, field, mutation.name)) not in self.tried:
                self.tried.add(key)
                yield f"{manifest['kind']}/{name} {verb} {mutation.name} {field}", mutation

    def compare(self, manifest: Json, namespace: str) -> None:
        """Each object has a namespace of its own, so that no quota or limit applies to another."""
        self.both("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        self.both("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts", {"metadata": {"name": "default"}})
        manifest = json.loads(json.dumps(manifest).replace("$NAMESPACE", namespace))
        title = f"{manifest['kind']}/{manifest['metadata']['name']}"
        wait_for(title, lambda: all(server.collection(manifest, namespace) for server in self.servers))
        collection = self.servers[0].collection(manifest, namespace)
        given = {key: part for key, part in manifest.items() if key != "status"}
        for case, mistake in self.untried("create", manifest, mistakes(given)):
            self.judge(case, self.both("POST", f"{collection}{DRY_RUN}", mistake.applied(given)), whole)
        created = self.both("POST", f"{collection}{QUERY}", given)
        if not self.judge(f"{title} create", created, whole):
            self.found.append(f"{title}: the manifest is not valid: {created[0]} upstream, {created[1]} here")
            return
        path = f"{collection}/{manifest['metadata']['name']}"
        for case, change in self.untried("update", manifest, changes(given)):
            self.judge(case, self.both("PATCH", f"{path}{DRY_RUN}", change.json_patch(), JSON_PATCH), desired)
        if "status" in manifest:
            self.compare_status(manifest, f"{path}/status{DRY_RUN}")
        # Definitions stay for the objects that follow them.
        if manifest["kind"] != "CustomResourceDefinition":
            self.both("DELETE", path)

    def compare_status(self, manifest: Json, path: str) -> None:
        unchanged = Mutation("valid", ("status",), manifest["status"])
        for case, mistake in self.untried("status", manifest, iter([unchanged, *mistakes(status(manifest))])):
            patch = [{"op": "add", "path": "/status", "value": mistake.applied(status(manifest)).get("status", {})}]
            self.judge(case, self.both("PATCH", path, patch, JSON_PATCH), status)


def unexplained(found: list[str], reasons: Path, *, is_complete: bool) -> list[str]:
    """The disagreements that the file does not list, and after a complete run its lines that match none."""
    known = [re.compile(line) for line in reasons.read_text().splitlines() if line and not line.startswith("#")]
    failures = [line for line in found if not any(pattern.search(line) for pattern in known)]
    unused = [pattern for pattern in known if is_complete and not any(map(pattern.search, found))]
    return failures + [f"{reasons.name}: no longer a difference: {pattern.pattern}" for pattern in unused]


def run(theirs: Path, ours: Path, *, only: str) -> int:
    comparison = Comparison(Client(theirs), Client(ours))
    manifests = [manifest for file in sorted((HERE / "manifests").glob("*.yaml")) for manifest in read(file)]
    for number, manifest in enumerate(manifests):
        if re.search(only, manifest["kind"]):
            comparison.compare(manifest, f"case-{number}")
    failures = unexplained(comparison.found, HERE / "differences.txt", is_complete=not only)
    print(*failures, sep="\n")
    counts = comparison.counts
    print(f"upstream accepts {counts['accepts']} requests and refuses {counts['refuses']}: {len(failures)} failures")
    return int(bool(failures) or not counts)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="litek8s")
    parser.add_argument("programs", type=Path, help="the directory of kube-apiserver and etcd")
    parser.add_argument("--only", default="", help="a regular expression for the kinds to compare")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        servers = Servers(Path(directory), cleanup).both(arguments.binary, arguments.programs)
        return run(*servers, only=arguments.only)


if __name__ == "__main__":
    sys.exit(main())
