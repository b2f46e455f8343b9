//! Replaces the operating system's random numbers by constants. Hash maps and tokio have no other way to be seeded, and
//! the course of a simulation must depend on its seed only.

#![allow(unsafe_code, reason = "the C function is the only way to be in front of the standard library's")]

/// Takes precedence over the C library's function in this program.
///
/// # Safety
/// `buffer` must have room for `length` bytes, as for the C library's function.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    // SAFETY: the caller guarantees the size of the buffer.
    unsafe { buffer.write_bytes(0x5a, length) };
    isize::try_from(length).unwrap_or(-1)
}
