"""Clusters that begin with `cluster init` or by hand, grow, and change their machines' roles."""

from harness.waiting import eventually, expect

from cluster_file.owner import FILE, Owner

A, B, C, HOME = "192.0.2.10", "192.0.2.11", "192.0.2.12", "192.168.1.11"
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


def from_init(owner: Owner) -> None:
    """The file of `cluster init` works unchanged."""
    owner.fleet.add({"a": A, "home": HOME})
    owner.fleet.strip_command()
    owner.succeeds("init", f"root@{A}", f"root@{HOME}", "-f", "new.yaml")
    expect("(this program)" in owner.apply("-f", "new.yaml"), "the file names a release")
    expect(len(nodes := owner.nodes()) == 2, nodes)
    owner.expect_ready(*nodes)
    owner.fails("init", f"root@{A}", naming=(FILE, "exists"))


def adoption(owner: Owner) -> None:
    owner.add("a", A, "server")
    owner.add("home", HOME, "agent")
    server = owner.fleet.machines["a"]
    owner.by_hand("a", "server --tls-san k8s.example.org")
    owner.by_hand("home", f"agent --server https://{A}:6443", token=server.run("cat /var/lib/litek8s/agent-token"))
    owner.fleet.kubeconfig.parent.mkdir()
    owner.fleet.kubeconfig.write_text(server.run("cat /etc/litek8s/kubeconfig.yaml").replace("127.0.0.1", A))
    owner.run_pod("notes", "home", note="from before the file")
    owner.fleet.kubeconfig.unlink()

    owner.add("b", B, "agent")
    with owner.containers_keep_running("home"):
        owner.apply()
    owner.expect_ready("a", "home", "b")
    owner.expect_note("notes", "from before the file")
    certificate = server.run("openssl s_client -connect 127.0.0.1:6443 2>/dev/null | openssl x509 -noout -text")
    expect("k8s.example.org" in certificate, "the server has lost a flag that it was installed with")
    owner.expect_nothing_to_change()


def expect_control_plane(owner: Owner, *names: str) -> None:
    def check() -> None:
        found = {name for name, node in owner.nodes().items() if CONTROL_PLANE in node["metadata"]["labels"]}
        expect(found == set(names), found)

    eventually(f"only {names} to have the role control-plane", check, interval=1)


def three_servers(owner: Owner) -> None:
    """One server becomes three, of which one is new and one was an agent. Then the first one steps down."""
    owner.add("a", A, "server")
    owner.add("b", B, "agent")
    owner.apply()
    owner.run_pod("on-a", "a")
    owner.run_pod("on-b", "b", note="written as an agent")

    owner.entry("b")["role"] = "server"
    owner.add("c", C, "server")
    with owner.containers_keep_running("a", "b"):
        owner.apply()
        owner.expect_voters("a", "b", "c")
        expect_control_plane(owner, "a", "b", "c")
        owner.expect_nothing_to_change()

        owner.entry("a")["role"] = "agent"
        owner.apply()
    owner.expect_voters("b", "c")
    owner.expect_ready("a", "b", "c")
    expect_control_plane(owner, "b", "c")
    owner.expect_note("on-b", "written as an agent")
    owner.expect_nothing_to_change()

    owner.succeeds("remove", "c", "--yes")
    owner.file["machines"].remove(owner.entry("c"))
    owner.expect_voters("b")
    with owner.unchanged():
        owner.fails("remove", "b", "--yes", naming=("b",))
    owner.expect_ready("a", "b")


def witness(owner: Owner) -> None:
    """Two servers and a witness survive the loss of a server, and `apply` then finds the other one."""
    owner.add("a", A, "server")
    owner.add("b", B, "server")
    owner.add("c", C, "witness")
    owner.apply()
    owner.expect_voters("a", "b", witness="c")
    owner.expect_ready("a", "b")
    owner.expect_nothing_to_change()

    owner.fleet.set_power("a", on=False)
    owner.add("home", HOME, "agent")
    owner.fails("apply", "--yes", naming=(A,))
    owner.run_pod("late", "home")
    owner.fleet.set_power("a", on=True)
    eventually("the server to return", lambda: owner.expect_voters("a", "b", witness="c"), interval=1)

    owner.entry("c")["role"] = "server"
    owner.apply()
    owner.expect_voters("a", "b", "c")
    owner.expect_ready("a", "b", "c", "home")
    owner.expect_nothing_to_change()
