"""The command line and the result file of a benchmark."""

import argparse
import os
import platform
import sys
from collections.abc import Callable
from pathlib import Path

from harness.programs import BUSYBOX, CONTAINERD, INIT, KUBELET, ROOT, prepare_process


def cells(*texts: str, met: bool | None = None) -> str:
    """A row of a table. Without a target, `met` is None."""
    return f"| {' | '.join(texts)} | {'' if met is None else 'yes' if met else 'no'} |"


def header(*columns: str) -> list[str]:
    return [f"| {' | '.join(columns)} | target | met |", "| --- " * (len(columns) + 2) + "|"]


HEADER, RATIO_HEADER = header("what", "litek8s", "upstream", "ratio"), header("what", "litek8s", "against", "ratio")


def number(value: float) -> str:
    return f"{value:.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def row(what: str, unit: str, pair: list[float], factor: float | None = None, limit: float | None = None) -> str:
    """`pair` is our figure and upstream's. A target is a least `factor` between them, or a `limit` of ours."""
    ours, theirs = pair
    target, met = "–", None
    if factor is not None:
        target, met = f"ratio ≥ {factor:g}×", theirs >= factor * ours
    elif limit is not None:
        target, met = f"≤ {limit:g}{unit}", ours <= limit
    ratio = f"{number(theirs / ours)}×" if ours > 0 else "–"
    return cells(what, f"{number(ours)}{unit}", f"{number(theirs)}{unit}", ratio, target, met=met)


def ratio_row(what: str, unit: str, ours: float, base: float, limit: float) -> str:
    """Our figure may be at most `limit` times `base`."""
    figures = f"{number(ours)} {unit}", f"{number(base)} {unit}", f"{ours / base:.2f}×"
    return cells(what, *figures, f"≤ {limit}×", met=ours <= limit * base)


def machine() -> str:
    def field(path: str, name: str) -> str:
        lines = (line for line in Path(path).read_text().splitlines() if line.startswith(name))
        return next(lines, ": unknown").split(":", 1)[1].strip()

    memory = int(field("/proc/meminfo", "MemTotal").split()[0]) // 1024
    cgroups = 2 if Path("/sys/fs/cgroup/cgroup.controllers").exists() else 1
    return (
        f"{len(os.sched_getaffinity(0))} cores ({field('/proc/cpuinfo', 'model name')}), {memory} MiB of memory, "
        f"Linux {platform.release().split('-')[0]}, cgroup v{cgroups}, load {os.getloadavg()[0]:.2f}."
    )


def parse_options(parser: argparse.ArgumentParser) -> argparse.Namespace:
    parser.add_argument("binary", type=Path, help="the litek8s binary to measure")
    parser.add_argument("--results", type=Path, default=ROOT / "bench/results", help="the directory of the result")
    options = parser.parse_args()
    if not options.binary.is_file():
        sys.exit(f"{options.binary} is no file: build it with `cargo build --profile dist`")
    return options


def write_result(name: str, options: argparse.Namespace, compare: Callable[[Path], list[str]]) -> None:
    """Writes NAME.md. `compare` measures a binary and returns the lines that follow the description of the machine."""
    prepare_process()
    try:
        text = "\n".join([f"# Measured figures: {name}", "", machine(), *compare(options.binary.resolve())])
    except (ChildProcessError, RuntimeError, TimeoutError) as error:
        sys.exit(str(error))
    options.results.mkdir(parents=True, exist_ok=True)
    (options.results / f"{name}.md").write_text(text)
    print(text)


def main(name: str, compare: Callable[[Path], list[str]], tools: tuple[Path, ...] = ()) -> None:
    """Of a benchmark with real nodes."""
    options = parse_options(argparse.ArgumentParser(description=f"Measures {name} beside upstream's programs."))
    if os.geteuid() != 0:
        sys.exit("the nodes need root")
    for tool in (BUSYBOX, CONTAINERD, INIT, KUBELET, *tools):
        if not tool.exists():
            sys.exit(f"{tool} is missing: run `scripts/tools.sh bench`")
    write_result(name, options, compare)
