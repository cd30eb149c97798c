//! Checks programs that must not compile, and their errors. The texts in `ui/*.stderr` are those of the toolchain in
//! `Cargo.toml` or of a later one. `TRYBUILD=overwrite` updates them.

#[test]
fn mistakes_are_reported_at_compile_time() {
    // The flags of trybuild's second pass. Its first pass lacks the last one, so all dependencies would be checked twice.
    let flags = ["--cfg=trybuild", "--verbose", "--allow=dead_code", "--diagnostic-width=140"];
    std::env::set_var("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    trybuild::TestCases::new().compile_fail("ui/*.rs");
}
