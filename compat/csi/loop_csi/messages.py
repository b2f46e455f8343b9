"""The messages of CSI 1.x and of the kubelet's plugin registration that the driver uses, with their field numbers."""

from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated

Strings = dict[str, str]


class Mode(IntEnum):
    UNKNOWN = 0
    SINGLE_NODE_SINGLE_WRITER = 6


class NodeRpc(IntEnum):
    STAGE_UNSTAGE_VOLUME = 1
    GET_VOLUME_STATS = 2
    EXPAND_VOLUME = 3
    SINGLE_NODE_MULTI_WRITER = 5


class Unit(IntEnum):
    BYTES = 1
    INODES = 2


@dataclass
class Empty:
    pass


@dataclass
class PluginInfo:
    type: Annotated[str, 1]
    name: Annotated[str, 2]
    endpoint: Annotated[str, 3]
    supported_versions: Annotated[list[str], 4]


@dataclass
class RegistrationStatus:
    plugin_registered: Annotated[bool, 1]
    error: Annotated[str, 2]


@dataclass
class GetPluginInfoResponse:
    name: Annotated[str, 1]
    vendor_version: Annotated[str, 2]


@dataclass
class Topology:
    segments: Annotated[Strings, 1]


@dataclass
class NodeGetInfoResponse:
    node_id: Annotated[str, 1]
    max_volumes_per_node: Annotated[int, 2]
    accessible_topology: Annotated[Topology, 3]


@dataclass
class Rpc:
    type: Annotated[int, 1]


@dataclass
class NodeServiceCapability:
    rpc: Annotated[Rpc, 1]


@dataclass
class NodeGetCapabilitiesResponse:
    capabilities: Annotated[list[NodeServiceCapability], 1]


@dataclass
class MountVolume:
    fs_type: Annotated[str, 1]
    mount_flags: Annotated[list[str], 2]


@dataclass
class AccessMode:
    mode: Annotated[int, 1]


@dataclass
class VolumeCapability:
    block: Annotated[Empty | None, 1]
    mount: Annotated[MountVolume | None, 2]
    access_mode: Annotated[AccessMode, 3]


@dataclass
class NodeStageVolumeRequest:
    volume_id: Annotated[str, 1]
    publish_context: Annotated[Strings, 2]
    staging_target_path: Annotated[str, 3]
    volume_capability: Annotated[VolumeCapability, 4]
    secrets: Annotated[Strings, 5]
    volume_context: Annotated[Strings, 6]


@dataclass
class NodeUnstageVolumeRequest:
    volume_id: Annotated[str, 1]
    staging_target_path: Annotated[str, 2]


@dataclass
class NodePublishVolumeRequest:
    volume_id: Annotated[str, 1]
    publish_context: Annotated[Strings, 2]
    staging_target_path: Annotated[str, 3]
    target_path: Annotated[str, 4]
    volume_capability: Annotated[VolumeCapability, 5]
    readonly: Annotated[bool, 6]
    secrets: Annotated[Strings, 7]
    volume_context: Annotated[Strings, 8]


@dataclass
class NodeUnpublishVolumeRequest:
    volume_id: Annotated[str, 1]
    target_path: Annotated[str, 2]


@dataclass
class NodeGetVolumeStatsRequest:
    volume_id: Annotated[str, 1]
    volume_path: Annotated[str, 2]


@dataclass
class VolumeUsage:
    available: Annotated[int, 1]
    total: Annotated[int, 2]
    used: Annotated[int, 3]
    unit: Annotated[int, 4]


@dataclass
class NodeGetVolumeStatsResponse:
    usage: Annotated[list[VolumeUsage], 1]


@dataclass
class CapacityRange:
    required_bytes: Annotated[int, 1]


@dataclass
class NodeExpandVolumeRequest:
    volume_id: Annotated[str, 1]
    volume_path: Annotated[str, 2]
    capacity_range: Annotated[CapacityRange, 3]
    staging_target_path: Annotated[str, 4]
    volume_capability: Annotated[VolumeCapability | None, 5]
    secrets: Annotated[Strings, 6]


@dataclass
class NodeExpandVolumeResponse:
    capacity_bytes: Annotated[int, 1]
