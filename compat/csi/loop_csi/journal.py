"""What tests read: every call, and every violation of CSI's rules. All processes append to the same two files."""

import json
import os
import time
from pathlib import Path

from .rpc import Status

# The folder that all nodes share.
STORAGE = Path("/storage")
NODE = os.environ["NODE_NAME"]


def append(path: Path, line: str) -> None:
    # A single write with O_APPEND, so that lines do not mix.
    with path.open("ab", buffering=0) as file:
        file.write(f"{line}\n".encode())


def record(call: str, subject: str, outcome: str, request: object) -> None:
    entry = {"time": time.time(), "node": NODE, "call": call, "subject": subject, "outcome": outcome}
    append(STORAGE / "calls", json.dumps({**entry, "request": request}))


def require(holds: object, violation: str) -> None:
    """Records a violation, and refuses the call."""
    if not holds:
        append(STORAGE / "violations", f"{time.time():.3f} {NODE}: {violation}")
        raise Status("FAILED_PRECONDITION", violation)
