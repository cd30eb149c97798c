"""New packages that depend on this checkout, as a user creates them."""

import os
import shutil
import subprocess
from pathlib import Path

FACADE = Path(__file__).resolve().parents[2]
CORE = FACADE / "src/core"
SERVICE = FACADE / "src/service"
SUPERVISE = FACADE / "actors/supervise"


def create(folder, dependencies, source):
    """It gets the versions of this checkout's lock file, so that runs are comparable."""
    manifest = ["[workspace]", "[package]", 'name = "program"', 'edition = "2024"', "[dependencies]", *dependencies]
    (folder / "src").mkdir(parents=True, exist_ok=True)
    (folder / "Cargo.toml").write_text("\n".join(manifest))
    (folder / "src/main.rs").write_text(source)
    shutil.copy(FACADE / "Cargo.lock", folder)


def cargo(folder, *arguments, target=None):
    variables = {name: value for name, value in os.environ.items() if name != "RUSTC_WORKSPACE_WRAPPER"}
    if target:
        variables["CARGO_TARGET_DIR"] = str(target)
    command = [os.environ.get("CARGO", "cargo"), "--quiet", *arguments]
    return subprocess.run(command, cwd=folder, env=variables, check=True, stdout=subprocess.PIPE, text=True).stdout
