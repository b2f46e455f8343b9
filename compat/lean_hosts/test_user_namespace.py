"""A server with its node in a user namespace, on a kernel that lacks modules at first: test_user_namespace.py BINARY

A preloaded library imitates the missing modules and a slow probe. test_lxc.py runs the same pods in a real container.
"""

import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from harness.programs import KUBECTL, prepare_process, run
from harness.waiting import expect
from namespace_machine import NamespaceMachine
from unprivileged_pods import await_end, await_page, check_pods, layered_image, pod, start_web

SERVER = """LD_PRELOAD=$PWD/missing_module.so exec litek8s apiserver --listen 0.0.0.0:6443 --manage-sysctls true \
    --node-dir /var/lib/litek8s/agent --port-mapping false --resolv-conf /dev/null"""
CONDITION = """kubectl get node lean -o jsonpath='{.spec.taints[*].key}
{range .status.conditions[?(@.type=="litek8s.dev/KernelFeatureMissing")]}{.status} {.reason} {.message}{end}'"""
TAINT = "litek8s.dev/kernel-feature-missing"


def a_slow_probe_keeps_no_pod_away(machine):
    machine.await_text("kubectl get serviceaccount default", "default")
    machine.run("litek8s image import image.tar")
    machine.apply(pod("early", "exit"))
    expect(await_end(machine, "early")["phase"] == "Succeeded", "the pod failed")
    expect(machine.run(CONDITION) == "", "the probe was not held up")


def a_missing_module_is_named_and_keeps_pods_away(machine):
    machine.run("rm /run/slow")
    condition = machine.await_text(CONDITION, TAINT)
    expect("True KernelFeatureMissing" in condition and "`modprobe -a nft_fib_inet`" in condition, condition)
    start_web(machine)
    machine.await_text("kubectl describe pod web", "1 node(s) lacked a kernel feature")
    report = machine.run("! litek8s doctor")
    expect("Node lean: KernelFeatureMissing" in report and "nft_fib_inet" in report, report)
    expect("--manage-firewall" not in report, report)


def the_node_recovers_although_an_optional_module_stays_missing(machine):
    machine.run("rm /run/missing/fib")
    await_page(machine)
    condition = machine.run(CONDITION)
    expect(condition.startswith("False OptionalFeatureMissing") and "nft_log" in condition, condition)
    machine.await_text("litek8s doctor", "nft_log")


def main(binary, directory, cleanup):
    library, image = directory / "missing_module.so", directory / "image.tar"
    run("cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("missing_module.c"))
    image.write_bytes(layered_image())
    files = {"litek8s": binary, "kubectl": KUBECTL, library.name: library, image.name: image}
    # The server ends with the machine, so it is waited for after that.
    daemons = cleanup.enter_context(ExitStack())
    machine = NamespaceMachine(directory, files, cleanup)
    machine.run("mkdir /run/missing; touch /run/missing/{fib,log} /run/slow")
    daemons.enter_context(subprocess.Popen(machine.shell(SERVER), stdin=subprocess.DEVNULL))
    for step in (
        a_slow_probe_keeps_no_pod_away,
        a_missing_module_is_named_and_keeps_pods_away,
        the_node_recovers_although_an_optional_module_stays_missing,
        check_pods,
    ):
        print(step.__name__, flush=True)
        step(machine)


if __name__ == "__main__":
    prepare_process()
    with tempfile.TemporaryDirectory(prefix="litek8s-lean-", dir="/var/tmp") as scratch, ExitStack() as stack:
        Path(scratch).chmod(0o755)
        main(Path(sys.argv[1]).resolve(), Path(scratch), stack)
