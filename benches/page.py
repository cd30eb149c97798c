#!/usr/bin/env python3
"""Run the benchmarks and write docs/BENCHMARKS.md. The raw results stay under the folder of the executables."""

import argparse
import contextlib
import json
import math
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import textwrap
import time
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from page_readme import with_figures
from page_runs import Grid, PageError, format_tables, mark_disagreements, median_tables, most_typical, parse_tables
from page_tables import (
    COMPILER,
    CORE,
    GRAPH_STEP,
    GRAPHS,
    LIBRARIES,
    PAPER,
    PROGRAMS,
    QUICK_ONLY,
    RAY,
    SERVICES,
    TABLES,
    Printed,
    Reference,
    Row,
    Step,
    Table,
)

ROOT = Path(__file__).resolve().parent.parent
RUNS = 5
REPETITION_RUNS = 3
QUICK_TIMEOUT_S = 300
PRINTING = (COMPILER, GRAPHS, PAPER, PROGRAMS)
PLOT = "graphs.svg"
TOOLS = {"redis": "redis-server", "wrk": "wrk"}
UNITS = {
    "1/s": [(1e6, " M/s"), (1e3, " k/s"), (1.0, " /s")],
    "B/s": [(1e9, " GB/s"), (1e6, " MB/s")],
    "B": [(1e3, " kB"), (1.0, " B")],
    "s": [(1.0, " s"), (1e-3, " ms"), (1e-6, " µs"), (1e-9, " ns")],
    "": [(1.0, "")],
}


@dataclass
class Run:
    """The circumstances of a page. `without` lists the optional tools that it does not use."""

    date: str
    commit: str
    machine: str
    versions: dict[str, str]
    quick: bool
    without: list[str]
    runs: int
    # The runs of the second series, which only checks the ratios of the first.
    repetition_runs: int

    def repetition(self) -> "Run":
        """Describe the second series. It omits the compiler, which takes long, and is measured in processor time."""
        return replace(self, runs=self.repetition_runs, without=[*self.without, "compile-time"])


@dataclass(frozen=True)
class Figure:
    """A value in one of the base units of `UNITS`."""

    value: float
    unit: str

    def __str__(self) -> str:
        """Round to three significant digits."""
        value = float(f"{self.value:.3g}")
        scale, suffix = next((unit for unit in UNITS[self.unit] if value >= unit[0]), UNITS[self.unit][-1])
        value /= scale
        decimals = max(0, 2 - math.floor(math.log10(value) + 1e-9)) if value else 0
        return f"{value:,.{decimals}f}{suffix}"


def result_file(results: Path, step: Step) -> Path:
    """Name the raw result of a step. It exists only if the program succeeded."""
    return results / (re.sub(r"\W+", "-", f"{step.program} {step.selection}") + ".json")


def read_figures(path: Path, step: Step) -> dict[str, Figure]:
    """Read the raw result of any of the programs."""
    text = path.read_text(encoding="utf-8")
    if step.program == CORE:
        entries = json.loads(text)
    elif step.program == RAY:
        entries = json.loads(text)["rows"]
    else:
        entries = [json.loads(line) for line in text.splitlines()]
    figures = {}
    for entry in entries:
        if entry["value"] is None:
            raise PageError(f"`{entry['name']}` has no value: {entry.get('error')}")
        scale, unit = (1e9, "B/s") if entry["unit"] == "GB/s" else (1, entry["unit"])
        for measured in [entry, *entry.get("references", [])]:
            figures[measured["name"]] = Figure(measured["value"] * scale, unit)
    return figures


def read_tables(path: Path) -> list[Grid]:
    """Return the tables in the output of a program."""
    tables = parse_tables(path.read_text(encoding="utf-8"))
    if not tables:
        raise PageError(f"{path} has no table")
    return tables


def find_figure(results: Path, step: Step, name: str) -> Figure:
    """Return a figure, or fail with its name."""
    path = result_file(results, step)
    figures = read_figures(path, step) if path.exists() else {}
    if name not in figures:
        raise PageError(f"`{name}` is missing from {path}")
    return figures[name]


def reference_figure(results: Path, row: Row, reference: Reference, unit: str) -> Figure:
    """Return the figure of a reference in the unit of its row."""
    figure = find_figure(results, reference.step or row.step, reference.figure)
    # Ray reports calls that are made one at a time as a rate.
    if reference.step and (figure.unit, unit) == ("1/s", "s"):
        return Figure(1 / figure.value, unit)
    if figure.unit != unit:
        raise PageError(f"`{reference.figure}` is in {figure.unit}, but `{row.figure}` is in {unit}")
    return figure


def cells(results: Path, run: Run, table: Table, row: Row) -> list[str]:
    """Fill one row of a table."""
    own = find_figure(results, row.step, row.figure)
    others = {
        reference.label: reference_figure(results, row, reference, own.unit)
        for reference in row.references
        if reference.needs not in run.without
    }
    if table.peers:
        return [row.label, str(own), *(str(others.get(peer, "")) for peer in table.peers)]
    if not others:
        return [row.label, str(own), "", "", ""]
    [(label, other)] = others.items()
    ratio = read_figures(result_file(results, row.step), row.step).get(f"{row.figure} / ratio")
    if ratio is None and own.value and other.value:
        ratio = Figure(own.value / other.value if own.unit.endswith("/s") else other.value / own.value, "")
    return [row.label, str(own), label, str(other), str(ratio or "")]


def section(title: str, text: str, tables: str) -> str:
    """Write the section of one subject."""
    paragraphs = [textwrap.fill(paragraph, 120, break_on_hyphens=False) for paragraph in text.split("\n\n")]
    return "\n\n".join([f"\n## {title}", *paragraphs, tables])


def tables_of(results: Path, run: Run, table: Table | Printed) -> list[Grid]:
    """Return the tables of one subject in one run. There are none if the run lacks their tools."""
    if isinstance(table, Printed):
        return read_tables(result_file(results, table.step)) if table.step in steps(run) else []
    rows = [cells(results, run, table, row) for row in table.rows if row.needs not in run.without]
    if not rows:
        return []
    columns = ("Actinic", *table.peers) if table.peers else ("result", "reference", "its result", "ratio")
    header = ["operation", *columns]
    rule = ["---" if name in ("operation", "reference") else "--:" for name in header]
    return [[header, rule, *rows]]


def render_subject(folders: list[Path], repetitions: list[Path], run: Run, table: Table | Printed) -> str:
    """Write the section of one subject, with the medians of the runs in `folders`."""
    tables = median_tables([tables_of(folder, run, table) for folder in folders])
    if not tables:
        return ""
    repeated_tables = median_tables([tables_of(folder, run.repetition(), table) for folder in repetitions])
    for medians, repeated in zip(tables, repeated_tables, strict=False):
        mark_disagreements(medians, repeated)
    flights = "the flights from New York in 2013 (`nycflights13`), repeated 20 times: 6.7 million rows"
    text = table.text.format(dataset="5 million synthetic rows" if "data-peers" in run.without else flights)
    return section(table.title, text, format_tables(tables))


def render(folders: list[Path], repetitions: list[Path], run: Run) -> str:
    """Write the whole page."""
    warning = "**This is a quick run with tiny sizes. Its figures are not measurements.**\n\n" if run.quick else ""
    versions = ", ".join(f"{name} {version}" for name, version in run.versions.items() if name not in run.without)
    omitted = f", without {', '.join(run.without)}" if run.without else ""
    return f"""# Benchmarks

{warning}`benches/page.py` generates this page from one build on one machine.

- Command: `make benchmarks`{omitted}
- Machine: {run.machine}
- Commit: `{run.commit}`, measured on {run.date}
- Peers: {versions}

A reference is a *peer*, another library that does the same, or a *floor*, the bare mechanism that the operation needs.
A ratio above 1 means that the operation is faster or smaller than its reference. An empty cell was not measured.

Each figure and each ratio is the median of {run.runs} runs, in turns with its reference. So a ratio can differ from the quotient
of its row. A second series of {run.repetition_runs} runs then measures everything but the compiler again. `≈` marks a figure if its
middle runs differ by more than 20 %, or if its ratio in the second series does. In a row without a ratio, that is the ratio
to the first figure. Absolute figures depend on the machine and its neighbours, so compare within a row.

The sections from Tasks to Beside Ray, and Control store, use mimalloc. The others use the system's allocator.
`benches/README.md` has the methods, and the commands for Ray's paper, learning, failover and recovery.
""" + "".join(render_subject(folders, repetitions, run, table) for table in TABLES)


def output_of(*command: str) -> str:
    """Return the output of a short command, or nothing if it is not installed."""
    if not shutil.which(command[0]):
        return ""
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False).stdout.strip()


def describe_run(options: argparse.Namespace) -> Run:
    """Check the tools of a new run, and record its circumstances."""
    without = set(options.without)
    for program in (CORE, GRAPHS, LIBRARIES, PAPER, PROGRAMS, SERVICES):
        if not (options.executables / program).is_file():
            raise PageError(f"{options.executables / program} is missing: build it first")
    for name, tool in TOOLS.items():
        if name not in without and not shutil.which(tool):
            if not options.quick:
                raise PageError(f"{tool} is missing: install it, or pass --without {name}")
            without.add(name)
    lock = (ROOT / "Cargo.lock").read_text(encoding="utf-8")
    versions = dict(re.findall(r'name = "(actix|kameo|ractor|rayon|tokio)"\nversion = "(.*)"', lock))
    if redis := re.search(r"v=(\S+)", output_of("redis-server", "--version")):
        versions["redis"] = redis[1]
    if not options.peers:
        without |= {RAY, "data-peers", "dbos"}
    elif all((options.peers / name / "complete").exists() for name in ("dbos", "graphs", "libraries")):
        packages = " ".join(sorted(map(str, options.peers.glob("*/lib/*/site-packages/*.dist-info"))))
        versions.update(re.findall(r"/(dask|datafusion|dbos|polars|ray)-([\d.]+)\.dist-info", packages))
        versions.update(re.findall(r"\((Open MPI)\) (\S+)", output_of("mpirun", "--version")))
    else:
        raise PageError(f"{options.peers} lacks peers: `make benchmarks` installs them")
    if not (options.executables / "build.json").exists():
        without.add("compile-time")
    model = re.search(r"Model name:\s*(.*)", output_of("lscpu"))
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    processor = model[1] if model else platform.machine()
    machine = f"{processor}, {os.cpu_count()} logical cores, {memory_gib:.0f} GiB, {platform.system()}"
    if "ROCKSDB_LIB_DIR" in os.environ:
        machine += "; a prebuilt RocksDB (`ROCKSDB_LIB_DIR`)"
    commit = output_of("git", "describe", "--always", "--dirty", "--exclude=*") or "unknown"
    repetition_runs = 0 if options.quick else REPETITION_RUNS
    date = time.strftime("%Y-%m-%d")
    return Run(date, commit, machine, versions, options.quick, sorted(without), options.runs, repetition_runs)


def steps(run: Run) -> list[Step]:
    """List the steps that the page needs. Ray is last, so that its processes disturb no other step."""
    rows = [row for table in TABLES if isinstance(table, Table) for row in table.rows if row.needs not in run.without]
    printed = [table.step for table in TABLES if isinstance(table, Printed)]
    printed = [step for step in printed if step.program != COMPILER or "compile-time" not in run.without]
    peers = [reference.step for row in rows for reference in row.references if reference.step]
    return list(dict.fromkeys([row.step for row in rows] + printed + (QUICK_ONLY if run.quick else []) + peers))


def command_of(step: Step, options: argparse.Namespace, out: Path) -> list[str]:
    """Build the command line of a step. It measures once: a repetition in a new process, minutes later, tells more."""
    if step.program == RAY:
        script = ROOT / "benches/peers/ray_cluster.py"
        bounds = ["--rounds", "1", *(["--seconds", "0.2"] if options.quick else [])]
        return [str(options.peers / "libraries/bin/python"), str(script), str(out), "--only", step.selection, *bounds]
    if step.program == COMPILER:
        return [str(ROOT / "benches" / COMPILER), *step.selection.split()]
    graph_peers = ["--peers", str(options.peers / "graphs")] if options.peers else []
    if step.program == GRAPHS:
        lengths = ["--lengths", "1000,3000"] if options.quick else []
        plot = ["--plot", str(out.with_name(PLOT))]
        return [str(options.executables / GRAPHS), "--runs", "1", *plot, *lengths, *graph_peers]
    command = [str(options.executables / step.program), *(["--quick"] if options.quick else [])]
    if step.program == CORE:
        return [*command, "--json", "--runs", "1", "--row", step.selection]
    if step.program == PROGRAMS:
        command += ["--runs", "1"]
    if step.program == PAPER:
        command += ["--allreduce-bytes-max", "100000000", "--out", str(out.with_name("paper"))]
        return [*command, "--only", step.selection, *graph_peers]
    if step.program == LIBRARIES:
        command += ["--without-ray", "--rounds", "1"]
        command += ["--peers", str(options.peers / "libraries")] if options.peers else []
    return [*command, step.selection]


def wait_and_clean_up(process: subprocess.Popen[bytes], timeout_s: float) -> int:
    """Wait for the leader of a process group, then end the group. Ray removes its files on SIGINT."""
    try:
        return process.wait(timeout_s)
    finally:
        process.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(5)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def measure(step: Step, options: argparse.Namespace, path: Path) -> None:
    """Run one step, and store its result at `path`, beside its log."""
    partial = path.with_suffix(".partial")
    # An inherited POSTGRES_URL would add that database to the stores.
    environment = {name: value for name, value in os.environ.items() if name != "POSTGRES_URL"}
    environment.update(FIGURES=str(partial), BLOCKS="1", ROW="" if options.quick else step.row_filter)
    if options.peers:
        environment["DBOS_FOLDER"] = str(options.peers / "dbos")
    if step.program == RAY:
        # Without this file in its home, Ray queries the metadata addresses of clouds, even with usage statistics off.
        (path.parent / "ray_bootstrap_config.yaml").write_text("{}", encoding="utf-8")
        environment["HOME"] = str(path.parent)
    source = options.executables / "build.json" if step.program == COMPILER else Path(os.devnull)
    with source.open("rb") as given, partial.open("wb") as out, path.with_suffix(".log").open("wb") as log:
        process = subprocess.Popen(
            command_of(step, options, partial),
            env=environment,
            stdin=given,
            stdout=out if step.program in (CORE, *PRINTING) else log,
            stderr=log,
            start_new_session=True,
        )
        status = wait_and_clean_up(process, QUICK_TIMEOUT_S if options.quick else step.timeout_s)
    if status:
        raise PageError(f"exit status {status}")
    if step.program in PRINTING:
        read_tables(partial)
    else:
        read_figures(partial, step)
    partial.rename(path)


def measure_all(planned: list[Step], options: argparse.Namespace, results: Path) -> None:
    """Run the steps that have no result yet. A failure does not stop the other steps."""
    began = time.monotonic()
    failures = []
    for step in planned:
        path = result_file(results, step)
        if path.exists():
            continue
        print(f"{time.monotonic() - began:4.0f} s  {step.program}: {step.selection}", flush=True)
        try:
            measure(step, options, path)
        except (PageError, OSError, ValueError, subprocess.TimeoutExpired) as error:
            failures.append(f"{step.selection}: {error}")
            log = path.with_suffix(".log").read_text(encoding="utf-8", errors="replace")
            print(f"FAILED {failures[-1]}\n{log[-2000:]}", flush=True)
    if failures:
        raise PageError("these steps failed; --resume repeats them:\n" + "\n".join(failures))


def measure_series(folders: list[Path], run: Run, options: argparse.Namespace) -> None:
    """Run all steps once for each folder."""
    for folder in folders:
        print(f"{folder.name} of {run.runs}", flush=True)
        folder.mkdir(exist_ok=True)
        measure_all(steps(run), options, folder)


def parse_options(arguments: list[str]) -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("executables", type=lambda path: Path(path).absolute(), help="the folder of the programs")
    parser.add_argument("--out", type=Path, help="the page to write (default: docs/BENCHMARKS.md, and the README's table)")
    parser.add_argument("--quick", action="store_true", help="tiny sizes, as a test; needs --out")
    parser.add_argument("--peers", type=Path, help="the folder into which `make benchmarks` installs the peers")
    parser.add_argument(
        "--without", action="append", default=[], choices=[RAY, "postgres", "rocksdb", *TOOLS], help="omit a tool's figures"
    )
    parser.add_argument("--runs", type=int, help=f"the runs of each step (default: {RUNS}, or 1 with --quick)")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--render", action="store_true", help="write the page from the stored results")
    mode.add_argument("--resume", action="store_true", help="run only the steps that have no stored result")
    options = parser.parse_args(arguments)
    if options.quick and not options.out:
        parser.error("--quick needs --out: its figures do not belong in the documentation")
    if options.runs is None:
        options.runs = 1 if options.quick else RUNS
    if options.runs < 1:
        parser.error("--runs needs a positive number")
    return options


def generate(options: argparse.Namespace) -> None:
    """Measure and write the page. After any failure, the page stays unchanged."""
    results = options.executables / ("page-results-quick" if options.quick else "page-results")
    record = results / "run.json"
    if options.render or options.resume:
        run = Run(**json.loads(record.read_text(encoding="utf-8")))
        run.without = sorted({*run.without, *options.without})
        if options.resume and asdict(describe_run(options)) | {"date": run.date} != asdict(run):
            raise PageError(f"cannot resume: the commit, machine or tools differ from {record}")
    else:
        run = describe_run(options)
        if results.exists():
            shutil.rmtree(results)
        results.mkdir()
        record.write_text(json.dumps(asdict(run), indent=2), encoding="utf-8")
    folders = [results / f"run-{number}" for number in range(1, run.runs + 1)]
    repetitions = [results / f"repetition-{number}" for number in range(1, run.repetition_runs + 1)]
    if not options.render:
        measure_series(folders, run, options)
        measure_series(repetitions, run.repetition(), options)
    page = render(folders, repetitions, run)
    out = options.out or ROOT / "docs/BENCHMARKS.md"
    if not options.out:
        readme = ROOT / "README.md"
        readme.write_text(with_figures(readme.read_text(encoding="utf-8"), page), encoding="utf-8")
    out.write_text(page, encoding="utf-8")
    plotted = most_typical([read_tables(result_file(folder, GRAPH_STEP)) for folder in folders])
    (out.parent / "pictures").mkdir(exist_ok=True)
    shutil.copyfile(folders[plotted] / PLOT, out.parent / "pictures" / PLOT)
    print(f"written: {out}")


if __name__ == "__main__":
    # The running step has its own session, so only an exception ends it with this process.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        generate(parse_options(sys.argv[1:]))
    except (PageError, OSError) as failure:
        sys.exit(f"page.py: {failure}")
