"""A release installs itself and runs pods. After the upgrade their supervisors still run its binary."""

from collections.abc import Callable

from scenario import IMAGE, NOTES, VOLUME, Scenario, containers, expect, write
from virtual_machine import TIMEOUT

# The first release with an installer and pods. It has no --manage-firewall.
OLDEST = "8abd3112"
RELEASES = (OLDEST, "476077c0")
SUPERVISORS = "pgrep ^pod-"
PODS = "get pods -o jsonpath='{..metadata.uid} {..containerID} {..restartCount} {..podIP}'"
SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


class ReleaseUpgrade:
    """Begins and ends with machines that have no installation. Both have the release's binary in /root."""

    def __init__(self, scenario: Scenario, release: str) -> None:
        self.release = release
        self.scenario, self.kubectl = scenario, scenario.kubectl
        self.server, self.agent = self.both = scenario.both

    def steps(self) -> list[Callable[[], None]]:
        return [
            self.install_the_release,
            self.run_pods_with_the_release,
            self.upgrade_the_release,
            self.use_the_containers_of_the_release,
            self.restart_the_containers_of_the_release,
            self.stop_a_pod_of_the_release,
            self.scenario.remove_what_was_taken_over,
        ]

    def install_the_release(self) -> None:
        self.scenario.show(self.server, f"/root/{self.release} install server --timeout {TIMEOUT}")
        token, url = self.server.run("cat /var/lib/litek8s/agent-token"), f"https://{self.server.address}:6443"
        self.agent.run(f"/root/{self.release} install agent --server {url} --token {token} --timeout {TIMEOUT}")

    def run_pods_with_the_release(self) -> None:
        for machine in self.both:
            machine.run("litek8s image import /root/nginx.tar")
        self.scenario.await_nodes()
        self.kubectl(f"create deployment web --image={IMAGE} --replicas=2")
        self.scenario.await_rollout()
        write(self.server, "volume.yaml", VOLUME)
        self.kubectl("apply -f dist/vip.yaml -f volume.yaml")
        self.kubectl("wait --for=condition=Ready pod/notes --timeout=5m")
        self.scenario.await_page("curl http://192.168.1.50/?before")

    def upgrade_the_release(self) -> None:
        running, pods = [containers(machine) for machine in self.both], self.kubectl(PODS)
        for machine in self.both:
            printed = self.scenario.show(machine, "sh install.sh")
            if self.release == OLDEST:
                expect("--manage-firewall" in printed, "the new flag to be offered")
            machine.run(f"cmp {self.release} /proc/$({SUPERVISORS} -o)/exe")
            self.scenario.expect_service(running)
        expect(self.kubectl(PODS) == pods, "the same pods and containers")

    def use_the_containers_of_the_release(self) -> None:
        self.scenario.await_page("curl http://192.168.1.50/?after")
        self.kubectl("logs -l app=web --tail=-1 >log && grep -F '/?before' log && grep -F '/?after' log")
        status, output = self.server.attempt(
            "echo typed | kubectl --kubeconfig /etc/litek8s/kubeconfig.yaml exec -i notes --"
            " sh -c 'cat >/notes/typed; cat /notes/note; exit 7'"
        )
        expect(status == 7 and "kept" in output, f"the command's status and output, not {status} and {output}")
        self.agent.run(f"grep typed {NOTES}/typed")

    def restart_the_containers_of_the_release(self) -> None:
        supervisors = [machine.run(SUPERVISORS) for machine in self.both]
        for machine in self.both:
            machine.run("kill -KILL $(pgrep -f '^(nginx: master|sh -c trap)')")
        self.kubectl("wait pods --all --for=jsonpath={.status.containerStatuses[0].restartCount}=1 --timeout=5m")
        self.scenario.expect_service([containers(machine) for machine in self.both])
        expect([machine.run(SUPERVISORS) for machine in self.both] == supervisors, "the same supervisors")
        codes = self.kubectl("get pods -o jsonpath={..lastState.terminated.exitCode}")
        expect(codes == "137 137 137", f"the exit codes of killed containers, not {codes}")
        self.kubectl("logs -l app=web --tail=-1 --previous | grep -F '/?before'")
        files = self.kubectl(f"exec notes -- cat /notes/typed {SERVICE_ACCOUNT}/namespace")
        expect(files.split() == ["typed", "default"], f"the pod's volumes in its new container, not {files}")

    def stop_a_pod_of_the_release(self) -> None:
        """The others are left for the removal."""
        uid = self.kubectl("get pod notes -o jsonpath={.metadata.uid}")
        self.agent.run(f"test ! -e {NOTES}/hook -a ! -e {NOTES}/stopped; pgrep ^pod-{uid[:8]}")
        self.kubectl("delete pod notes --ignore-not-found --timeout=5m")
        self.agent.run(f"test -e {NOTES}/hook -a -e {NOTES}/stopped")
        self.agent.eventually(f"! pgrep ^pod-{uid[:8]} && ! grep {uid} /proc/mounts")
