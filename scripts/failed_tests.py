#!/usr/bin/env python3
"""Prints the error of each failed test in nextest's JUnit report, without the logs of its cluster."""

import re
import sys
from xml.etree import ElementTree

MAX_LINES = 25
MAX_COLUMNS = 400
ERROR = re.compile(r"^(Error: |thread .* panicked at )", re.MULTILINE)


def main(report: str) -> None:
    for test in ElementTree.parse(report).iter("testcase"):
        if test.find("failure") is None and test.find("error") is None:
            continue
        output = test.findtext("system-err", "")
        starts = [match.start() for match in ERROR.finditer(output)]
        lines = output[starts[-1] :].splitlines()[:MAX_LINES] if starts else output.splitlines()[-MAX_LINES:]
        print(f"{test.get('name')}:", *(f"    {line[:MAX_COLUMNS]}" for line in lines), sep="\n")


if __name__ == "__main__":
    main(sys.argv[1])
