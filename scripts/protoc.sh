#!/bin/sh
# Lets the crate raft-proto build with a current protoc. Set PROTOC to the absolute path of this script.
#
# raft-proto 0.7 accepts only a protoc with the major version 3, and bundles none for Apple Silicon. Protobuf dropped the leading 3
# from its versions after 3.21. This script restores it, for that crate only. All other calls go unchanged to the protoc on PATH.
set -eu

if [ "${CARGO_PKG_NAME:-}" = raft-proto ] && [ "$*" = --version ]; then
    command -v protoc >/dev/null || {
        # The build hides the errors of this call. It shows those of the next one.
        echo "libprotoc 3.21"
        exit
    }
    protoc --version | sed -E 's/^libprotoc (3\.)?/libprotoc 3./'
elif command -v protoc >/dev/null; then
    exec protoc "$@"
else
    echo "protoc is not on PATH: install it (macOS: brew install protobuf; Debian: protobuf-compiler)" >&2
    exit 1
fi
