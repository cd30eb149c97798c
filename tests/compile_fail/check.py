#!/usr/bin/env python3
"""Checks that each program in ui/ fails to compile, with the errors in its file .stderr. With --overwrite, it writes these files.

The input is the output of `cargo build --message-format json`. So it uses the libraries of the tests, and builds none of its own.
The texts are those of Rust 1.100.
"""

import difflib
import re
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
sys.dont_write_bytecode = True
sys.path.append(str(ROOT / "benches"))
from compile_cost import Compiler


def normalised(errors):
    """Leaves out what changes with unrelated edits: long lists of types, lines of other files, the margin, and the summary."""
    errors = re.sub(r"(other types implement trait .*\n(?: {10,}\S.*\n){8})(?: {10,}\S.*\n)+", r"\1", errors)
    # The compiler shortens a path only while no other crate of the build has an item of that name.
    errors = errors.replace("actinic::__private::", "")
    lines = []
    is_foreign = False
    for line in errors.splitlines():
        if line.startswith("error: aborting due to"):
            break
        if place := re.match(r" *(-->|:::) (.*)", line):
            is_foreign = not place[2].startswith("ui/")
            if is_foreign:
                line = f"{place[1]} {Path(place[2].split(':')[0]).name}"
        elif is_foreign and re.match(r" *(\d* *\||\.\.\.)", line):
            continue
        lines.append(line)
    margin = re.compile(r"^ *(?:(\d*) *(?=\|)|(?=-->|:::|= ))")
    aligned = []
    for line in "\n".join(lines).strip().splitlines():
        if margin.match(line):
            aligned.append(margin.sub(lambda found: f"{found[1] or '':>3} ", line))
        else:
            # The further lines of a note are indented by the margin too, and it grows with the digits of a line number in any file.
            aligned.append(re.sub(r"^ {6,}", " " * 13, line))
    return aligned


def main():
    programs = sorted(HERE.glob("ui/*.rs"))
    assert programs, "no programs were found"
    failed = 0
    with tempfile.TemporaryDirectory() as folder:
        flags = Compiler(Path(folder), sys.stdin.readlines()).flags
        flags += ["--edition=2021", "--emit=metadata", "--verbose", "-Adead_code", "--diagnostic-width=140", "--out-dir", folder]
        for program in programs:
            rustc = subprocess.run(["rustc", program, *flags], cwd=ROOT, capture_output=True, text=True, check=False)
            assert rustc.returncode != 0, f"{program.name} compiles"
            found = normalised(rustc.stderr.replace(f"{HERE}/", ""))
            stored = program.with_suffix(".stderr")
            if "--overwrite" in sys.argv:
                stored.write_text("\n".join(found) + "\n")
            if difference := list(difflib.unified_diff(normalised(stored.read_text()), found, stored.name, "rustc", lineterm="")):
                failed += 1
                print(*difference, sep="\n")
    print(f"{len(programs) - failed} of {len(programs)} programs have the expected errors")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
