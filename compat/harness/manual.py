"""The commands of a page of the manual, for a test that runs them."""

import os
import re
from pathlib import Path

from harness.cluster import Cluster
from harness.programs import ROOT, run
from harness.waiting import expect


def code_blocks(text: str, language: str = "sh") -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.DOTALL | re.MULTILINE)


def with_values(text: str, values: dict[str, str]) -> str:
    """Puts the reader's own values in place of the examples."""
    for example, value in values.items():
        text = text.replace(example, value)
    return text


def expect_no_finding(report: str) -> None:
    """A warning of `litek8s doctor` does not show in its exit status."""
    expect(not re.search(r"^(error|warning|\?) ", report, re.MULTILINE), report)


def run_readme(cluster: Cluster, values: dict[str, str], with_chart: bool = False, with_nginx: bool = False) -> None:
    """Runs the README's examples of VIPs, a gateway and a relay. Other clusters need its `helm install` first."""
    pool, nginx, gateway, relay, chart = code_blocks((ROOT / "README.md").read_text(), "bash")
    expect("nginx" in nginx and chart.startswith("helm install"), "the README's examples have changed")
    examples = [pool, nginx, gateway, relay] if with_nginx else [pool, gateway, relay]
    block = "".join([chart, *examples] if with_chart else examples)
    variables = [f"PATH={os.environ['PATH']}", f"HOME={cluster.directory}", f"KUBECONFIG={cluster.kubeconfig}"]
    print(run("env", "-i", f"--chdir={ROOT}", *variables, "bash", "-ec", with_values(block, values)), flush=True)


def remove_placeholder(cluster: Cluster) -> None:
    """The README tells its reader to replace this gateway pod, which forwards nothing."""
    cluster.kubectl("delete", "pod/vpn-placeholder", "--now")


class Manual:
    """Hands out each block of shell commands once, in the order of its section.

    Tests that share a page each take the sections from the heading `start` up to, but without, the heading `stop`.
    """

    def __init__(self, page: Path, start: str = "", stop: str = "") -> None:
        self._blocks: dict[tuple[str, str], list[str]] = {}
        text = page.read_text()
        begin = text.index(f"\n## {start}\n") if start else 0
        end = text.index(f"\n## {stop}\n") if stop else len(text)
        for section in text[begin:end].split("\n## ")[1:]:
            heading = section.split("\n", 1)[0]
            for language, block in re.findall(r"^```(\w+)\n(.*?)^```", section, re.DOTALL | re.MULTILINE):
                self._blocks.setdefault((heading, language), []).append(block)

    def next(self, heading: str, language: str = "sh", **placeholders: str) -> str:
        block = self._blocks[heading, language].pop(0)
        for name, value in placeholders.items():
            block = re.sub(rf"\b{name}\b", value, block)
        return block

    def unused(self) -> list[str]:
        return [block for (_, language), blocks in self._blocks.items() if language == "sh" for block in blocks]
