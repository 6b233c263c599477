//! The build script of kvnode and kvctl, which lets programs that are linked on a newer Linux run on glibc 2.34.
//!
//! A program needs the newest version of every glibc symbol that the linker finds for it, so this script redirects the
//! references to symbols after 2.34. Unlike flags in the Makefile or `.cargo/config.toml`, it also applies to
//! `cargo install`. If kvctl refuses a build for its glibc, `readelf --dyn-syms` shows which symbol to add here.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

/// The linker replaces each reference to one of these by a reference to `__wrap_NAME`.
const NEWER_SYMBOLS: [&str; 3] = [
    // 2.39. Rust's `std::process` refers to them weakly and works without them, so they stay undefined.
    "pidfd_getpid",
    "pidfd_spawnp",
    // 2.38. Its replacement is in `glibc.c`.
    "__isoc23_strtol",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../kvnode/link");
    let is_static = env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|features| features.contains("crt-static"));
    if is_static || !env::var("TARGET")?.ends_with("-linux-gnu") {
        return Ok(());
    }

    for symbol in NEWER_SYMBOLS {
        println!("cargo::rustc-link-arg-bins=-Wl,-wrap,{symbol}");
    }

    // rustc links through the target's C compiler, which compiles a source file among its arguments.
    let replacements = Path::new(&env::var("OUT_DIR")?).join("glibc.c");
    fs::write(&replacements, include_str!("glibc.c"))?;
    println!("cargo::rustc-link-arg-bins={}", replacements.display());
    Ok(())
}
