"""Runs the script of `examples/finetune` in the trainer and with `torchrun`, in turns, and compares their rates.

Both have two ranks with one thread each. A rate includes the call that saves after each epoch, and not the start. The trainer writes the last
checkpoint after that time; the section `bench/steps` also waits for it.
"""

import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

SOURCES = Path(__file__).resolve().parents[2] / "examples/finetune/src"
EPOCHS = "2"
ROUNDS = 5
CHANGES_MAX = 5


def rate(command: list[str], plain: str) -> float:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "train.py").write_text(plain)
        shutil.copy(SOURCES / "topics.py", folder)
        variables = os.environ | {"ACTINIC_PYTHON": sys.executable, "OMP_NUM_THREADS": "1"}
        output = subprocess.run(command, cwd=folder, env=variables, check=True, text=True, stdout=subprocess.PIPE).stdout
    return float(re.findall(r"([\d.]+) samples a second, in a group of 2", output)[0])


def main() -> None:
    plain, changes = re.subn(r"(?m)^( *)\S.*  # torchrun: (.*)$", r"\1\2", (SOURCES / "train.py").read_text())
    if changes > CHANGES_MAX:
        sys.exit(f"the script differs from its form for torchrun in {changes} lines")
    ours = [str(Path(sys.argv[1]).resolve()), "--train-only", "--epochs", EPOCHS, "--folder", "run"]
    theirs = [sys.executable, "-m", "torch.distributed.run", "--standalone", "--local-addr", "127.0.0.1", "--nproc-per-node", "2", "train.py", EPOCHS]
    rounds = [(rate(ours, plain), rate(theirs, plain)) for _ in range(ROUNDS)]
    for actinic, torchrun in rounds:
        print(f"Actinic {actinic:.1f} samples a second, torchrun {torchrun:.1f}")
    print(f"{statistics.median(actinic / torchrun for actinic, torchrun in rounds):.0%} of the rate of torchrun, with {changes} changed lines")


if __name__ == "__main__":
    main()
