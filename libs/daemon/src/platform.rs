//! What differs between Linux, macOS and Windows. The client commands run on all three, and make no system-specific
//! call of their own: `scripts/check-portable.py` enforces that. Code that runs only on Linux calls the kernel directly.

#![allow(unsafe_code, reason = "the standard library has no wrappers for some of the systems' calls")]

mod desktop;
mod directories;
mod files;
mod process;
pub mod tcp;
#[cfg(windows)]
mod win32;

pub use desktop::{enable_terminal_escapes, has_desktop, open_in_browser, terminal_columns};
pub use directories::{home_directory, state_directory};
pub use files::{Owner, create_private, is_readable_by_others, is_same_device};
pub(crate) use files::{
    create_private_directory, create_with_mode, is_same_file, open_private, stdout_file, sync_directory,
};
pub(crate) use process::{StopSignals, open_files_limit, raise_open_files_limit, uptime};
pub use process::{os_string_of, spawn_detached};
