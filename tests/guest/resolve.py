#!/usr/bin/env python3
"""Checks that applications with other common crates can add Actinic.

Each application is a temporary crate without a lock file, which Cargo resolves and does not compile.
The exit status is 77 if the registry cannot be reached.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SKIPPED = 77
ACTINIC = f'actinic = {{ path = {json.dumps(str(ROOT))}, default-features = false, features = ["sqlite", "web"] }}'
SUPERVISE = f'actinic-supervise = {{ path = {json.dumps(str(ROOT / "actors/supervise"))} }}'
NETWORK_ERRORS = re.compile(r"spurious network error|download of \S+ failed|failed to download|offline mode|--offline")

# The other dependency of each application.
NEIGHBOURS = [
    'sqlx = { version = "0.8", features = ["postgres"] }',
    'sqlx = { version = "0.8", features = ["sqlite"] }',
    'sqlx = { version = "0.9", features = ["postgres"] }',
    'sqlx = { version = "0.9", features = ["sqlite"] }',
    'sea-orm = { version = "1", features = ["sqlx-postgres"] }',
    'sea-orm = { version = "1", features = ["sqlx-sqlite"] }',
    'diesel = { version = "2", features = ["sqlite"] }',
    'inventory = "*"',
]
# A newer release of rusqlite only gives a notice, so that it does not fail the tests of an unchanged checkout.
RUSQLITE_MINORS = range(37, 45)


class CheckError(Exception):
    pass


def cargo(folder: Path, *arguments: str) -> str:
    command = [os.environ.get("CARGO", "cargo"), *arguments]
    settings = {"CARGO_NET_RETRY": "1", "CARGO_HTTP_TIMEOUT": "15", "CARGO_TERM_COLOR": "never"}
    result = subprocess.run(command, cwd=folder, env=os.environ | settings, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise CheckError(result.stderr)
    return result.stdout


def resolve(*dependencies: str) -> dict[str, set[str]]:
    """Returns the versions of each package that a new application with these dependencies gets."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        manifest = ["[workspace]", "[package]", 'name = "application"', 'edition = "2021"', "[dependencies]", *dependencies]
        (folder / "Cargo.toml").write_text("\n".join(manifest))
        (folder / "src").mkdir()
        (folder / "src/lib.rs").touch()
        cargo(folder, "generate-lockfile")
        lock = (folder / "Cargo.lock").read_text()
    versions: dict[str, set[str]] = {}
    for name, version in re.findall(r'^name = "(.*)"\nversion = "(.*)"', lock, re.MULTILINE):
        versions.setdefault(name, set()).add(version)
    return versions


def check_beside(neighbour: str) -> str:
    """Cargo can avoid a conflict with an older version of the neighbour, which also counts as a failure."""
    name = neighbour.split()[0]
    (alone,) = resolve(neighbour)[name]
    together = resolve(ACTINIC, neighbour)
    if alone not in together[name]:
        raise CheckError(f"Actinic changes {name} from {alone} to {sorted(together[name])}")
    return f"{name} {alone}, rusqlite {' and '.join(sorted(together['rusqlite']))}"


def check_supervise_needs_only_actix() -> str:
    """So it links no TLS."""
    beside_actix = resolve(SUPERVISE).keys() - resolve('actix = "0.13"').keys()
    if beside_actix != {"actinic-supervise", "actinic-actors-supervision"}:
        raise CheckError(f"actinic-supervise adds {sorted(beside_actix)} to Actix")
    return "it adds no other crate to Actix"


def main() -> int:
    try:
        (newest_rusqlite,) = resolve('rusqlite = "*"')["rusqlite"]
    except CheckError as error:
        print(error)
        return SKIPPED if NETWORK_ERRORS.search(str(error)) else 1
    if int(newest_rusqlite.split(".")[1]) not in RUSQLITE_MINORS:
        print(f"notice: rusqlite {newest_rusqlite} exists; raise the range in Cargo.toml and in this file")

    neighbours = [*NEIGHBOURS, *(f'rusqlite = "0.{minor}"' for minor in RUSQLITE_MINORS)]
    checks: dict[str, Callable[[], str]] = {neighbour: partial(check_beside, neighbour) for neighbour in neighbours}
    checks["actinic-supervise"] = check_supervise_needs_only_actix
    status = 0
    for name, check in checks.items():
        try:
            print(f"ok: {name}: {check()}", flush=True)
        except CheckError as error:
            print(f"FAILED: {name}\n{error}", flush=True)
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
