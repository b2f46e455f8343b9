//! Links an unoptimised binary at a fixed address. A release build stays position-independent.
//!
//! Without inlining the program has 8 MiB of pointers for the loader to relocate, into private memory of every process.
//! That is more than a witness uses itself, and it grows with the code of all other roles.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |name, value| std::env::var(name).is_ok_and(|found| found == value);
    if is("OPT_LEVEL", "0") && is("CARGO_CFG_TARGET_ENV", "gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
