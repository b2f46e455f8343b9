"""Tests of check-errors.py, on a workspace of one small crate in a temporary directory."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

CHECK = Path(__file__).with_name("check-errors.py")


def check(code: str) -> tuple[int, list[str]]:
    """The exit status and the first line of the output."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "a/src").mkdir(parents=True)
        Path(directory, "Cargo.toml").write_text('workspace.members = ["a"]')
        Path(directory, "a/Cargo.toml").write_text('package.name = "a"')
        Path(directory, "a/src/lib.rs").write_text(code)
        done = subprocess.run([sys.executable, CHECK], cwd=directory, capture_output=True, text=True, timeout=60)
    return done.returncode, done.stderr.splitlines()[:1]


class CheckErrors(unittest.TestCase):
    def test_every_way_to_offer_a_string_error_is_found(self) -> None:
        for name, code in [
            ("f", "mod m { pub async fn f() -> Result<BTreeMap<u8, u8>, String> {} }"),
            ("f", "pub fn f<T: Fn() -> u8>() -> impl Fn() -> Result<(), std::string::String> {}"),
            ("f", "pub fn f() -> Result<(u8, Result<u8, String>), E> {}"),
            ("f", "type R<T> = Result<T, String>; pub fn f() -> R<u8> {}"),
            ("S::f", "pub struct S<T>(T); impl<T> S<T> { pub fn f(&self) -> Result<T, String> {} }"),
            ("S::Err", "pub struct S; impl FromStr for S { type Err = String; }"),
            ("S::Error", "pub enum S {} impl TryFrom<u8> for S { type Error = String; }"),
            ("T::f", "pub trait T { fn f(&self) -> BoxFuture<'_, Result<(), String>>; }"),
            ("A", "pub type A = Arc<dyn Fn() -> Result<bool, String>>;"),
        ]:
            with self.subTest(code):
                self.assertEqual(check(code), (1, [f"a/src: {name}"]))

    def test_private_functions_and_other_strings_pass(self) -> None:
        for code in [
            "pub(crate) fn f() -> Result<(), String> {}",
            "struct S; impl FromStr for S { type Err = String; }",
            "pub struct S; impl S { fn f() -> Result<(), String> {} }",
            "pub fn f() -> Result<BTreeMap<u8, String>> {}",
            "pub fn f() -> Result<String, Vec<String>> {}",
            "pub fn f(state: Result<(), String>) {}",
            "#[cfg(test)] mod tests { pub fn f() -> Result<(), String> {} }",
        ]:
            with self.subTest(code):
                self.assertEqual(check(code), (0, []))


if __name__ == "__main__":
    unittest.main()
