"""Pipes the install.sh of a signed release into shells. The release is on loopback, and its programs are stand-ins."""

import hashlib
import http.server
import io
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
import threading
import unittest
from pathlib import Path

ROOT = Path(__file__).absolute().parent.parent
PLATFORMS = {
    "Linux x86_64": "linux-amd64",
    "Linux aarch64": "linux-arm64",
    "Darwin x86_64": "darwin-amd64",
    "Darwin arm64": "darwin-arm64",
}
ARCHIVE = "litek8s-1.2.3-linux-amd64.tar.gz"
TOOLS = "awk chmod cp curl cut dirname gzip mkdir mktemp mv rm sha256sum ssh-keygen tar tr".split()
SHELLS = [["dash"], ["bash", "--posix"], ["busybox", "sh"]]


def write_release(directory, version, url, key):
    directory.mkdir(parents=True)
    for platform in PLATFORMS.values():
        program = f'#!/bin/sh\necho "{version} {platform} ran: $* from=${{LITEK8S_SCRIPT_URL:-}}"\n'.encode()
        with tarfile.open(directory / f"litek8s-{version}-{platform}.tar.gz", "w:gz") as archive:
            entry = tarfile.TarInfo("litek8s")
            entry.size, entry.mode = len(program), 0o755
            archive.addfile(entry, io.BytesIO(program))
    shutil.copy(ROOT / "install.sh", directory)
    write_sums(directory)
    done = sign(directory, url, key)
    assert done.returncode == 0, done


def write_sums(directory):
    files = sorted(file for file in directory.iterdir() if not file.name.startswith("SHA256SUMS"))
    lines = (f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files)
    (directory / "SHA256SUMS").write_text("".join(lines))


def sign(directory, url, key):
    variables = {"PATH": os.environ["PATH"], "DIST": directory, "SIGNING_KEY": key, "RELEASE_URL": url}
    return subprocess.run([ROOT / "scripts/sign.sh"], env=variables, capture_output=True, text=True, check=False)


def new_key(path):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path], check=True)
    return path


def serve(add_cleanup, directory):
    """Returns a URL, below which any path redirects to the file of its name. If NAME.cut exists, NAME breaks off."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            name = self.path.rpartition("/")[2]
            if self.path.startswith("/download/"):
                self.send_response(302)
                self.send_header("Location", f"/files/{name}")
                self.send_header("Content-Length", "0")
                return self.end_headers()
            if not (directory / name).exists():
                return self.send_error(404)
            content = (directory / name).read_bytes()
            self.send_response(200)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content[:-9] if (directory / f"{name}.cut").exists() else content)

        def log_message(self, *_):
            pass

    server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    add_cleanup(server.server_close)
    add_cleanup(server.shutdown)
    return f"http://127.0.0.1:{server.server_port}/download"


class InstallScript(unittest.TestCase):
    def setUp(self):
        self.scratch = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.release, self.home, self.tmp = (self.scratch / name for name in ("release", "a home", "tmp"))
        self.home.mkdir()
        self.tmp.mkdir()
        self.url, self.key = serve(self.addCleanup, self.release), new_key(self.scratch / "key")
        write_release(self.release, "1.2.3", self.url, self.key)
        self.script, self.command = (self.release / "install.sh").read_text(), self.home / ".local/bin/litek8s"

    def path(self, system="Linux x86_64", user=1000, tools=TOOLS, applets=()):
        """A PATH with only these tools, and a package manager that only prints its arguments."""
        directory = Path(tempfile.mkdtemp(dir=self.scratch))
        for name in {*tools, *applets}:
            (directory / name).symlink_to(shutil.which("busybox" if name in applets else name))
        for name, script in {"uname": f"echo {system}", "id": f"echo {user}", "apt-get": "echo apt-get $*"}.items():
            (directory / name).write_text(f"#!/bin/sh\n{script}\n")
            (directory / name).chmod(0o755)
        return str(directory)

    def install(self, *arguments, shell=("dash",), file=None, fails=False, **variables):
        variables = {"PATH": self.path(), "HOME": self.home, "TMPDIR": self.tmp, **variables}
        if not arguments:
            # On a machine that has litek8s' services, the script would otherwise upgrade those.
            variables.setdefault("LITEK8S_INSTALL_DIR", self.command.parent if has_service() else "")
        command = [shutil.which(shell[0]), *shell[1:], *([file] if file else ["-s", "--"]), *arguments]
        done = subprocess.run(command, input=self.script, env=variables, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode != 0, fails, done)
        self.assertEqual(list(self.tmp.iterdir()), [])
        return done.stdout + done.stderr

    def expect_refusal(self, message, **variables):
        for arguments in ([], ["server"]):
            output = self.install(*arguments, fails=True, **variables)
            self.assertIn(message, output)
            self.assertNotRegex(output, "ran:|apt-get")
            self.assertEqual(list(self.home.iterdir()), [])

    def test_each_system_gets_its_command_and_nothing_else(self):
        macos = [*(name for name in TOOLS if name != "sha256sum"), "shasum"]
        for system, platform in PLATFORMS.items():
            is_mac = platform.startswith("darwin")
            path = self.path(system, tools=macos if is_mac else TOOLS)
            output = self.install(PATH=path, shell=SHELLS[1] if is_mac else SHELLS[0])
            self.assertIn(platform, self.run_command())
            self.assertEqual([file for file in self.home.rglob("*") if not file.is_dir()], [self.command])
            self.assertNotRegex(output, "ran: install|apt-get")
            self.assertIn(f'export PATH="{self.command.parent}:$PATH"', output)
        self.assertNotIn("export PATH", self.install(PATH=f"{self.command.parent}/:{self.path()}"))

    def run_command(self):
        return subprocess.check_output([self.command], env={}, text=True)

    def test_busybox_is_enough_besides_ssh_keygen(self):
        path = self.path(tools=["ssh-keygen"], applets=[*set(TOOLS) - {"curl", "ssh-keygen"}, "wget"])
        # This shell prefers its own `id` to the stand-in, so root would write to the machine's /usr/local/bin.
        self.install(PATH=path, shell=SHELLS[2], LITEK8S_INSTALL_DIR=self.command.parent)
        self.assertIn("1.2.3 linux-", self.run_command())
        self.assertIn("ran: install server", self.install("server", PATH=path, shell=SHELLS[2]))

    def test_a_script_without_a_key_downloads_nothing(self):
        output = self.install(fails=True, file=ROOT / "install.sh", LITEK8S_SOURCE="https://127.0.0.1:1")
        self.assertIn("set LITEK8S_SHA256 or LITEK8S_RELEASE_KEY", output)
        self.assertNotIn("downloading", output)

    def test_a_role_goes_to_the_installer_and_needs_linux(self):
        self.assertIn(
            f"ran: install agent --token a b from={self.url}/install.sh", self.install("agent", "--token", "a b")
        )
        self.assertIn("litek8s dev up", self.install("server", PATH=self.path("Darwin arm64"), fails=True))
        self.assertIn("install.ps1", self.install(PATH=self.path("MINGW64_NT-10.0 x86_64"), fails=True))
        self.assertIn("this is Linux armv7l", self.install(PATH=self.path("Linux armv7l"), fails=True))
        self.assertEqual(list(self.home.iterdir()), [])

    def test_only_the_first_step_of_a_restore_adds_restic(self):
        as_root = {"PATH": self.path(user=0), "LITEK8S_INSTALL_DIR": self.command.parent}
        self.assertNotIn("apt-get", self.install(**as_root))
        self.assertNotIn("apt-get", self.install(file=self.release / "install.sh"))
        self.assertRegex(self.install(file=self.release / "install.sh", **as_root), "apt-get install .* restic\n")

    def test_missing_programs_are_named_before_anything_is_downloaded(self):
        for missing in ("tar", "gzip", "awk", "gzip tar"):
            path = self.path(tools=[name for name in TOOLS if name not in missing.split()])
            output = self.install("server", PATH=path, fails=True)
            self.assertIn(f"`dnf install {missing}`", output)
            self.assertNotIn("downloading", output)

    def test_a_restic_that_dnf_does_not_find_leads_to_epel(self):
        path = self.path(user=0)
        Path(path, "apt-get").rename(Path(path, "dnf")).write_text("#!/bin/sh\nexit 1\n")
        output = self.install(file=self.release / "install.sh", PATH=path, LITEK8S_INSTALL_DIR=self.command.parent)
        self.assertIn("dnf install epel-release", output)

    def test_files_beside_the_script_are_used_if_they_are_of_its_version(self):
        self.assertNotIn("downloading", self.install(file=self.release / "install.sh"))
        write_release(self.scratch / "earlier", "1.0.0", self.url, self.key)
        self.install(file=shutil.copy(self.release / "install.sh", self.scratch / "earlier"))
        self.assertIn("1.2.3", self.run_command())

    def test_a_truncated_altered_or_missing_file_installs_nothing(self):
        for name, message in [
            (ARCHIVE, "has the SHA-256"),
            ("SHA256SUMS", "not signed"),
            ("SHA256SUMS.sig", "not signed"),
        ]:
            file, content = self.release / name, (self.release / name).read_bytes()
            for damaged in (b"", content[:-9], content[:50] + bytes([content[50] ^ 1]) + content[51:]):
                file.write_bytes(damaged)
                self.expect_refusal(message)
            file.unlink()
            self.expect_refusal(f"failed to download {name} from {self.url}")
            file.write_bytes(content)
        (self.release / f"{ARCHIVE}.cut").touch()
        self.expect_refusal(f"failed to download {ARCHIVE}")

    def test_another_key_or_an_older_release_is_refused(self):
        shutil.rmtree(self.release)
        write_release(self.release, "1.2.3", self.url, new_key(self.scratch / "other"))
        self.expect_refusal("not signed by the key of this release")
        self.expect_refusal("not signed by the key of this release", LITEK8S_SOURCE=self.url)
        self.assertIn("ran: install", self.install("server", LITEK8S_RELEASE_KEY=self.scratch / "other.pub"))
        shutil.rmtree(self.release)
        write_release(self.release, "1.0.0", self.url, self.key)
        self.expect_refusal(f"does not list {ARCHIVE}")

    def test_the_signature_is_required_unless_the_user_gives_the_sum(self):
        path = self.path(tools=[name for name in TOOLS if name != "ssh-keygen"])
        self.expect_refusal("ssh-keygen is needed", PATH=path)
        self.install(PATH=path, LITEK8S_SHA256=hashlib.sha256((self.release / ARCHIVE).read_bytes()).hexdigest())
        self.assertIn("1.2.3", self.run_command())

    def test_a_failed_write_keeps_the_earlier_command(self):
        self.install()
        path = self.path(tools=[name for name in TOOLS if name != "cp"])
        Path(path, "cp").write_text('#!/bin/sh\necho half >"$3"; echo No space left on device >&2; exit 1\n')
        Path(path, "cp").chmod(0o755)
        self.assertIn("set LITEK8S_INSTALL_DIR", self.install(PATH=path, fails=True))
        self.assertEqual(list(self.command.parent.iterdir()), [self.command])
        self.assertIn("1.2.3", self.run_command())

    def test_signing_refuses_a_url_that_a_shell_would_interpret(self):
        for url in (
            "example.org",
            "https://example.org/'; id; '",
            "https://example.org/a|b",
            "https://me:pw@example.org",
        ):
            self.assertIn("RELEASE_URL must", sign(self.release, url, self.key).stderr)
        self.assertEqual((self.release / "install.sh").read_text(), self.script)
        self.assertEqual(sign(self.release, "", self.key).returncode, 0)
        self.assertEqual((self.release / "install.sh").read_text(), (ROOT / "install.sh").read_text())

    def test_no_prefix_of_the_script_runs_a_command(self):
        """With -x, a shell prints each command that it runs. Trying every length takes a minute, so it is optional."""
        script, is_thorough = self.script.rstrip().encode(), "EVERY_PREFIX" in os.environ
        line_ends = [index for index, byte in enumerate(script) if byte == ord("\n")]
        sample = sorted({*range(100), *line_ends, *range(len(script) - 100, len(script) + 1)})
        for name, *options in SHELLS if is_thorough else SHELLS[:1]:
            command, running = [shutil.which(name), *options, "-x"], []
            variables = {"PATH": self.path("Plan9"), "LITEK8S_INSTALL_DIR": self.home, "LITEK8S_SOURCE": self.tmp}
            for length in range(len(script) + 1) if is_thorough else sample:
                done = subprocess.run(command, input=script[:length], env=variables, capture_output=True, check=False)
                if done.stdout or re.search(rb"^\+", done.stderr, re.MULTILINE):
                    running.append(length)
            self.assertEqual(running, [len(script)], name)


def has_service():
    return any(Path("/etc/systemd/system").glob("litek8s-*.service"))


if __name__ == "__main__":
    unittest.main()
