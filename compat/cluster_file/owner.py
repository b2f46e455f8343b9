"""The owner of a fleet, who edits the cluster file and runs `litek8s cluster` on the laptop."""

import json
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path

from harness.client import Json
from harness.fleet import Fleet
from harness.machine_disk import PASSWORD
from harness.objects import SLEEP, manifest
from harness.programs import run
from harness.release import write_release
from harness.waiting import TIMEOUT, eventually, expect

from cluster_file.token_watch import TokenWatch

FILE, NOTHING = "litek8s-cluster.yaml", "Nothing to change"
# Changes when a service restarts, or when one of the installation's files is written, even with the same content.
INSTALLATION = """for unit in server agent witness pods; do
        systemctl show --property=InvocationID litek8s-$unit.service
    done
    find /etc/litek8s /etc/systemd/system /usr/local/bin ! -type d -printf '%p %i %T@ %s\\n' 2>/dev/null | sort"""
# A hang guard for one run of the command, which may install several machines on a busy host.
COMMAND_TIMEOUT = 3 * TIMEOUT


class Releases:
    """Writes each release once, for all scenarios."""

    def __init__(self, binary: Path, directory: Path) -> None:
        self.binary, self.directory = binary, directory
        self.version = cache(self._write)

    def _write(self, name: str) -> str:
        """`dist` has the binary under test, `newer` the same with the next version, and `X.Y.Z` with that version."""
        as_version = name if name[0].isdigit() else ""
        return write_release(self.binary, self.directory / name, as_next_patch=name == "newer", as_version=as_version)


class Run:
    """A run of `litek8s cluster` without a terminal, in the background."""

    def __init__(self, owner: "Owner", arguments: tuple[str, ...], cleanup: ExitStack) -> None:
        self._owner, self._began = owner, time.monotonic()
        self.line = f"litek8s cluster {' '.join(arguments)}"
        self._output = cleanup.enter_context(tempfile.TemporaryFile("w+"))
        password = [f"LITEK8S_SUDO_PASSWORD={owner.password}"] if owner.password else []
        command = owner.fleet.on_laptop("env", *password, "litek8s", "cluster", *arguments)
        self._process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=self._output, stderr=self._output, start_new_session=True
        )
        cleanup.callback(self.kill)

    @property
    def has_ended(self) -> bool:
        return self._process.poll() is not None

    def kill(self) -> None:
        """Ends the command and its `ssh` processes without a warning."""
        if not self.has_ended:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()

    def result(self) -> tuple[int, str]:
        """Waits for the exit status and the output."""
        try:
            return self._process.wait(COMMAND_TIMEOUT), self._read()
        finally:
            print(f"$ {self.line}   # {time.monotonic() - self._began:.1f} s\n{self._read()}", flush=True)
            self._owner.output += self._read()

    def _read(self) -> str:
        return Path(f"/proc/self/fd/{self._output.fileno()}").read_text()


class Owner:
    """`file` is the cluster file, which is saved before each command. `ssh` replaces the host's client."""

    def __init__(self, releases: Releases, cleanup: ExitStack, ssh: Path | None = None) -> None:
        self.fleet, self._releases, self._cleanup = Fleet(releases.binary, cleanup), releases, cleanup
        self.file: Json = {"name": "home", "machines": []}
        self.password, self.output = PASSWORD, ""
        self.tokens = TokenWatch(self.fleet, cleanup, ssh)
        self.use_release("dist")

    def use_release(self, name: str) -> None:
        self.version, self.file["release"] = self._releases.version(name), name
        (self.fleet.directory / name).symlink_to(self._releases.directory / name)

    def use_command(self, releases: Releases) -> None:
        """Replaces the laptop's command and the directory `dist` by those of another binary."""
        self._releases, self.fleet.binary = releases, releases.binary
        for name in ("bin/litek8s", "dist"):
            (self.fleet.directory / name).unlink()
        (self.fleet.directory / "bin/litek8s").symlink_to(releases.binary)
        self.use_release("dist")

    def add(self, name: str, address: str, role: str, **fields: Json) -> None:
        """Boots a new machine, and lists it."""
        self.fleet.add({name: address})
        self.file["machines"].append({"name": name, "ssh": f"root@{address}", "role": role, **fields})

    def entry(self, name: str) -> Json:
        return next(entry for entry in self.file["machines"] if entry["name"] == name)

    def text(self) -> str:
        """The file as a person would write it, with a line for each key."""
        lines = [f"{key}: {json.dumps(value)}" for key, value in self.file.items() if key != "machines"]
        lines.append("machines:")
        for entry in self.file["machines"]:
            for index, (key, value) in enumerate(entry.items()):
                lines.append(f"  {' ' if index else '-'} {key}: {json.dumps(value)}")
        return "\n".join([*lines, ""])

    def write_manifests(self, *objects: Json) -> None:
        """Replaces the content of the file's folder of manifests."""
        self.file["manifests"] = "manifests"
        (self.fleet.directory / "manifests").mkdir(exist_ok=True)
        (self.fleet.directory / "manifests/all.yaml").write_text("\n---\n".join(map(json.dumps, objects)))

    def start(self, *arguments: str) -> Run:
        # Another run may be reading the file.
        (draft := self.fleet.directory / "draft").write_text(self.text())
        draft.replace(self.fleet.directory / FILE)
        return Run(self, arguments, self._cleanup)

    def succeeds(self, *arguments: str) -> str:
        status, output = self.start(*arguments).result()
        expect(status == 0, f"the command ended with {status}")
        return output

    def fails(self, *arguments: str, naming: tuple[str, ...]) -> str:
        """The command must fail, and its output must contain these texts in any case of letters."""
        status, output = self.start(*arguments).result()
        expect(status in (1, 2), f"the command ended with {status}")
        missing = [text for text in naming if text.lower() not in output.lower()]
        expect(not missing, f"the output does not mention {missing}")
        return output

    def apply(self, *flags: str) -> str:
        return self.succeeds("apply", "--yes", *flags)

    def expect_nothing_to_change(self, *flags: str) -> None:
        with self.unchanged():
            expect(NOTHING in self.apply(*flags), f"the output lacks {NOTHING!r}")

    def installations(self, *names: str) -> dict[str, str]:
        machines = (machine for machine in self.fleet.machines.values() if machine.name in names or not names)
        return {machine.name: machine.run(INSTALLATION) for machine in machines if machine.is_on}

    @contextmanager
    def unchanged(self, *names: str) -> Iterator[None]:
        """Nothing may be installed or restarted meanwhile on these machines, or on any if none is named."""
        before = self.installations(*names)
        yield
        for name, after in self.installations(*before).items():
            expect(after == before[name], f"{name} was changed, from\n{before[name]}to\n{after}")

    def nodes(self) -> dict[str, Json]:
        return {node["metadata"]["name"]: node for node in self.fleet.kubectl_get("nodes")["items"]}

    def taints(self, name: str) -> set[str]:
        return {f"{taint['key']}:{taint['effect']}" for taint in self.nodes()[name]["spec"].get("taints", [])}

    def expect_ready(self, *names: str) -> None:
        """Exactly these nodes exist, and they are ready and run the release of the file."""
        nodes = self.nodes()
        expect(set(nodes) == set(names), f"the nodes are {sorted(nodes)}")
        for name, node in nodes.items():
            conditions = {condition["type"]: condition["status"] for condition in node["status"]["conditions"]}
            expect(conditions["Ready"] == "True", f"{name} is not ready")
            expect(self.version in node["status"]["nodeInfo"]["kubeletVersion"], node["status"]["nodeInfo"])

    def expect_voters(self, *servers: str, witness: str = "") -> None:
        listed = json.loads(self.fleet.litek8s("server", "list", "--output=json"))["servers"]
        found = {one["name"]: (one["role"].replace("leader", "voter"), one["live"]) for one in listed}
        wanted = dict.fromkeys(servers, ("voter", True)) | ({witness: ("witness", True)} if witness else {})
        expect(found == wanted, found)

    def run_pod(self, name: str, node: str, note: str = "", image: str = "busybox:stable") -> None:
        """Starts a Deployment on a node. With a `note`, it gets a volume of the same name that contains the note."""
        container: Json = {"name": "c", "image": image, "command": SLEEP}
        spec = {"nodeSelector": {"kubernetes.io/hostname": node}, "containers": [container]}
        if note:
            claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
            self.fleet.create(manifest("v1/PersistentVolumeClaim", name, claim))
            spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
            container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
        template = {"metadata": {"labels": {"app": name}}, "spec": spec}
        deployment = {"selector": {"matchLabels": {"app": name}}, "template": template}
        self.fleet.create(manifest("apps/v1/Deployment", name, deployment))
        self.fleet.kubectl("rollout", "status", f"deployment/{name}", f"--timeout={TIMEOUT}s")
        if note:
            self.fleet.kubectl("exec", f"deployment/{name}", "--", "sh", "-c", 'echo "$0" >/data/note; sync', note)

    def expect_note(self, name: str, note: str) -> None:
        read = ["exec", f"deployment/{name}", "--", "cat", "/data/note"]
        found = eventually(f"the volume of {name}", lambda: self.fleet.kubectl(*read), interval=1)
        expect(found == f"{note}\n", f"the volume of {name} contains {found!r}")

    @contextmanager
    def containers_keep_running(self, *names: str) -> Iterator[None]:
        """The pods of `run_pod` on these machines must have the same processes afterwards."""

        def sleepers() -> dict[str, str]:
            search = "grep -lszx '10000[0]' /proc/[0-9]*/cmdline"
            return {name: self.fleet.machines[name].run(f"{search} || true") for name in names}

        before = sleepers()
        expect(all(before.values()), f"a machine has no pod: {before}")
        yield
        expect(sleepers() == before, f"the pods' processes were {before}, and are {sleepers()}")

    def by_hand(self, name: str, *flags: str, token: str = "") -> None:
        """Installs a machine as docs/install/by-hand.md does."""
        machine = self.fleet.machines[name]
        run("cp", "--recursive", self._releases.directory / "dist", machine.file("/root"))
        join = ["--token-file", "/dev/stdin"] if token else []
        machine.run(" ".join(["sh dist/install.sh", *flags, "--node-name", name, *join]), stdin=token)
