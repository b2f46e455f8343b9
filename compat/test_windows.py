"""Runs every command of the Windows binary under wine against a dev cluster, as root: test_windows.py LINUX WINDOWS."""

import argparse
import contextlib
import json
import os
import pty
import re
import shlex
import termios
import threading
import urllib.parse
from pathlib import Path

from harness import chromium
from harness.cluster import DevCluster, scratch_directory
from harness.hosts import inside, leave_network
from harness.programs import KUBECTL, prepare_process, run
from harness.waiting import eventually, expect, wait_for
from harness.wine import Wine

SERVER, VIP = "https://192.0.2.250:6443", "192.0.2.100"
OBJECTS = f"""
apiVersion: netwrangler.dev/v1
kind: VipConfig
metadata: {{name: default}}
spec: {{clusterCIDRs: [10.42.0.0/16, 10.43.0.0/16]}}
---
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata: {{name: lan}}
spec: {{interface: eth0, networkCIDR: 192.0.2.0/24, gatewayIP: 192.0.2.254, pool: [{VIP}-{VIP}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: data}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: notes}}
spec:
  selector: {{matchLabels: {{app: notes}}}}
  template:
    metadata: {{labels: {{app: notes}}}}
    spec:
      terminationGracePeriodSeconds: 0
      volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]
      containers:
        - name: notes
          image: localhost/busybox:debian
          command: [httpd, -f, -h, /data]
          volumeMounts: [{{name: data, mountPath: /data}}]
---
apiVersion: v1
kind: Service
metadata: {{name: notes}}
spec: {{type: LoadBalancer, loadBalancerClass: netwrangler.dev/vip, selector: {{app: notes}}, ports: [{{port: 80}}]}}
"""


def commands(reference):
    """The commands without subcommands in the output of `litek8s reference`."""
    paths = re.findall(r"^#+ litek8s (.*)$", reference, re.MULTILINE)
    return {path for path in paths if not any(other.startswith(f"{path} ") for other in paths)}


class Laptop:
    """Types commands on Windows, and remembers which."""

    def __init__(self, cluster, wine):
        self.cluster, self.wine, self.typed = cluster, wine, []

    def type(self, line, expected="", code=0, stdin=b""):
        """Expects the exit code, and output that matches the pattern."""
        self.typed.append(line)
        status, output = self.wine.run(*shlex.split(line), stdin=stdin)
        print(f"> litek8s {line}" if status == code else f"> litek8s {line}: exit code {status}", flush=True)
        expect(status == code and re.search(expected, output), f"`{line}` ended with {status}:\n{output}")
        return output

    def until(self, line, expected):
        return eventually(f"`{line}` to print {expected}", lambda: self.type(line, expected), interval=3)

    @contextlib.contextmanager
    def running(self, line):
        """Runs a command in a console, whose content it yields. Then it presses Ctrl-C, and expects a clean exit."""
        self.typed.append(line)
        keyboard, terminal = pty.openpty()
        termios.tcsetwinsize(terminal, (50, 200))
        process, screen = self.wine.start(*shlex.split(line), terminal=terminal), bytearray()
        os.close(terminal)

        def read():
            with contextlib.suppress(OSError):
                while data := os.read(keyboard, 4096):
                    screen.extend(data)

        threading.Thread(target=read, daemon=True).start()
        try:
            yield screen
            os.write(keyboard, b"\x03")
            expect(process.wait(timeout=120) == 0, f"`{line}` ended with {process.returncode} after Ctrl-C")
            print(f"> litek8s {line}, and Ctrl-C", flush=True)
        except BaseException:
            print(screen.decode(errors="replace"))
            raise
        finally:
            process.kill()
            process.wait()

    def save(self, name, source):
        """Copies a text file as PowerShell's `>` does, in UTF-16."""
        (self.wine.home / name).write_text(source.read_text(), encoding="utf-16")

    def pod_reads(self, file):
        return eventually("the pod", lambda: self.cluster.kubectl("exec", "deploy/notes", "--", "cat", f"/data/{file}"))


def expect_private(path):
    """Wine turns an access control list into a mode."""
    expect(path.stat().st_mode & 0o007 == 0, f"other users can open {path}")


def first_steps(laptop):
    laptop.type("version", r"^litek8s \d.*Kubernetes v1")
    laptop.type("completion powershell", "Register-ArgumentCompleter")
    expect("  apiserver " not in laptop.type("--help", r"Only on Linux:\s+install"), "the help offers a server")
    laptop.type("tree", "there is no usable kubeconfig", code=1)
    laptop.type("doctor --local", "needs Linux: run it on a node", code=1)
    source = laptop.cluster.kubeconfig.read_bytes()
    laptop.type(f"kubeconfig merge - --server {SERVER}", r"C:\\users\\root\\.kube\\config now has", stdin=source)
    expect_private(laptop.wine.home / ".kube")
    expect_private(laptop.wine.home / ".kube/config")
    laptop.save("admin.kubeconfig", laptop.cluster.kubeconfig)
    other = r"--context other --kubeconfig 'C:\users\root\Grüße aus Köln\config'"
    laptop.type(f"kubeconfig merge admin.kubeconfig {other}", "now has the context other")
    laptop.type(f"kubeconfig remove {other}", "removed the context other")
    laptop.save("server-token", Path(f"/run/litek8s/dev/{laptop.cluster.name}/server/server-token"))


def inspection(laptop):
    laptop.until("tree", r"(?s)node-1.*notes")
    laptop.until("vip explain notes", re.escape(VIP))
    laptop.type("vip drain node-1 --dry-run", "node-1")
    laptop.until("vip doctor", "")
    laptop.until("doctor deploy/notes", "notes")
    laptop.until("doctor --output json", '"findings"')
    laptop.type("policy explain node/node-1 svc/notes 80", "(?i)allowed")
    laptop.until("query node_memory_working_set_bytes", "node-1")
    laptop.type("peer add phone", r"PrivateKey = \S{43}=")
    laptop.type("peer list", r"phone +10\.42\.")
    laptop.type("peer remove phone", "removed phone")


def web_ui(laptop):
    with laptop.running("ui"):
        page = wait_for("the browser", laptop.wine.opened_page)
        launch_file = Path(urllib.parse.unquote(page.removeprefix("file://")))
        expect_private(launch_file)
        is_ready = "/notes/.test(document.body.innerText) && /node-1/.test(document.body.innerText)"
        with inside(laptop.cluster.network("outside")):
            chromium.screenshot(launch_file.as_uri(), is_ready, laptop.cluster.directory / "chromium")
    expect(not launch_file.exists(), "the file with the secret stays behind")


def load_balancer(laptop):
    (laptop.wine.home / "lb.yaml").write_text(f"listen: 127.0.0.1:7443\r\nserver: {SERVER}\r\ndata-dir: lb\\state\r\n")
    kubectl = [KUBECTL, f"--kubeconfig={laptop.wine.home}/.kube/config", "--server=https://127.0.0.1:7443"]
    with laptop.running("lb --config lb.yaml --token-file server-token"):
        answer = eventually("lb", lambda: laptop.cluster.inside("outside", *kubectl, "get", "--raw=/readyz"))
        expect(answer == "ok", answer)
        saved = laptop.wine.home / "lb/state"
        wait_for("the other servers", lambda: any(file.read_text().count("https://") == 3 for file in saved.iterdir()))
        laptop.type(f"lb --listen 127.0.0.1:7443 --server {SERVER}", "7443", code=1)
        laptop.type("lb --config lb.yaml --listen 127.0.0.1:7444", "in use by another process: stop", code=1)


def restore_points(laptop):
    laptop.type("restore list", r"default/data +\w{8} +backup")
    laptop.type(r"restore files data note --to 'Documents\restored'", "Wrote 1 file")
    expect((laptop.wine.home / "Documents/restored/note").read_text() == "first\n", "the download differs")
    previous = re.findall(r"restore discard (\w+)", laptop.type("restore claim data --yes", "previous data is kept"))
    laptop.type(f"restore discard {previous[0]} --yes")
    laptop.type("restore namespace default --dry-run", "default")
    laptop.type("restore confirm", "no restore to confirm")
    laptop.pod_reads("note")


def volumes_and_backups(laptop):
    cluster, directory = laptop.cluster, laptop.cluster.directory
    cluster.kubectl("exec", "deploy/notes", "--", "sh", "-c", "echo first >/data/note")
    node = re.findall(r"default/data +(\S+)", laptop.until("volume list", r"default/data .* Present .* /var/lib/"))[0]
    other = "node-1" if node != "node-1" else "server"
    laptop.type(f"volume move data --to {other} --evict", f"default/data is on {other}")
    expect(laptop.pod_reads("note") == "first\n", "the move lost the file")

    laptop.type(f"backup init {directory}/repository --node {other}", "wrote the recovery file")
    expect_private(laptop.wine.home / "litek8s-recovery.yaml")
    laptop.until("backup run", r"default/data: backup \w{8}")
    laptop.type("backup list", r"\w{8} +default/data")
    laptop.type("backup check --read-data", "intact")
    cluster.kubectl("exec", "deploy/notes", "--", "sh", "-c", "echo second >/data/note")
    laptop.type("restore claim data --yes", "now uses the backup")
    expect(laptop.pod_reads("note") == "first\n", "the restore did not bring the file back")
    restore_points(laptop)

    # The nodes' paths keep their slashes.
    for name in ("copy", "photos"):
        (directory / name).mkdir()
        (directory / name / "note").write_text(name)
    laptop.type(f"volume rebind data --node {other} --directory {directory}/./copy/ --evict")
    expect(laptop.pod_reads("note") == "copy", "the claim has another directory")
    laptop.type(
        f"volume import {directory}/photos --node {other} --claim photos", "reserved for the PVC default/photos"
    )
    name = next(pv for pv in cluster.kubectl_get("pv")["items"] if pv["spec"]["claimRef"]["name"] == "photos")
    expect(name["spec"]["local"]["path"] == f"{directory}/photos", name)
    cluster.kubectl("delete", "deploy/notes", "pvc/data")
    laptop.until("restore claim default/data --yes", "reserved for the PVC default/data")


def administration(laptop):
    laptop.type("server list", r"server-3 +(voter|leader) +yes")
    laptop.type("token create --description 'für Gäste'", "^K10")
    (listed,) = json.loads(laptop.type("token list -o json"))["tokens"]
    expect(listed["description"] == "für Gäste", listed)
    laptop.type(f"token delete {listed['id']}", f"token {listed['id']} was deleted")
    laptop.type("token rotate agent", "agent-token was rotated")

    (laptop.wine.home / "passphrase").write_text("a passphrase for the test\r\n")
    file = r"'Documents\cluster 1.snap' --passphrase-file passphrase"
    laptop.type(f"server snapshot save {file} --server {SERVER} --token-file server-token", r"\d+ objects at revision")
    expect_private(laptop.wine.home / "Documents/cluster 1.snap")
    on_linux = [laptop.wine.home / "Documents/cluster 1.snap", "--passphrase-file", laptop.wine.home / "passphrase"]
    summary = run(laptop.cluster.binary, "server", "snapshot", "verify", *on_linux).rpartition(": ")[2]
    laptop.type(f"server snapshot verify {file}", summary)

    laptop.type("secrets-encrypt rotate")
    laptop.type("secrets-encrypt status", "server-3")
    laptop.type("certificate check", r"node +node-1 .* ok")
    laptop.type("certificate rotate", "all servers have new certificates")
    laptop.type("certificate revoke guest", "now reject the certificates issued to guest")
    laptop.type("certificate rotate-ca", "certificates from the new CA")
    laptop.type("server remove server-3", "marked for removal")
    laptop.type("revoke-machine node-1 --yes", "Done")
    expect("node-1" not in laptop.type("tree", "server-2"), "the revoked node is still there")


def dev_clusters(laptop):
    """Wine has no container engine, so no cluster can be started."""
    laptop.type("dev up", "needs Docker or Podman", code=1)


def the_other_commands(laptop):
    """Each command of Linux has been run by now, says that it needs Linux, or needs a container engine."""
    on_windows = commands(laptop.type("reference"))
    for command in sorted(commands(run(laptop.cluster.binary, "reference")) - on_windows):
        laptop.type(command, r"^litek8s: `litek8s [a-z -]+` needs Linux: \w+", code=2)
    missing = [name for name in on_windows if not any(f"{line} ".startswith(f"{name} ") for line in laptop.typed)]
    missing = [name for name in missing if not name.startswith("dev ")]
    expect(not missing, f"add these commands to this test: {sorted(missing)}")


STEPS = [
    first_steps,
    inspection,
    web_ui,
    load_balancer,
    volumes_and_backups,
    administration,
    dev_clusters,
    the_other_commands,
]


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("linux", type=Path)
    parser.add_argument("windows", type=Path)
    options = parser.parse_args()
    prepare_process()
    leave_network()
    with contextlib.ExitStack() as cleanup:
        cluster = DevCluster(options.linux.resolve(), cleanup, "windows")
        cluster.up("{servers: 3, nodes: 1}", "--like-installer")
        cluster.kubectl("apply", "--filename=-", stdin=OBJECTS)
        wine = Wine(options.windows, scratch_directory(cleanup), cluster.network("outside"), cleanup)
        laptop = Laptop(cluster, wine)
        cluster.kubectl("rollout", "status", "deploy/notes", "--timeout=4m")
        for step in STEPS:
            step(laptop)
            print(f"passed: {step.__name__}", flush=True)


if __name__ == "__main__":
    main()
