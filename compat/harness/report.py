"""The command line of a benchmark, and its result in the JSON format that `bench/results_page.py` describes."""

import argparse
import json
import os
import platform
import sys
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from harness.programs import BUSYBOX, CONTAINERD, INIT, KUBELET, ROOT, prepare_process, run

# The variables of the environment that change a benchmark. A result records those that are set.
SETTINGS = (
    "APPLICATIONS DAYS IDLE LIMIT MEGABYTES NODES ONLY POLICY_SAMPLES ROUNDS SILENCES UPSTREAM_ROUNDS WINDOW"
).split()
UPSTREAM = ("litek8s", "upstream")

# A text stands for what one number cannot say, such as "over 60 s". It includes its unit.
Value = float | str


@dataclass(frozen=True)
class Row:
    """One figure. It has no values for the last columns if those do not apply to it."""

    what: str
    unit: str
    values: Sequence[Value]


@dataclass(frozen=True)
class Table:
    columns: Sequence[str]
    rows: Sequence[Row]
    # Sentences on what can differ between runs, such as a peer's version. The method is in the head comment.
    notes: Sequence[str] = ()


def machine() -> dict[str, Value]:
    def field(path: str, name: str) -> str:
        lines = (line for line in Path(path).read_text().splitlines() if line.startswith(name))
        return next(lines, ": unknown").split(":", 1)[1].strip()

    return {
        "cpu": field("/proc/cpuinfo", "model name"),
        "cores": len(os.sched_getaffinity(0)),
        "memory_mib": int(field("/proc/meminfo", "MemTotal").split()[0]) // 1024,
        "kernel": platform.release().split("-")[0],
        "load": round(os.getloadavg()[0], 2),
    }


def parse_options(parser: argparse.ArgumentParser) -> argparse.Namespace:
    parser.add_argument("binary", type=Path, help="the litek8s binary to measure")
    parser.add_argument("--results", type=Path, default=ROOT / "bench/results", help="the directory of the result")
    options = parser.parse_args()
    if not options.binary.is_file():
        sys.exit(f"{options.binary} is no file: build it with `cargo build --profile dist`")
    changed = {name: value for name, value in vars(options).items() if value != parser.get_default(name)}
    options.flags = [f"--{name}={value}" for name, value in changed.items() if name not in ("binary", "results")]
    return options


def write_result(name: str, options: argparse.Namespace, compare: Callable[[Path], Table]) -> None:
    """Measures the binary and writes NAME.json."""
    prepare_process()
    binary = options.binary.resolve()
    try:
        result = {
            "flags": options.flags,
            "environment": [f"{setting}={os.environ[setting]}" for setting in SETTINGS if setting in os.environ],
            "commit": run("git", "-C", ROOT, "rev-parse", "--short=8", "HEAD").strip(),
            # Cargo puts a binary into a directory that is named after its profile.
            "build": binary.parent.name,
            "machine": machine(),
        } | asdict(compare(binary))
    except (ChildProcessError, RuntimeError, TimeoutError) as error:
        sys.exit(str(error))
    options.results.mkdir(parents=True, exist_ok=True)
    path = options.results / f"{name}.json"
    path.write_text(json.dumps(result, indent=2, ensure_ascii=False, allow_nan=False) + "\n")
    print(f"written to {path}")


def main(name: str, compare: Callable[[Path], Table], tools: tuple[Path, ...] = ()) -> None:
    """Of a benchmark with real nodes."""
    options = parse_options(argparse.ArgumentParser(description=f"Measures {name} beside upstream's programs."))
    if os.geteuid() != 0:
        sys.exit("the nodes need root")
    for tool in (BUSYBOX, CONTAINERD, INIT, KUBELET, *tools):
        if not tool.exists():
            sys.exit(f"{tool} is missing: run `scripts/tools.sh bench`")
    write_result(name, options, compare)
