name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  CARGO_INCREMENTAL: 0
  # The oldest Rust that Actinic supports. The expected errors of the compiler are those of this version.
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  check:
    name: ${{ matrix.name }}
    runs-on: ${{ matrix.system || 'ubuntu-latest' }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: tests
            command: CARGO_BUILD_WARNINGS=deny cargo test --locked
          - name: lints
            command: cargo fmt --all --check && scripts/without-warnings.sh cargo clippy --locked --all-targets
          - name: docs
            command: CARGO_BUILD_WARNINGS=deny cargo doc --locked --no-deps
          - name: each crate and each feature alone
            command: make crates
          - name: small crates on macOS
            system: macos-latest
            command: >-
              cargo test --locked -p actinic-supervise &&
              cargo build --locked -p actinic-core &&
              cargo build --locked -p actinic-service --features sqlite,web,workflows
          - name: all tests, with RocksDB, Python and servers
            command: make test GATE=yes
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
      - run: ${{ matrix.command }}
