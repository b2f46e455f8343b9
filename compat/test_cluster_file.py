"""Tests `litek8s cluster` on machines in namespaces, as root: test_cluster_file.py BINARY [--long] [SCENARIO...].

The machines run systemd, sshd and the real installer. Each scenario gets new ones, and ends with a search for tokens in
command lines and logs. Without arguments only `everyday` runs, and with `--long` all of them.
`--long` also gives the laptop the current OpenSSH in place of the host's.
"""

import argparse
import sys
import time
import traceback
from contextlib import ExitStack
from pathlib import Path

from cluster_file import bad_input, growth, reboot, unusual_machines, upkeep, whole_file
from cluster_file.everyday import everyday
from cluster_file.owner import Owner, Releases
from cluster_file.upgrade_from_0_4 import new_defaults
from harness.cluster import scratch_directory
from harness.hosts import leave_network
from harness.programs import TOOLS, prepare_process

LONG = [
    *(growth.from_init, growth.adoption, growth.three_servers, growth.witness),
    *(upkeep.upgrade, upkeep.failed_upgrade, upkeep.away_from_home, upkeep.lost_machines, upkeep.rebuild),
    *(bad_input.unreachable_hosts, bad_input.hosts_of_another_cluster, bad_input.values_stay_text),
    *(bad_input.sleeping_laptop, bad_input.two_runs_at_once),
    *(unusual_machines.rust_userland, unusual_machines.virtual_machines, unusual_machines.closed_port),
    *(whole_file.backups_and_mistakes, whole_file.removals),
    *(reboot.rolling_reboot, reboot.interrupted_reboot),
    new_defaults,
]
SCENARIOS = {scenario.__name__: scenario for scenario in (everyday, *LONG)}


def passes(name, releases, ssh):
    print(f"=== {name}", flush=True)
    with ExitStack() as cleanup:
        owner = Owner(releases, cleanup, ssh)
        try:
            SCENARIOS[name](owner)
            owner.tokens.check(owner.output)
            return True
        except Exception:
            print(owner.fleet.journals(), traceback.format_exc(), sep="\n", flush=True)
            return False


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=Path)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(SCENARIOS))
    parser.add_argument("--long", action="store_true")
    options = parser.parse_intermixed_args()
    names = options.scenarios or (list(SCENARIOS) if options.long else ["everyday"])
    if unknown := set(names) - set(SCENARIOS):
        parser.error(f"no such scenario: {', '.join(sorted(unknown))}")
    prepare_process()
    leave_network()
    failed = []
    with ExitStack() as cleanup:
        releases = Releases(options.binary.resolve(), scratch_directory(cleanup))
        for name in names:
            began = time.monotonic()
            if not passes(name, releases, TOOLS / "openssh/bin/ssh" if options.long else None):
                failed.append(name)
            print(f"=== {name} {'FAILED' if name in failed else 'passed'} after {time.monotonic() - began:.0f} s")
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
