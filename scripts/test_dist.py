"""Packages a program that only prints its arguments, and has install.sh run it. Nothing is installed."""

import functools
import hashlib
import http.server
import json
import os
import subprocess
import sys
import tarfile
import tempfile
import threading
import unittest
from pathlib import Path

HERE = Path(__file__).absolute().parent


class Dist(unittest.TestCase):
    scratch: Path
    dist: Path
    archive: Path

    @classmethod
    def setUpClass(cls) -> None:
        cls.scratch = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.dist = cls.scratch / "a dist"
        (cls.scratch / "tmp").mkdir()
        source = b'#include <stdio.h>\nint main(int n, char **v) { while (*++v) printf("[%s]", *v); }'
        subprocess.run(["cc", "-xc", "-", "-o", cls.scratch / "program"], input=source, check=True)
        command = [sys.executable, HERE / "dist.py", cls.dist, cls.scratch / "program"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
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

    def test_plain_http_needs_the_sum(self) -> None:
        handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(self.dist))
        with http.server.HTTPServer(("127.0.0.1", 0), handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            self.addCleanup(server.shutdown)
            url, digest = f"http://127.0.0.1:{server.server_port}", hashlib.sha256(self.archive.read_bytes())
            self.assertIn("set LITEK8S_SHA256", self.install(LITEK8S_SOURCE=url))
            self.assertIn("[install]", self.install(LITEK8S_SOURCE=url, LITEK8S_SHA256=digest.hexdigest()))

    def test_every_file_has_its_sum(self) -> None:
        checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=self.dist, text=True)
        self.assertEqual(checked.count(": OK"), 5)
        self.assertEqual(len(list(self.dist.iterdir())), 6)

    def test_the_package_has_the_program_and_its_c_library(self) -> None:
        package = next(self.dist.glob("*.deb"))
        self.assertRegex(
            subprocess.check_output(["dpkg-deb", "-f", package, "Depends"], text=True), r"libc6 \(>= 2\.\d"
        )
        listed = subprocess.check_output(["dpkg-deb", "--contents", package], text=True)
        self.assertRegex(listed, r"-rwxr-xr-x root/root .* \./usr/bin/litek8s\n")

    def test_the_image_has_all_that_the_program_loads(self) -> None:
        with tarfile.open(next(self.dist.glob("*-image-*.tar"))) as image:
            manifest = json.load(image.extractfile("index.json"))["manifests"][0]["digest"]
            layer = json.load(image.extractfile(f"blobs/{manifest.replace(':', '/')}"))["layers"][0]["digest"]
            with tarfile.open(fileobj=image.extractfile(f"blobs/{layer.replace(':', '/')}")) as files:
                names = {f"/{name}" for name in files.getnames()}
        loaded = subprocess.check_output(["ldd", self.scratch / "program"], text=True).split()
        self.assertLessEqual({"/litek8s", *(word.removeprefix("/usr") for word in loaded if "/" in word)}, names)


if __name__ == "__main__":
    unittest.main()
