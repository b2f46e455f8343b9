"""Relative links in Markdown, and the pages that messages and comments name, lead to files and headings that exist."""

import os
import re
import subprocess
import sys

LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
FENCE = re.compile(r"```.*?```", re.S)
# A page by its path from the root. After a revision, as in `git show COMMIT:PATH`, it is a page of that revision.
PAGE = re.compile(r"(?<![\w-])(?<![0-9a-f}]:)docs/[\w./-]+\.md(?:#[\w-]+)?")
# The files that name pages which are not in this tree, and those pages' names.
NOT_OURS = {
    "doctor/notify/src/format.rs": {"alerts_api.md"},  # Alertmanager's
    "scripts/docs_site.py": {"contents.md"},  # written while the site is built
    "scripts/test_docs_site.py": {"guide.md", "forgotten.md"},  # made up by the test
}


def anchors(path):
    """The names a Markdown file's headings can be linked by."""
    with open(path, encoding="utf-8") as file:
        text = FENCE.sub("", file.read())
    headings = re.findall(r"^#+\s+(.*)$", text, re.M)
    return {re.sub(r"[^\w\- ]", "", h.lower()).strip().replace(" ", "-") for h in headings}


def problem(target, anchor):
    if not os.path.exists(target):
        return "no such file"
    if anchor and target.endswith(".md") and anchor not in anchors(target):
        return "no such heading"
    return None


def broken_links(path):
    with open(path, encoding="utf-8") as file:
        text = FENCE.sub("", file.read())
    for link in LINK.findall(text):
        if re.match(r"[a-z]+:", link):
            continue
        file_part, _, anchor = link.partition("#")
        target = os.path.normpath(os.path.join(os.path.dirname(path), file_part)) if file_part else path
        if found := problem(target, anchor):
            yield f"{path}: {link}: {found}"


def broken_mentions(path):
    with open(path, encoding="utf-8", errors="replace") as file:
        for number, line in enumerate(file, 1):
            for mention in PAGE.findall(line):
                target, _, anchor = mention.partition("#")
                if os.path.basename(target) not in NOT_OURS.get(path, ()) and (found := problem(target, anchor)):
                    yield f"{path}:{number}: {mention}: {found}"


def main():
    listed = filter(os.path.isfile, subprocess.check_output(["git", "ls-files", "-z"], text=True).split("\0"))
    found = [line for path in listed for line in (broken_links if path.endswith(".md") else broken_mentions)(path)]
    print("\n".join(found))
    sys.exit(1 if found else 0)


main()
