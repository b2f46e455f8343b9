"""Machines and networks that differ from the other scenarios' in ways that people's own do."""

from harness.machine_disk import PASSWORD, USER
from harness.programs import TOOLS, run
from harness.waiting import expect

from cluster_file.owner import Owner

A, B, C = "192.168.1.11", "192.168.1.12", "192.168.1.13"
NAT_ADDRESS = "10.0.2.15"


def rust_userland(owner: Owner) -> None:
    """The machines have sudo-rs and uutils, as Ubuntu does, and run nothing from /tmp. The file names no release."""
    del owner.file["release"]
    owner.fleet.strip_command()
    owner.add("a", A, "server", ssh=f"{USER}@{A}")
    owner.add("b", B, "agent", ssh=f"{USER}@{B}")
    for machine in owner.fleet.machines.values():
        run("cp", "--archive", f"{TOOLS}/rust-userland/.", machine.file("/usr/local"))
        machine.run("chmod 4755 /usr/local/bin/sudo")
        machine.run("for at in /tmp /var/tmp; do mount -t tmpfs -o noexec,mode=1777 tmpfs $at; done")
    versions = run(*owner.fleet.on_laptop("ssh", f"{USER}@{A}", "sudo --version 2>&1; head --version"))
    expect("sudo-rs" in versions and "uutils" in versions, versions)

    owner.password = "wrong"
    owner.fails("apply", "--yes", naming=("password", "Nothing was changed"))
    owner.password = PASSWORD
    owner.apply()
    owner.expect_ready("a", "b")
    owner.expect_nothing_to_change()
    owner.succeeds("remove", "b", "--yes")
    owner.expect_ready("a")


def add_virtual_machine(owner: Owner, name: str, address: str, role: str) -> None:
    """As in VirtualBox, its default route has the same address as all others. Only the laptop knows its name."""
    owner.add(name, address, role, ssh=f"root@{name}.local")
    machine = owner.fleet.machines[name]
    machine.network.ip("link add nat0 up type veth peer name nat-end", "link set nat-end up")
    machine.network.ip(f"address add {NAT_ADDRESS}/24 dev nat0", "route replace default via 10.0.2.2")
    # A resolver behind the NAT would only time out.
    machine.run("sed -i 's/ dns$//' /etc/nsswitch.conf")
    with (owner.fleet.directory / "etc/hosts").open("a") as hosts, owner.fleet.known_hosts.open("a") as keys:
        print(address, f"{name}.local", file=hosts)
        print(f"{name}.local", machine.host_key, file=keys)


def virtual_machines(owner: Owner) -> None:
    add_virtual_machine(owner, "a", A, "server")
    add_virtual_machine(owner, "b", B, "agent")
    expect(f"reach a at {A}" in owner.apply(), "the plan does not show the address that was found")
    owner.expect_nothing_to_change()
    add_virtual_machine(owner, "c", C, "agent")
    with owner.unchanged("a", "b"):
        owner.apply()
    owner.expect_ready("a", "b", "c")
    for name, node in owner.nodes().items():
        addresses = {one["address"] for one in node["status"]["addresses"] if one["type"] == "InternalIP"}
        expect(addresses == {owner.fleet.machines[name].address}, f"{name} has {addresses}")
    expect(NAT_ADDRESS not in owner.fleet.kubectl("get", "endpointslices"), "the API's endpoint is behind the NAT")


def closed_port(owner: Owner) -> None:
    """The server's firewall closes the API's port. That stops the run, unless the file opens the port."""
    owner.add("a", A, "server")
    owner.add("b", B, "agent")
    rules = "ct state established,related accept; iif lo accept; tcp dport 22 accept"
    firewall = f"table inet owner {{ chain input {{ type filter hook input priority 0; policy drop; {rules}; }}; }}"
    owner.fleet.machines["a"].run("nft --file -", stdin=firewall)
    with owner.unchanged():
        owner.fails("apply", "--yes", naming=(f"b: it does not reach the server a at {A}", "`address`", "open-port"))
    owner.entry("a")["settings"] = {"open-port": "6443/tcp,51820/udp"}
    owner.apply()
    owner.expect_ready("a", "b")
