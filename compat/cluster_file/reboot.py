"""`litek8s cluster reboot`. A machine really shuts down, and the scenario then turns it off and on."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from harness.client import Json, condition
from harness.fleet import HOME, Fleet
from harness.objects import manifest
from harness.traffic import await_answer, connect, fetch
from harness.waiting import TIMEOUT, eventually, expect, wait_for

from cluster_file.owner import COMMAND_TIMEOUT, Owner, Run

WEB, DATABASE, VM = f"{HOME}.50", f"{HOME}.51", "192.0.2.10"
FENCE = "litek8s.dev/fence"
LONGEST_WAIT = 2
# Longer than the lease of a fenced pod.
OUTAGE = 25
# As a well-behaved server does, it answers for a moment after it was told to stop.
WEB_SERVER = "mkdir -p /www; echo web >/www/index.html; httpd -h /www; trap 'sleep 2; exit' TERM; sleep 100000 & wait"
# It sends a row back when that is on its disk.
ROW_SERVER = """trap exit TERM
    nc -ll -p 80 -e sh -ec 'read row; echo $row >>/data/rows; sync /data/rows /data; echo $row' & wait"""


def await_shutdown(fleet: Fleet, run: Run) -> str | None:
    """Turns off the next machine that has shut down, and returns its name. `None` at the end of the run."""

    def halted() -> list[str]:
        return [name for name, machine in fleet.machines.items() if machine.has_halted]

    wait_for("a shutdown", lambda: halted() or run.has_ended, COMMAND_TIMEOUT)
    for name in halted():
        expect(all(machine.is_on for machine in fleet.machines.values()), f"{name} did not wait for its turn")
        fleet.set_power(name, on=False)
        return name
    return None


def expect_as_before(owner: Owner, cordoned: tuple[str, ...] = ()) -> None:
    nodes = owner.nodes()
    found = tuple(name for name, node in nodes.items() if node["spec"].get("unschedulable"))
    expect(found == cordoned, f"the cordoned nodes are {found}")
    expect(not any("netwrangler.dev/drain" in it["metadata"]["annotations"] for it in nodes.values()), nodes)
    expect("litek8s-reboot" not in owner.fleet.kubectl("get", "configmaps", "-nkube-system"), "the record is left")


@contextmanager
def repeated(request: Callable[[], object]) -> Iterator[list[float]]:
    """Yields the times at which the request has returned a true value, after that of the start and before the end's."""
    done, times = threading.Event(), [time.monotonic()]

    def ask() -> None:
        while not done.wait(0.1):
            with suppress(OSError):
                if request():
                    times.append(time.monotonic())

    thread = threading.Thread(target=ask, daemon=True)
    thread.start()
    try:
        yield times
    finally:
        done.set()
        thread.join()
        times.append(time.monotonic())


def application(name: str, script: str, address: str, replicas: int, **container: Json) -> list[Json]:
    """A Deployment, or with a volume a fenced StatefulSet, behind a VIP."""
    probe = {"tcpSocket": {"port": 80}, "periodSeconds": 1, "timeoutSeconds": 10}
    container |= {"name": "c", "image": "busybox:stable", "command": ["sh", "-c", script], "readinessProbe": probe}
    template: Json = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
    spec, kind = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}, "Deployment"
    if "volumeMounts" in container:
        standby = {"litek8s.dev/standby": "true", "litek8s.dev/standby-max-loss": "10m"}
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
        spec["volumeClaimTemplates"] = [{"metadata": {"name": "data", "annotations": standby}, "spec": claim}]
        template["metadata"]["annotations"], kind = {FENCE: "true"}, "StatefulSet"
    service = {"type": "LoadBalancer", "loadBalancerIP": address, "selector": {"app": name}, "ports": [{"port": 80}]}
    return [manifest(f"apps/v1/{kind}", name, spec), manifest("v1/Service", name, service)]


def rolling_reboot(owner: Owner) -> None:
    """Three servers. Both replicas of the web server and the database begin on the first one to be rebooted."""
    fleet, laptop = owner.fleet, owner.fleet.laptop.path
    for number, name in enumerate("abc", 11):
        owner.add(name, f"{HOME}.{number}", "server")
    owner.apply()
    fleet.kubectl("cordon", "a", "c")
    fleet.create(
        manifest("netwrangler.dev/v1/VipConfig", "default", {}),
        manifest("netwrangler.dev/v1/VipNetwork", "home", {"pool": [f"{WEB}-{DATABASE}"]}),
        *application("web", WEB_SERVER, WEB, 2),
        *application("db", ROW_SERVER, DATABASE, 1, volumeMounts=[{"name": "data", "mountPath": "/data"}]),
    )
    for workload in ("deployment/web", "statefulset/db"):
        fleet.kubectl("rollout", "status", workload, f"--timeout={TIMEOUT}s")
    fleet.kubectl("uncordon", "a", "c")
    owner.run_pod("notes", "c", note="it cannot move")
    fleet.kubectl("wait", "pvc/data-db-0", "--for=condition=litek8s.dev/Standby", f"--timeout={TIMEOUT}s")
    await_answer(laptop, WEB, "web")

    rows, acknowledged, order = itertools.count(), set(), []

    def insert() -> None:
        row = f"{next(rows)}\n"
        with connect(laptop, DATABASE, 80, timeout=2) as connection:
            connection.sendall(row.encode())
            if connection.recv(100).decode() == row:
                acknowledged.add(row.strip())

    def await_row() -> None:
        before = len(acknowledged)
        wait_for("another row", lambda: len(acknowledged) > before)

    with repeated(insert), repeated(lambda: fetch(laptop, WEB, timeout=0.5)) as answers:
        await_row()
        run = owner.start("reboot", "--yes")
        while halted := await_shutdown(fleet, run):
            order.append(halted)
            await_row()
            fleet.set_power(halted, on=True)
        expect(run.result()[0] == 0 and sorted(order) == ["a", "b", "c"], f"the reboots were {order}")

    longest = max(later - earlier for earlier, later in itertools.pairwise(answers))
    print(f"the web server's client waited at most {longest:.2f} s; the database has {len(acknowledged)} rows")
    lost = acknowledged - set(fleet.kubectl("exec", "db-0", "--", "cat", "/data/rows").split())
    expect(not lost, f"the database has lost {sorted(lost)}")
    expect("diverged" not in fleet.litek8s("restore", "list"), "the database has failed over")
    owner.expect_note("notes", "it cannot move")
    owner.expect_voters("a", "b", "c")
    expect_as_before(owner)
    expect(longest <= LONGEST_WAIT, "the client waited too long")


def interrupted_reboot(owner: Owner) -> None:
    """A budget refuses, a machine stays off, and the laptop goes away while the only server is down."""
    fleet = owner.fleet
    owner.add("vm", VM, "server")
    owner.add("home-a", f"{HOME}.11", "agent")
    owner.add("home-b", f"{HOME}.12", "agent")
    owner.apply()
    owner.run_pod("fenced", "home-b")
    patch = f'{{"spec": {{"template": {{"metadata": {{"annotations": {{"{FENCE}": "true"}}}}}}}}}}'
    fleet.kubectl("patch", "deployment/fenced", "--patch", patch)

    def expect_fenced() -> None:
        pods = fleet.kubectl_get("pods", "-lapp=fenced")["items"]
        states = [condition(pod, kind).get("status") for pod in pods for kind in ("Ready", "litek8s.dev/Fenced")]
        expect(states == ["True", "True"], pods)

    eventually("the fence", expect_fenced, interval=1)
    fleet.kubectl("cordon", "home-b")
    fleet.kubectl("create", "poddisruptionbudget", "strict", "--selector=app=fenced", "--min-available=1")
    fleet.kubectl("wait", "pdb/strict", "--for=jsonpath={.status.currentHealthy}=1", f"--timeout={TIMEOUT}s")
    with owner.unchanged():
        owner.fails("reboot", "--yes", "typo", naming=('no machine named "typo"',))
        owner.fails("reboot", "--yes", naming=("default/strict", "--ignore-budgets", "Nothing was changed"))
        expect("the API pauses" in owner.succeeds("reboot", "--dry-run", "--ignore-budgets"), "the plan is silent")
    expect_as_before(owner, cordoned=("home-b",))

    reboot = ("reboot", "--yes", "--ignore-budgets")
    run = owner.start(*reboot, "--timeout=20")
    expect(await_shutdown(fleet, run) == "home-a", "the first agent is not the first machine")
    status, output = run.result()
    expect(status == 1 and "waited 20 s for home-a to come back" in output, "the machine is not named")

    run = owner.start(*reboot)
    fleet.set_power("home-a", on=True)
    expect(await_shutdown(fleet, run) == "home-b", "the run did not continue with the second agent")
    fleet.set_power("home-b", on=True)
    expect(await_shutdown(fleet, run) == "vm", "the run did not reach the server")
    with owner.containers_keep_running("home-b"):
        run.kill()
        run.result()
        time.sleep(OUTAGE)
        fleet.set_power("vm", on=True)
        eventually("the server", lambda: fleet.machines["vm"].run("systemctl is-active litek8s-server"), interval=1)
        run = owner.start(*reboot)
        expect(await_shutdown(fleet, run) is None and run.result()[0] == 0, "the last run did more than finish")
    eventually("the fence", expect_fenced, interval=1)
    owner.expect_ready("vm", "home-a", "home-b")
    expect_as_before(owner, cordoned=("home-b",))
