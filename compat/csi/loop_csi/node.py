"""The node plugin: CSI's Identity and Node services. It checks each call against the rules for the caller."""

import os
import threading
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from . import NAME, SOCKET, TOPOLOGY_KEY, faults, kernel, rpc
from . import messages as csi
from .journal import NODE, require
from .volume import Kind, Volume

# Not the Node's name, so that the controller depends on the CSINode.
NODE_ID = f"id-of-{NODE}"
# The kubelet makes up the handle of an inline volume.
INLINE_PREFIX = "csi-"


def get_plugin_info(request: csi.Empty) -> csi.GetPluginInfoResponse:
    return csi.GetPluginInfoResponse(NAME, "1")


def empty(request: csi.Empty) -> csi.Empty:
    return request


def get_info(request: csi.Empty) -> csi.NodeGetInfoResponse:
    return csi.NodeGetInfoResponse(NODE_ID, int(os.getenv("MAX_VOLUMES", "0")), csi.Topology({TOPOLOGY_KEY: NODE}))


def get_capabilities(request: csi.Empty) -> csi.NodeGetCapabilitiesResponse:
    return csi.NodeGetCapabilitiesResponse([csi.NodeServiceCapability(csi.Rpc(one)) for one in csi.NodeRpc])


def attached_volume(request: csi.NodeStageVolumeRequest | csi.NodePublishVolumeRequest) -> Volume:
    volume, capability = Volume(request.volume_id), request.volume_capability
    require(NODE_ID in volume.nodes(), f"{volume} is used without being attached")
    require(request.publish_context == {"node": NODE_ID}, f"{volume} has the publish context {request.publish_context}")
    require(request.volume_context.get("kind") == volume.kind, f"{volume} lacks its attributes")
    access_type = capability.block if volume.kind == Kind.BLOCK else capability.mount
    require(access_type and capability.access_mode.mode != csi.Mode.UNKNOWN, f"{volume} is used with {capability}")
    return volume


def stage(request: csi.NodeStageVolumeRequest) -> csi.Empty:
    volume, path, mount = attached_volume(request), Path(request.staging_target_path), request.volume_capability.mount
    require(path.is_absolute() and path.is_dir(), f"{volume} is staged at {path}, which is no directory")
    if not kernel.is_mounted(path):
        volume.mount(path, mount.mount_flags if mount else [])
    volume.require_marker(path)
    return csi.Empty()


def unstage(request: csi.NodeUnstageVolumeRequest) -> csi.Empty:
    volume, path = Volume(request.volume_id), Path(request.staging_target_path)
    require(not volume.targets(), f"{volume} is unstaged while it is published")
    if kernel.is_mounted(path):
        require(NODE_ID in volume.nodes() or volume.is_fenced(), f"{volume} was detached before it is unstaged")
        volume.require_marker(path)
        kernel.unmount(path)
    if NODE_ID in volume.nodes():
        volume.require_unused(f"{volume} is unstaged while a container or a subPath has it mounted")
    return csi.Empty()


def publish(request: csi.NodePublishVolumeRequest) -> csi.Empty:
    target = Path(request.target_path)
    if request.volume_context.get("csi.storage.k8s.io/ephemeral") == "true":
        volume = Volume(request.volume_id)
        volume.create(Kind.DIRECTORY, 0)
        source = volume.data
        (source / "content").write_text(request.volume_context.get("content", ""))
    else:
        volume, source = attached_volume(request), Path(request.staging_target_path)
        require(kernel.is_mounted(source), f"{volume} is published without being staged")
    require(target.is_absolute() and target.parent.is_dir(), f"{volume} is published at {target}, which has no parent")
    if request.volume_capability.access_mode.mode == csi.Mode.SINGLE_NODE_SINGLE_WRITER:
        require(volume.targets() <= {target}, f"{volume} is published to a second pod")
    volume.require_marker(source)
    if not kernel.is_mounted(target):
        volume.add_target(target)
        if volume.kind == Kind.BLOCK:
            source = kernel.partition(kernel.device_of(source), 2)
            target.touch()
        else:
            target.mkdir(exist_ok=True)
        kernel.mount(source, target, ["bind"])
    if request.readonly:
        kernel.mount(source, target, ["remount", "bind", "ro"])
    return csi.Empty()


def unpublish(request: csi.NodeUnpublishVolumeRequest) -> csi.Empty:
    volume, target = Volume(request.volume_id), Path(request.target_path)
    if kernel.is_mounted(target):
        require(target in volume.targets(), f"{volume} is unpublished at {target}, where another volume is")
        if target.is_dir():
            volume.require_marker(target)
        kernel.unmount(target)
    if target.is_dir():
        require(not any(target.iterdir()), f"{target} was written to while {volume} was not mounted")
        target.rmdir()
    else:
        target.unlink(missing_ok=True)
    if volume.handle.startswith(INLINE_PREFIX):
        volume.delete()
    return csi.Empty()


def get_volume_stats(request: csi.NodeGetVolumeStatsRequest) -> csi.NodeGetVolumeStatsResponse:
    volume, path = Volume(request.volume_id), Path(request.volume_path)
    if not kernel.is_mounted(path):
        raise rpc.Status("NOT_FOUND", f"{volume} is not at {path}")
    if volume.kind == Kind.BLOCK:
        return csi.NodeGetVolumeStatsResponse([csi.VolumeUsage(0, volume.size, 0, csi.Unit.BYTES)])
    stat = os.statvfs(path)
    available, total, free = (blocks * stat.f_frsize for blocks in (stat.f_bavail, stat.f_blocks, stat.f_bfree))
    inodes = csi.VolumeUsage(stat.f_ffree, stat.f_files, stat.f_files - stat.f_ffree, csi.Unit.INODES)
    return csi.NodeGetVolumeStatsResponse([csi.VolumeUsage(available, total, total - free, csi.Unit.BYTES), inodes])


def expand(request: csi.NodeExpandVolumeRequest) -> csi.NodeExpandVolumeResponse:
    volume, path, size = Volume(request.volume_id), Path(request.volume_path), request.capacity_range.required_bytes
    require(kernel.is_mounted(path), f"{volume} is expanded at {path}, where it is not mounted")
    if volume.kind not in (Kind.XFS, Kind.BLOCK):
        raise rpc.Status("INVALID_ARGUMENT", f"a volume of kind {volume.kind} does not grow")
    require(0 < size <= volume.size, f"{volume} is expanded to {size} bytes, but the controller gave it {volume.size}")
    volume.grow(path)
    return csi.NodeExpandVolumeResponse(volume.size)


@dataclass(eq=False)
class Call:
    name: str
    # The path of one pod, or None for a call that concerns the whole volume.
    target: str | None
    is_awaited: Callable[[], bool]

    def conflicts_with(self, other: "Call") -> bool:
        """A caller that has crashed or timed out cannot know that its call still runs."""
        if "NodeGetVolumeStats" in (self.name, other.name) or not (self.is_awaited() and other.is_awaited()):
            return False
        return None in (self.target, other.target) or self.target == other.target


@dataclass
class InFlight:
    calls: list[Call] = field(default_factory=list)
    # Held during an effect, but not during a hang.
    lock: threading.Lock = field(default_factory=threading.Lock)


IN_FLIGHT: dict[str, InFlight] = {}


def intercept(name: str, method: rpc.Method, request: Any, is_awaited: Callable[[], bool]) -> object:
    fields = asdict(request)
    if "volume_id" not in fields:
        return faults.run(name, NODE, fields, lambda: method(request), is_awaited)
    volume, in_flight = Volume(request.volume_id), IN_FLIGHT.setdefault(request.volume_id, InFlight())
    call = Call(name, fields.get("target_path") or fields.get("volume_path"), is_awaited)

    def effect() -> object:
        with in_flight.lock:
            # It must not overtake the calls that its caller has made since.
            if not is_awaited():
                raise rpc.Status("CANCELLED", "the caller has gone")
            return method(request)

    in_flight.calls.append(call)
    try:
        for other in in_flight.calls.copy():
            require(other is call or not call.conflicts_with(other), f"{name} of {volume} overlaps {other.name}")
        return faults.run(name, volume.subject, fields, effect, is_awaited)
    finally:
        in_flight.calls.remove(call)


SERVICES: dict[str, dict[str, rpc.Method]] = {
    "csi.v1.Identity": {"GetPluginInfo": get_plugin_info, "GetPluginCapabilities": empty, "Probe": empty},
    "csi.v1.Node": {
        "NodeGetInfo": get_info,
        "NodeGetCapabilities": get_capabilities,
        "NodeStageVolume": stage,
        "NodeUnstageVolume": unstage,
        "NodePublishVolume": publish,
        "NodeUnpublishVolume": unpublish,
        "NodeGetVolumeStats": get_volume_stats,
        "NodeExpandVolume": expand,
    },
}

if __name__ == "__main__":
    rpc.serve(SOCKET, SERVICES, intercept)
