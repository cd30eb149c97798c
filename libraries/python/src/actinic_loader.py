"""Loads the code of the user: a class, a function or a script."""

from __future__ import annotations

import functools
import importlib
import os
import sys
from typing import Any


def store_modules(modules: dict[str, str]) -> str:
    """Writes the sources into a folder that is named by their content, so that processes with equal sources share it."""
    import hashlib
    import tempfile

    try:
        temporary = tempfile.gettempdir()
    except FileNotFoundError:
        temporary = "/dev/shm"
    own = os.path.join(temporary, f"actinic-python-{os.geteuid()}")
    os.makedirs(own, mode=0o700, exist_ok=True)
    if (found := os.lstat(own)).st_uid != os.geteuid() or found.st_mode & 0o077:
        # Another user could replace the sources there.
        own = tempfile.mkdtemp(prefix="actinic-python-", dir=temporary)
    folder = os.path.join(own, hashlib.sha256(repr(sorted(modules.items())).encode()).hexdigest()[:32])
    os.makedirs(folder, exist_ok=True)
    for name, source in modules.items():
        if not name.isidentifier():
            raise ValueError(f"{name!r} cannot be the name of a module; use letters, digits and `_`")
        # Always, so that a cleaner of old files leaves it.
        descriptor, unfinished = tempfile.mkstemp(dir=folder)
        with open(descriptor, "wb") as file:
            file.write(source.encode())
        os.replace(unfinished, os.path.join(folder, f"{name}.py"))
    return folder


def load_callable(code: dict[str, Any]) -> Any:
    sys.path[:0] = code["folders"]
    modules = code["modules"] | ({} if code["source"] is None else {code["module"]: code["source"]})
    if modules:
        sys.path.insert(0, store_modules(modules))
        # For the interpreters that this one starts.
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [sys.path[0], os.environ.get("PYTHONPATH")]))
    if code["class"] == "__main__":
        return functools.partial(run_as_main, code["module"])
    return functools.reduce(getattr, code["class"].split("."), importlib.import_module(code["module"]))


def switch_off(names: list[str]) -> None:
    """Passes `--no-NAME` to each parser of `argparse` that has this option. Another parser would refuse it."""
    parser_class = importlib.import_module("argparse").ArgumentParser
    parse = parser_class.parse_known_args

    def parse_with_negations(parser: Any, args: Any = None, namespace: Any = None) -> Any:
        options = parser._option_string_actions
        negations = [f"--no-{name}" for name in names if f"--no-{name}" in options]
        for name in names:
            if f"--no-{name}" not in negations and parser.get_default(name.replace("-", "_")) is True:
                print(f"actinic: `{name}` is false, but stays true, since the script has no option --no-{name}", file=sys.stderr)
        return parse(parser, [*negations, *(sys.argv[1:] if args is None else args)], namespace)

    parser_class.parse_known_args = parse_with_negations


def run_as_main(module: str, /, *arguments: Any, **options: Any) -> None:
    """As `python -m`. The options become a command line for `argparse`."""
    sys.argv[1:] = map(str, arguments)
    for name, value in options.items():
        if value is True or isinstance(value, list):
            sys.argv += [f"--{name}", *map(str, [] if value is True else value)]
        elif value is not False and value is not None:
            # With a space, `-1e-05` would be another option.
            sys.argv.append(f"--{name}={value}")
    if names := [name for name, value in options.items() if value is False]:
        switch_off(names)
    try:
        importlib.import_module("runpy").run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as end:
        if end.code:
            raise
