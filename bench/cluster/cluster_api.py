"""An API server on loopback, and an asynchronous HTTP/1.1 client that costs little processor time."""

import asyncio
import base64
import contextlib
import json
import re
import socket
import ssl
import subprocess
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

# What a request raises when the server is away.
UNREACHABLE = (OSError, asyncio.IncompleteReadError)
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class ApiError(RuntimeError):
    def __init__(self, code: int, text: str) -> None:
        super().__init__(f"{code} {text}")
        self.code = code


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


class Server:
    """`litek8s apiserver` with its controllers and its scheduler."""

    def __init__(self, binary: Path, directory: Path, flags: list[str]) -> None:
        self.port, self.directory = free_port(), directory
        self._command = [str(binary), "apiserver", f"--data-dir={directory}/data", f"--listen=127.0.0.1:{self.port}"]
        self._command += ["--advertise-address=127.0.0.1", f"--raft-port={free_port()}", *flags]
        self._earlier_cpu = 0.0
        self._process = self._spawn()

    def _spawn(self) -> subprocess.Popen[bytes]:
        with (self.directory / "log").open("ab") as log:
            return subprocess.Popen(self._command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()

    def crash_and_start(self) -> None:
        self._earlier_cpu = self.cpu_seconds()
        self.stop()
        self._process = self._spawn()

    def check(self) -> None:
        if self._process.poll() is not None:
            raise RuntimeError(f"the server has ended:\n{(self.directory / 'log').read_text()[-2000:]}")

    def cpu_seconds(self) -> float:
        # The ID of another process's clock, as clock_getcpuclockid(3) computes it.
        return self._earlier_cpu + time.clock_gettime((~self._process.pid << 3) | 2)

    def peak_mib(self) -> float:
        """The largest resident set of the present process."""
        status = Path(f"/proc/{self._process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) / 1024

    def tls(self) -> ssl.SSLContext:
        """The administrator's credentials. Raises `OSError` until the server has written them."""
        kubeconfig = (self.directory / "data/admin.kubeconfig").read_text()
        data = {name: base64.b64decode(text) for name, text in re.findall(r'([\w-]+)-data"?: "?([\w+/=]+)', kubeconfig)}
        context = ssl.create_default_context(cadata=data["certificate-authority"].decode())
        identity = self.directory / "identity.pem"
        identity.touch(mode=0o600)
        identity.write_bytes(data["client-certificate"] + b"\n" + data["client-key"])
        context.load_cert_chain(identity)
        return context


class Client:
    """Sends at most `connections` requests at a time. A watch has a connection of its own."""

    def __init__(self, port: int, tls: ssl.SSLContext, connections: int) -> None:
        self._port, self._tls = port, tls
        self._slots = asyncio.Semaphore(connections)
        self._idle: list[Connection] = []

    async def _connect(self) -> Connection:
        return await asyncio.open_connection("127.0.0.1", self._port, ssl=self._tls)

    def close(self) -> None:
        while self._idle:
            self._idle.pop()[1].transport.abort()

    async def send(self, method: str, path: str, body: Any = None) -> bytes:
        """PATCH sends a strategic merge patch."""
        async with self._slots:
            while self._idle and self._idle[-1][0].at_eof():
                self._idle.pop()[1].transport.abort()
            connection = self._idle.pop() if self._idle else await self._connect()
            try:
                code, length = await _request(connection, method, path, body)
                text = b"".join([chunk async for chunk in _body(connection[0], length)])
            except BaseException:
                connection[1].transport.abort()
                raise
            self._idle.append(connection)
        if code >= 300:
            raise ApiError(code, f"{method} {path}: {text.decode()}")
        return text

    async def get(self, path: str) -> Any:
        return json.loads(await self.send("GET", path))

    @contextlib.asynccontextmanager
    async def watch(self, path: str) -> AsyncIterator[AsyncIterator[Any]]:
        """The events of a watch that the server has accepted."""
        connection = await self._connect()
        try:
            code, length = await _request(connection, "GET", path, None)
            if code >= 300:
                raise ApiError(code, f"GET {path}")
            yield _events(_body(connection[0], length))
        finally:
            connection[1].transport.abort()


async def _request(connection: Connection, method: str, path: str, body: Any) -> tuple[int, int | None]:
    """Returns the status code and the length of the response; `None` if it comes in chunks."""
    reader, writer = connection
    data = b"" if body is None else json.dumps(body).encode()
    media = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
    head = f"{method} {path} HTTP/1.1\r\nhost: localhost\r\nuser-agent: bench\r\ncontent-type: {media}\r\n"
    writer.write(f"{head}content-length: {len(data)}\r\n\r\n".encode() + data)
    response = await reader.readuntil(b"\r\n\r\n")
    length = re.search(rb"\r\ncontent-length: (\d+)", response)
    return int(response[9:12]), int(length[1]) if length else None


async def _body(reader: asyncio.StreamReader, length: int | None) -> AsyncIterator[bytes]:
    if length is not None:
        yield await reader.readexactly(length)
        return
    while size := int(await reader.readuntil(b"\r\n"), 16):
        yield (await reader.readexactly(size + 2))[:-2]
    await reader.readexactly(2)


async def _events(chunks: AsyncIterator[bytes]) -> AsyncIterator[Any]:
    rest = b""
    async for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            yield json.loads(line)
