"""`srun actinic run` and the autoscaler's command provider, on a real Slurm with three machines."""

import json
import os
import shutil
import signal
import stat
import time
from functools import partial
from pathlib import Path
from typing import Any

from hosts import USERS, Host, Mount, Process, Site, check, children_of, main, wait_until

DOCS = Path(__file__).parents[2] / "docs/how-to/slurm.md"
MIB = 1 << 20
CONFIG = """
ClusterName=test
SlurmctldHost=login
SlurmUser=root
StateSaveLocation=/tmp/state
SlurmdSpoolDir=/spool
SlurmctldPidFile=/tmp/slurmctld.pid
SlurmdPidFile=/spool/slurmd.pid
MailProg=/bin/true
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU_Memory
DefMemPerCPU=500
GresTypes=gpu
SlurmdParameters=config_overrides
SchedulerParameters=batch_sched_delay=0,sched_interval=1
NodeName=n[1-3] CPUs=4 RealMemory=8000 Gres=gpu:2
PartitionName=all Nodes=ALL Default=YES
"""
RUN = ["actinic", "run", "--"]


class Slurm:
    """A login machine and three compute machines, which share a folder and one munge daemon."""

    def __init__(self, site: Site) -> None:
        self.home = site.folder / "home"
        for name in ["home", "munge", "gpus", "etc/slurm"]:
            (site.folder / name).mkdir()
        self.home.chmod(0o1777)
        for index in range(2):
            # Slurm needs a file for each GPU. These are copies of /dev/null.
            os.mknod(site.folder / f"gpus/{index}", stat.S_IFCHR | 0o666, os.makedev(1, 3))
        (site.folder / "etc/slurm/slurm.conf").write_text(CONFIG)
        (site.folder / "etc/slurm/gres.conf").write_text("Name=gpu File=/gpus/[0-1]\n")
        # slurmd loads this plugin, although no other one here uses cgroups.
        (site.folder / "etc/slurm/cgroup.conf").write_text("CgroupPlugin=cgroup/v1\n")
        shared = {"/shared": "home", "/run/munge": "munge", "/gpus": "gpus"}
        mounts = [Mount(target, site.folder / name) for target, name in shared.items()]
        mounts += [Mount("/dev/shm", None), Mount("/spool", None)]
        self.login, *self.machines = [Host(site, name, mounts) for name in ["login", "n1", "n2", "n3"]]
        site.publish({host.name: host.address for host in [self.login, *self.machines]})
        self.login.start(["mungekey", "--keyfile=/tmp/key"]).expect()
        self.login.start(["munged", "--foreground", "--force", "--key-file=/tmp/key", "--seed-file=/tmp/seed"])
        wait_until("munge runs", lambda: self.login.start(["munge", "--no-input"]).wait() == 0)
        self.login.start(["slurmctld", "-D"])
        for machine in self.machines:
            machine.start(["slurmd", "-D"])
        wait_until("all machines are idle", lambda: self.ask("sinfo", "-h", "-o", "%D %t") == "3 idle", 60)

    def start(self, *words: str, user: str = "ada", cwd: str = "/shared", **env: str) -> Process:
        return self.login.start(words, USERS[user], env, cwd)

    def ask(self, *words: str) -> str:
        process = self.start(*words)
        process.wait()
        log = process.output().strip()
        process.log.unlink()
        return log

    def processes(self, machine: Host) -> dict[int, str]:
        """The users' processes on a machine, with their command lines."""
        found = {}
        space = os.readlink(f"/proc/{machine.pid}/ns/pid")
        for folder in Path("/proc").glob("[0-9]*"):
            try:
                if folder.stat().st_uid != 0 and os.readlink(folder / "ns/pid") == space:
                    found[int(folder.name)] = (folder / "cmdline").read_text().replace("\0", " ")
            except OSError:
                continue
        return found

    def task_on(self, machine: Host) -> int:
        [task] = [pid for pid, line in self.processes(machine).items() if "actinic run" in line]
        return task

    def files(self) -> list[Path]:
        found = list(self.home.glob(".actinic*"))
        for machine in self.machines:
            root = Path(f"/proc/{machine.pid}/root")
            found += [*root.glob("dev/shm/*"), *root.glob("tmp/*/*")]
            found += [path for path in root.glob("tmp/*") if not path.is_dir()]
        return found

    def check_is_clean(self) -> None:
        wait_until("the queue is empty", lambda: self.ask("squeue", "-h") == "")
        left = [line for machine in self.machines for line in self.processes(machine).values()]
        assert not left and not self.files(), (left, self.files())


def nodes_in(output: str) -> list[dict[str, Any]]:
    nodes = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    return sorted(nodes, key=lambda node: int(node["labels"].get("slurm/task", 0)))


def shares_in(output: str) -> list[tuple[str, float, float, str]]:
    """Machine, CPUs, MiB and GPUs of each node."""
    nodes = nodes_in(output)
    assert all(node["store"] <= 0.31 * node["memory"] for node in nodes), nodes
    return [
        (node["host"], node["cpus"], node["memory"] / MIB, node["devices"] if node["gpus"] else "") for node in nodes
    ]


def forms_a_cluster(slurm: Slurm) -> None:
    output = slurm.start("srun", "-N3", "-c2", "--mem=1500", *RUN, "program", "nodes", "0").expect()
    assert shares_in(output) == [(name, 2, 1500, "") for name in ["n1", "n2", "n3"]], output
    assert "WARN" not in output and "error" not in output, output


def passes_the_exit_code_on(slurm: Slurm) -> None:
    slurm.start("srun", "-N2", *RUN, "program", "nodes", "7").expect(7)
    assert "cannot start missing" in slurm.start("srun", "-N2", *RUN, "missing").expect(1, 30)


def tasks_share_a_machine(slurm: Slurm) -> None:
    cases = {
        "-n2 -c2 --mem=3000 --gres=gpu:2": [("n1", 2, 1500, "0"), ("n1", 2, 1500, "1")],
        "-n2 --gpus-per-task=1 --mem-per-cpu=700": [("n1", 1, 700, "0"), ("n1", 1, 700, "1")],
        "-n4 --ntasks-per-gpu=2": [("n1", 1, 500, devices) for devices in ["0", "", "1", ""]],
        "-n2 --gpus=1": [("n1", 1, 500, "0"), ("n1", 1, 500, "")],
        "-n1 -c3 --gpus=2 --mem-per-gpu=600": [("n1", 3, 1200, "0,1")],
    }
    for options, shares in cases.items():
        output = slurm.start("srun", "-N1", "-wn1", *options.split(), *RUN, "program", "nodes", "0").expect()
        assert shares_in(output) == shares, (options, output)


def clusters_do_not_collide(slurm: Slurm) -> None:
    """Each program waits until all three run: two steps of one job, and a job of another user."""
    step = "srun --overlap -N2 actinic run -- sh -c 'program work end 0 && program nodes 0' >step$n 2>&1"
    job = slurm.start("salloc", "-wn1,n2", "sh", "-c", f"for n in 1 2; do {step} & done; wait")
    other = slurm.start("srun", "-wn1,n2", *RUN, "sh", "-c", "program work end 0 && program nodes 0", user="bob")
    logs = [slurm.home / "step1", slurm.home / "step2", other.log]
    wait_until("three programs run", lambda: all(log.exists() and "round" in log.read_text() for log in logs))
    (slurm.home / "end").touch()
    job.expect()
    other.expect()
    assert [len(nodes_in(log.read_text())) for log in logs] == [2, 2, 2], [log.read_text() for log in logs]


def other_uses_stay_local(slurm: Slurm) -> None:
    line = "actinic run -- program nodes 0; srun -n1 -N1 actinic run --nodes 2 -- program nodes 0"
    slurm.start("sbatch", "--wait", "-N2", "-o", "batch", "--wrap", line, ACTINIC_RUN_DIR="/shared/run").expect()
    nodes = nodes_in((slurm.home / "batch").read_text())
    assert len(nodes) == 3 and all("slurm/task" not in node["labels"] for node in nodes), nodes


def a_batch_script_runs_two_steps(slurm: Slurm) -> None:
    line = "srun actinic run -- program nodes 0 && srun actinic run -- program nodes 5"
    slurm.start("sbatch", "--wait", "-N2", "--exclusive", "--mem=2G", "-o", "steps", "--wrap", line).expect(5)
    output = (slurm.home / "steps").read_text()
    assert shares_in(output) == [(name, 4, 2048, "") for name in ["n1", "n1", "n2", "n2"]], output


def a_failure_to_form_ends_all(slurm: Slurm) -> None:
    line = '[ "$SLURM_PROCID" = 2 ] || exec actinic run --join-wait 10 -- echo RAN'
    step = slurm.start("srun", "-N3", "sh", "-c", line)
    [file] = wait_until("the file exists", lambda: list(slurm.home.glob(".actinic*")))
    assert stat.S_IMODE(file.stat().st_mode) == 0o600 and ".sha256-" in file.read_text()
    assert "Permission denied" in slurm.start("cat", file.name, user="bob").expect(1)
    output = step.expect(1, 60)
    assert "these tasks have not joined within 10 s: 2" in output and "RAN" not in output, output
    # Each machine has its own /tmp.
    output = slurm.start("srun", "-N2", "actinic", "run", "--join-wait", "3", "--", "true", cwd="/tmp").expect(1, 60)
    assert "share the working directory" in output, output
    output = slurm.start("srun", "-N2", "actinic", "run", "--join-wait", "3", "--", "true", cwd="/usr").expect(1, 60)
    assert "cannot write /usr/.actinic" in output, output


def scancel_ends_all(slurm: Slurm) -> str:
    waiting = ["sh", "-c", '[ "$SLURM_PROCID" = 0 ] || exec sleep 600; exec actinic run -- true']
    step = slurm.start("srun", "-N2", *waiting)
    wait_until("the file exists", lambda: list(slurm.home.glob(".actinic*")))
    slurm.start("scancel", "--user=ada").expect()
    assert step.wait() != 0
    slurm.check_is_clean()
    step = slurm.start("srun", "-N3", *RUN, "program", "work", "never", "3")
    step.wait_for("round 1")
    began = time.monotonic()
    slurm.start("scancel", "--user=ada").expect()
    assert step.wait() != 0
    slurm.check_is_clean()
    return f"after {time.monotonic() - began:.0f} s"


def survives_a_lost_task(slurm: Slurm) -> None:
    step = slurm.start("srun", "-N3", *RUN, "sh", "-c", "program work lost 3 && program nodes 0")
    step.wait_for("round 1")
    os.kill(slurm.task_on(slurm.machines[2]), signal.SIGKILL)
    step.wait_for(f"round {step.output().count('round') + 5}")
    (slurm.home / "lost").touch()
    assert [node["host"] for node in nodes_in(step.expect(128 + signal.SIGKILL))] == ["n1", "n2"], step.output()
    # The next node of a machine removes the files of a killed one.
    slurm.start("srun", "-N3", *RUN, "program", "nodes", "0").expect()


def ends_without_the_first_task(slurm: Slurm) -> None:
    step = slurm.start("srun", "-N2", *RUN, "program", "work", "never", "3")
    step.wait_for("round 1")
    task = slurm.task_on(slurm.machines[0])
    assert len(children_of(task)) == 2
    os.kill(task, signal.SIGKILL)
    assert "has ended" in step.expect(128 + signal.SIGKILL), step.output()
    slurm.start("srun", "-N3", *RUN, "program", "nodes", "0").expect()


def the_autoscaler_submits_jobs(slurm: Slurm) -> None:
    """Uses the configuration in the docs."""
    config = DOCS.read_text().split("```yaml\n")[1].split("```")[0]
    (slurm.home / "autoscale.yaml").write_text(f"{config}idle_seconds: 5\n")
    address = f"{slurm.login.address}:7000"
    token = slurm.start("actinic", "token", "--new").expect().strip()
    env = {"ACTINIC_TOKEN": token, "ACTINIC_ADDRESS": address}
    head = slurm.start(
        "actinic", "start", "--block", "--head", "--listen", address, "--num-cpus", "0", "--gcs-folder", "gcs", **env
    )
    head.wait_for("runs at")
    autoscaler = slurm.start("actinic", "autoscale", "autoscale.yaml", **env)
    assert "ran on n" in slurm.start("program", "need", "GPU", **env).expect()
    wait_until("the idle node has ended", lambda: slurm.ask("squeue", "-h") == "")
    # The node of a permanent cluster leaves its history, and nothing else.
    [history] = slurm.files()
    assert history.name.startswith("history-"), history
    shutil.rmtree(history)
    slurm.check_is_clean()
    # A job that never leaves the queue ends by the stop command.
    autoscaler.send(signal.SIGTERM)
    autoscaler.expect()
    slurm.login.start(["scontrol", "update", "PartitionName=all", "State=DOWN"]).expect()
    (slurm.home / "autoscale.yaml").write_text(f"{config}start_seconds: 10\n")
    autoscaler = slurm.start("actinic", "autoscale", "autoscale.yaml", **env)
    program = slurm.start("program", "need", "GPU", **env)
    job = wait_until("a job is queued", lambda: slurm.ask("squeue", "-h", "-o", "%i"))
    program.send(signal.SIGTERM)
    wait_until("it is cancelled", lambda: "JobState=CANCELLED" in slurm.ask("scontrol", "show", "job", job))
    for process in [autoscaler, head]:
        process.send(signal.SIGTERM)
        process.expect()


def scenarios(site: Site, _tools: Path) -> None:
    slurm = Slurm(site)
    print(slurm.ask("srun", "--version"))
    for scenario in [
        forms_a_cluster,
        passes_the_exit_code_on,
        tasks_share_a_machine,
        clusters_do_not_collide,
        other_uses_stay_local,
        a_batch_script_runs_two_steps,
        a_failure_to_form_ends_all,
        scancel_ends_all,
        survives_a_lost_task,
        ends_without_the_first_task,
        the_autoscaler_submits_jobs,
    ]:
        check(scenario.__name__.replace("_", " "), partial(scenario, slurm))
        slurm.check_is_clean()


if __name__ == "__main__":
    main(scenarios)
