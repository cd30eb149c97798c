#!/usr/bin/env python3
"""Puts bugs back into a copy of the code of entities and workflows, and checks that their simulation finds each.

The copy is built once. A variable turns one bug on for each run. The arguments are options for `cargo test`.
With `--check`, it only checks that the code still has the place of each bug.
"""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
ENTITIES = "src/core/entity"
SEEDS = 2000
NEWCOMER = "entities_keep_their_rules_without_options"
# The search for the fewest faults takes minutes for each bug, so the copy leaves it out.
SHRINKING_FILE = "src/core/simulation/run.rs"
SHRINKING = "shrink::find_smallest(first, |strikes| run(Some(strikes)))"


class Bug(NamedTuple):
    name: str
    # The commit that has mended it, if it has ever existed.
    mended_by: str
    file: str
    right: str
    # `BUG` stands for whether the bug is on.
    wrong: str
    test: str = "entities_keep_their_rules"


BUGS = [
    Bug("a message overtakes a dropped one", "8cdf82d3", "host/tenure.rs",
        "self.ledger.lock().begin(receipt, now_ms())",
        "self.ledger.lock().begin(&if BUG { Receipt { previous: Vec::new(), ..receipt.clone() } } else { receipt.clone() }, now_ms())"),
    Bug("a message overtakes an interrupted one", "4e8503fb", "host/activation/attempt.rs",
        "let may_be_overtaken = is_own_failure", "let may_be_overtaken = BUG || is_own_failure"),
    Bug("a refused repetition counts as not run", "5f7b339c", "route/client.rs",
        "if ended.may_have_run && is_refusal(&error)", "if !BUG && ended.may_have_run && is_refusal(&error)"),
    Bug("a call keeps the changes before its error", "f097c62a", "host/hosted_call.rs",
        "let is_undone = self.is_undone", "let is_undone = !BUG && self.is_undone"),
    Bug("a message is done after its error", "", "host/hosted_call.rs",
        "self.hosted.is_of_outbox() && method.has_failed", "!BUG && self.hosted.is_of_outbox() && method.has_failed", NEWCOMER),
    Bug("a key gets the answer of another user", "", "../web/claims.rs",
        "if first.caller != caller {", "if !BUG && first.caller != caller {", NEWCOMER),
    Bug("the calls of a step have no key", "", "../workflow/attempt.rs",
        "let _with_key = self.key.enter();", "let _with_key = (!BUG).then(|| self.key.enter());", "workflows_need_no_options"),
    Bug("a dropped child runs on", "", "../workflow/pass.rs",
        "Want::Run(child, Some(_)) => Order", "Want::Run(child, Some(_)) if !BUG => Order", "workflows_need_no_options"),
    Bug("an activation postpones a reminder", "74f1b2d1", "host/tenure.rs",
        "if may_keep_ticks && existing_period_ms", "if !BUG && may_keep_ticks && existing_period_ms"),
    Bug("a cancelled reminder fires", "c9f5c075", "host/tenure.rs",
        "Self::Cancel(name) => {", "Self::Cancel(name) if BUG => ledger.cancel_reminder(name, changes),\nSelf::Cancel(name) => {"),
    Bug("a host runs calls without its lease", "", "host.rs",
        "lease.is_valid(Duration::ZERO))", "BUG || lease.is_valid(Duration::ZERO))"),
    Bug("the answers of a step expire", "", "record/identity.rs",
        "if self.rules.is_lasting {", "if !BUG && self.rules.is_lasting {", "edited_workflows"),
    Bug("an added step lets other branches overtake", "", "../workflow/hold.rs",
        "let holds_until = holds_until?;", "let holds_until = holds_until.filter(|_| !BUG)?;", "edited_workflows_keep_twins"),
    Bug("namesakes in a race swap their results", "", "../workflow/replay.rs",
        "first.site.differs_within_build(site)", "!BUG && first.site.differs_within_build(site)", "edited_workflows"),
    Bug("a run ends before its stored steps", "", "../workflow/pass/obstacles.rs",
        "if is_error && !self.run.failed.is_empty()", "if BUG || is_error && !self.run.failed.is_empty()", "edited_workflows"),
    Bug("an added step moves the time", "", "../workflow/pass.rs",
        "Some(if keeps_clock {", "Some(if !BUG && keeps_clock {", "edited_workflows"),
]


def check_places() -> None:
    for bug in BUGS:
        text = (ROOT / ENTITIES / bug.file).read_text()
        if text.count(bug.right) != 1:
            sys.exit(f"{bug.file} has changed: update the bug '{bug.name}' in {__file__}")


def plant(copy: Path) -> None:
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, check=True, capture_output=True, text=True)
    for name in listed.stdout.splitlines():
        (copy / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(ROOT / name, copy / name)
    shrinking = copy / SHRINKING_FILE
    shrinking.write_text(shrinking.read_text().replace(SHRINKING, "first"))
    for number, bug in enumerate(BUGS):
        file = copy / ENTITIES / bug.file
        text = file.read_text()
        is_on = f'std::env::var("PAST_BUG").is_ok_and(|bug| bug == "{number}")'
        file.write_text(text.replace(bug.right, bug.wrong.replace("BUG", is_on)))


def first_failure(command: list[str], folder: Path, environment: dict[str, str]) -> str | None:
    """Ends the tests at the first seed that fails, since the other tests would run all their seeds."""
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, start_new_session=True) as tests:
        try:
            matches = (re.match(r"seed \d+ fails: .{0,110}", line) for line in tests.stdout or [])
            return next((found.group() for found in matches if found), None)
        finally:
            os.killpg(tests.pid, signal.SIGKILL)


def main() -> None:
    check_places()
    if sys.argv[1:] == ["--check"]:
        return
    folder = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "past-bugs"
    plant(folder / "source")
    test = [os.environ.get("CARGO", "cargo"), "test", "-p", "actinic", *sys.argv[1:], "--test", "simulation"]
    environment = {**os.environ, "CARGO_TARGET_DIR": str(folder / "target"), "ACTINIC_SIM_SEEDS": str(SEEDS)}
    subprocess.run([*test, "--no-run"], cwd=folder / "source", env=environment, check=True)
    missed = 0
    for number, bug in enumerate(BUGS):
        command = [*test, "--", bug.test, "--nocapture", "--test-threads=3"]
        found = first_failure(command, folder / "source", {**environment, "PAST_BUG": str(number)})
        missed += found is None
        print(f"{bug.name} ({bug.mended_by or 'planted'}): {found or f'NOT FOUND in {SEEDS} seeds'}", flush=True)
    sys.exit(1 if missed else 0)


if __name__ == "__main__":
    main()
