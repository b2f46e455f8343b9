"""Packages a program that only prints its arguments, and has install.sh run it. This machine gets no package."""

import functools
import hashlib
import http.server
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import threading
import unittest
import zipfile
from pathlib import Path

import third_party

HERE = Path(__file__).absolute().parent
MACHINES = {"amd64": 62, "arm64": 183}
# Only the headers of programs.
LAPTOP_PROGRAMS = {
    "darwin-amd64": bytes.fromhex("cffaedfe 07000001"),
    "darwin-arm64": bytes.fromhex("cffaedfe 0c000001"),
    "windows-amd64": b"MZ".ljust(60) + b"\x40\0\0\0PE\0\0\x64\x86",
}
PROGRAM = b"""#include <stdio.h>
#include <stdlib.h>
int main(int n, char **v) { if (getenv("SAYS")) puts(getenv("SAYS")); while (*++v) printf("[%s]", *v); }"""


class Dist(unittest.TestCase):
    scratch: Path
    dist: Path
    archive: Path

    @classmethod
    def setUpClass(cls) -> None:
        cls.scratch = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.dist = cls.scratch / "a dist"
        (cls.scratch / "tmp").mkdir()
        subprocess.run(["cc", "-xc", "-", "-o", cls.scratch / "program"], input=PROGRAM, check=True)
        variables = {**os.environ, "DIST": str(cls.dist), "LITEK8S_BIN": str(cls.scratch / "program")}
        # The node image needs downloads from Debian, and has its own test.
        subprocess.run([HERE / "dist.sh", "--without=node-image"], env=variables, check=True, stdout=subprocess.DEVNULL)
        cls.archive = next(cls.dist.glob("*.tar.gz"))

    def install(self, piped: bool = False, **variables: str) -> str:
        """The output of install.sh, which fails unless it ran the program."""
        script = self.dist / "install.sh"
        environment = {"PATH": os.environ["PATH"], "TMPDIR": str(self.scratch / "tmp"), **variables}
        command = ["sh", *(["-s", "--"] if piped else [str(script)]), "server", "--tls-san", "a $b"]
        done = subprocess.run(
            command, input=script.read_text(), env=environment, capture_output=True, text=True, check=False
        )
        self.assertEqual(list((self.scratch / "tmp").iterdir()), [])
        self.assertEqual(done.returncode == 0, "[--version]" in done.stdout, done)
        return done.stdout + done.stderr

    def test_the_source_is_the_scripts_directory_or_a_variable(self) -> None:
        ran = "[install][server][--tls-san][a $b]"
        self.assertIn(ran, self.install())
        self.assertIn(ran, self.install(piped=True, LITEK8S_SOURCE=f"{self.dist}/"))
        self.assertIn(ran, self.install(piped=True, LITEK8S_SOURCE=str(self.archive)))
        self.assertIn("set LITEK8S_SOURCE", self.install(piped=True))

    def test_an_archive_with_another_sum_is_not_run(self) -> None:
        other = self.scratch / "other"
        other.mkdir()
        (other / "SHA256SUMS").write_bytes((self.dist / "SHA256SUMS").read_bytes())
        (other / self.archive.name).write_bytes(self.archive.read_bytes() + b"\0")
        self.assertIn("Nothing was changed", self.install(LITEK8S_SOURCE=str(other)))
        self.assertIn("Nothing was changed", self.install(LITEK8S_SHA256="0" * 64))

    def test_a_download_needs_the_sum_or_a_key(self) -> None:
        signed, key = self.signed_copy()
        handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(signed))
        with http.server.HTTPServer(("127.0.0.1", 0), handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            self.addCleanup(server.shutdown)
            url, digest = f"http://127.0.0.1:{server.server_port}", hashlib.sha256(self.archive.read_bytes())
            self.assertIn("set LITEK8S_SHA256", self.install(LITEK8S_SOURCE=url))
            self.assertIn("[install]", self.install(LITEK8S_SOURCE=url, LITEK8S_SHA256=digest.hexdigest()))
            self.assertIn("[install]", self.install(LITEK8S_SOURCE=url, LITEK8S_RELEASE_KEY=key))

    def signed_copy(self) -> tuple[Path, str]:
        """A copy of the files, and the public half of the new key that has signed it."""
        directory = Path(tempfile.mkdtemp(dir=self.scratch))
        copy, key = shutil.copytree(self.dist, directory / "a copy"), directory / "a key"
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        variables = {"PATH": os.environ["PATH"], "DIST": str(copy), "SIGNING_KEY": str(key)}
        subprocess.check_output([HERE / "sign.sh"], env=variables)
        return copy, f"{key}.pub"

    def test_a_key_admits_only_what_it_has_signed(self) -> None:
        (signed, key), (of_another, other_key) = self.signed_copy(), self.signed_copy()
        install = functools.partial(self.install, LITEK8S_SOURCE=str(signed), LITEK8S_RELEASE_KEY=key)
        self.assertIn("[install]", install(piped=True))
        self.assertIn("is not signed by", install(LITEK8S_SOURCE=str(of_another)))
        self.assertIn("needs the signature", install(LITEK8S_SOURCE=str(self.dist)))
        Path(key).write_text(f"# both\n{Path(key).read_text()}{Path(other_key).read_text()}", newline="\r\n")
        self.assertIn("[install]", install(LITEK8S_SOURCE=str(of_another)))

        archive = signed / self.archive.name
        archive.write_bytes(archive.read_bytes() + b"\0")
        digest = hashlib.sha256(archive.read_bytes()).hexdigest()
        self.assertIn("has the SHA-256", install())
        self.assertIn("does not cover", install(LITEK8S_SOURCE=str(archive), LITEK8S_SHA256=digest))
        (signed / "SHA256SUMS").write_text(f"{digest}  {archive.name}\n")
        self.assertIn("is not signed by", install())

    def test_a_signature_that_cannot_be_checked_installs_nothing(self) -> None:
        signed, key = self.signed_copy()
        install = functools.partial(self.install, LITEK8S_SOURCE=str(signed))
        self.assertIn("must name a readable file", install(LITEK8S_RELEASE_KEY=""))
        self.assertIn("has no public SSH key", install(LITEK8S_RELEASE_KEY=key.removesuffix(".pub")))
        self.assertIn("ssh-keygen is needed", install(LITEK8S_RELEASE_KEY=key, PATH=self.programs()))

    def test_every_linked_crate_is_in_the_bill_and_has_a_notice(self) -> None:
        bill = json.loads(next(self.dist.glob("*.cdx.json")).read_text())
        names = {crate["name"] for crate in bill["components"]}
        self.assertLessEqual({"tokio", "aws-lc-sys", "gotatun", "litek8s-store"}, names)
        self.assertFalse({"serde_derive", "cc", "litek8s-bench"} & names)
        used = {reference for entry in bill["dependencies"] for reference in entry["dependsOn"]}
        self.assertEqual(used, {crate["bom-ref"] for crate in bill["components"]})
        with tarfile.open(self.archive) as archive:
            notices = archive.extractfile("THIRD-PARTY-NOTICES").read().decode()
        for crate in bill["components"]:
            self.assertEqual(f"\n{crate['name']} {crate['version']} (" in notices, "purl" in crate, crate)
        self.assertTrue("Daan Leijen" in notices, "the notice of mimalloc, which a crate bundles, is missing")

    def test_a_licence_without_a_text_stops_the_release(self) -> None:
        crate = third_party.Crate("bare", "1.0.0", "Zlib", [], self.scratch / "tmp", "0" * 64)
        with self.assertRaisesRegex(SystemExit, "bare@1.0.0 has no licence file"):
            third_party.notices([crate])

    def programs(self, **scripts: str) -> str:
        """A PATH with what install.sh needs, and these scripts. It has no runtime and no package manager."""
        directory = Path(tempfile.mkdtemp(dir=self.scratch))
        for name in set("sh awk cp cut dirname gzip mktemp rm sha256sum tar tr uname".split()) - scripts.keys():
            (directory / name).symlink_to(shutil.which(name))
        for name, script in scripts.items():
            (directory / name).write_text(f"#!/bin/sh\n{script}\n")
            (directory / name).chmod(0o755)
        return str(directory)

    def test_the_archive_is_that_of_the_machines_architecture(self) -> None:
        both = Path(tempfile.mkdtemp(dir=self.scratch))
        names = {"x86_64": "litek8s-1-linux-amd64.tar.gz", "aarch64": "litek8s-1-linux-arm64.tar.gz"}
        for name in names.values():
            shutil.copy(self.archive, both / name)
        (both / "SHA256SUMS").write_bytes(subprocess.check_output(["sha256sum", *names.values()], cwd=both))
        for machine, name in names.items():
            path = self.programs(uname=f"echo Linux {machine}")
            self.assertIn(f"verified {name}", self.install(PATH=path, LITEK8S_SOURCE=str(both)))

    def test_a_runtime_is_installed_only_if_nothing_else_is_missing(self) -> None:
        path, lacking = self.programs(**{"apt-get": 'echo apt-get "$@"'}), "failed: runtime: pods need crun or runc"
        self.assertRegex(self.install(PATH=path, SAYS=lacking), r"apt-get install .* (crun|runc)\n")
        self.assertNotIn("apt-get", self.install(PATH=path, SAYS=f"{lacking}\nfailed: ports: 6443/tcp is in use"))
        self.assertNotIn("apt-get", self.install(PATH=path))

    def test_packages_are_chosen_by_the_check_whatever_its_wording(self) -> None:
        path = self.programs(**{"apt-get": 'echo apt-get "$@"'})
        for check, package in [("failed: runtime", "crun"), ("failed: runtime", "runc"), ("warning: restic", "restic")]:
            output = self.install(PATH=path, SAYS=f"{check}: any words about {package}")
            self.assertEqual(output.count("apt-get install"), 1, output)
            self.assertRegex(output, rf"apt-get install .* {package}\n")

    def test_restic_is_installed_likewise_and_its_failure_stops_nothing(self) -> None:
        lacking = "warning: restic: restic is missing"
        path = self.programs(crun="", **{"apt-get": 'echo apt-get "$@"; exit 100'})
        self.assertRegex(self.install(PATH=path, SAYS=lacking), r"(?s)apt-get install .* restic\n.*\[install\].*failed")
        self.assertNotIn("apt-get", self.install(PATH=path, SAYS=f"{lacking}\nfailed: ports: 6443/tcp is in use"))

    def test_a_purge_deletes_the_data_unless_another_installation_has_it(self) -> None:
        """dpkg runs the package's scripts in a root of their own."""
        root = self.scratch / "root"
        for directory in ["etc/systemd/system", "run/systemd/system", "var/lib/dpkg", "var/lib/litek8s", "dev"]:
            (root / directory).mkdir(parents=True)
        tools = [f"/bin/{name}" for name in ["sh", "grep", "ln", "mkdir", "rm"]]
        libraries = [word for word in subprocess.check_output(["ldd", *tools], text=True).split() if ".so" in word]
        subprocess.run(["cp", "-L", "--parents", *tools, *{one for one in libraries if "/" in one}, root], check=True)

        def dpkg(*arguments: str | Path) -> str:
            command = ["dpkg", f"--root={root}", f"--log={root}/log", "--force-depends", *arguments]
            as_root = [] if os.geteuid() == 0 else ["unshare", "--map-root-user"]
            environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
            return subprocess.check_output([*as_root, *command], env=environment, stderr=subprocess.STDOUT, text=True)

        unit = root / "etc/systemd/system/litek8s-agent.service"
        for is_last in [True, False]:
            dpkg("--install", next(self.dist.glob("*.deb")))
            unit.write_text("ExecStart=/usr/bin/litek8s agent\n")
            self.assertIn("[uninstall]litek8s: 'dpkg --purge", dpkg("--remove", "litek8s"))
            if is_last:
                unit.unlink()
            self.assertEqual("[uninstall][--delete-data]" in dpkg("--purge", "litek8s"), is_last)
            self.assertEqual(list(root.glob("usr/**/litek8s")), [])

    def test_every_file_has_its_sum(self) -> None:
        checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=self.dist, text=True)
        self.assertEqual(checked.count(": OK"), 6)
        self.assertEqual(len(list(self.dist.iterdir())), 7)

    def test_targets_that_the_toolchain_lacks_are_named_and_left_out(self) -> None:
        directory = Path(tempfile.mkdtemp(dir=self.scratch))
        (directory / "aarch64-apple-darwin").mkdir()
        for name, text in {"rustc": 'echo "${0%/*}/$4"', "micromamba": "exit 1"}.items():
            (directory / name).write_text(f"#!/bin/sh\n{text}\n")
            (directory / name).chmod(0o755)
        variables = {"PATH": f"{directory}:{os.defpath}"}

        def plan(**more: str) -> str:
            return subprocess.check_output([HERE / "dist.sh", "--plan"], env=variables | more, text=True)

        self.assertIn("building for this machine and for aarch64-apple-darwin\n", plan())
        self.assertIn("left out x86_64-pc-windows-gnu: Rust lacks this target: run `rustup target add", plan())
        self.assertEqual(plan().count("left out"), 3)
        self.assertNotIn("left out", plan(TARGETS="all"))
        self.assertIn("x86_64-pc-windows-gnu", plan(TARGETS="all"))
        self.assertTrue(plan(TARGETS="").endswith("building for this machine\n"))

    def test_make_install_installs_only_the_command(self) -> None:
        directory, program = Path(tempfile.mkdtemp(dir=self.scratch)), self.scratch / "program"
        variables = {**os.environ, "LITEK8S_BIN": str(program), "LITEK8S_INSTALL_DIR": str(directory)}
        subprocess.check_output([HERE / "install-command.sh"], env=variables)
        self.assertEqual([file.read_bytes() for file in directory.iterdir()], [program.read_bytes()])

    def test_laptops_get_an_archive_each_and_the_chart_names_the_image(self) -> None:
        directory = Path(tempfile.mkdtemp(dir=self.scratch))
        for platform, program in LAPTOP_PROGRAMS.items():
            (directory / platform).write_bytes(program)
        programs = ":".join(str(directory / platform) for platform in LAPTOP_PROGRAMS)
        variables = {**os.environ, "DIST": str(directory), "LITEK8S_BIN": programs, "RELEASE_IMAGE": "example.org/a/b"}
        subprocess.check_output([HERE / "dist.sh"], env=variables)
        for platform in ("darwin-amd64", "darwin-arm64"):
            with tarfile.open(next(directory.glob(f"*-{platform}.tar.gz"))) as archive:
                self.assertEqual(archive.extractfile("litek8s").read(), LAPTOP_PROGRAMS[platform])
        with zipfile.ZipFile(next(directory.glob("*-windows-amd64.zip"))) as archive:
            self.assertEqual(archive.namelist(), ["LICENSE", "THIRD-PARTY-NOTICES", "litek8s.exe"])
            self.assertEqual(archive.read("litek8s.exe"), LAPTOP_PROGRAMS["windows-amd64"])
            self.assertIn(b"\nwindows-sys ", archive.read("THIRD-PARTY-NOTICES"))
        self.assertIn("install.ps1", (directory / "SHA256SUMS").read_text())
        with tarfile.open(next(directory.glob("*.tgz"))) as chart:
            self.assertIn(b'repository: "example.org/a/b"', chart.extractfile("litek8s/values.yaml").read())

    def test_the_package_has_the_program_and_its_c_library(self) -> None:
        package = next(self.dist.glob("*.deb"))
        self.assertRegex(
            subprocess.check_output(["dpkg-deb", "-f", package, "Depends"], text=True), r"libc6 \(>= 2\.\d"
        )
        listed = subprocess.check_output(["dpkg-deb", "--contents", package], text=True)
        self.assertRegex(listed, r"-rwxr-xr-x root/root .* \./usr/bin/litek8s\n")
        self.assertIn("/usr/share/doc/litek8s/THIRD-PARTY-NOTICES", listed)

    def test_the_image_has_all_that_the_program_loads(self) -> None:
        with tarfile.open(next(self.dist.glob("*-image-*.tar"))) as image:
            manifest = json.load(image.extractfile("index.json"))["manifests"][0]["digest"]
            layer = json.load(image.extractfile(f"blobs/{manifest.replace(':', '/')}"))["layers"][0]["digest"]
            with tarfile.open(fileobj=image.extractfile(f"blobs/{layer.replace(':', '/')}")) as files:
                names = {f"/{name}" for name in files.getnames()}
        loaded = subprocess.check_output(["ldd", self.scratch / "program"], text=True).split()
        self.assertLessEqual({"/litek8s", *(word.removeprefix("/usr") for word in loaded if "/" in word)}, names)
        self.assertLessEqual({"/usr/share/doc/litek8s/THIRD-PARTY-NOTICES", "/usr/share/doc/libc6/copyright"}, names)

    def test_one_image_has_both_architectures(self) -> None:
        """The programs are static and differ only in ELF's e_machine, so that no cross compiler is needed."""
        both = Path(tempfile.mkdtemp(dir=self.scratch))
        subprocess.run(["cc", "-static", "-xc", "-", "-o", both / "static"], input=PROGRAM, check=True)
        static = (both / "static").read_bytes()
        programs = {name: static[:18] + bytes([machine]) + static[19:] for name, machine in MACHINES.items()}
        for name, program in programs.items():
            (both / name).write_bytes(program)
        subprocess.check_output([sys.executable, HERE / "dist.py", "--only=image", ".", *programs], cwd=both)
        found = {}
        with tarfile.open(next(both.glob("*-image.tar"))) as image:

            def blob(descriptor):
                return image.extractfile(f"blobs/{descriptor['digest'].replace(':', '/')}")

            [named] = json.load(image.extractfile("index.json"))["manifests"]
            for manifest in json.load(blob(named))["manifests"]:
                with tarfile.open(fileobj=blob(json.load(blob(manifest))["layers"][0])) as files:
                    found[manifest["platform"]["architecture"]] = files.extractfile("litek8s").read()
        self.assertTrue(found == programs, found.keys())


if __name__ == "__main__":
    unittest.main()
