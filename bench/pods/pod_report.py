"""The command line and the result file of a comparison between a litek8s node and upstream's."""

import argparse
import os
import platform
import signal
import sys
from collections.abc import Callable
from pathlib import Path

from harness.programs import BUSYBOX, ROOT, TOOLS
from pod_node import CONTAINERD, KUBELET, PAUSE

HEADER = ["| what | litek8s | upstream | ratio | target | met |", "| --- | --- | --- | --- | --- | --- |"]
RATIO_HEADER = ["| what | litek8s | against | ratio | target | met |", HEADER[1]]


def number(value: float) -> str:
    return f"{value:.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def row(what: str, unit: str, pair: list[float], factor: float | None = None, limit: float | None = None) -> str:
    """`pair` is our figure and upstream's. A target is a least `factor` between them, or a `limit` of ours."""
    ours, theirs = pair
    target, met = "–", ""
    if factor is not None:
        target, met = f"ratio ≥ {factor:g}×", "yes" if theirs >= factor * ours else "no"
    elif limit is not None:
        target, met = f"≤ {limit:g}{unit}", "yes" if ours <= limit else "no"
    ratio = f"{number(theirs / ours)}×" if ours > 0 else "–"
    return f"| {what} | {number(ours)}{unit} | {number(theirs)}{unit} | {ratio} | {target} | {met} |"


def ratio_row(what: str, unit: str, ours: float, base: float, limit: float) -> str:
    """Our figure may be at most `limit` times `base`."""
    met = "yes" if ours <= limit * base else "no"
    return f"| {what} | {number(ours)} {unit} | {number(base)} {unit} | {ours / base:.2f}× | ≤ {limit}× | {met} |"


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


def main(name: str, compare: Callable[[Path], list[str]], tools: tuple[Path, ...] = ()) -> None:
    """Writes NAME.md. `compare` measures a binary and returns the lines that follow the description of the machine."""
    parser = argparse.ArgumentParser(description=f"Measures {name} beside upstream's programs.")
    parser.add_argument("binary", type=Path, help="the litek8s binary to measure")
    parser.add_argument("--results", type=Path, default=ROOT / "bench/results", help=f"where {name}.md is written")
    options = parser.parse_args()
    if os.geteuid() != 0:
        sys.exit("the nodes need root")
    if not options.binary.is_file():
        sys.exit(f"{options.binary} is no file: build it with `cargo build --release`")
    for tool in (BUSYBOX, CONTAINERD, PAUSE, KUBELET, *tools):
        if not tool.exists():
            sys.exit(f"{tool} is missing: run `scripts/tools.sh bench`")
    os.environ["PATH"] = f"{TOOLS}/bin:{os.environ['PATH']}:/usr/sbin:/sbin"
    # The cluster is removed then too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    try:
        text = "\n".join([f"# Measured figures: {name}", "", machine(), *compare(options.binary.resolve())])
    except (ChildProcessError, RuntimeError, TimeoutError) as error:
        sys.exit(str(error))
    options.results.mkdir(parents=True, exist_ok=True)
    (options.results / f"{name}.md").write_text(text)
    print(text)
