"""promises.py notices each kind of name that is taken out of a copy of the product."""

import shutil
import tempfile
import unittest
from pathlib import Path

import promises

FILES = {
    promises.PROMISED,
    promises.REMOVED,
    *promises.READ_VARIABLES,
    *(place.split()[0] for place in promises.OUTPUTS.values()),
    *(f"docs/reference/{page}.md" for page in ("resources", "labels", "metrics")),
    "charts/litek8s/README.md",
    "CHANGELOG.md",
}
# A promised line, and the edit that takes it away.
REMOVALS = [
    ("resource VipNetwork spec.pool", "docs/reference/resources.md", "`spec.pool`", "`spec.range`"),
    ("label litek8s.dev/relay", "docs/reference/labels.md", "`litek8s.dev/relay`", "`litek8s.dev/hub`"),
    ("metric litek8s_vip_info", "docs/reference/metrics.md", "litek8s_vip_info", "litek8s_vip"),
    ("variable LITEK8S_SUDO_PASSWORD", "cli/cluster-file/src/sudo.rs", "LITEK8S_SUDO_PASSWORD", "SUDO_PASSWORD"),
    ("value mesh.enabled", "charts/litek8s/README.md", "`mesh.enabled`", "`mesh.on`"),
    ("json doctor findings cure", "doctor/src/inspect/finding.rs", "pub cure:", "pub fix:"),
    ("json doctor chain neededBy", "doctor/src/report/chain.rs", 'rename = "neededBy", ', ""),
    ("json notification omittedProblems", "doctor/notify/src/format.rs", '"omittedProblems"', '"omitted"'),
]


class Promises(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for path in FILES:
            (self.root / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(promises.ROOT / path, self.root / path)
        self.known = set(promises.problems(self.root))

    def new_problems(self) -> list[str]:
        return [problem for problem in promises.problems(self.root) if problem not in self.known]

    def replace(self, path: str, old: str, new: str) -> None:
        (self.root / path).write_text((self.root / path).read_text().replace(old, new))

    def append(self, path: str, line: str) -> None:
        with (self.root / path).open("a") as file:
            print(line, file=file)

    def test_a_name_that_is_gone_is_reported(self) -> None:
        for line, path, old, new in REMOVALS:
            with self.subTest(line):
                self.setUp()
                self.replace(path, old, new)
                [problem] = self.new_problems()
                self.assertIn(f"`{line}` is promised, but gone", problem)

    def test_a_removal_needs_the_list_and_the_changelog(self) -> None:
        self.replace("docs/reference/metrics.md", "litek8s_vip_info", "litek8s_vip")
        self.append(promises.REMOVED, "metric litek8s_vip_info")
        self.assertEqual(self.new_problems(), ["the changelog does not say what replaces `litek8s_vip_info`"])
        self.append("CHANGELOG.md", "- `litek8s_vip_info` is now `litek8s_vip`.")
        self.assertEqual(self.new_problems(), [])

    def test_a_removed_flag_needs_the_changelog(self) -> None:
        self.append(promises.REMOVED, "litek8s agent --kettle VALUE")
        self.assertEqual(self.new_problems(), ["the changelog does not say what replaces `--kettle`"])

    def test_a_name_that_exists_is_not_listed_as_removed(self) -> None:
        self.append(promises.REMOVED, "metric litek8s_vip_info")
        self.assertIn("still exists", self.new_problems()[0])


if __name__ == "__main__":
    unittest.main()
