"""Every name that the latest release's manual shows still exists, unless it was removed on purpose.

compat/releases/promised.txt lists the names, and release_fixture.py rewrites it at a release. A name that is removed
goes into removed.txt, with everything below it, and CHANGELOG.md must mention it.

Fields, labels and metrics are looked up in the generated reference, which other checks keep equal to the code. Lines
that begin with `litek8s` need the program, so compat/tests/e2e/releases/command_line.rs checks that those exist.
"""

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

ROOT = Path(__file__).absolute().parent.parent
PROMISED = "compat/releases/promised.txt"
REMOVED = "compat/releases/removed.txt"
HEAD = "# The names that the manual of the latest release shows. scripts/promises.py says how they are checked.\n"
MANUAL = ("README.md", "docs", "charts/litek8s/README.md", ":!docs/internals", ":!docs/images")
# The files that read variables which no --help names.
READ_VARIABLES = ("install.sh", "install.ps1", "cli/cluster-file/src/sudo.rs")
# Each part of a documented JSON output or of a status without a schema, and
# the struct, enum or function with `json!` that writes it.
OUTPUTS = {
    "doctor": "doctor/src/report.rs Report",
    "doctor areas": "doctor/src/report.rs AreaSummary",
    "doctor findings": "doctor/src/inspect/finding.rs Finding",
    "doctor findings severity": "doctor/src/inspect/finding.rs Severity",
    "doctor chain": "doctor/src/report/chain.rs Link",
    "doctor backups": "doctor/src/report/backups.rs ClaimBackup",
    "doctor backups last": "doctor/src/inspect/backups.rs LastBackup",
    "doctor public": "doctor/src/inspect/public_ports.rs PublicPorts",
    "doctor public addresses": "doctor/src/inspect/public_ports.rs PublicAddress",
    "doctor public addresses ports": "doctor/src/inspect/public_ports.rs Offer",
    "doctor agent": "libs/client/src/diagnostics.rs AgentStatus",
    "doctor agent entries": "libs/client/src/diagnostics.rs Entry",
    "doctor agent entries state": "libs/client/src/diagnostics.rs State",
    "tree nodes": "doctor/src/inspect/tree.rs Branch",
    "tree nodes state": "doctor/src/inspect/node_state.rs NodeState",
    "policy-explain": "doctor/src/inspect/policy/answer.rs Answer",
    "migrate-check findings": "cli/migrate/src/report.rs Finding",
    "migrate-check findings verdict": "cli/migrate/src/report.rs Verdict",
    "migrate-check findings cause": "cli/migrate/src/report.rs Cause",
    "restore-list kind": "cli/src/restore/points.rs Kind",
    "backupconfig-status": "crds/src/backup/status.rs BackupConfigStatus",
    "backupconfig-status claims": "crds/src/backup/status.rs Task",
    "backupconfig-status claims lastBackup": "crds/src/backup/status.rs Backup",
    "notification": "doctor/notify/src/format.rs plain",
    "notification problems": "doctor/notify/src/status.rs Problem",
    "notification problems change": "doctor/notify/src/status.rs Change",
}


def serialized_names(source: str, item: str) -> Iterator[str]:
    """The names that serde gives the fields or variants of a type, or the keys that a function writes."""
    found = re.search(rf"(?m)^((?:#.*\n)*)(?:pub\S* )?(struct|enum|fn) {item}\b.*\n((?:.*\n)*?)\}}", source)
    if not found:
        return
    attributes, kind, body = found.groups()
    if kind == "fn":
        yield from re.findall(r'"(\w+)"(?::|\] =)', body)
        return
    yield from re.findall(r'\b(?:tag|content) = "(\w+)"', attributes)
    for own, name in re.findall(r"(?m)^((?:    #.*\n)*)    (?:pub\S* )?(\w+)[:,(]", body):
        if renamed := re.search(r'rename = "(\w+)"', own):
            yield renamed[1]
        elif re.search(r"\b(skip|skip_serializing|flatten)\b", own):
            continue
        elif 'rename_all = "camelCase"' in attributes:
            yield name[0].lower() + re.sub(r"_(\w)", lambda letter: letter[1].upper(), name[1:])
        else:
            yield name.lower() if 'rename_all = "lowercase"' in attributes else name


def first_cells(page: str) -> Iterator[str]:
    for cell in re.findall(r"(?m)^\| (`.*?) \|", page):
        yield from re.findall(r"`([^`]+)`", cell)


def fields(section: str) -> list[str]:
    """The fields in a kind's table, including those that it does not repeat."""
    found: list[str] = []
    for path, form, same in re.findall(r"(?m)^\| `(\S+)` \| (\w*).*?(?:the fields of `(\S+)`\.)? \|$", section):
        inner = [field.removeprefix(same) for field in found if same and field.startswith(f"{same}.")]
        found += [path, *(path + ("[]" if form == "list" else "") + field for field in inner)]
    return found


def offered(root: Path) -> Iterator[str]:
    """The names that the product has, apart from its command line."""
    reference = root / "docs/reference"
    for section in (reference / "resources.md").read_text().split("\n## ")[1:]:
        kind = section.split()[0]
        yield f"resource {kind}"
        yield from (f"resource {kind} {field}" for field in fields(section))
    yield from (f"label {name}" for name in first_cells((reference / "labels.md").read_text()))
    yield from (f"metric {name}" for name in first_cells((reference / "metrics.md").read_text()) if "_" in name)
    values = (root / "charts/litek8s/README.md").read_text().partition("\n## Values")[2]
    yield from (f"value {name}" for name in first_cells(values))
    for path in READ_VARIABLES:
        yield from (f"variable {name}" for name in re.findall(r"\bLITEK8S_\w+", (root / path).read_text()))
    for output, place in OUTPUTS.items():
        path, item = place.split()
        names = list(serialized_names((root / path).read_text(), item)) if (root / path).exists() else []
        if not names:
            sys.exit(f"{path} has no `{item}`: correct OUTPUTS in scripts/promises.py")
        yield from (f"json {output} {name}" for name in names)


def lines(path: Path) -> list[str]:
    return [line for line in path.read_text().splitlines() if not line.startswith("#")]


def is_removed(line: str, removed: Iterable[str]) -> bool:
    return any(re.match(rf"{re.escape(item)}($|[ .\[])", line) for item in removed)


def own_name(line: str) -> str:
    """What a text calls the line's subject: a whole command, or else the last word."""
    words = line.removesuffix(" VALUE").split()
    is_command = words[0] == "litek8s" and not words[-1].startswith(("-", "$"))
    return " ".join(words[1:]) if is_command else words[-1].lstrip("$")


def mentions(text: str, name: str) -> bool:
    return re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", text) is not None


def problems(root: Path) -> Iterator[str]:
    existing, removed = set(offered(root)), lines(root / REMOVED)
    for line in lines(root / PROMISED):
        if not (line.startswith("litek8s") or line in existing or is_removed(line, removed)):
            yield f"`{line}` is promised, but gone: restore it, or list it in {REMOVED} and the changelog"
    changelog = (root / "CHANGELOG.md").read_text()
    for line in removed:
        if line in existing:
            yield f"`{line}` still exists: take it out of {REMOVED}"
        if not mentions(changelog, own_name(line)):
            yield f"the changelog does not say what replaces `{own_name(line)}`"


def is_shown(line: str, pages: list[str]) -> bool:
    """A field counts only as code, on a page that is about its resource or about JSON."""
    kind, *words = line.split()
    if kind == "json" or (kind == "resource" and words[1:]):
        name = words[-1].rpartition(".")[2]
        field = re.compile(rf'[`."]{name}(\[\])?[`."]|\b{name}:')
        topic = words[0] if kind == "resource" else "BackupConfig" if words[0] == "backupconfig-status" else "json"
        return any(topic.lower() in page.lower() and field.search(page) for page in pages)
    name = own_name(line)
    return any(name in page and (name[-1:] in "/-" or mentions(page, name)) for page in pages)


def record(command_line: Iterable[str], revision: str) -> None:
    """Promises what the manual of a revision shows. Earlier flag names stay too, although --help hides them."""
    listed = subprocess.check_output(["git", "grep", "-l", "", revision, "--", *MANUAL], cwd=ROOT, text=True)
    pages = [subprocess.check_output(["git", "show", page], cwd=ROOT, text=True) for page in listed.split()]
    removed = lines(ROOT / REMOVED)
    earlier = (line for line in lines(ROOT / PROMISED) if not is_removed(line, removed))
    names = sorted({*earlier, *command_line, *offered(ROOT)})
    (ROOT / PROMISED).write_text(HEAD + "".join(f"{line}\n" for line in names if is_shown(line, pages)))


if __name__ == "__main__":
    sys.exit("\n".join(problems(ROOT)) or None)
