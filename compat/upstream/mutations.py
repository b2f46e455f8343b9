"""The one-field mistakes that people make in a manifest, and the changes that they make to an object."""

import copy
from collections.abc import Iterator
from dataclasses import dataclass

from harness.client import Json

FieldPath = tuple[str | int, ...]

MAPS = {"labels", "annotations", "matchLabels", "nodeSelector", "data", "stringData", "binaryData", "parameters"}
AMOUNTS = {"limits", "requests", "hard", "used", "capacity", "allocatable", "max", "min", "default", "defaultRequest"}
# For some values of enumerations, another valid one.
PAIRS = """TCP UDP, ClusterIP NodePort, LoadBalancer ClusterIP, Always Never, OnFailure Never, IfNotPresent Always,
ReadWriteOnce ReadWriteMany, Retain Delete, Filesystem Block, OrderedReady Parallel, IPv4 IPv6, Local Cluster,
Immediate WaitForFirstConsumer, SingleStack PreferDualStack, Indexed NonIndexed, Role ClusterRole, Namespaced Cluster,
Queue Reject, Resource Pods, Normal Warning, True False, User Group"""
OTHER = {one: other for one, other in map(str.split, PAIRS.split(","))}


@dataclass(frozen=True)
class Mutation:
    """Gives a field a new value, removes it, or renames it."""

    name: str
    path: FieldPath
    value: Json = None

    @property
    def pointer(self) -> str:
        return "".join("/" + str(key).replace("~", "~0").replace("/", "~1") for key in self.path)

    def applied(self, manifest: Json) -> Json:
        parent = result = copy.deepcopy(manifest)
        for key in self.path[:-1]:
            parent = parent[key]
        if self.name == "missing":
            del parent[self.path[-1]]
        elif self.name == "bad-key":
            parent[self.value] = parent.pop(self.path[-1])
        else:
            parent[self.path[-1]] = self.value
        return result

    def json_patch(self) -> Json:
        if self.name == "missing":
            return [{"op": "remove", "path": self.pointer}]
        return [{"op": "replace", "path": self.pointer, "value": self.value}]


def dotted(path: FieldPath) -> str:
    return ".".join(key for key in path if isinstance(key, str))


def fields(value: Json, path: FieldPath = ()) -> Iterator[tuple[FieldPath, Json]]:
    inner = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, item in inner:
        if (*path, key) not in (("kind",), ("apiVersion",)) and key != "openAPIV3Schema":
            yield (*path, key), item
            yield from fields(item, (*path, key))


def mistakes(manifest: Json) -> Iterator[Mutation]:
    for path, value in fields(manifest):
        key, parent = path[-1], path[-2] if len(path) > 1 else ""
        if isinstance(key, str) and parent in MAPS | AMOUNTS:
            yield Mutation("bad-key", path, key.capitalize() if parent in AMOUNTS else f"{key} x")
        if isinstance(key, str) and path != ("metadata",):
            yield Mutation("missing", path)
        for name, wrong in wrong_values(value, is_amount=parent in AMOUNTS):
            yield Mutation(name, path, wrong)


def wrong_values(value: Json, *, is_amount: bool) -> Iterator[tuple[str, Json]]:
    if isinstance(value, list):
        yield from [("duplicate", value + value[-1:]), ("null-item", [*value, None])]
    elif isinstance(value, bool):
        yield "flipped", not value
    elif is_amount and not isinstance(value, dict):
        yield from [("negative", f"-{value}"), ("huge", "9000Gi"), ("zero", "0")]
    elif isinstance(value, int):
        yield from [("negative", -1), ("zero", 0), ("huge", 70000)]
    elif isinstance(value, str) and value:
        yield from [("bad-name", f"{value}_X"), ("empty", "")]
        if value[0].isalpha():
            yield "wrong-case", value.lower() if value[0].isupper() else value.capitalize()


def changes(stored: Json) -> Iterator[Mutation]:
    for path, value in fields({key: part for key, part in stored.items() if key not in ("metadata", "status")}):
        if isinstance(path[-1], str):
            yield Mutation("missing", path)
        if isinstance(value, bool):
            yield Mutation("changed", path, not value)
        elif isinstance(value, int):
            yield Mutation("changed", path, value + 1)
        elif isinstance(value, str) and len(path) > 1 and path[-2] in AMOUNTS:
            yield Mutation("changed", path, f"1{value}")
        elif isinstance(value, str):
            yield Mutation("changed", path, OTHER.get(value, value[:-1] + ("8" if value.endswith("7") else "7")))
