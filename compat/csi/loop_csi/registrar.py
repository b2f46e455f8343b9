"""Registers the node plugin with the kubelet, as node-driver-registrar does. Its socket outlives a plugin's crash."""

import os
import signal
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any

from . import NAME, SOCKET, faults, rpc
from .journal import NODE
from .messages import Empty, PluginInfo, RegistrationStatus

REGISTRATION_SOCKET = Path(f"/registration/{NAME}-reg.sock")


def get_info(request: Empty) -> PluginInfo:
    return PluginInfo("CSIPlugin", NAME, f"/var/lib/kubelet/plugins/{NAME}/csi.sock", ["1.0.0"])


def notify(request: RegistrationStatus) -> Empty:
    """Stays after a failure, so that it is the kubelet that has to try again."""
    print(request, flush=True)
    return Empty()


def intercept(name: str, method: rpc.Method, request: Any, is_awaited: Callable[[], bool]) -> object:
    return faults.run(name, NODE, asdict(request), lambda: method(request), is_awaited)


def deregister(*_: object) -> None:
    REGISTRATION_SOCKET.unlink(missing_ok=True)
    os._exit(0)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, deregister)
    rpc.await_server(SOCKET)
    methods: dict[str, rpc.Method] = {"GetInfo": get_info, "NotifyRegistrationStatus": notify}
    rpc.serve(str(REGISTRATION_SOCKET), {"pluginregistration.Registration": methods}, intercept)
