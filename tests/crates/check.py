#!/usr/bin/env python3
"""Checks the small crates as users get them, without the features that the workspace adds; `make crates` calls it.

Arguments choose among `moves`, `tls` and `features`.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from packages import CORE, FACADE, SERVICE, cargo, create

WORK = Path(os.environ.get("CARGO_TARGET_DIR", FACADE / "target")).resolve() / "crates"
SOURCE = (FACADE / "tests/crates/program.rs").read_text()
SERVICES = ["sqlite", "topics", "workflows"]
CLUSTER = {"actinic-actors-node", "actinic-actors-worker", "raft", "protobuf"}
TLS = {"rustls", "ring"}


def build(name, package, folder, features=(), own_features=()):
    """Returns the executable, and the crates that it compiles."""
    line = f'actinic = {{ package = "{package}", path = "{folder}", default-features = false, features = {json.dumps(features)} }}'
    manifest = [
        line,
        'futures = "0.3"',
        'serde = { version = "1", features = ["derive"] }',
        'rustls = { version = "0.23", default-features = false, features = ["ring"], optional = true }',
        "[features]",
        f"default = {json.dumps(own_features)}",
        "durable = []",
        'own-provider = ["dep:rustls"]',
        "[profile.dev]",
        "debug = false",
    ]
    create(WORK / "program", manifest, SOURCE)
    cargo(WORK / "program", "build", target=WORK / "target")
    tree = cargo(WORK / "program", "tree", "--edges=normal,build", "--prefix=none")
    return shutil.copy(WORK / "target/debug/program", WORK / name), {row.split()[0] for row in tree.splitlines()}


def environment(variables):
    return {name: value for name, value in os.environ.items() if not name.startswith("ACTINIC_")} | variables


def run(program, folder, *arguments, **variables):
    """Returns its output, or the error with which it fails."""
    command = [program, *arguments]
    ran = subprocess.run(command, cwd=folder, env=environment(variables), input="", capture_output=True, text=True, timeout=120, check=False)
    return (ran.stdout if ran.returncode == 0 else f"fails: {ran.stderr}").strip()


def expect(found, wanted):
    assert wanted in found, f"expected {wanted!r}, found {found!r}"


def moves(folder):
    core, of_core = build("core", "actinic-core", CORE)
    service, of_service = build("service", "actinic-service", SERVICE, SERVICES, ["durable"])
    facade, of_facade = build("facade", "actinic", FACADE, SERVICES, ["durable"])
    assert CLUSTER | TLS <= of_facade
    assert not (of_core | of_service) & (CLUSTER | TLS) and "actinic-actors-entities" not in of_core

    outputs = {run(program, folder) for program in (core, service, facade)}
    assert len(outputs) == 1, outputs
    expect(*outputs, "program::Stack<actinic::object_ref::ObjectRef<u64>>\n81\n0\n")
    expect(*outputs, '["actinic::util::queue::')

    for turn, program in enumerate([service, facade, service, facade], 1):
        expect(run(program, folder, "count"), f"{turn} 1 1 {turn}")
    for program in core, service:
        expect(run(program, folder, ACTINIC_ADDRESS="auto"), "this program was built without the cluster")
    expect(run(service, folder, "count", **replica(folder)), "replicas need TLS")
    print(f"a program moves between the crates; they compile {len(of_core)}, {len(of_service)} and {len(of_facade)} crates")


def replica(folder):
    return {"ACTINIC_STORAGE": f"folder:{folder}/shared", "ACTINIC_LISTEN": "127.0.0.1:0", "ACTINIC_SECRET": "one secret for the test"}


def tls(folder):
    """A replica with the provider of its program works beside one with `tls-ring`."""
    with_ring, _ = build("with-ring", "actinic-service", SERVICE, [*SERVICES, "tls-ring"], ["durable"])
    with_own, _ = build("with-own", "actinic-service", SERVICE, [*SERVICES, "tls"], ["durable", "own-provider"])
    variables = replica(folder) | {"ACTINIC_RELEASE": "one"}
    expect(run(with_own, folder, "count", **variables), "TLS has no provider")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([with_ring, "serve"], cwd=folder, env=environment(variables), **pipes) as first:
        expect(first.stdout.readline(), "ready")
        for turn in 1, 2:
            expect(run(with_own, folder, "count", INSTALL_PROVIDER="yes", **variables), f"{turn} 1 1 {turn}")
    print("replicas connect with either provider")


def features(_):
    """The other two crates only pass features on."""
    packages = json.loads(cargo(FACADE, "metadata", "--no-deps", "--format-version=1"))["packages"]
    (core,) = (package for package in packages if package["name"] == "actinic-core")
    # RocksDB takes twenty minutes, and `make test` has it.
    for feature in ["", *sorted(core["features"].keys() - {"rocksdb"})]:
        cargo(FACADE, "check", "-p", "actinic-core", f"--features={feature}", target=WORK / "target")
        print(f"actinic-core compiles with {feature or 'no feature'}", flush=True)


for check in sys.argv[1:] or ["moves", "tls", "features"]:
    with tempfile.TemporaryDirectory() as temporary:
        {"moves": moves, "tls": tls, "features": features}[check](Path(temporary))
