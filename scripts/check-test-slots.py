"""Checks that nextest can start every test of a group, in whatever order the running tests end.

nextest starts a waiting test only when another test of its group ends, and drops it if too few slots are
free at that moment. A test that ends frees enough for its successor if both take the same number of slots. In a group
with several sizes, the other groups must leave room for the largest.
"""

import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

CONFIGURATION = Path(".config/nextest.toml")
NO_GROUP = "@global"


def problems(text: str) -> Iterator[str]:
    configuration = tomllib.loads(text)
    profile = configuration["profile"]["default"]
    limits: dict[str, int] = {name: group["max-threads"] for name, group in configuration["test-groups"].items()}
    sizes: dict[str, set[int]] = {name: set() for name in limits}
    for override in profile["overrides"]:
        group = override.get("test-group")
        if group is None and "threads-required" in override:
            tests = " ".join(override["filter"].split())
            yield f"the override for {tests!r} sets threads-required; give it a test-group too"
        elif group not in (None, NO_GROUP):
            sizes[group].add(override.get("threads-required", 1))
    for name, taken in sizes.items():
        left = profile["test-threads"] - sum(limit for other, limit in limits.items() if other != name)
        if len(taken) > 1 and max(taken) > left:
            yield (
                f"a test of the group {name} takes {max(taken)} slots, and the other groups may leave only "
                f"{max(left, 0)}; give all tests of the group the same threads-required"
            )


if __name__ == "__main__":
    found = problems(CONFIGURATION.read_text(encoding="utf-8"))
    sys.exit("\n".join(f"{CONFIGURATION}: {problem}" for problem in found) or None)
