#!/usr/bin/env python3
"""Runs the unchanged integration tests of a release against this checkout; `make released-tests` calls it.

The input is the output of `cargo build --message-format json` for the suite. So it uses the libraries of the tests, and builds none.
It takes the tests from git. Arguments choose test programs, or tests within them: `embedded`, `cluster drain::`.
`--release COMMIT` chooses another release than 5ac21ebe.

tests/releases/COMMIT/differences.txt lists the tests that it skips, each with its reason.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
LIBRARIES = ["candle", "data", "python", "rl", "serve", "train", "tune"]
# By release. The other folders of its tests check the source tree or the cores, or are long runs.
FOLDERS = {
    "5ac21ebe": ["cluster", "embedded", "rules", "services", "simulation", "state"],
    "44262130": ["actors", "cluster", "objects", "rules", "services", "simulation", "state", "tasks"],
}
FILES = ["memory", "replicas", "shutdown", "two_runtimes"]
TEST_SECONDS_MAX = 400


@dataclass(frozen=True)
class Program:
    name: str
    package: str
    folder: Path
    main: Path


def programs(release: str, source: Path) -> list[Program]:
    # `services` leaves a default storage in the working folder, which two tests of `memory` would then open at once.
    found = [Program(name, "actinic", source, source / f"tests/{name}.rs") for name in FILES]
    found += [Program(name, "actinic", source, source / f"tests/{name}/main.rs") for name in FOLDERS[release]]
    for name in LIBRARIES:
        folder = source / "libraries" / name
        found.append(Program(name, f"actinic-{name}", folder, folder / f"tests/{name}.rs"))
    return found


class Suite:
    """The libraries and the command that the suite has built."""

    def __init__(self, cargo_output: list[str]) -> None:
        messages = [json.loads(line) for line in cargo_output if line.startswith("{")]
        cargo = [os.environ.get("CARGO", "cargo"), "metadata", "--format-version=1", "--all-features"]
        self.metadata: dict[str, Any] = json.loads(subprocess.check_output(cargo, cwd=ROOT))
        self.link_flags = [f"-L{path}" for message in messages for path in message.get("linked_paths", [])]
        self.libraries: dict[str, str] = {}
        folders = set()
        # A build script can have its own copy of a crate, with fewer features.
        for message in sorted(messages, key=lambda message: len(message.get("features", []))):
            for file in message.get("filenames", []):
                if file.endswith((".rlib", ".so")):
                    self.libraries[message["package_id"]] = file
                if file.endswith((".rmeta", ".so")):
                    folders.add(Path(file).parent)
        self.link_flags += [f"-Ldependency={path}" for path in sorted(folders)]
        self.command = Path(self.metadata["target_directory"], "suite", "actinic")

    def flags(self, package: str) -> list[str]:
        """The dependencies and all features of a package."""
        own = next(known["id"] for known in self.metadata["packages"] if known["name"] == package)
        nodes = {node["id"]: node for node in self.metadata["resolve"]["nodes"]}
        node = nodes[own]
        crates = {package.replace("-", "_"): own} | {used["name"]: used["pkg"] for used in node["deps"]}
        # The tests of a release also use what is now a dependency of `actinic-core`.
        if "actinic_core" in crates:
            crates |= {used["name"]: used["pkg"] for used in nodes[crates["actinic_core"]]["deps"]}
        flags = [f"--extern={name}={self.libraries[id_]}" for name, id_ in crates.items() if id_ in self.libraries]
        flags += [f'--cfg=feature="{feature}"' for feature in node["features"]]
        return [*flags, *self.link_flags]


def read_differences(release: str) -> set[str]:
    lines = (ROOT / "tests/releases" / release / "differences.txt").read_text().splitlines()
    return {line.strip() for line in lines if line.strip() and not line.startswith("#")}


def unpack(release: str, source: Path) -> None:
    shutil.rmtree(source, ignore_errors=True)
    source.mkdir(parents=True)
    archive = subprocess.check_output(["git", "archive", release], cwd=os.environ.get("GIT_CHECKOUT", ROOT))
    subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)


def environment(program: Program, suite: Suite) -> dict[str, str]:
    return os.environ | {"CARGO_MANIFEST_DIR": str(program.folder), "CARGO_BIN_EXE_actinic": str(suite.command)}


def compile_program(program: Program, suite: Suite, executable: Path) -> list[str]:
    """Returns the names of its tests."""
    rustc = ["rustc", "--edition=2021", "--test", "--cap-lints=allow", "-Cstrip=symbols", "-Cdebug-assertions=off"]
    rustc += [f"--crate-name={program.name}", f"-o{executable}", str(program.main), *suite.flags(program.package)]
    # Tests expect the relative paths that Cargo gives.
    rustc += [f"--remap-path-prefix={executable.with_name('source')}="]
    subprocess.run(rustc, env=environment(program, suite), check=True)
    listing = subprocess.check_output([executable, "--list", "--format=terse"], text=True)
    return [line.removesuffix(": test") for line in listing.splitlines() if line.endswith(": test")]


def failure_of(program: Program, suite: Suite, executable: Path, test: str) -> str | None:
    """Runs one test in a process of its own. Returns its output if it fails."""
    variables = environment(program, suite)
    # These tests are about the way of an executable to its nodes.
    if any(part in test for part in ("executable", "cannot_start_their_workers", "hosts::chaos::", "backups::")):
        variables.pop("ACTINIC_EXECUTABLE_CACHE", None)
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        command = [str(executable), "--exact", test, "--nocapture"]
        child = subprocess.Popen(command, cwd=program.folder, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0)
        try:
            child.wait(TEST_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            os.killpg(child.pid, signal.SIGKILL)
        log.seek(0)
        return None if child.wait() == 0 else log.read()[-4000:]


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--release", choices=FOLDERS, default="5ac21ebe")
    parser.add_argument("words", nargs="*", help="test programs, or parts of the names of tests")
    arguments = parser.parse_intermixed_args()
    release = arguments.release
    suite = Suite(sys.stdin.readlines())
    differences = read_differences(release)
    work = Path(suite.metadata["target_directory"], "released-tests")
    unpack(release, work / "source")
    everything = programs(release, work / "source")
    parts = [word for word in arguments.words if all(program.name != word for program in everything)] or [""]
    chosen = [program for program in everything if program.name in arguments.words] or everything
    cores = os.cpu_count() or 1
    with ThreadPoolExecutor(cores) as pool:
        listings = list(pool.map(lambda program: compile_program(program, suite, work / program.name), chosen))
    wanted = [(program, test) for program, names in zip(chosen, listings) for test in names if any(part in test for part in parts)]
    tests = [(program, test) for program, test in wanted if f"{program.name} {test}" not in differences]
    failed = 0
    # Many tests wait for leases and timeouts.
    with ThreadPoolExecutor(2 * cores) as pool:
        failures = pool.map(lambda pair: failure_of(pair[0], suite, work / pair[0].name, pair[1]), tests)
        for (program, test), failure in zip(tests, failures):
            if failure is not None:
                failed += 1
                print(f"== {program.name} {test} fails\n{failure}", flush=True)
    print(f"tests of {release}: {len(tests) - failed} passed, {failed} failed, {len(wanted) - len(tests)} skipped as known differences")
    sys.exit(failed > 0 or not tests)


if __name__ == "__main__":
    main()
