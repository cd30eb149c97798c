//! The build script of `actinic`. In a build for size, it lets the linker fold the identical functions of the command.
//!
//! Cargo has no stable way to pass a linker argument in a profile. LLD, mold and gold support the argument, and GNU ld does not.

use std::{env, fs, path::Path, process::Command};

const FOLD: &str = "-Wl,--icf=all";

/// Whether an empty program links with [`FOLD`].
fn can_fold() -> Option<bool> {
    let folder = env::var_os("OUT_DIR")?;
    let source = Path::new(&folder).join("probe.rs");
    fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(folder).arg("--target").arg(env::var_os("TARGET")?);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split('\x1f').filter(|flag| !flag.is_empty()));
    Some(rustc.arg(format!("-Clink-arg={FOLD}")).output().ok()?.status.success())
}

fn main() {
    println!("cargo::rerun-if-changed=scripts/build.rs");
    if env::var("OPT_LEVEL").is_ok_and(|level| level == "z") && can_fold() == Some(true) {
        println!("cargo::rustc-link-arg-bins={FOLD}");
    }
}
