//! Writes to standard output and standard error, which may be a terminal or a pipe that closes early.

pub mod escape;

use std::fmt::Arguments;
use std::io::{self, Write};

use escape::printable;

/// Like `std::print!`, but the command goes on when the reader has left, as `head` does.
#[macro_export]
macro_rules! print {
    ($($argument:tt)+) => {{ $crate::console::write(::std::io::stdout(), ::std::format_args!($($argument)+)); }};
}

/// Like `std::println!`, but the command goes on when the reader has left, as `head` does.
#[macro_export]
macro_rules! println {
    () => { $crate::print!("\n") };
    ($($argument:tt)+) => { $crate::print!("{}\n", ::std::format_args!($($argument)+)) };
}

/// Like `std::eprint!`, but the command goes on when the reader has left, as `head` does.
#[macro_export]
macro_rules! eprint {
    ($($argument:tt)+) => {{ $crate::console::write(::std::io::stderr(), ::std::format_args!($($argument)+)); }};
}

/// Like `std::eprintln!`, but the command goes on when the reader has left, as `head` does.
#[macro_export]
macro_rules! eprintln {
    () => { $crate::eprint!("\n") };
    ($($argument:tt)+) => { $crate::eprint!("{}\n", ::std::format_args!($($argument)+)) };
}

/// Like `println!`, for one [`printable`] line.
#[macro_export]
macro_rules! outln {
    ($($argument:tt)+) => { $crate::console::print_line(&::std::format!($($argument)+)) };
}

/// Like `eprintln!`, for one [`printable`] line.
#[macro_export]
macro_rules! errln {
    ($($argument:tt)+) => { $crate::console::eprint_line(&::std::format!($($argument)+)) };
}

/// What this crate's `print!` and its siblings call.
///
/// # Panics
/// As those of `std`, on any failure but a closed pipe.
pub fn write(mut stream: impl Write, text: Arguments<'_>) {
    let written = unless_closed(stream.write_fmt(text));
    assert!(written.is_ok(), "failed to print: {written:?}");
}

/// A reader that has left is no error.
pub fn unless_closed(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// What [`outln!`] calls.
pub fn print_line(text: &str) {
    println!("{}", printable(text));
}

/// What [`errln!`] calls.
pub fn eprint_line(text: &str) {
    eprintln!("{}", printable(text));
}
