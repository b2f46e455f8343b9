"""Takes stand-ins for the binaries through the steps of the release workflow, and installs from what they publish.

The registry is a real one on loopback, with TLS and a password. A stand-in for `gh` copies the files to a web server.
"""

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

from dist import VERSION
from test_dist import LAPTOP_PROGRAMS, MACHINES, PROGRAM
from test_install_script import new_key, serve

ROOT = Path(__file__).absolute().parent.parent
PASSWORD = "a password for this test"
GH = """#!/bin/sh
printf '%s\\n' "$@" >"$HOME/gh-arguments"
for word; do [ ! -f "$word" ] || cp "$word" "$HOME/www"; done
"""
PARSE_PREFIXES = """
$text = [IO.File]::ReadAllText($env:SCRIPT).TrimEnd()
foreach ($length in 0..$text.Length) {
    $errors = $null
    $tree = [Management.Automation.Language.Parser]::ParseInput($text.Substring(0, $length), [ref]$null, [ref]$errors)
    if (-not $errors -and $tree.EndBlock.Statements) { $text.Length - $length }
}"""


class Publish(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.home = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.dist, cls.www = cls.home / "dist", cls.home / "www"
        for name in ("www", "bin", "tmp"):
            (cls.home / name).mkdir()
        (cls.home / "bin/gh").write_text(GH)
        (cls.home / "bin/gh").chmod(0o755)
        cls.variables = {
            "PATH": f"{cls.home}/bin:{ROOT}/.tools/bin:{ROOT}/.tools/publish/bin:{os.environ['PATH']}",
            "HOME": cls.home,
            "TMPDIR": cls.home / "tmp",
            "SSL_CERT_FILE": cls.home / "tls.crt",
            "POWERSHELL_TELEMETRY_OPTOUT": "1",
            "POWERSHELL_UPDATECHECK": "Off",
            "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT": "1",
            "DIST": cls.dist,
            "GITHUB_SERVER_URL": serve(cls.addClassCleanup, cls.www),
            "GITHUB_REPOSITORY": "Some-Owner/Fork",
            "GITHUB_REF_NAME": f"v{VERSION}",
            "GITHUB_ACTOR": "actor",
        }
        cls.registry = cls.variables["REGISTRY"] = cls.start_registry()
        cls.variables |= dict(line.split("=") for line in cls.call("scripts/publish.sh", "names").split())
        cls.url = cls.variables["RELEASE_URL"]
        cls.package()
        cls.call("scripts/sign.sh", SIGNING_KEY=new_key(cls.home / "key"))
        cls.variables["RELEASE_PUBLIC_KEY"] = (cls.home / "key.pub").read_text().strip()
        cls.output = cls.call("scripts/publish.sh", "images", REGISTRY_TOKEN=PASSWORD)
        cls.call("scripts/publish.sh", "files")

    @classmethod
    def call(cls, *command, fails=False, **variables):
        done = subprocess.run(
            command, cwd=ROOT, env=cls.variables | variables, capture_output=True, text=True, timeout=600, check=False
        )
        assert (done.returncode != 0) == fails, done
        return done.stdout + done.stderr

    @classmethod
    def start_registry(cls):
        key, certificate, users = (cls.home / name for name in ("tls.key", "tls.crt", "users"))
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1".split()
        cls.call("openssl", *request, "-keyout", key, "-out", certificate)
        users.write_text("actor:" + cls.call("perl", "-e", "print crypt(shift, shift)", PASSWORD, "$2b$04$" + "." * 22))
        # The socket reserves the port. With SO_REUSEADDR on both, the registry can listen on it too.
        reserved = cls.enterClassContext(socket.socket())
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = "{}:{}".format(*reserved.getsockname())
        config = {
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": str(cls.home / "registry")}},
            "auth": {"htpasswd": {"realm": "test", "path": str(users)}},
            "http": {"addr": address, "tls": {"certificate": str(certificate), "key": str(key)}},
        }
        (cls.home / "registry.json").write_text(json.dumps(config))
        command = [ROOT / ".tools/bin/docker-registry", "serve", cls.home / "registry.json"]
        registry = cls.enterClassContext(
            subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        )
        cls.addClassCleanup(registry.kill)
        for _ in range(600):
            with socket.socket() as probe:
                if probe.connect_ex(reserved.getsockname()) == 0:
                    return address
            time.sleep(0.1)
        raise TimeoutError("the registry does not listen")

    @classmethod
    def package(cls):
        """The node image's packages are downloaded from Debian, with this machine's settings."""
        subprocess.run(["cc", "-static", "-xc", "-", "-o", cls.home / "static"], input=PROGRAM, check=True)
        static = (cls.home / "static").read_bytes()
        programs = {name: static[:18] + bytes([machine]) + static[19:] for name, machine in MACHINES.items()}
        programs |= LAPTOP_PROGRAMS
        for name, program in programs.items():
            (cls.home / name).write_bytes(program)
        command = [sys.executable, ROOT / "scripts/dist.py", f"--image={cls.variables['RELEASE_IMAGE']}", cls.dist]
        variables = {**os.environ, "PATH": cls.variables["PATH"]}
        subprocess.check_output([*command, *programs], cwd=cls.home, env=variables)

    def test_the_workflows_pass_actionlint(self):
        self.call("actionlint", *ROOT.glob(".github/workflows/*.yml"))

    def test_both_images_are_there_for_both_architectures(self):
        repository = f"{self.registry}/some-owner/fork"
        self.assertEqual(self.variables["LITEK8S_NODE_IMAGE"], f"{repository}-node")
        for image, entrypoint in [(repository, "/litek8s"), (f"{repository}-node", "/usr/bin/litek8s")]:
            for architecture in MACHINES:
                inspect = [
                    "skopeo",
                    f"--override-arch={architecture}",
                    "inspect",
                    "--config",
                    f"--creds=actor:{PASSWORD}",
                ]
                config = json.loads(self.call(*inspect, f"docker://{image}:{VERSION}"))
                self.assertEqual((config["architecture"], config["config"]["Entrypoint"]), (architecture, [entrypoint]))

    def test_the_chart_needs_no_value_and_names_the_published_image(self):
        chart = f"oci://{self.registry}/some-owner/fork/charts/litek8s"
        self.assertIn(f"helm install suite {chart} --version {VERSION}", (self.www / "notes.md").read_text())
        login = ["--username=actor", f"--password={PASSWORD}"]
        manifests = self.call("helm", "template", chart, f"--version={VERSION}", "--kube-version=1.34.0", *login)
        images = {line.split()[-1].strip('"') for line in manifests.splitlines() if line.strip().startswith("image:")}
        self.assertEqual(images, {f"{self.registry}/some-owner/fork:{VERSION}"})

    def test_the_password_is_neither_printed_nor_kept(self):
        self.assertNotIn(PASSWORD, self.output)
        self.assertIn(
            "unauthorized", self.call("skopeo", "list-tags", f"docker://{self.variables['RELEASE_IMAGE']}", fails=True)
        )
        self.assertIn(
            "invalid username/password", self.call("scripts/publish.sh", "images", REGISTRY_TOKEN="x", fails=True)
        )

    def test_the_release_has_every_file_and_its_notes_install_it(self):
        self.assertEqual({*os.listdir(self.www)}, {*os.listdir(self.dist), "notes.md"})
        arguments = (self.home / "gh-arguments").read_text().splitlines()
        self.assertEqual(arguments[:5], ["release", "create", f"v{VERSION}", "--repo", "Some-Owner/Fork"])
        self.assertTrue(self.url.endswith(f"/Some-Owner/Fork/releases/download/v{VERSION}"), self.url)
        line = (self.www / "notes.md").read_text().split("`")[1].replace("\\|", "|")
        self.call("sh", "-c", line, LITEK8S_INSTALL_DIR=self.home / "linux")
        self.assertEqual(self.call(self.home / "linux/litek8s", "tree"), "[tree]")

    def test_nothing_is_published_that_the_script_would_refuse(self):
        changed = shutil.copytree(self.dist, self.home / "changed")
        for step in ("images", "files"):
            self.assertIn("the tag is v0", self.call("scripts/publish.sh", step, GITHUB_REF_NAME="v0", fails=True))
            self.assertIn(
                "is not signed for", self.call("scripts/publish.sh", step, GITHUB_REPOSITORY="a/b", fails=True)
            )
            other_key = self.call("scripts/publish.sh", step, RELEASE_PUBLIC_KEY="ssh-ed25519 AAAA", fails=True)
            self.assertIn("would refuse its own release", other_key)
        for file, message in [("install.ps1", "does not match its sums"), ("SHA256SUMS", "is not signed by")]:
            (changed / file).write_text((changed / file).read_text() + "\n")
            for step in ("images", "files"):
                self.assertIn(message, self.call("scripts/publish.sh", step, DIST=changed, fails=True))

    def test_powershell_installs_only_an_intact_archive(self):
        command, archive = self.home / "App [data]/Programs/litek8s/litek8s.exe", next(self.www.glob("*.zip"))
        line = f"try {{ irm {self.url}/install.ps1 | iex }} catch {{ $_.Exception.Message; exit 1 }}"
        self.assertIn(f"irm {self.url}/install.ps1 \\| iex", (self.www / "notes.md").read_text())

        def install(fails):
            output = self.call("pwsh", "-NoProfile", "-Command", line, LOCALAPPDATA=command.parents[2], fails=fails)
            self.assertEqual(list((self.home / "tmp").glob("litek8s*")), [])
            return output

        intact = archive.read_bytes()
        self.addCleanup(archive.write_bytes, intact)
        for damaged in (intact[:-9], intact + b"\0"):
            archive.write_bytes(damaged)
            self.assertIn("has the SHA-256", install(fails=True))
        archive.unlink()
        self.assertIn("Failed to download", install(fails=True))
        self.assertFalse(command.parents[2].exists())
        archive.write_bytes(intact)
        for _ in ("installation", "upgrade"):
            self.assertIn(f"add {command.parent} to your Path", install(fails=False))
            self.assertEqual(list(command.parent.iterdir()), [command])
            self.assertEqual(command.read_bytes(), LAPTOP_PROGRAMS["windows-amd64"])
            command.write_bytes(b"an earlier version")
        self.assertIn("belongs to no published", self.call("pwsh", "-NoProfile", "install.ps1", fails=True))

    def test_no_prefix_of_the_powershell_script_has_a_statement(self):
        missing = self.call("pwsh", "-NoProfile", "-Command", PARSE_PREFIXES, SCRIPT=self.www / "install.ps1")
        self.assertEqual(missing.split(), ["0"])


if __name__ == "__main__":
    unittest.main()
