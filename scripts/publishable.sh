#!/usr/bin/env bash
# The checks before a release; `make publishable` calls it. It uploads nothing. Arguments choose checks; without any, all run.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cargo=${CARGO:-cargo}
target=${CARGO_TARGET_DIR:-target}
COMMAND_BYTES_MAX=20000000

needs() {
    "$cargo" "$1" --version >/dev/null 2>&1 || "$cargo" install --locked "cargo-$1"
}

# Packs each crate, and builds it from its package against the packages of the others, in their order.
# Cargo keeps the packages in a registry within the target folder, and assumes that a version in a registry never changes. A new folder
# makes it unpack and build them again. The link keeps the builds of all other dependencies.
packages() (
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    mkdir -p "$target/debug"
    ln -s "$(cd "$target/debug" && pwd)" "$folder/debug"
    "$cargo" publish --workspace --dry-run --no-default-features --target-dir "$folder"
)

# Prints the first block of code in the language $1 from the README's section on tasks.
readme_block() {
    awk -v fence='```'"$1" 'inside && /^```/ { exit } inside; /^## Tasks/ { found = 1 } found && $0 == fence { inside = 1 }' README.md
}

# Creates the README's task graph as a package in the new folder $1. $2 replaces the source of its dependency on Actinic.
create_example() {
    local dependencies source='path = "../actinic/src/core"'
    dependencies=$(readme_block toml)
    if [[ $dependencies != *"$source"* ]]; then
        echo "the toml block under the heading Tasks of README.md lacks $source" >&2
        return 1
    fi
    mkdir -p "$1/src"
    readme_block rust >"$1/src/main.rs"
    cat >"$1/Cargo.toml" <<END
[package]
name = "first-example"
edition = "2024"

${dependencies%%"$source"*}$2${dependencies#*"$source"}
END
}

# Runs the package in the folder $1, embedded. It has no lock file, so it gets the versions that a new user gets.
run_example() (
    mkdir -p "$target/first-example"
    shared_target=$(cd "$target/first-example" && pwd)
    cd "$1"
    unset ACTINIC_ADDRESS
    CARGO_TARGET_DIR=$shared_target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 "$cargo" run
)

# The task graph against the last commit.
example_from_git() (
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    create_example "$folder/example" "git = \"file://$PWD\""
    run_example "$folder/example"
)

# The task graph against the unpacked packages, which take the place of those in a registry.
example_from_packages() (
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    crates=(actinic{,-core,-service,-supervise} actinic-actors{,-base,-engine,-entities,-node,-supervision,-wire,-worker} actinic-gcs actinic-macros)
    version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
    create_example "$folder/example" "version = \"=$version\""
    "$cargo" package --no-verify --target-dir "$folder" "${crates[@]/#/--package=}"
    echo '[patch.crates-io]' >>"$folder/example/Cargo.toml"
    for crate in "${crates[@]}"; do
        tar -xzf "$folder/package/$crate-$version.crate" -C "$folder"
        echo "$crate = { path = \"../$crate-$version\" }" >>"$folder/example/Cargo.toml"
    done
    run_example "$folder/example"
)

# Runs an application with the oldest and the newest rusqlite that the manifest allows.
sqlite_range() (
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    range=$(sed -n 's/^rusqlite = { version = "\([^"]*\)".*/\1/p' Cargo.toml)
    oldest=${range%%,*}
    mkdir "$folder/src"
    cp tests/guest/application.rs "$folder/src/main.rs"
    for version in "=${oldest#>=}" "$range"; do
        rm -f "$folder/Cargo.lock"
        cat >"$folder/Cargo.toml" <<END
[package]
name = "application"
edition = "2024"

[dependencies]
actinic = { path = "$PWD", default-features = false, features = ["sqlite", "web"] }
anyhow = "1"
rusqlite = "$version"
rustls = "0.23"
serde = { version = "1", features = ["derive"] }
tempfile = "3"
END
        run_example "$folder"
    done
)

small_crates() {
    tests/crates/check.py
}

# Checks the types for Apple Silicon. Nothing is linked, so `true` replaces the C tools, which would need Apple's SDK.
apple() {
    local triple=aarch64-apple-darwin
    [[ -d $("${RUSTC:-rustc}" --print target-libdir --target "$triple") ]] || rustup target add "$triple"
    CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true \
        "$cargo" check --locked --target "$triple" -p actinic --no-default-features --features chaos,sqlite,topics
}

licences() {
    needs deny
    "$cargo" deny --workspace --all-features check
}

# The build of docs/how-to/start-a-cluster.md. The command runs no entities, so it needs neither `sqlite` nor `topics`.
command_size() {
    "$cargo" build --profile dist --locked -p actinic --no-default-features --features cli,rocksdb
    local bytes
    bytes=$(wc -c <"$target/dist/actinic")
    echo "the command has $bytes bytes"
    ((bytes < COMMAND_BYTES_MAX))
}

(($#)) || set -- packages small_crates example_from_git example_from_packages sqlite_range apple licences command_size
for check; do
    echo
    echo "== $check"
    "$check"
done
