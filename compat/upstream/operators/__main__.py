"""Sends the requests of operators and GitOps tools to kube-apiserver and litek8s, and compares the answers exactly.

differences.txt lists the disagreements that have a reason.
"""

import argparse
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from differential import read, unexplained
from harness.client import Client, Json
from harness.servers import Servers
from mutations import dotted

from operators import metadata, runtime
from operators.lifecycle import DEFINITION, Lifecycle, blanks
from operators.session import NAMESPACE, Session, unequal

HERE = Path(__file__).parent


def outcomes(kubeconfig: Path, manifests: list[Json]) -> dict[str, Json]:
    session = Session(Client(kubeconfig))
    session.client.send("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
    session.client.call("POST", f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})
    tried: set[tuple[str, ...]] = set()
    for manifest in sorted(manifests, key=lambda it: it["kind"] not in (DEFINITION, "Namespace", "ServiceAccount")):
        cases = {(manifest["kind"], blank.name, dotted(blank.path)): blank for blank in blanks(manifest)}
        Lifecycle(session, manifest).run([blank for case, blank in cases.items() if case not in tried])
        tried.update(cases)
    runtime.run(session)
    metadata.run(session)
    return session.outcomes


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="litek8s")
    parser.add_argument("programs", type=Path, help="the directory of kube-apiserver and etcd")
    parser.add_argument("files", type=Path, nargs="*", help=f"further objects, as from `helm template -n {NAMESPACE}`")
    arguments = parser.parse_args()
    manifests = [manifest for file in (HERE / "objects.yaml", *arguments.files) for manifest in read(file)]
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup, ThreadPoolExecutor() as pool:
        servers = Servers(Path(directory), cleanup).both(arguments.binary, arguments.programs)
        theirs, ours = pool.map(lambda kubeconfig: outcomes(kubeconfig, manifests), servers)
    found = [f"{case}: {text}" for case in theirs | ours for text in unequal(theirs.get(case), ours.get(case))]
    failures = unexplained(found, HERE / "differences.txt", is_complete=True)
    print(*failures, f"operators: {len(manifests)} objects, {len(theirs)} requests, {len(failures)} failures", sep="\n")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
