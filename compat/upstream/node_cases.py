"""The images and pods that node.py runs. Unless a pod has a command, it runs node/observe.sh."""

import json
import tarfile
from pathlib import Path

from harness.client import Json
from harness.image import configuration, tar
from harness.programs import run

FILES = Path(__file__).absolute().parent / "node"
END = bytes(1024)


def entry(name: str, content: bytes = b"", **fields: object) -> bytes:
    """An entry of a layer. `fields` are those of TarInfo."""
    info = tarfile.TarInfo(name)
    for key, value in {"size": len(content), "mode": 0o755, **fields}.items():
        setattr(info, key, value)
    return info.tobuf() + content + bytes(-len(content) % 512)


def folder(name: str, **fields: object) -> bytes:
    return entry(name, b"", type=tarfile.DIRTYPE, **fields)


def symlink(name: str, target: str, size: int = 0) -> bytes:
    return entry(name, type=tarfile.SYMTYPE, linkname=target, size=size)


SEED = entry("data/volume/seed", b"seed", uid=7, gid=8, mode=0o4750)
SPARSE = {"GNU.sparse.size": "9000", "GNU.sparse.numblocks": "1", "GNU.sparse.map": "4096,4"}
# The top layer of each image, and its execution parameters.
IMAGES: dict[str, tuple[bytes, Json]] = {
    "plain": (END, {}),
    "settings": (END, {"user": "app", "WORKINGDIR": "/new/folder", "Cmd": ["a", "b"], "Labels": None}),
    "volume": (folder("data/volume", uid=7) + SEED + END, {"Volumes": {"/data/volume/": {}, "/data/new": {}}}),
    "dialects": (
        folder("data/sized", size=1024)
        + entry("data/sized/a", b"a")
        + symlink("data/link", "sized/a", size=7)
        + symlink("var/run", "/run")
        + entry("data/sparse", b"data", pax_headers=SPARSE)
        + entry("data/.wh.lower")
        + entry("data/unpadded", b"x")[:513],
        {},
    ),
}


def write_images(directory: Path) -> Path:
    """All images in one archive, as `docker save` writes it."""
    run("cc", "-static", "-o", directory / "calls", FILES / "calls.c")
    base = b"".join(folder(name) for name in ("bin", "data", "etc", "var"))
    base += b"".join(symlink(f"bin/{x}", "busybox") for x in run("/bin/busybox", "--list").split() if x != "busybox")
    programs = {"bin/busybox": Path("/bin/busybox"), "calls": directory / "calls", "observe": FILES / "observe.sh"}
    base += b"".join(entry(name, path.read_bytes()) for name, path in programs.items())
    base += entry("etc/passwd", b"root:x:0:0::/root:/bin/sh\napp:x:7:8::/home/app:/bin/sh\n")
    base += entry("etc/group", b"root:x:0:\napp:x:8:\nextra:x:9:app\n") + entry("data/lower", b"lower") + END
    files, manifest = {"base.tar": base}, []
    for name, (layer, parameters) in IMAGES.items():
        config = configuration(
            [base, layer], {"Entrypoint": ["/observe"], "Env": ["PATH=/bin", "A=image"], **parameters}
        )
        files |= {f"{name}.json": json.dumps(config).encode(), f"{name}.tar": layer}
        layers = ["base.tar", f"{name}.tar"]
        manifest.append({"Config": f"{name}.json", "RepoTags": [f"localhost/{name}:1"], "Layers": layers})
    archive = directory / "images.tar"
    archive.write_bytes(tar({**files, "manifest.json": json.dumps(manifest).encode()}))
    return archive


def container(image: str = "plain", **fields: Json) -> Json:
    return {"name": "c", "image": f"localhost/{image}:1", **fields}


def pod(only: Json, **fields: Json) -> Json:
    return {"containers": [only], "restartPolicy": "Never", "terminationGracePeriodSeconds": 1, **fields}


def shell(script: str) -> list[str]:
    return ["sh", "-c", script]


FILTERED = {"seccompProfile": {"type": "RuntimeDefault"}}
RESTRICTED = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}, "runAsUser": 1000, **FILTERED}
VOLUMES: list[Json] = [
    {"name": "volume", "emptyDir": {}},
    {"name": "memory", "emptyDir": {"medium": "Memory"}},
    {"name": "fields", "downwardAPI": {"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]}},
]
MOUNTS = [{"name": volume["name"], "mountPath": f"/data/{volume['name']}"} for volume in VOLUMES]
PODS: dict[str, Json] = {
    **{f"image-{name}": pod(container(name)) for name in IMAGES},
    "read-only": pod(container("volume", securityContext={"readOnlyRootFilesystem": True})),
    "volume-below-mount": pod(
        container("volume", volumeMounts=[{"name": "volume", "mountPath": "/data"}]), volumes=VOLUMES[:1]
    ),
    "restricted": pod(container(securityContext=RESTRICTED)),
    "capabilities": pod(
        container(securityContext={"capabilities": {"add": ["SYS_ADMIN", "SYS_NICE", "UNKNOWN"]}, **FILTERED})
    ),
    "volumes": pod(
        container("volume", volumeMounts=[*MOUNTS, {"name": "volume", "mountPath": "/data/sub", "subPath": "a/b"}]),
        volumes=VOLUMES,
        securityContext={"runAsUser": 7, "runAsGroup": 20, "fsGroup": 30, "supplementalGroups": [40]},
    ),
    "settings": pod(
        container(
            args=["$(A)", "$$(A)", "$(B)"],
            env=[{"name": "A", "value": "pod"}],
            resources={"requests": {"cpu": "100m", "memory": "32Mi"}, "limits": {"cpu": "1", "memory": "64Mi"}},
        ),
        hostname="host",
        subdomain="domain",
        hostAliases=[{"ip": "192.0.2.9", "hostnames": ["alias"]}],
        securityContext={"sysctls": [{"name": "net.ipv4.tcp_keepalive_time", "value": "77"}]},
    ),
    "resolver": pod(
        container(),
        initContainers=[container(name="vpn", command=shell("echo nameserver 127.0.0.1 >/etc/resolv.conf"))],
    ),
    "privileged": pod(container(securityContext={"privileged": True, **FILTERED})),
    "shared-processes": pod(container(), shareProcessNamespace=True),
    "terminal": pod(container(stdin=True, tty=True)),
    "selinux": pod(container(securityContext={"seLinuxOptions": {"type": "container_t", "level": "s0:c1,c2"}})),
    "read-only-file": pod(
        container(volumeMounts=[{**MOUNTS[2], "subPath": "name", "readOnly": True, "recursiveReadOnly": "IfPossible"}]),
        volumes=VOLUMES[2:],
    ),
    "pod-limits": pod(
        container(), resources={"requests": {"memory": "256Mi"}, "limits": {"cpu": "500m", "memory": "512Mi"}}
    ),
    "no-huge-pages": pod(
        container(resources={"limits": {"hugepages-2Mi": "1Pi", "memory": "64Mi"}}), nodeName="node-1"
    ),
    "not-started": pod(
        container(command=["sleep", "600"], startupProbe={"exec": {"command": ["false"]}, "periodSeconds": 1})
    ),
    "ready-after-hook": pod(
        container(
            command=["sleep", "600"],
            lifecycle={"postStart": {"exec": {"command": ["touch", "/started"]}}},
            readinessProbe={"exec": {"command": ["cat", "/started"]}, "periodSeconds": 1, "timeoutSeconds": 30},
        )
    ),
    "message-from-log": pod(
        container(command=shell("echo last words; sleep 1; exit 3"), terminationMessagePolicy="FallbackToLogsOnError")
    ),
    "unsafe-sysctl": pod(container(), securityContext={"sysctls": [{"name": "kernel.msgmax", "value": "9000"}]}),
    "exit": pod(container(command=shell("echo last words >/dev/termination-log; exit 3"))),
    "no-program": pod(container(command=["/absent"])),
    "root-refused": pod(container(securityContext={"runAsNonRoot": True})),
    "not-live": pod(container(command=["sleep", "600"], livenessProbe={"tcpSocket": {"port": 80}, "periodSeconds": 1})),
    "ready": pod(
        container(
            command=["httpd", "-f", "-h", "/data"],
            readinessProbe={"httpGet": {"port": 80, "path": "/lower"}, "periodSeconds": 1},
        )
    ),
}
