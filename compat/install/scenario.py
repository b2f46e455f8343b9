"""An installation's life on two machines: by docs/install/by-hand.md, then from units written by hand."""

import base64
import shlex
from collections.abc import Callable

from harness.manual import Manual
from virtual_machine import TIMEOUT, Machine

KUBECONFIG = "/var/lib/litek8s/admin.kubeconfig"
IMAGE = "localhost/nginx:debian"
# Every character that systemd or a shell would act on.
ODD_PATH = "/root/a \"b\" 'c' $HOME %h ;\\\nExecStartPre=é.log"
VOLUME = f"""
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: notes}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: notes}}
spec:
  nodeSelector: {{kubernetes.io/hostname: home-a}}
  volumes: [{{name: notes, persistentVolumeClaim: {{claimName: notes}}}}]
  containers:
  - name: notes
    image: {IMAGE}
    command: [sh, -c, "trap 'touch /notes/stopped; exit' QUIT; echo kept >/notes/note; sleep 100000 & wait"]
    lifecycle: {{preStop: {{exec: {{command: [touch, /notes/hook]}}}}}}
    volumeMounts: [{{name: notes, mountPath: /notes}}]
"""
POOL = "  pool: "
# Here the server is on the home's LAN too. The client is a macvlan on its interface, which cannot reach a VIP there.
HOME_NODES = "  nodeSelector: {matchLabels: {kubernetes.io/hostname: home-a}}\n"
NOTES = "/var/lib/litek8s/agent/storage/pvc-*"
NGINX_CGROUP = "grep /system.slice/litek8s-pods.service/pods/ /proc/$(pgrep -o nginx)/cgroup"
OOM_SCORES = (
    "for pid in $(systemctl show --value -p MainPID litek8s-{role} litek8s-pods) $(pgrep -o ^pod-);"
    " do cat /proc/$pid/oom_score_adj; done"
)
# The first release ran no pods, so its VIPs lead to programs of the machines.
WEB_SERVER = r"""sed -n '/^\r$/q'; printf 'HTTP/1.0 200 OK\r\n\r\nthe machine itself\n'"""


def expect(condition: object, what: str) -> None:
    if not condition:
        raise RuntimeError(f"expected {what}")


def state(machine: Machine) -> set[str]:
    return set(machine.run("bash /root/state.sh").splitlines())


def containers(machine: Machine) -> str:
    """The process ids and start times of nginx, without the workers that it may still be starting."""
    return machine.eventually("pgrep -f '^nginx: master' | xargs -r -I{} cut -d' ' -f1,22 /proc/{}/stat | grep .")


def write(machine: Machine, path: str, text: str) -> None:
    machine.run(f"printf %s {shlex.quote(text)} >{path}")


class Scenario:
    """Both machines have the files of two builds in /root/dist and /root/next, the second one's binary in
    /root/litek8s, and that of the first release in /root/release."""

    def __init__(self, server: Machine, agent: Machine, manual: Manual, first_manual: Manual) -> None:
        self.server, self.agent, self.manual, self.first_manual = server, agent, manual, first_manual
        self.units_by_hand = (
            first_manual.next("1. The API server", "ini"),
            first_manual.next("2. The agent on every machine", "ini", SERVER=server.address),
        )
        self.both = (server, agent)
        self.before: dict[str, set[str]] = {}

    def steps(self) -> list[Callable[[], None]]:
        return [
            self.a_failed_check_changes_nothing,
            self.install_the_server,
            self.install_the_agent,
            self.run_pods_behind_a_vip,
            self.upgrade,
            self.change_flags,
            self.go_back,
            self.reboot,
            self.uninstall_the_agent,
            self.join_as_a_server,
            self.delete_everything,
        ]

    def takeovers(self) -> list[Callable[[], None]]:
        return [
            self.take_over_running_pods,
            self.reboot_into_the_pods_unit,
            self.remove_the_package,
            self.run_the_first_release,
            self.take_over_the_first_release,
            self.run_pods_after_the_takeover,
            self.remove_what_was_taken_over,
        ]

    def show(self, machine: Machine, script: str, directory: str = "dist") -> str:
        output = machine.run(f"export KUBECONFIG={KUBECONFIG}; cd {directory}\n{script}")
        print(f"{machine.name}# {script.strip()}\n{output}", flush=True)
        return output

    def kubectl(self, arguments: str) -> str:
        return self.server.eventually(f"kubectl --kubeconfig {KUBECONFIG} {arguments}")

    def await_nodes(self) -> None:
        # An emulated kubectl takes seconds to start, so it waits rather than being repeated.
        for condition in ("create", "condition=Ready"):
            self.kubectl(f"wait --for={condition} node/cloud node/home-a --timeout=5m")

    def await_rollout(self) -> None:
        self.kubectl("rollout status deployment/web --timeout=5m")

    def await_page(self, command: str, text: str = "nginx") -> None:
        """Runs a command of curl on a third machine of the network, which is a namespace on the server's interface."""
        join = "nsenter -t 1 -n ip link add client link eth0 netns $$ type macvlan mode bridge"
        client = f"{join}; ip address add 192.168.1.99/24 dev client; ip link set client up; timeout 30 {command}"
        self.server.eventually(f"unshare --net bash -ec {shlex.quote(client)} | grep -i {shlex.quote(text)}")

    def expect_state(self, machine: Machine, *kept: str) -> None:
        """A machine is as it was before the installation, but for the files whose paths begin as one of `kept`."""
        but_for = tuple(f"file: {path}" for path in kept)
        # The kernel removes namespaces, and systemd empty cgroups, in the background.
        for _ in range(3):
            changed = {line for line in state(machine) ^ self.before[machine.name] if not line.startswith(but_for)}
            if not changed:
                return
        raise RuntimeError(f"expected {machine.name} as before, but:\n" + "\n".join(sorted(changed)))

    def a_failed_check_changes_nothing(self) -> None:
        self.before["cloud"] = state(self.server)
        network = self.server.address.rpartition(".")[0] + ".0/24"
        status, output = self.server.attempt(f"sh dist/install.sh server --service-cidr {network}")
        print(output)
        expect(status != 0 and "apt-get install crun" in output, "the missing runtime with its cure")
        expect("failed: ranges" in output, "the machine's own network to be refused")
        self.expect_state(self.server)
        # One node has the kernel's WireGuard, the other the userspace tunnel.
        write(self.agent, "/etc/modprobe.d/no-wireguard.conf", "install wireguard /bin/false\n")
        requirements = self.manual.next("What you need")
        for machine in self.both:
            machine.run(requirements)
            self.before[machine.name] = state(machine)

    def install_the_server(self) -> None:
        output = self.show(self.server, self.manual.next("1. The first server"))
        expect(f"sh install.sh agent --server https://{self.server.address}:6443" in output, "the agents' command")
        expect("K10" not in output, "no token in output that is no terminal")
        self.server.run(f"kubectl --kubeconfig {KUBECONFIG} get --raw /readyz")
        expect("cloud" in self.show(self.server, self.manual.next("1. The first server")), "the server's node")

    def install_the_agent(self) -> None:
        token, url = self.server.run("cat /var/lib/litek8s/agent-token"), f"https://{self.server.address}:6443"
        # The installer shows why a wrong token does not join, and ends when it is interrupted.
        wrong = f"sh dist/install.sh agent --server {url} --token {token}x --timeout {TIMEOUT} >said 2>&1"
        self.agent.run(
            f"{wrong} & until grep -s 'cannot join yet' said; do kill -0 $!; sleep 5; done\n"
            "(! grep -F K10 /proc/$!/cmdline); kill $!; wait $! || grep 'keeps trying' said"
        )
        expect(self.agent.run("stat -c %a /etc/litek8s/agent-token") == "600", "a private file")
        self.agent.run(
            "cd dist; " + self.manual.next("2. The agent on every machine", SERVER=self.server.address, TOKEN=token)
        )
        holders = self.agent.run(f"grep -rlsF -- {token} /etc /run/systemd /var/log /var/lib/litek8s || true")
        expect(not holders, f"the token to be erased, but it is in {holders}")
        self.await_nodes()
        expect("home-a" in self.show(self.server, self.manual.next("2. The agent on every machine")), "both nodes")

    def run_pods_behind_a_vip(self) -> None:
        for machine in self.both:
            machine.run("litek8s image import /root/nginx.tar")
        # There is no registry.
        self.show(self.server, self.manual.next("3. A first pod").replace("nginx:stable", IMAGE))
        self.await_page(self.manual.next("3. A first pod", MACHINE=self.agent.address))
        manifests = self.manual.next("4. An address that moves", "yaml")
        expect(manifests.count(POOL) == 1, "one VipNetwork with a pool")
        write(self.server, "dist/vip.yaml", manifests.replace(POOL, HOME_NODES + POOL))
        self.show(self.server, self.manual.next("4. An address that moves"))
        self.await_page(self.manual.next("4. An address that moves"))
        write(self.server, "volume.yaml", VOLUME)
        self.kubectl("apply -f volume.yaml")
        self.agent.eventually(f"grep kept {NOTES}/note")
        for machine, role, own in ((self.server, "server", "-900"), (self.agent, "agent", "-999")):
            machine.run(NGINX_CGROUP)
            scores = machine.run(OOM_SCORES.format(role=role)).split()
            expect(scores == [own, "-999", "-999"], f"the OOM scores of {role}, parent and supervisor, not {scores}")

    def upgrade(self) -> None:
        write(self.server, "dist/passphrase", "a passphrase for this test\n")
        self.show(self.server, self.manual.next("Backup"))
        command, running = self.manual.next("Upgrade"), [containers(machine) for machine in self.both]
        self.agent.run("pgrep -f 'litek8s.* tunne[l] '")
        for machine in self.both:
            self.show(machine, command, "next")
            # Only the supervisors of running pods keep the replaced binary.
            machine.eventually(
                "test -z \"$(find /proc/[0-9]*/exe -maxdepth 0 -lname '*litek8s (deleted)' -printf '%h/comm\\n' "
                "2>/dev/null | xargs -r grep -Lv '^litek8s')\""
            )
        self.agent.eventually("pgrep -f 'litek8s.* tunne[l] '")
        self.expect_service(running)

    def expect_service(self, running: list[str]) -> None:
        self.await_page("curl http://192.168.1.50")
        address = "get pods -l app=web --field-selector spec.nodeName=home-a -o jsonpath={..podIP}"
        self.server.eventually(f"curl -m 30 http://$(kubectl --kubeconfig {KUBECONFIG} {address})")
        expect([containers(machine) for machine in self.both] == running, "the same processes in the containers")

    def change_flags(self) -> None:
        running = [containers(machine) for machine in self.both]
        self.show(self.server, self.manual.next("Upgrade"))
        self.show(self.server, f"litek8s install server --cluster-init --audit-log-path {shlex.quote(ODD_PATH)}")
        # The output of a machine loses NUL bytes.
        encoded = self.server.run("base64 /proc/$(systemctl show --value -p MainPID litek8s-server)/cmdline")
        arguments = base64.b64decode(encoded).decode().split("\0")
        expect({f"--audit-log-path={ODD_PATH}", "--tls-san=k8s.example.org"} <= set(arguments), f"both in {arguments}")
        self.server.run("systemd-analyze verify /etc/systemd/system/litek8s-*.service 2>&1 | (! grep litek8s)")
        self.expect_service(running)

    def go_back(self) -> None:
        """A flag with which the server ends is undone, and the binary of before the upgrade can be installed again."""
        running, unit = [containers(machine) for machine in self.both], "cat /etc/systemd/system/litek8s-server.service"
        before = self.server.run(unit)
        status, output = self.server.attempt("litek8s install server --audit-log-path /proc/missing/audit.log")
        print(output)
        expect(status != 0 and "/proc/missing" in output and "runs as before" in output, "the reason and the return")
        expect(self.server.run(unit) == before, "the earlier unit")
        self.server.run(f"kubectl --kubeconfig {KUBECONFIG} get --raw /readyz")
        self.show(self.agent, "litek8s.previous install")
        # The second build is the first with one more byte.
        self.agent.run("head -c -1 litek8s | cmp - /proc/$(systemctl show --value -p MainPID litek8s-agent)/exe")
        self.expect_service(running)

    def reboot(self) -> None:
        for machine in self.both:
            machine.reboot()
        for machine in self.both:
            machine.await_boot()
        self.agent.run(f"test -e {NOTES}/hook -a -e {NOTES}/stopped")
        for machine in self.both:
            machine.run("systemctl is-system-running --wait")
        self.expect_service([containers(machine) for machine in self.both])

    def uninstall_the_agent(self) -> None:
        # However long the node is away, its pod gets no replacement elsewhere.
        self.kubectl("cordon cloud")
        self.show(self.agent, self.manual.next("Remove it"))
        self.expect_state(self.agent, "/var/lib/litek8s")
        self.agent.run(f"grep kept {NOTES}/note; test -s /var/lib/litek8s/agent/node.key")

    def join_as_a_server(self) -> None:
        """Its node goes on with the data that was kept."""
        token = self.server.run("cat /var/lib/litek8s/server-token")
        join = f"LITEK8S_SOURCE=$PWD sh -s -- server --server https://{self.server.address}:6443 --token {token}"
        print(self.agent.run(f"cd dist; cat install.sh | {join}"))
        expect("home-a" in self.show(self.server, "litek8s server list"), "the second server")
        containers(self.agent)
        self.await_page("curl http://192.168.1.50")

    def delete_everything(self) -> None:
        command = self.manual.next("Remove it")
        for machine in (self.agent, self.server):
            self.show(machine, command)
            self.expect_state(machine)
        expect(not self.manual.unused(), f"every command of the manual to have run: {self.manual.unused()}")

    def start_by_hand(self, binary: str) -> None:
        """The units are those of the first release's manual. The server's machine has both."""
        server_unit, agent_unit = self.units_by_hand
        for machine in self.both:
            machine.run(f"install {binary} /usr/local/bin/litek8s")
        unit = server_unit.replace("[Service]\n", "[Service]\nEnvironment=MINE=kept\n")
        write(self.server, "/etc/systemd/system/litek8s-server.service", unit)
        self.server.run("systemctl daemon-reload; systemctl enable --now litek8s-server")
        self.server.eventually("curl -ksS -m 60 https://127.0.0.1:6443/readyz")
        token = self.server.eventually("cat /var/lib/litek8s/agent-token")
        for machine in self.both:
            machine.run(f"mkdir /etc/litek8s; install -m 600 <(echo {token}) /etc/litek8s/agent-token")
            write(machine, "/etc/systemd/system/litek8s-agent.service", agent_unit)
            machine.run("systemctl daemon-reload; systemctl enable --now litek8s-agent")
        self.await_nodes()
        # The manual allows that once a node has joined.
        self.agent.run("rm -f /etc/litek8s/agent-token")

    def expect_takeover(self) -> None:
        self.server.run("grep -z MINE=kept /proc/$(systemctl show --value -p MainPID litek8s-server)/environ")
        for machine in self.both:
            machine.run("systemctl is-system-running; systemctl show -p Type litek8s-agent | grep notify")

    def take_over_running_pods(self) -> None:
        """The server's machine is upgraded by the tarball, the other one by the package."""
        self.start_by_hand("litek8s")
        for machine in self.both:
            machine.run("litek8s image import /root/nginx.tar")
        self.kubectl(f"create deployment web --image={IMAGE} --replicas=2")
        self.kubectl("apply -f dist/vip.yaml")
        self.await_rollout()
        running = [containers(machine) for machine in self.both]
        self.show(self.server, "sh install.sh")
        self.show(self.agent, "dpkg -i litek8s_*.deb; /usr/bin/litek8s install agent; rm /usr/local/bin/litek8s")
        expect("is ready" in self.show(self.agent, "dpkg -i litek8s_*.deb"), "a later package to upgrade the service")
        self.expect_takeover()
        self.expect_service(running)

    def reboot_into_the_pods_unit(self) -> None:
        self.agent.reboot()
        self.agent.await_boot()
        self.agent.eventually(NGINX_CGROUP)
        self.await_page("curl http://192.168.1.50")

    def remove_the_package(self) -> None:
        self.show(self.agent, "dpkg --remove litek8s")
        kept = ("/var/lib/litek8s", "/usr/lib/litek8s", "/var/lib/dpkg/info/litek8s.")
        self.expect_state(self.agent, *kept)
        self.agent.run("test -s /var/lib/litek8s/agent/node.key")
        self.show(self.agent, "dpkg --purge litek8s")
        self.expect_state(self.agent)
        self.show(self.server, "litek8s uninstall --delete-data --delete-volumes")
        self.expect_state(self.server)

    def run_the_first_release(self) -> None:
        self.start_by_hand("release")
        write(self.agent, "web-server.sh", WEB_SERVER)
        self.agent.run("systemd-run --unit web systemd-socket-activate -l 0.0.0.0:80 -a --inetd sh /root/web-server.sh")
        write(self.server, "first-vip.yaml", self.first_manual.next("3. An address that moves", "yaml"))
        self.kubectl("apply -f first-vip.yaml")
        self.kubectl(f"create deployment web --image={IMAGE}")
        self.await_page("curl http://192.168.1.50", "the machine itself")

    def take_over_the_first_release(self) -> None:
        identities = "get nodes,deployments,services,vipaddresses -o jsonpath={.items[*].metadata.uid}"
        objects = self.kubectl(identities)
        self.agent.run("systemd-run --unit addresses -p StandardOutput=file:/root/addresses ip monitor address")
        for machine in self.both:
            self.show(machine, "sh install.sh")
        self.expect_takeover()
        expect(self.kubectl(identities) == objects, "the same objects")
        self.await_page("curl http://192.168.1.50", "the machine itself")
        self.agent.run("systemctl stop addresses web; (! grep 'Deleted.* 192.168.1.50/' addresses)")

    def run_pods_after_the_takeover(self) -> None:
        """The Deployment is the one that the first release stored. The VIP's Service gets a selector."""
        for machine in self.both:
            machine.run("litek8s image import /root/nginx.tar")
        # Its first pod went to the node that was upgraded first.
        self.kubectl("scale deployment/web --replicas=2")
        self.kubectl("delete endpointslice web-1 --ignore-not-found")
        self.kubectl("set selector service web app=web")
        running = [containers(machine) for machine in self.both]
        for machine in self.both:
            machine.run(NGINX_CGROUP)
        self.expect_service(running)

    def remove_what_was_taken_over(self) -> None:
        for machine in (self.agent, self.server):
            self.show(machine, "litek8s uninstall --delete-data --delete-volumes")
            self.expect_state(machine)
