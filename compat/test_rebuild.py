"""Rebuilds the tutorial's cluster from each of its two repositories, as root: test_rebuild.py BINARY.

The first repository is Debian's sshd on a NAS at home, which the VM cannot reach. The second is SeaweedFS, as an S3
server on the internet. The VM's disk is erased twice, and each time the other repository is away. The second time, a
home machine that has a volume is off too.
"""

import json
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from harness.fleet import HOME, INTERNET, Fleet
from harness.hosts import inside, leave_network
from harness.machine_disk import PASSWORD, make_key
from harness.programs import TOOLS, prepare_process, run
from harness.servers import Servers
from harness.traffic import connect
from harness.waiting import eventually, expect
from test_tutorial import MACHINES, REDIS, Reader, install, steps

NAS, S3, S3_PORT = f"{HOME}.5", f"{INTERNET}.1", 8333
S3_KEYS = {"AWS_ACCESS_KEY_ID": "cluster", "AWS_SECRET_ACCESS_KEY": "the-key-of-the-test"}
REBUILD = ["cluster", "apply", "--recovery-file", "litek8s-recovery.yaml", "--yes"]
CLAIM = """{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}, annotations: {annotations}}},
  spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}}}"""
POSTGRES = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: postgres}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      nodeSelector: {kubernetes.io/hostname: cloud-vm}
      containers:
      - name: postgres
        image: postgres:debian
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql}, {name: cache, mountPath: /cache}]
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: postgres}}
      - {name: cache, persistentVolumeClaim: {claimName: cache}}
"""


def start_s3(fleet: Fleet, cleanup: ExitStack) -> None:
    directory = fleet.directory / "s3"
    directory.mkdir()
    credentials = dict(zip(("accessKey", "secretKey"), S3_KEYS.values(), strict=True))
    users = {"identities": [{"name": "cluster", "credentials": [credentials], "actions": ["Admin"]}]}
    (directory / "users.json").write_text(json.dumps(users))
    flags = f"-dir={directory} -ip={S3} -master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=32"
    # It leaves sockets in /tmp, so it gets one of its own. That may hide the program, which is opened before.
    script = f"exec 3<{TOOLS}/bin/weed; mount -t tmpfs tmp /tmp; exec /proc/self/fd/3 server {flags} -s3"
    with inside(fleet.network("outside")):
        Servers(directory, cleanup).start(
            Path("/usr/bin/unshare"), "-m", "sh", "-ec", f"{script} -s3.config=users.json"
        )


def set_s3(fleet: Fleet, *, answers: bool) -> None:
    rules = f"{{ chain input {{ type filter hook input priority 0; tcp dport {S3_PORT} reject with tcp reset; }}; }}"
    fleet.internet.router.nft("delete table ip s3" if answers else f"table ip s3 {rules}")


def turn_backups_on(fleet: Fleet) -> None:
    nas = fleet.machines["nas"]
    nas.run("cat >>.ssh/authorized_keys", stdin=make_key(fleet.directory / "nas-key") + "\n")
    (fleet.directory / "nas-host").write_text(f"{NAS} {nas.host_key}\n")
    credentials = ["--credential=SSH_PRIVATE_KEY=nas-key", "--credential=SSH_KNOWN_HOSTS=nas-host"]
    print(fleet.litek8s("backup", "init", f"sftp:root@{NAS}:/var/lib/backups", *credentials), flush=True)
    eventually("the S3 server", lambda: connect(fleet.laptop.path, S3, S3_PORT, timeout=5).close())
    variables = [f"{key}={value}" for key, value in S3_KEYS.items()]
    copy = ["litek8s", "backup", "init", "--copy", f"s3:http://{S3}:{S3_PORT}/backups"]
    print(run(*fleet.on_laptop(*variables, *copy)), flush=True)


def sql(fleet: Fleet, statement: str) -> str:
    return fleet.kubectl("exec", "deployment/postgres", "--", "psql", "-qAtc", statement).strip()


def digest(fleet: Fleet) -> str:
    query = "select count(*), md5(string_agg(filler, '' order by id)) from rows"
    return eventually("PostgreSQL", lambda: sql(fleet, query), interval=1)


def add_rows(fleet: Fleet) -> str:
    sql(fleet, "insert into rows (filler) select md5(random()::text) from generate_series(1, 1000)")
    return digest(fleet)


def back_up(fleet: Fleet) -> None:
    print(fleet.litek8s("backup", "run"), flush=True)
    fleet.kubectl("wait", "backupconfig/default", "--for=condition=Copied", "--timeout=4m")


def rebuild(fleet: Fleet, rows: str) -> tuple[int, str]:
    """Erases and rebuilds the VM, whose PostgreSQL must then have `rows`. Returns the command's status and output."""
    fleet.kubectl("exec", "deployment/postgres", "--", "touch", "/cache/entry")
    add_rows(fleet)
    fleet.reinstall("cloud-vm")
    fleet.trust("cloud-vm")
    # The shell shows the output as it comes, and adds the status.
    script = '{ litek8s "$@" 2>&1; echo $?; } | tee rebuild.log >&2'
    command = fleet.on_laptop(f"LITEK8S_SUDO_PASSWORD={PASSWORD}", "sh", "-c", script, "sh", *REBUILD)
    subprocess.run(command, stdin=subprocess.DEVNULL, check=True)
    *lines, status = (fleet.directory / "rebuild.log").read_text().splitlines()
    output = "\n".join(lines)
    expect("backups resume" in output and "NO BACKUPS" not in output, "the rebuild has not reached its end")
    expect(digest(fleet) == rows, "PostgreSQL lacks rows of its last backup")
    expect(not fleet.kubectl("exec", "deployment/postgres", "--", "ls", "/cache"), "the cache is not empty")
    fleet.kubectl("rollout", "status", "deployment/redis", "--timeout=4m")
    return int(status), output


def backups(fleet: Fleet) -> set[tuple[str, str]]:
    """The claim and the ID of each backup. It waits a minute for a NAS that is off."""
    points = json.loads(fleet.litek8s("restore", "list", "--output=json"))
    return {(point["claim"], point["id"]) for point in points if point["kind"] == "backup"}


def start_applications(fleet: Fleet) -> None:
    reader = Reader(fleet)
    installed, application, *_ = steps()
    install(reader, installed)
    claims = {"postgres": "{}", "cache": '{litek8s.dev/backup: "false"}'}
    manifests = [CLAIM.format(name=name, annotations=annotations) for name, annotations in claims.items()]
    notes = (fleet.directory / "notes.yaml").read_text()
    notes = notes.replace("topology.kubernetes.io/zone: home", "kubernetes.io/hostname: home-b")
    fleet.kubectl("apply", "--filename=-", stdin="\n---\n".join([*manifests, POSTGRES, notes]))
    reader.follow(application)
    fleet.kubectl("rollout", "status", "deployment/notes", "--timeout=4m")
    table = "create table if not exists rows (id serial primary key, filler text)"
    eventually("PostgreSQL", lambda: sql(fleet, table), interval=1)
    created = r"--for=jsonpath={.metadata.annotations.litek8s\.dev/local-path-created}=true"
    fleet.kubectl("wait", "pv", "--all", created, "--timeout=4m")


def test(fleet: Fleet) -> None:
    start_applications(fleet)
    rows = add_rows(fleet)
    turn_backups_on(fleet)

    set_s3(fleet, answers=False)
    status, output = rebuild(fleet, rows)
    expect(status == 0 and " in sftp:" in output, "the rebuild from the NAS has failed")
    set_s3(fleet, answers=True)

    rows = add_rows(fleet)
    back_up(fleet)
    before = backups(fleet)
    fleet.set_power("nas", on=False)
    fleet.set_power("home-b", on=False)
    status, output = rebuild(fleet, rows)
    missing = output.partition("still missing:")[2]
    expect(status == 1 and " in s3:" in output, "the rebuild has not used the S3 server, or claims to be complete")
    expect("default/notes is on home-b" in missing and "postgres" not in missing, "the list is wrong")

    # The backups go on without the NAS, and those of the volume that is still missing stay.
    print(fleet.litek8s("backup", "run", "postgres"), flush=True)
    after = backups(fleet)
    expect(any(claim == "default/postgres" for claim, _ in after - before), "PostgreSQL has no new backup")
    notes = {backup for backup in after if backup[0] == "default/notes"}
    expect(notes and notes <= before, f"the missing volume has the backups {notes}")


def main() -> None:
    prepare_process()
    leave_network()
    with ExitStack() as cleanup:
        fleet = Fleet(Path(sys.argv[1]).resolve(), cleanup)
        cleanup.enter_context(inside(fleet.laptop.path))
        start_s3(fleet, cleanup)
        fleet.add(MACHINES | {"nas": NAS})
        fleet.strip_command()
        fleet.docker_hub.publish("redis:7", REDIS.read_bytes())
        fleet.docker_hub.publish("postgres:debian", (TOOLS / "images/postgres.tar").read_bytes())
        try:
            test(fleet)
        except Exception:
            print(fleet.journals())
            with suppress(ChildProcessError):
                print(fleet.kubectl("get", "backupconfig", "--output=yaml"), fleet.kubectl("get", "pods,events"))
            raise


if __name__ == "__main__":
    main()
