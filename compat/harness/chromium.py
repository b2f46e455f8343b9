"""Shows a live page in a headless Chromium, driven over a pipe by the DevTools protocol."""

import base64
import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from harness.client import Json
from harness.waiting import expect, wait_for

FLAGS = [
    "--headless",
    # Chromium has no sandbox when it runs as root.
    "--no-sandbox",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-background-networking",
    "--no-proxy-server",
    "--hide-scrollbars",
    "--force-prefers-reduced-motion",
]
SCREEN = {"width": 1280, "height": 800, "deviceScaleFactor": 1.5, "mobile": False}


class Tab:
    def __init__(self, commands: IO[bytes], replies: IO[bytes]) -> None:
        self._commands, self._replies = commands, replies
        self._session: dict[str, str] = {}
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self._session["sessionId"] = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        self.call("Emulation.setDeviceMetricsOverride", **SCREEN)

    def call(self, method: str, **parameters: Json) -> Json:
        self._commands.write(json.dumps({"id": 1, "method": method, "params": parameters} | self._session).encode())
        self._commands.write(b"\0")
        self._commands.flush()
        message = bytearray()
        while byte := self._replies.read(1):
            if byte != b"\0":
                message += byte
            elif "id" in (reply := json.loads(message)):
                return reply["result"]
            else:
                message.clear()
        raise ChildProcessError(f"Chromium exited during {method}")

    def evaluate(self, expression: str) -> Json:
        """The value of a JavaScript expression, or of the promise that it returns."""
        reply = self.call("Runtime.evaluate", expression=expression, awaitPromise=True, returnByValue=True)
        expect("exceptionDetails" not in reply, reply.get("exceptionDetails"))
        return reply["result"].get("value")


@contextmanager
def empty_tab(profile: Path) -> Iterator[Tab]:
    # Chromium reads commands from descriptor 3 and answers on 4. It exits when the pipe is closed.
    shell = 'exec timeout 900 chromium "$@" 3<&0 4>&1 >/dev/null 2>&1 </dev/null'
    command = ["sh", "-c", shell, "sh", f"--user-data-dir={profile}", *FLAGS]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin and process.stdout
        yield Tab(process.stdin, process.stdout)


def screenshot(url: str, is_ready: str, profile: Path) -> bytes:
    """Returns a PNG image of the page, taken once the JavaScript expression `is_ready` is true."""
    with empty_tab(profile) as tab:
        tab.call("Page.navigate", url=url)
        wait_for(is_ready, lambda: tab.call("Runtime.evaluate", expression=is_ready)["result"].get("value"), interval=1)
        return base64.b64decode(tab.call("Page.captureScreenshot")["data"])
