#!/usr/bin/env python3
"""What the compiler does for an application with Actinic, beside the same application with Actix.

The input is the JSON of a `cargo build` that includes `actinic`. Only the application is compiled, against those libraries.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

# Lines of IR with all features, for one more method and for one more class. A new compiler may need new figures.
STORED = {"actor": (255, 17_051), "durable": (257, 24_684), "function": (237, 17_995)}
GROWTH_MAX = 0.2
DATA = "#[derive(Clone, serde::Serialize, serde::Deserialize)]"


def one_class(kind: str, number: int, methods: int, edit: str) -> str:
    """A class with its own types of request and answer, and a function that calls each method. `edit` begins the first body."""
    state, request, answer = f"State{number}", f"Request{number}", f"Answer{number}"
    items = [f"{DATA} struct {name} {{ n: u64, text: String }}" for name in (request, answer)]
    value = f"{request} {{ n: 1, text: String::new() }}"
    count = "a.n" if kind == "function" else "{ self.n += a.n; self.n }"
    bodies = [f"{{ {edit * (m == 0)} {answer} {{ n: {m} + {count}, text: a.text }} }}" for m in range(methods)]
    if kind == "function":
        items += [f"#[remote] fn f{number}_{m}(a: {request}) -> {answer} {body}" for m, body in enumerate(bodies)]
        start = ""
        calls = [f"f{number}_{m}.remote({value}).get()" for m in range(methods)]
    elif kind == "actix":
        items.append(f"{DATA} struct {state} {{ n: u64 }} impl Actor for {state} {{ type Context = Context<Self>; }}")
        for m, body in enumerate(bodies):
            message = f"Message{number}x{m}"
            items.append(f"""struct {message}({request}); impl Message for {message} {{ type Result = {answer}; }}
                impl Handler<{message}> for {state} {{ type Result = MessageResult<{message}>;
                fn handle(&mut self, {message}(a): {message}, _: &mut Self::Context) -> Self::Result {{ MessageResult({body}) }} }}""")
        start = f"let actor = {state} {{ n: 0 }}.start();"
        calls = [f"actor.send(Message{number}x{m}({value})).await" for m in range(methods)]
    else:
        attribute, create = ("#[remote(durable)]", "of") if kind == "durable" else ("#[remote]", "remote")
        items.append(f"{attribute} {DATA} struct {state} {{ n: u64 }}")
        items.append(f"#[remote] impl {state} {{ fn new(_key: u64) -> Self {{ Self {{ n: 0 }} }}")
        items += [f"fn m{m}(&mut self, a: {request}) -> {answer} {body}" for m, body in enumerate(bodies)] + ["}"]
        start = f"let actor = {state}::{create}(1_u64);"
        calls = [f"actor.m{m}({value}).get()" for m in range(methods)]
    sums = " ".join(f"n += {call}.unwrap().n;" for call in calls)
    items.append(f"{'async ' * (kind == 'actix')}fn use{number}() -> u64 {{ {start} let mut n = 0; {sums} n }}")
    return "\n".join(items)


def application(kind: str, classes: int, methods: int, edit: str = "") -> str:
    items = [one_class(kind, number, methods, edit * (number == 0)) for number in range(classes)]
    total = " + ".join(f"use{number}(){'.await' * (kind == 'actix')}" for number in range(classes))
    run = f'println!("{{}}", {total});'
    if kind == "actix":
        return "\n".join(["use actix::prelude::*;", *items, f"fn main() {{ System::new().block_on(async {{ {run} }}) }}"])
    return "\n".join(["use actinic::prelude::*;", *items, f"fn main() {{ let _rt = Runtime::init().unwrap(); {run} }}"])


class Compiler:
    def __init__(self, folder: Path, cargo_output: list[str]) -> None:
        self.folder = folder
        messages = [json.loads(line) for line in cargo_output if line.startswith("{")]
        self.flags = [f"-L{path}" for message in messages for path in message.get("linked_paths", [])]
        libraries = {}
        folders = set()
        # A build script can have its own copy of a crate, with fewer features.
        for message in sorted(messages, key=lambda message: len(message.get("features", []))):
            for file in message.get("filenames", []):
                if file.endswith(".rlib"):
                    libraries[message["target"]["name"]] = file
                if file.endswith((".rmeta", ".so")):
                    folders.add(Path(file).parent)
        if "actinic" not in libraries:
            sys.exit("the input names no library `actinic`; give the output of `cargo build --message-format json`")
        self.flags += [f"--extern={name}={libraries[name]}" for name in ("actinic", "actix", "serde")]
        self.flags += [f"-Ldependency={path}" for path in sorted(folders)]

    def run(self, source: str, *flags: str) -> tuple[float, int]:
        """Returns the processor time in seconds, and the peak of memory in MB. Both include the linker."""
        (self.folder / "app.rs").write_text(source)
        command = ["rustc", "--edition=2021", "-Awarnings", "app.rs", *self.flags, *flags]
        with subprocess.Popen(command, cwd=self.folder) as rustc:
            _, status, usage = os.wait4(rustc.pid, 0)
        if status != 0:
            sys.exit("the generated application does not compile")
        return usage.ru_utime + usage.ru_stime, usage.ru_maxrss // 1024

    def lines(self, source: str) -> int:
        """Counts the instructions of the unoptimised IR, as `cargo llvm-lines` does."""
        self.run(source, "--emit=llvm-ir", "-Cno-prepopulate-passes", "-Cpasses=name-anon-globals")
        with (self.folder / "app.ll").open() as ir:
            return sum(line.startswith("  ") and line[2] != " " for line in ir)


def lines(compiler: Compiler) -> None:
    print("\n| lines of IR | one more method | one more class with two types |\n|---|--:|--:|")
    grown = []
    for kind in ("actix", *STORED):
        base, *larger = (compiler.lines(application(kind, *size)) for size in ((1, 1), (1, 2), (2, 1)))
        added = [count - base for count in larger]
        print(f"| {kind} | {added[0]:,} | {added[1]:,} |", flush=True)
        pairs = zip(added, STORED.get(kind, ()))
        grown += [f"{kind}: {now} instead of {stored}" for now, stored in pairs if now > stored * (1 + GROWTH_MAX)]
    if grown:
        sys.exit(f"the IR has grown by over {GROWTH_MAX:.0%} ({'; '.join(grown)}); move code out of generic functions")


def times(compiler: Compiler, is_release: bool) -> None:
    print(f"\n| 10 classes of 10 methods | {'release build' if is_release else 'debug build after an edit'} | memory | × Actix |")
    print("|---|--:|--:|--:|")
    seconds = {}
    for kind in ("actix", "actor", "durable"):
        flags = ["-Copt-level=3", "-Cstrip=debuginfo"] if is_release else ["-Cdebuginfo=2", f"-Cincremental={kind}"]
        seconds[kind], memory = compiler.run(application(kind, 10, 10), *flags)
        if not is_release:
            seconds[kind], memory = compiler.run(application(kind, 10, 10, "std::hint::black_box(a.text.len());"), *flags)
        print(f"| {kind} | {seconds[kind]:.1f} CPU-s | {memory} MB | {seconds[kind] / seconds['actix']:.1f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tables", nargs="+", choices=["lines", "rebuild", "release"], help="`lines` fails if a count has grown")
    tables = parser.parse_args().tables
    with tempfile.TemporaryDirectory() as folder:
        compiler = Compiler(Path(folder), sys.stdin.readlines())
        for table in tables:
            if table == "lines":
                lines(compiler)
            else:
                times(compiler, table == "release")


if __name__ == "__main__":
    main()
