//! The build script of `actinic`. In a build optimized for size, it lets the linker fold identical functions in the `actinic` command.
//!
//! Cargo has no stable way to pass a linker argument in a profile. LLD, mold and gold support the argument, and GNU ld does not.

use std::{env, fs, path::Path, process::Command};

const FOLD: &str = "-Wl,--icf=all";

/// Whether an empty program links with [`FOLD`]. `None` if the attempt cannot be made.
fn can_fold() -> Option<bool> {
    let folder = env::var_os("OUT_DIR")?;
    let source = Path::new(&folder).join("probe.rs");
    fs::write(&source, "fn main() {}").ok()?;
    let compiler = env::var_os("RUSTC")?;
    let target = env::var_os("TARGET")?;
    let encoded_flags = env::var("CARGO_ENCODED_RUSTFLAGS").ok()?;
    let mut rustc = Command::new(compiler);
    rustc.arg(source).arg("--out-dir").arg(folder).arg("--target").arg(target);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    rustc.args(encoded_flags.split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.arg(format!("-Clink-arg={FOLD}"));
    let output = rustc.output().ok()?;
    Some(output.status.success())
}

fn main() {
    println!("cargo::rerun-if-changed=scripts/build.rs");
    let is_for_size = env::var("OPT_LEVEL").is_ok_and(|level| level == "z");
    if is_for_size && can_fold() == Some(true) {
        println!("cargo::rustc-link-arg-bins={FOLD}");
    }
}
