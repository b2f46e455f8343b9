"""Looks for tokens and the sudo password in command lines, logs and output.

It searches the arguments of ssh, the journals and the files that remain on the machines. The command lines of processes
are only sampled, five times a second.
"""

import re
import shlex
import shutil
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

from harness.fleet import Fleet
from harness.machine_disk import PASSWORD
from harness.waiting import expect

# Every join token has this form, also one that only the command under test has seen.
TOKEN = re.compile(r"K10[0-9a-f]{64}::\w+:\S")
# A part of the password that survives any quoting.
PASSWORD_PART = PASSWORD[-5:]


class TokenWatch:
    """Records every command line of `ssh` on the laptop, and samples those of the machines' processes.

    The samples can miss a short process. sudo writes its commands to the journal, which `check` reads too.
    """

    def __init__(self, fleet: Fleet, cleanup: ExitStack, ssh: Path | None = None) -> None:
        self.fleet, self._ssh_log = fleet, fleet.directory / "ssh-commands"
        self._seen: set[bytes] = set()
        wrapper = fleet.directory / "bin/ssh"
        record = f"""printf '%s\\n' "$*" >>{shlex.quote(str(self._ssh_log))}"""
        wrapper.write_text(f'#!/bin/sh\n{record}\nexec {ssh or shutil.which("ssh")} "$@"\n')
        wrapper.chmod(0o755)
        self._done = threading.Event()
        sampler = threading.Thread(target=self._sample)
        sampler.start()
        cleanup.callback(sampler.join)
        cleanup.callback(self._done.set)

    def _sample(self) -> None:
        while not self._done.wait(0.2):
            for machine in list(self.fleet.machines.values()):
                # Machines, cgroups and processes end at any time.
                with suppress(OSError):
                    for process in machine.processes() if machine.is_on else []:
                        with suppress(OSError):
                            self._seen.add((process / "cmdline").read_bytes())

    def check(self, output: str) -> None:
        """`output` is all that the owner's commands have printed."""
        command_lines = b"\n".join(self._seen.copy()).replace(b"\0", b" ").decode(errors="replace")
        expect("install" in command_lines, "no run of the installer was seen, so the samples prove nothing")
        places = {"the output": output, "a command line": command_lines, "ssh's arguments": self._ssh_log.read_text()}
        secrets = {PASSWORD_PART}
        for machine in (machine for machine in self.fleet.machines.values() if machine.is_on):
            places[f"the journal of {machine.name}"] = machine.run("journalctl --no-pager --all --output=cat")
            # A token may be left only in the files that the installer and the server keep it in.
            leftovers = "grep -rIH '' /var/cache /var/tmp /tmp /root /home /etc/systemd/system || true"
            places[f"a file on {machine.name}"] = machine.run(leftovers)
            tokens = machine.run("grep -hs K10 /etc/litek8s/*-token /var/lib/litek8s/*-token || true")
            secrets |= {token.rpartition(":")[2] for token in tokens.split()}
        expect(len(secrets) > 1, "no machine has a token")
        for place, text in places.items():
            for line in text.splitlines():
                expect(not TOKEN.search(line) and not any(x in line for x in secrets), f"a secret in {place}: {line}")
