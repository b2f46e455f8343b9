"""Mistakes and accidents. Each must give a clear error and erase nothing, and a repeated run must finish the job."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from harness.client import Json
from harness.fleet import HOME, LAPTOP
from harness.machine import Machine
from harness.machine_disk import PASSWORD, USER, make_key
from harness.waiting import expect, wait_for

from cluster_file.owner import COMMAND_TIMEOUT, Owner, Run

SERVER, AGENT, OTHER = "192.0.2.10", "192.168.1.11", "192.168.1.12"


@contextmanager
def edited(fields: Json, **changes: Json) -> Iterator[None]:
    before = dict(fields)
    fields.update(changes)
    yield
    fields.clear()
    fields.update(before)


def misspelt_key(owner: Owner) -> None:
    last = owner.file["machines"][-1]
    with edited(last, lables={}):
        owner.fails("apply", "--yes", naming=("lables", "labels"))
    with edited(owner.file, release="https://127.0.0.1:1", releaseKey="misspelt.pub"):
        owner.fails("apply", "--dry-run", naming=("releaseKey", "public SSH key", "Nothing was changed"))
    # The last machine's setting must be found wrong before the first machine is changed.
    with edited(last, settings={"max-pdos": 42}):
        owner.fails("apply", "--yes", naming=("max-pdos", last["name"]))


def two_entries_for_one_machine(owner: Owner, name: str) -> None:
    """The two destinations have nothing in common, so only the machine itself can tell."""
    config = owner.fleet.directory / ".ssh/config"
    config.write_text(f"Host alias\nHostName {owner.fleet.machines[name].address}\nUser root\n")
    twin = {"name": "twin", "ssh": "alias", "role": "agent"}
    with edited(owner.file, machines=[*owner.file["machines"], twin]):
        owner.fails("apply", "--yes", naming=(name, "twin", "same machine"))
    config.unlink()


def changed_host_key(owner: Owner, name: str) -> None:
    fleet, machine = owner.fleet, owner.fleet.machines[name]
    known = fleet.known_hosts.read_text().replace(machine.host_key, make_key(fleet.directory / "former-key"))
    fleet.known_hosts.write_text(known)
    with owner.unchanged(), edited(owner.entry(name), settings={"max-pods": 7}):
        owner.fails("apply", "--yes", naming=(name, "host key", "ssh-keygen"))
    expect(fleet.known_hosts.read_text() == known, "the command has changed known_hosts")
    fleet.trust(name)


def is_installing(machine: Machine) -> bool:
    """Whether the installer has begun to change the machine."""
    with suppress(OSError):
        return any(machine.file("/usr/local/bin").iterdir())
    return False


def await_installer(owner: Owner, run: Run, name: str) -> None:
    machine = owner.fleet.machines[name]
    wait_for(f"the installer on {name}", lambda: is_installing(machine) or run.has_ended, COMMAND_TIMEOUT, 0.02)
    if run.has_ended:
        raise AssertionError(f"the command ended with {run.result()[0]} before it could be interrupted")


def kill_while_installing(owner: Owner, name: str) -> None:
    run = owner.start("apply", "--yes")
    await_installer(owner, run, name)
    run.kill()
    run.result()


def server_and_agents(owner: Owner) -> None:
    owner.add("server", SERVER, "server")
    owner.add("agent", AGENT, "agent", ssh=f"{USER}@{AGENT}")
    owner.add("other", OTHER, "agent")


def unreachable_hosts(owner: Owner) -> None:
    """Also a sudo password that is missing or wrong, and a run without a terminal that would have to ask."""
    server_and_agents(owner)
    with owner.unchanged():
        owner.fails("apply", naming=("--yes",))
        owner.fleet.set_power("server", on=False)
        owner.fails("apply", "--yes", naming=("server", SERVER))
        owner.fleet.set_power("server", on=True)
    with owner.unchanged("agent", "other"), edited(owner.entry("other"), ssh="root@no-such-host"):
        owner.password = ""
        owner.fails("apply", "--yes", naming=("agent", "LITEK8S_SUDO_PASSWORD"))
        owner.password = "wrong"
        owner.fails("apply", "--yes", naming=("agent", "password"))
    owner.password = PASSWORD
    with owner.unchanged("other"), edited(owner.entry("other"), ssh="root@no-such-host"):
        owner.fails("apply", "--yes", naming=("other", "no-such-host"))
    owner.expect_ready("server", "agent")
    with owner.unchanged("server", "agent"):
        owner.apply()
    owner.expect_ready("server", "agent", "other")


def hosts_of_another_cluster(owner: Owner) -> None:
    owner.add("server", SERVER, "server")
    owner.apply()
    owner.add("their-server", "192.0.2.20", "server")
    owner.add("their-agent", AGENT, "agent")
    owner.by_hand("their-server", "server")
    token = owner.fleet.machines["their-server"].run("cat /var/lib/litek8s/agent-token")
    owner.by_hand("their-agent", "agent --server https://192.0.2.20:6443", token=token)
    ours, *theirs = owner.file["machines"]
    with owner.unchanged():
        for entry in (*theirs, theirs[0] | {"role": "agent"}):
            with edited(owner.file, machines=[ours, entry]):
                owner.fails("apply", "--yes", naming=(entry["name"], "another cluster"))
                owner.fails("remove", entry["name"], "--yes", naming=(entry["name"], "another cluster"))
    owner.expect_ready("server")


def sleeping_laptop(owner: Owner) -> None:
    """The machines hear nothing more from the first run, not even that its connections have ended."""
    server_and_agents(owner)
    run = owner.start("apply", "--yes")
    await_installer(owner, run, "agent")
    laptop = owner.fleet.laptop
    laptop.nft(f"table ip asleep {{ chain out {{ type filter hook output priority 0; ip saddr {LAPTOP} drop; }}; }}")
    run.kill()
    run.result()
    # It wakes up with another DHCP lease.
    laptop.ip("address flush dev eth0", f"address add {HOME}.201/24 dev eth0", f"route add default via {HOME}.1")
    owner.apply()
    owner.expect_ready("server", "agent", "other")
    owner.expect_nothing_to_change()


def two_runs_at_once(owner: Owner) -> None:
    """Each run either finishes the job or says that another one is at work. There must be one cluster afterwards."""
    server_and_agents(owner)
    owner.add("server-2", "192.0.2.11", "server")
    results = [run.result() for run in [owner.start("apply", "--yes") for _ in range(2)]]
    for status, output in results:
        expect(status == 0 or "another" in output.lower(), f"a run ended with {status} for another reason")
    owner.apply()
    owner.expect_ready("server", "server-2", "agent", "other")
    owner.expect_voters("server", "server-2")
    owner.expect_nothing_to_change()


def values_stay_text(owner: Owner) -> None:
    """Characters that mean something to a shell, to systemd or to ssh reach the machine unchanged, or are refused."""
    owner.add("server", SERVER, "server", ssh=f"{USER}@{SERVER}")
    directory = '/var/lib/it\'s "$(touch /tmp/expanded)" `touch /tmp/expanded`; %h \\ $HOME'
    owner.entry("server")["settings"] = {"snapshot-dir": directory}
    marker = owner.fleet.directory / "expanded"
    with owner.unchanged():
        for key in ("ssh", "jump"):
            with edited(owner.entry("server"), **{key: f"-oProxyCommand=touch {marker}"}):
                owner.fails("apply", "--yes", naming=(key,))
        with edited(owner.entry("server"), name="a; touch /tmp/expanded"):
            owner.fails("apply", "--yes", naming=("name",))
    owner.apply()
    machine = owner.fleet.machines["server"]
    words = machine.run("cat /proc/$(systemctl show --value --property=MainPID litek8s-server)/cmdline").split("\0")
    expect(f"--snapshot-dir={directory}" in words, f"the server runs with {words}")
    expect(not marker.exists() and not machine.file("/tmp/expanded").exists(), "a value was run as a command")
    owner.expect_nothing_to_change()
