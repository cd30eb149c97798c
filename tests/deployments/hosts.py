"""Machines and pods as namespaces of this machine, on a bridge without an uplink.

The caller has network, mount and process namespaces of its own. So no packet leaves them, and all processes end with it.
"""

import ipaddress
import itertools
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
Words = Sequence[str | Path]

PATH = "/usr/local/bin:/usr/bin:/usr/sbin"
USERS = {"root": 0, "actinic": 10001, "ada": 10002, "bob": 10003}
HOSTS_FILE_BYTES = 512


def run(*words: str | Path, text: str | None = None) -> str:
    """The standard output of a command that must succeed."""
    done = subprocess.run(words, input=text, text=True, capture_output=True, timeout=600, check=False)
    assert done.returncode == 0, f"{shlex.join(map(str, words))}: {done.stdout}{done.stderr}"
    return done.stdout


def wait_until(what: str, probe: Callable[[], T | None], seconds: float = 180) -> T:
    end = time.monotonic() + seconds
    while not (found := probe()):
        assert time.monotonic() < end, f"not within {seconds} s: {what}"
        time.sleep(0.25)
    return found


def with_port(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def children_of(pid: int) -> list[int]:
    found = subprocess.run(["pgrep", "-P", str(pid)], text=True, capture_output=True, check=False)
    return [int(word) for word in found.stdout.split()]


@dataclass(frozen=True)
class Mount:
    """A folder of a host. Without a source, it is in memory."""

    target: str
    source: Path | None


class Site:
    """The network, the names, and the files that all hosts have."""

    def __init__(self, folder: Path, tools: Path, programs: Mapping[str, Path], is_ipv6: bool = False) -> None:
        names = [name for _, name in socket.if_nameindex()]
        assert os.getpid() == 1 and "eth0" not in names, "run this by scripts/deployments.sh, in new namespaces"
        self.folder = folder
        self.network = ipaddress.ip_network("fd00:213::/64" if is_ipv6 else "10.213.0.0/16")
        self.services = ipaddress.ip_network("fd00:214::/112" if is_ipv6 else "10.214.0.0/24")
        self.gateway = str(self.network[1])
        self.numbers = itertools.count(2)
        self.lock = threading.Lock()
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "site", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        add_address([], f"{self.gateway}/{self.network.prefixlen}", "site")
        for name in ["logs", "etc", "usr", "added/local/bin", "added/sbin"]:
            (folder / name).mkdir(parents=True)
        for name, file in programs.items():
            shutil.copy(file, folder / "added/local/bin" / name)
        # The tests' build links RocksDB from the target folder.
        libraries = [Path(word) for word in run("ldd", *programs.values()).split() if word[0] == "/" and ".so" in word]
        self.libraries = {os.path.normpath(one.parent) for one in libraries if not one.resolve().is_relative_to("/usr")}
        for daemon in (tools / "usr/sbin").glob("*-wlm"):
            (folder / "added/sbin" / daemon.name.removesuffix("-wlm")).symlink_to(daemon.name)
        run("mount", "-t", "overlay", "-o", f"lowerdir={folder}/added:{tools}/usr:/usr", "overlay", folder / "usr")
        users = USERS.items()
        (folder / "etc/passwd").write_text("".join(f"{name}:x:{uid}:{uid}::/tmp:/bin/sh\n" for name, uid in users))
        (folder / "etc/group").write_text("".join(f"{name}:x:{uid}:\n" for name, uid in users))
        (folder / "etc/nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        (folder / "etc/hosts").touch()
        self.publish({})

    def publish(self, addresses: Mapping[str, str]) -> None:
        """Replaces the names that hosts resolve. The file keeps its size, so a reader never finds it empty."""
        lines = [f"{address} {name}\n" for name, address in addresses.items()]
        text = "".join(["127.0.0.1 localhost\n", *lines]).ljust(HOSTS_FILE_BYTES)
        with (self.folder / "etc/hosts").open("r+b", buffering=0) as file:
            file.write(text.encode())

    def log(self, name: str) -> Path:
        return self.folder / "logs" / f"{name}.log"


def add_address(enter: Words, address: str, device: str) -> None:
    run(*enter, "ip", "address", "add", address, "dev", device, *(["nodad"] if ":" in address else []))


class Process:
    """A command on a host. Both its outputs go to a file."""

    def __init__(self, words: Words, env: Mapping[str, str], log: Path) -> None:
        self.log = log
        with log.open("ab") as output:
            self.outer = subprocess.Popen(words, env=env, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def code(self) -> int | None:
        code = self.outer.poll()
        return 128 - code if code is not None and code < 0 else code

    def send(self, number: signal.Signals) -> None:
        for pid in children_of(self.outer.pid) if self.code() is None else []:
            try:
                os.kill(pid, number)
            except ProcessLookupError:
                pass

    def wait(self, seconds: float = 180) -> int:
        try:
            self.outer.wait(seconds)
        except subprocess.TimeoutExpired:
            self.send(signal.SIGKILL)
            self.outer.wait()
        return self.code() or 0

    def expect(self, code: int = 0, seconds: float = 180) -> str:
        assert self.wait(seconds) == code, f"exit code {self.code()}, not {code}: {self.output()}"
        return self.output()

    def wait_for(self, text: str) -> None:
        wait_until(f"'{text}' in {self.log}", lambda: text in self.output() or self.code() is not None)
        assert text in self.output(), f"ended without '{text}': {self.output()}"


class Host:
    """Has its own name, address, processes, /tmp and /dev/shm."""

    def __init__(self, site: Site, name: str, mounts: Sequence[Mount] = (), is_outside: bool = False) -> None:
        with site.lock:
            number = next(site.numbers)
        self.site = site
        self.name = name
        self.address = str(site.network[number])
        self.root = site.folder / "hosts" / f"{name}-{number}"
        self.commands = itertools.count(1)
        self.root.mkdir(parents=True)
        for link in ["bin", "sbin", "lib", "lib64"]:
            (self.root / link).symlink_to(f"usr/{link}")
        (self.root / "tmp").mkdir()
        (self.root / "tmp").chmod(0o1777)
        namespaces = ["--net", "--uts", "--ipc", "--mount", "--pid", "--fork", "--kill-child"]
        script = self.script(mounts, is_outside)
        self.holder = subprocess.Popen(["unshare", *namespaces, "sh", "-ec", script], stdout=subprocess.PIPE)
        assert self.holder.stdout and self.holder.stdout.readline(), f"cannot create the host {name}"
        self.pid = children_of(self.holder.pid)[0]
        self.connect(f"host{number}", is_outside)

    def script(self, mounts: Sequence[Mount], is_outside: bool) -> str:
        folder = self.site.folder
        sources: dict[str, Words] = {
            "/usr": ["--bind", folder / "usr"],
            "/etc": ["--bind", folder / "etc"],
            "/dev": ["--rbind", "/dev"],
            "/dev/shm": ["-t", "tmpfs", "-o", "size=64m", "tmpfs"],
            "/proc": ["-t", "proc", "proc"],
            "/sys": ["-t", "sysfs", "-o", "ro", "sysfs"],
        }
        sources |= {library: ["--bind", "-o", "ro", library] for library in self.site.libraries}
        for mount in mounts:
            sources[mount.target] = ["--bind", mount.source] if mount.source else ["-t", "tmpfs", "tmpfs"]
        lines: list[Words] = [["hostname", self.name]]
        for target, source in sources.items():
            lines += [["mkdir", "-p", f"{self.root}{target}"], ["mount", *source, f"{self.root}{target}"]]
        if is_outside:
            lines.append(["mount", "--bind", "/dev/null", self.root / "etc/hosts"])
        lines.append(["exec", "chroot", self.root, "tini", "--", "sh", "-c", "echo; exec sleep infinity"])
        return "\n".join(shlex.join(map(str, line)) for line in lines)

    def connect(self, device: str, is_outside: bool) -> None:
        """A host outside has a route to the addresses of Services, and none to other hosts."""
        site = self.site
        enter = ["nsenter", f"--target={self.pid}", "--net"]
        run("ip", "link", "add", device, "type", "veth", "peer", "name", "eth0", "netns", str(self.pid))
        run("ip", "link", "set", device, "master", "site", "up")
        run(*enter, "ip", "-batch", "-", text="link set lo up\nlink set eth0 up\n")
        add_address(enter, self.address if is_outside else f"{self.address}/{site.network.prefixlen}", "eth0")
        routes = f"route add {site.gateway} dev eth0\n"
        routes += f"route add {site.services if is_outside else 'default'} via {site.gateway}\n"
        run(*enter, "ip", "-batch", "-", text=routes)

    def start(
        self, words: Words, uid: int = 0, env: Mapping[str, str] = {}, cwd: str = "/tmp", log: Path | None = None
    ) -> Process:
        enter = ["nsenter", f"--target={self.pid}", "--net", "--uts", "--ipc", "--mount", "--pid", "--root"]
        enter += [f"--setuid={uid}", f"--setgid={uid}", "env", f"--chdir={cwd}"]
        log = log or self.site.log(f"{self.root.name}.{next(self.commands)}.{Path(words[0]).name}")
        return Process([*enter, *words], {"PATH": PATH, **env}, log)

    def end(self) -> None:
        os.kill(self.pid, signal.SIGKILL)
        self.holder.communicate()


def check(name: str, scenario: Callable[[], object]) -> None:
    began = time.monotonic()
    said = scenario()
    print(f"ok {time.monotonic() - began:4.0f} s  {name}{f': {said}' if said else ''}", flush=True)


def main(scenarios: Callable[[Site, Path], None]) -> None:
    """The arguments are the folder of tools, the command, the program, and optionally `ipv6`."""
    tools, command, program = map(Path, sys.argv[1:4])
    folder = Path(tempfile.mkdtemp(prefix="actinic-deployments-"))
    folder.chmod(0o755)
    os.umask(0o022)
    print(f"the logs are in {folder}/logs until the test has passed", flush=True)
    scenarios(Site(folder, tools / "slurm", {"actinic": command, "program": program}, "ipv6" in sys.argv[4:]), tools)
    run("umount", "--lazy", folder / "usr")
    shutil.rmtree(folder, ignore_errors=True)
