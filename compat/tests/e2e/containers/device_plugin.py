"""A device plugin for the tests, on Debian's gRPC. It has three resources, each with the devices `a`, `b` and `c`.

example.com/plain   gives a variable, a mount and device nodes, and prefers the last devices
example.com/cdi     gives CDI names, asks for PreStartContainer, and registers through plugins_registry
example.com/stuck   never answers Allocate

Files in /control steer it: `off` keeps it from running, and `unhealthy-ID` marks a device. `calls` is its log.
"""

import json
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path
from typing import Any
from urllib.parse import quote

grpc = import_module("grpc")
CONTROL = Path("/control")
CONTROL_ON_NODE = "/var/log/plugin"
KUBELET = Path("/var/lib/kubelet/device-plugins/kubelet.sock")
REGISTRY = Path("/var/lib/kubelet/plugins_registry")
IDS = ["a", "b", "c"]
INTERVAL = 0.1


def field(number: int, *parts: str | bytes) -> bytes:
    """A protobuf string or message of less than 16 KiB."""
    value = b"".join(part.encode() if isinstance(part, str) else part for part in parts)
    high, low = divmod(len(value), 128)
    return bytes([number << 3 | 2, *([low | 128, high] if high else [low])]) + value


def flag(number: int) -> bytes:
    return bytes([number << 3, 1])


def first_field(message: bytes) -> list[bytes]:
    """The values of field 1, each shorter than 128 bytes."""
    values = []
    while message.startswith(b"\x0a"):
        end = 2 + message[1]
        values.append(message[2:end])
        message = message[end:]
    return values


class Plugin:
    def __init__(self, name: str, directory: Path) -> None:
        self.name, self.resource, self.socket = name, f"example.com/{name}", directory / f"{name}.sock"
        methods = {
            "GetDevicePluginOptions": unary(lambda _: flag(1 if name == "cdi" else 2)),
            "ListAndWatch": grpc.unary_stream_rpc_method_handler(list_and_watch),
            "GetPreferredAllocation": unary(lambda it: field(1, field(1, max(first_field(first_field(it)[0]))))),
            "Allocate": unary(self.allocate),
            "PreStartContainer": unary(self.pre_start),
        }
        registration = {
            "GetInfo": unary(lambda _: field(1, "DevicePlugin") + field(2, self.resource) + field(4, "v1beta1")),
            "NotifyRegistrationStatus": unary(lambda _: b""),
        }
        services = {"v1beta1.DevicePlugin": methods, "pluginregistration.Registration": registration}
        handlers = [grpc.method_handlers_generic_handler(*service) for service in services.items()]
        self.server = grpc.server(ThreadPoolExecutor(32), handlers)
        self.server.add_insecure_port(f"unix:{self.socket}")
        self.server.start()

    def record(self, call: str, request: bytes) -> str:
        ids = b",".join(first_field(request)).decode()
        with (CONTROL / "calls").open("a") as calls:
            print(self.name, call, ids, file=calls)
        return ids

    def pre_start(self, request: bytes) -> bytes:
        self.record("PreStartContainer", request)
        return b""

    def allocate(self, request: bytes) -> bytes:
        ids = self.record("Allocate", first_field(request)[0])
        if self.name == "stuck":
            time.sleep(3600)
        if self.name == "cdi":
            return field(1, field(5, field(1, f"{self.resource}={ids}")))
        return field(
            1,
            *(field(1, field(1, name), field(2, ids)) for name in ("IDS", "OVERRIDDEN")),
            field(2, field(1, "/driver"), field(2, CONTROL_ON_NODE), flag(3)),
            field(3, field(1, "/dev/plain"), field(2, "/dev/loop-control"), field(3, "r")),
            field(3, field(1, "/dev/directory"), field(2, "/dev/net"), field(3, "mrw")),
        )


def unary(method: Callable[[bytes], bytes]) -> Any:
    return grpc.unary_unary_rpc_method_handler(lambda request, _: method(request))


def list_and_watch(_: bytes, context: Any) -> Iterator[bytes]:
    while context.is_active():
        health = {name: "Unhealthy" if (CONTROL / f"unhealthy-{name}").exists() else "Healthy" for name in IDS}
        yield b"".join(field(1, field(1, name), field(2, health[name])) for name in IDS)
        time.sleep(INTERVAL)


def register(resource: str, socket: Path) -> None:
    """With the authority that grpc-go makes of a bare path."""
    with grpc.insecure_channel(
        f"unix:{KUBELET}", [("grpc.default_authority", quote(str(KUBELET), safe=""))]
    ) as channel:
        request = field(1, "v1beta1") + field(2, socket.name) + field(3, resource)
        channel.unary_unary("/v1beta1.Registration/Register")(request, timeout=60, wait_for_ready=True)


def check_pod_resources() -> None:
    """As an exporter, while the pod `first` has the device `c`. Calls share a connection, and so its header table."""
    path = "/var/lib/kubelet/pod-resources/kubelet.sock"
    name, plain = field(1, "first") + field(2, "default"), field(1, "example.com/plain")
    first = field(1, name, field(3, field(1, "app"), field(2, plain, field(2, "c"))))
    with grpc.insecure_channel(f"unix:{path}", [("grpc.default_authority", path)]) as channel:
        for method, request, expected in 2 * [
            ("v1.PodResourcesLister/List", b"", first),
            ("v1alpha1.PodResourcesLister/List", b"", first),
            ("v1.PodResourcesLister/Get", name, first),
            ("v1.PodResourcesLister/Get", field(1, "other"), b"UNKNOWN"),
            ("v1.PodResourcesLister/GetAllocatableResources", b"", field(1, plain, *(field(2, it) for it in IDS))),
            ("v1.PodResourcesLister/Watch", b"", b"UNIMPLEMENTED"),
        ]:
            try:
                response = channel.unary_unary(f"/{method}")(request, timeout=60)
            except grpc.RpcError as error:
                response = error.code().name.encode()
            if expected not in response:
                raise SystemExit(f"{method} returned {response!r}")


def write_cdi_spec() -> None:
    common = {
        "deviceNodes": [{"path": "/dev/cdi", "hostPath": "/dev/loop-control"}],
        "mounts": [{"hostPath": CONTROL_ON_NODE, "containerPath": "/driver", "options": ["ro", "bind"]}],
        "hooks": [
            {"hookName": "createRuntime", "path": "/bin/sh", "args": ["sh", "-c", f"cat >{CONTROL_ON_NODE}/hook"]}
        ],
        "additionalGids": [44],
    }
    devices = [{"name": name, "containerEdits": {"env": [f"IDS={name}"]}} for name in IDS]
    spec = {"cdiVersion": "0.7.0", "kind": "example.com/cdi", "containerEdits": common, "devices": devices}
    Path("/cdi/example.json").write_text(json.dumps(spec))


def main() -> None:
    while (CONTROL / "off").exists():
        time.sleep(INTERVAL)
    write_cdi_spec()
    plugins = [Plugin("plain", KUBELET.parent), Plugin("stuck", KUBELET.parent), Plugin("cdi", REGISTRY)]
    try:
        register("cpu", plugins[0].socket)
    except grpc.RpcError as error:
        print(error.details(), flush=True)
    for plugin in plugins[:2]:
        register(plugin.resource, plugin.socket)
    while plugins[0].socket.exists() and not (CONTROL / "off").exists():
        time.sleep(INTERVAL)


if __name__ == "__main__":
    try:
        main()
    except grpc.RpcError as failure:
        print(failure, flush=True)
    # As a crash: no call is ended, and the sockets stay.
    os._exit(1)
