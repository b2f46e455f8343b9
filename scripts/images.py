"""Makes container images from Debian's packages, without a registry: images.py NAME...

Each becomes the OCI archive .tools/images/NAME.tar with the image localhost/NAME:debian, and is made again only when
this file or oci.py has changed. Packages are unpacked, never installed. Every image has BusyBox as its first layer;
the second has the programs and the libraries that they load.
"""

import fcntl
import hashlib
import re
import shutil
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

import oci
from command import run
from oci import Layer

CACHE = Path(__file__).absolute().parent.parent / ".tools" / "images"
# Debian's names of architectures that are not OCI's.
ARCHITECTURES = {"armhf": "arm", "i386": "386", "ppc64el": "ppc64le"}
# Dependencies that hold shared libraries. LLVM and Perl are large, and none of the programs below needs them.
LIBRARY_PACKAGE = re.compile(r"(?!libllvm|libz3|libperl)(lib|zlib)")

PASSWD = """root:x:0:0:root:/root:/bin/sh
www-data:x:33:33::/var/www:/bin/false
redis:x:998:998::/data:/bin/false
postgres:x:999:999::/var/lib/postgresql:/bin/sh
nobody:x:65534:65534::/nonexistent:/bin/false
"""
GROUP = "root:x:0:\nwww-data:x:33:\nredis:x:998:\npostgres:x:999:\nnogroup:x:65534:\n"
NGINX_CONF = """user www-data;
pid /tmp/nginx.pid;
error_log /dev/stderr notice;
events {}
http {
    access_log /dev/stdout;
    server {
        listen 80;
        root /usr/share/nginx/html;
    }
}
"""
POSTGRES_PROGRAMS = "postgres", "initdb", "psql", "pg_isready", "pgbench"
POSTGRES_START = """#!/bin/sh
set -e
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    rm -rf "$PGDATA.new"
    initdb --auth=trust --locale=C --encoding=UTF8 --no-sync "$PGDATA.new"
    sync -f "$PGDATA.new"
    mv "$PGDATA.new" "$PGDATA"
fi
exec postgres "$@"
"""
# These scripts accept the ports, paths and variables that docs/recipes gives to the published images.
DNSMASQ_START = """#!/bin/sh
httpd -h /tmp
exec dnsmasq --no-daemon --log-queries --no-resolv --server="$FTLCONF_dns_upstreams" --address=/doubleclick.net/0.0.0.0
"""
MINIDLNA_CONF = "port=8096\nmedia_dir=/media\ndb_dir=/config\nlog_dir=/cache\n"
TRANSMISSION_START = """#!/bin/sh
exec transmission-daemon --foreground --config-dir /config --download-dir /downloads --no-dht --no-portmap \\
    --allowed '*.*.*.*' --auth --username "$USER" --password "$PASS"
"""


@dataclass(frozen=True)
class Recipe:
    """The second layer of an image, and its configuration. Paths are relative to the root."""

    command: list[str]
    # Patterns of the packages to unpack besides libraries: the first is asked for, the others are its dependencies.
    packages: list[str] = field(default_factory=list)
    # Further packages to ask for, on which the first does not depend.
    extra_packages: list[str] = field(default_factory=list)
    # Globs of programs and of modules that they load. Programs are linked from /usr/local/bin.
    programs: list[str] = field(default_factory=list)
    data: list[str] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=dict)
    # Directories that belong to the image's user.
    directories: list[str] = field(default_factory=list)
    uid: int = 0
    env: list[str] = field(default_factory=list)
    working_dir: str = "/"
    stop_signal: str = "SIGTERM"


RECIPES = {
    "busybox": Recipe(command=["sh"]),
    "nginx": Recipe(
        command=["nginx", "-g", "daemon off;"],
        packages=["nginx"],
        programs=["usr/sbin/nginx"],
        files={"etc/nginx/nginx.conf": NGINX_CONF, "usr/share/nginx/html/index.html": "Welcome to nginx\n"},
        directories=["var/lib/nginx", "var/log/nginx"],
        stop_signal="SIGQUIT",
    ),
    "redis": Recipe(
        command=["redis-server", "--protected-mode", "no"],
        packages=["redis-server", "redis-tools"],
        programs=["usr/bin/redis-server", "usr/bin/redis-cli"],
        directories=["data"],
        uid=998,
        working_dir="/data",
    ),
    "postgres": Recipe(
        command=["start-postgres"],
        packages=["postgresql", r"postgresql-(client-)?\d+", "tzdata"],
        extra_packages=["sqlite3"],
        programs=[f"usr/lib/postgresql/*/bin/{name}" for name in POSTGRES_PROGRAMS]
        + [f"usr/lib/postgresql/*/lib/{name}.so" for name in ("plpgsql", "dict_snowball", "amcheck")]
        + ["usr/bin/sqlite3"],
        data=[
            f"usr/share/postgresql/*/{name}"
            for name in ("*.*", "timezonesets/*", "tsearch_data/*", "extension/plpgsql*", "extension/amcheck*")
        ]
        + ["usr/share/zoneinfo/UTC", "usr/share/zoneinfo/Etc/UTC"],
        files={"usr/local/bin/start-postgres": POSTGRES_START},
        directories=["var/lib/postgresql", "run/postgresql"],
        uid=999,
        env=["PGDATA=/var/lib/postgresql/data"],
        stop_signal="SIGINT",
    ),
    # What the driver of compat/csi runs on. Its source comes from a ConfigMap.
    "csi": Recipe(
        command=["python3"],
        packages=["python3-grpcio", "python3-protobuf", r"python3[.\d]*-minimal"],
        extra_packages=["python3-six", "e2fsprogs", "xfsprogs"],
        programs=["usr/bin/python3", "**/sbin/mkfs.ext4", "**/sbin/mkfs.xfs", "**/sbin/xfs_growfs"]
        + [f"usr/lib/python3.*/lib-dynload/_{name}.*.so" for name in ("contextvars", "ctypes", "json", "ssl")]
        + ["usr/lib/python3/dist-packages/**/*.so"],
        data=["usr/lib/python3*/**/*.py", "etc/mke2fs.conf"],
    ),
    # The remaining images substitute for those that docs/recipes names.
    "dnsmasq": Recipe(
        command=["start-dnsmasq"],
        packages=["dnsmasq-base"],
        programs=["usr/sbin/dnsmasq"],
        files={"usr/local/bin/start-dnsmasq": DNSMASQ_START},
    ),
    "minidlna": Recipe(
        command=["minidlnad", "-S", "-P", "/tmp/minidlna.pid"],
        packages=["minidlna", "ocl-icd-libopencl1"],
        programs=["usr/sbin/minidlnad"],
        files={"etc/minidlna.conf": MINIDLNA_CONF},
    ),
    "transmission": Recipe(
        command=["start-transmission"],
        packages=["transmission-daemon"],
        programs=["usr/bin/transmission-daemon"],
        files={"usr/local/bin/start-transmission": TRANSMISSION_START},
    ),
    "wireguard": Recipe(
        command=["sh"],
        packages=["nftables"],
        extra_packages=["wireguard-go", "wireguard-tools"],
        programs=["usr/sbin/nft", "usr/bin/wg", "usr/bin/wireguard-go"],
    ),
    # Its default command is the web server that substitutes for Home Assistant.
    "mosquitto": Recipe(
        command=["sh", "-c", "hostname >/tmp/index.html; exec httpd -f -p 8123 -h /tmp"],
        packages=["mosquitto"],
        extra_packages=["mosquitto-clients"],
        programs=["usr/sbin/mosquitto", "usr/bin/mosquitto_passwd", "usr/bin/mosquitto_sub"],
    ),
}


def unpack(patterns: list[str], scratch: Path, *extra: str) -> Path:
    """Downloads and unpacks packages with the libraries that they depend on. Returns the root of their files."""
    # With an empty status file apt lists all dependencies, whatever this machine has installed.
    simulate = ["apt-get", "-s", "-o", "Dir::State::status=/dev/null", "--no-install-recommends", "install"]
    closure = re.findall(r"^Inst (\S+)", run(*simulate, patterns[0], *extra), re.MULTILINE)
    wanted = [name for name in closure if LIBRARY_PACKAGE.match(name) or re.fullmatch("|".join(patterns), name)]
    downloads = Path(tempfile.mkdtemp(dir=scratch))
    run("apt-get", "download", "-qq", "-o", "APT::Sandbox::User=root", *wanted, *extra, cwd=downloads)
    for package in sorted(downloads.glob("*.deb")):
        run("dpkg-deb", "-x", package, downloads / "root")
    return downloads / "root"


def find(root: Path, patterns: list[str]) -> list[Path]:
    found: list[Path] = []
    for pattern in patterns:
        matches = sorted(path for path in root.glob(pattern) if path.is_file())
        if not matches:
            sys.exit(f"images.py: Debian's packages have no {pattern}")
        found += matches
    return found


def add_libraries(layer: Layer, root: Path, program: Path) -> None:
    """Adds what the packages' own dynamic loader would load for a program, and the loader."""
    loader = next(path for path in sorted(root.glob("**/*-linux-*/ld-linux*.so*")) if not path.is_symlink())
    search = ":".join(str(path) for path in [*root.glob("lib/*-linux-*"), *root.glob("usr/lib/*-linux-*")])
    listed = run(loader, "--inhibit-cache", "--library-path", search, "--list", program)
    # NAME => FILE (ADDRESS), where the loader's name is the absolute path at which programs expect it.
    for name, file in re.findall(r"(\S+) => (.+) \(", listed):
        if not Path(file).resolve().is_relative_to(root.resolve()):
            sys.exit(f"images.py: {program.name} needs {name}, which is in none of the unpacked packages")
        layer.file(name[1:] if name.startswith("/") else f"usr/lib/{name}", Path(file).read_bytes())


def base_layer(scratch: Path) -> bytes:
    busybox = next(unpack(["busybox-static"], scratch).glob("**/bin/busybox"))
    layer = Layer()
    for applet in run(busybox, "--list").split():
        layer.link(f"bin/{applet}", "busybox")
    layer.file("bin/busybox", busybox.read_bytes())
    layer.file("etc/passwd", PASSWD.encode())
    layer.file("etc/group", GROUP.encode())
    layer.directory("root", 0o700)
    layer.directory("tmp", 0o1777)
    layer.directory("run")
    layer.link("var/run", "../run")
    return layer.pack()


def program_layer(recipe: Recipe, scratch: Path) -> bytes:
    root, layer = unpack(recipe.packages, scratch, *recipe.extra_packages), Layer()
    for path in find(root, recipe.programs + recipe.data):
        layer.file(str(path.relative_to(root)), path.read_bytes())
    for program in find(root, recipe.programs):
        add_libraries(layer, root, program)
        if program.suffix != ".so":
            layer.link(f"usr/local/bin/{program.name}", f"/{program.relative_to(root)}")
    for name, text in recipe.files.items():
        layer.file(name, text.encode())
    for name in recipe.directories:
        layer.directory(name, owner=recipe.uid)
    return layer.pack()


def image(recipe: Recipe, layers: list[bytes]) -> oci.Image:
    architecture = run("dpkg", "--print-architecture").strip()
    parameters = {
        "Cmd": recipe.command,
        "Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", *recipe.env],
        "User": str(recipe.uid),
        "WorkingDir": recipe.working_dir,
        "StopSignal": recipe.stop_signal,
    }
    return oci.Image.of(ARCHITECTURES.get(architecture, architecture), parameters, layers)


def make(names: list[str], scratch: Path) -> None:
    version = hashlib.sha256(Path(__file__).read_bytes() + Path(oci.__file__).read_bytes()).hexdigest()
    base = b""
    for name in names:
        archive, stamp, recipe = CACHE / f"{name}.tar", CACHE / f"{name}.version", RECIPES[name]
        if archive.exists() and stamp.exists() and stamp.read_text() == version:
            continue
        print(f"making the image localhost/{name}:debian from Debian's packages", flush=True)
        if not base:
            # The mirror keeps only the newest version of a package, which old lists do not name.
            run("apt-get", "update", "-qq")
            base = base_layer(scratch)
        layers = [base, program_layer(recipe, scratch)] if recipe.packages else [base]
        oci.write_archive(archive, f"localhost/{name}:debian", [image(recipe, layers)])
        stamp.write_text(version)


def main() -> None:
    names = sys.argv[1:]
    if not names or not set(names) <= RECIPES.keys():
        sys.exit(f"usage: images.py NAME..., where NAME is one of {', '.join(RECIPES)}")
    if shutil.which("apt-get") is None:
        sys.exit("images.py: the images are made of Debian's packages, and this machine has no apt-get")
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / "lock", "w") as lock, tempfile.TemporaryDirectory(dir=CACHE) as scratch:
        fcntl.flock(lock, fcntl.LOCK_EX)
        make(names, Path(scratch))


if __name__ == "__main__":
    main()
