#!/usr/bin/env bash
# Runs what ships for other machines; `make platforms` calls it. It needs root and Debian on x86-64, and installs system packages.
# Arguments choose among these; without any, both run.
#
#   arm     cross-builds for aarch64 Linux without RocksDB, and runs the embedded tests and small clusters under qemu-user
#   image   builds deploy/Dockerfile with buildah on bases from debootstrap, and runs a job in it that writes and reads MinIO
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

[[ $(id -u) == 0 ]] || { echo "the tests of platforms need root" >&2 && exit 1; }
source scripts/suite.sh
PATH=$PATH:$(scripts/tools.sh)
unset "${!ACTINIC_@}"

install() {
    dpkg --status "$@" &>/dev/null && return
    echo "installing the system packages $*"
    apt-get update >/dev/null
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@" >/dev/null
}

# Emulation does not show faults of weak memory ordering.
arm() (
    triple=aarch64-unknown-linux-gnu
    install gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static
    if [[ ! -d $(rustc --print target-libdir --target $triple) ]]; then
        toolchain=$target/arm-rust
        scripts/tools.sh micromamba >/dev/null
        [[ -x $toolchain/bin/rustc ]] || micromamba create --quiet --yes --prefix "$toolchain" --override-channels \
            --channel conda-forge rust=1.94 rust-std-$triple
        export RUSTC=$toolchain/bin/rustc
    fi
    unset RUSTC_WORKSPACE_WRAPPER
    export CARGO_TARGET_DIR=$target/arm CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    export QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
    built=(--target "$triple" -p actinic --no-default-features --features "cli,sqlite,topics" --test tasks --test actors --test objects)
    "$cargo" build --profile suite "${built[@]}" -p actinic-examples --bin actinic --example quickstart
    # Nodes and workers start their own executable. In a user namespace, the kernel's rule for that concerns no other process.
    emulated() {
        unshare --user --map-root-user --mount sh -ec 'mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
            cat /usr/lib/binfmt.d/qemu-aarch64.conf >/proc/sys/fs/binfmt_misc/register; exec "$@"' sh "$@"
    }
    programs=$CARGO_TARGET_DIR/$triple/suite
    emulated "$programs/actinic" run --nodes 2 -- "$programs/examples/quickstart"
    emulated "$cargo" nextest run --cargo-profile suite "${built[@]}" -E "${ARM_TESTS:-test(embedded)}"
)

image() (
    install buildah debootstrap
    scripts/tools.sh minio >/dev/null
    work=$target/image
    scratch=$(mktemp -d)
    export BUILDAH_ISOLATION=chroot STORAGE_DRIVER=vfs
    buildah() { command buildah --root "$work/storage" --runroot "$work/run" "$@"; }
    trap 'kill $(jobs -p) 2>/dev/null || true; buildah rm --all >/dev/null; rm -rf "$scratch"' EXIT
    buildah inspect --type image docker.io/library/rust:1-bookworm &>/dev/null || make_bases
    "$cargo" fetch --locked
    buildah build --pull-never --format docker --volume "${CARGO_HOME:-$HOME/.cargo}/registry:/usr/local/cargo/registry" \
        --ignorefile deploy/Dockerfile.dockerignore --file deploy/Dockerfile --tag actinic .
    "$cargo" build "${suite[@]}" --example object_store

    address=127.0.0.1:$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
    mkdir -p "$scratch/test"
    MINIO_ROOT_USER=test-key MINIO_ROOT_PASSWORD=test-secret MINIO_BROWSER=off MINIO_UPDATE=off \
        minio server --quiet --address "$address" "$scratch" >/dev/null &
    curl --silent --fail --retry 60 --retry-delay 1 --retry-all-errors "http://$address/minio/health/cluster"
    # The job is the suite's build, which finds its RocksDB by an absolute path. The image's user cannot enter the image's /root.
    command install -d -m 755 "$work/root"
    buildah run --env "AWS_ENDPOINT_URL=http://$address" --env AWS_ACCESS_KEY_ID=test-key --env AWS_SECRET_ACCESS_KEY=test-secret \
        --env AWS_REGION=us-east-1 --volume "$target/suite/examples:/job:ro" --volume "$work/root:/root" \
        ${ROCKSDB_LIB_DIR:+--volume "$ROCKSDB_LIB_DIR:$ROCKSDB_LIB_DIR:ro"} \
        "$(buildah from --pull-never actinic)" -- tini -s -- actinic run --nodes 2 -- /job/object_store s3://test/squares | tee "$scratch/output"
    grep -q '^1000 squares in s3://test/squares add up to 333833500$' "$scratch/output"
)

# Stand-ins for the two images of the registry: a minimal Debian, and the same with compilers, which do not optimise to save time.
make_bases() {
    local container
    debootstrap --variant=minbase bookworm "$scratch/base" http://deb.debian.org/debian >/dev/null
    container=$(buildah from scratch)
    buildah add --quiet "$container" "$scratch/base" /
    buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
    buildah commit --quiet "$container" docker.io/library/debian:bookworm-slim
    buildah run "$container" -- apt-get install -y --no-install-recommends g++ make >/dev/null
    for folder in bin lib; do buildah add --quiet "$container" "$(rustc --print sysroot)/$folder" "/usr/local/$folder"; done
    buildah config --env CARGO_HOME=/usr/local/cargo --env CARGO_NET_OFFLINE=true --env CARGO_PROFILE_RELEASE_OPT_LEVEL=0 "$container"
    buildah commit --quiet "$container" docker.io/library/rust:1-bookworm
}

(($#)) || set -- arm image
for part; do "$part"; done
