"""Tests of public_items.py: edits of a small crate that break a caller, and edits that do not."""

import tempfile
import unittest
from pathlib import Path

from public_items import problems, public_items

RELEASE = """
mod inner {
    #[derive(Debug, Clone)]
    pub struct Open { pub map: Map<u8, u8> }
    pub struct Closed { pub shown: u8, hidden: u8 }
    pub enum Kind { One, Two { size: u8 } }
    #[non_exhaustive]
    pub enum Growing { First }
    pub trait Job { fn run(&self); }
    pub fn start(delay: std::time::Duration) -> Open { Open::new() }
}
mod methods {
    use crate::Open;
    impl Open { pub fn new() -> Self {} }
    impl<T> From<T> for super::inner::Closed {}
}
pub use inner::{Closed, Growing, Job, Kind, Open, start};
pub const LIMIT: u32 = 1;
"""


def facts(source):
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        (root / "src").mkdir()
        (root / "Cargo.toml").write_text('workspace.members = ["."]\npackage.name = "a"')
        (root / "src/lib.rs").write_text(source)
        return public_items(root)


class PublicItems(unittest.TestCase):
    def after(self, old, new):
        self.assertIn(old, RELEASE)
        return "\n".join(problems(facts(RELEASE), facts(RELEASE.replace(old, new))))

    def test_a_breaking_edit_is_named(self):
        for old, new, named in [
            (", start}", "}", "a::start"),
            ("Duration)", "Duration, more: u8)", "a::start"),
            ("u8> }", "u8>, more: u8 }", "a::Open has exactly"),
            ("pub shown", "pub(crate) shown", "a::Closed has shown"),
            ("One,", "One, Three,", "a::Kind has exactly"),
            ("size: u8", "size: u8, more: u8", "a::Kind has Two"),
            ("pub enum Kind", "#[non_exhaustive] pub enum Kind", "a::Kind has exactly"),
            ("fn run(&self);", "fn run(&self); fn stop(&self);", "a::Job requires"),
            (", Clone", "", "a::Open is Clone"),
            ("pub fn new", "#[cfg(test)] pub fn new", "a::Open has fn new"),
            ("From<T>", "Into<T>", "a::Closed is From<T>"),
            ("u32", "u64", "a::LIMIT"),
            ("pub const", "pub enum New { A } pub const", "a::New could never grow"),
        ]:
            with self.subTest(new):
                self.assertIn(named, self.after(old, new))

    def test_a_compatible_edit_passes(self):
        for old, new in [
            ("inner", "moved"),
            ("mod inner", "pub mod inner"),
            ("delay: std::time::Duration", "mut pause: Duration,"),
            ("hidden: u8", "hidden: u8, pub more: u8"),
            ("First", "First, Second"),
            ("fn run(&self);", "fn run(&self); fn stop(&self) {}"),
            ("= 1", "= 2"),
            ("pub const", "#[non_exhaustive] pub enum New { A } pub const"),
        ]:
            with self.subTest(new):
                self.assertEqual(self.after(old, new), "")


if __name__ == "__main__":
    unittest.main()
