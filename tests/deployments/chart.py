"""The Helm chart on a real control plane of Kubernetes, through rollouts under load."""

import base64
import json
import shutil
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from control_plane import ControlPlane, Json
from hosts import USERS, Host, Mount, Process, Site, check, main, wait_until, with_port
from kubelet import Kubelet, request
from services import Services

CHART = Path(__file__).parents[2] / "deploy/helm/actinic"
VALUES = Path(__file__).with_name("values.yaml")
WORKLOADS = ["statefulset/ac-head", "deployment/ac-worker-small", "deployment/ac-web", "deployment/ac-autoscaler"]
REQUESTS_MAX = 20_000


class Release:
    """The release `ac`, and a laptop that reaches only its Services."""

    def __init__(self, site: Site, tools: Path) -> None:
        self.api = ControlPlane(site, tools / "kubernetes/bin")
        self.kubelet = Kubelet(self.api)
        self.services = Services(self.kubelet)
        self.laptop = Host(site, "laptop", is_outside=True)
        self.count = 0

    def kubectl(self, *words: str) -> str:
        return self.api.tool("kubectl", *words)

    def helm(self, *options: str) -> None:
        self.api.tool("helm", "upgrade", "--install", "ac", CHART, "--values", VALUES, *options)
        self.settle()

    def uninstall(self) -> None:
        self.kubectl("delete", "deployment/ac-web", "--cascade=foreground")
        self.api.tool("helm", "uninstall", "ac")
        wait_until("all pods have ended", lambda: not self.pods())

    def settle(self) -> None:
        for workload in WORKLOADS:
            self.kubectl("rollout", "status", workload, "--timeout=580s")
        wait_until(
            "old pods have ended", lambda: all("deletionTimestamp" not in pod["metadata"] for pod in self.pods())
        )
        assert not self.kubelet.faults, self.kubelet.faults

    def pods(self, component: str = "") -> list[Json]:
        return self.api.list(f"pods?labelSelector=app.kubernetes.io/component{f'={component}' if component else ''}")

    def token(self) -> str:
        return base64.b64decode(self.kubectl("get", "secret", "ac-token", "-o", "jsonpath={.data.token}")).decode()

    def actinic(self, *words: str, token: str = "") -> Process:
        address = with_port(self.services.address_of("ac"), 7000)
        env = {"ACTINIC_ADDRESS": address, "ACTINIC_TOKEN": token or self.token()}
        return self.laptop.start(["actinic", *words], USERS["ada"], env)

    def submit(self, *words: str, options: tuple[str, ...] = ()) -> Process:
        return self.actinic("job", "submit", *options, "--", "/usr/local/bin/program", *words)

    def row(self, submission: str) -> Json:
        process = self.actinic("job", "status", submission, "--format", "json")
        process.wait()
        return dict(json.loads(process.output()))

    def add(self, address: str) -> None:
        """Adds 1 to a durable counter through the web service."""
        status, body = request(address, 80, "POST", "/tea")
        assert (status, body) == (200, str(self.count + 1)), f"request {self.count + 1}: {status} {body}"
        self.count += 1

    @contextmanager
    def load(self, name: str, retries: int) -> Iterator[Json]:
        """Runs a job and web requests. No task has a retry, and no request is repeated. Gives the job's row at the end."""
        options = ("--no-wait", "--retries", str(retries))
        submission = self.submit("work", name, "0", options=options).expect().split()[-1]
        wait_until("the job runs", lambda: "round 1" in self.actinic("job", "logs", submission).expect())
        address = self.services.address_of("ac-web")
        has_ended = threading.Event()
        stop = threading.Event()

        def send() -> None:
            try:
                while self.count < REQUESTS_MAX and not stop.wait(0.1):
                    self.add(address)
            finally:
                has_ended.set()

        self.kubelet.spawn(send)
        row: Json = {}
        yield row
        assert not has_ended.is_set(), self.kubelet.faults
        stop.set()
        has_ended.wait()
        self.submit("put", name, "ended").expect()
        wait_until("the job ends", lambda: self.row(submission)["state"] not in ("QUEUED", "RUNNING"))
        row.update(self.row(submission))
        assert row["state"] == "SUCCEEDED", (row, self.actinic("job", "logs", submission).expect()[-2000:])
        assert not self.kubelet.faults, self.kubelet.faults
        self.check_is_whole()

    def check_is_whole(self) -> None:
        self.actinic("status", "--check").expect()
        assert "kept" in self.submit("get", "greeting").expect()


def installs(release: Release) -> str:
    release.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
    release.helm()
    token = release.token()
    release.submit("put", "greeting", "kept").expect()
    release.submit("nodes", "7").expect(7)
    release.add(release.services.address_of("ac-web"))
    release.check_is_whole()
    logs = (release.api.site.folder / "logs").glob("ac-*")
    assert not [log for log in logs if token.split(".")[0] in log.read_text()]
    assert release.kubectl("get", "pdb", "ac-head", "-o", "jsonpath={.status.disruptionsAllowed}") == "1"
    return f"{len(release.pods())} pods"


def serves_metrics_by_name(release: Release) -> None:
    head = release.kubelet.running("head")[0]
    token = head.containers["node"].start(["actinic", "token", "--http", "read"], "token").expect().strip()
    for name in ["ac-head", f"{head.name}.ac-head", f"{head.name}.ac-head.default.svc.cluster.local"]:
        headers = {"Host": f"{name}:8265", "Authorization": f"Bearer {token}"}
        status, body = request(head.host.address, 8265, "GET", "/metrics", headers)
        assert status == 200 and "actinic_" in body, (name, status, body)


def an_upgrade_keeps_the_token(release: Release) -> None:
    before = (release.token(), {pod["metadata"]["uid"] for pod in release.pods()})
    release.helm()
    assert (release.token(), {pod["metadata"]["uid"] for pod in release.pods()}) == before


def workers_and_web_restart_under_load(release: Release) -> str:
    with release.load("first", retries=0):
        release.kubectl("rollout", "restart", "deployment/ac-worker-small", "deployment/ac-web")
        release.settle()
    return f"{release.count} requests so far"


def heads_restart_under_load(release: Release) -> str:
    with release.load("second", retries=1) as row:
        release.kubectl("rollout", "restart", "statefulset/ac-head")
        release.settle()
    return f"{release.count} requests so far, attempt {row['attempt']} of the driver"


def the_token_rotates_under_load(release: Release) -> str:
    old = release.token()
    new = release.laptop.start(["actinic", "token", "--new"]).expect().strip()
    with release.load("third", retries=1) as row:
        waiting = (
            release.submit("work", "third", "0", "licence", options=("--no-wait", "--retries", "6"))
            .expect()
            .split()[-1]
        )
        wait_until("an autoscaled pod runs", lambda: "round" in release.actinic("job", "logs", waiting).expect())
        release.helm("--set", f"token={new},previousToken={old}")
        release.kubectl("delete", "pods", "--selector", "actinic/instance,app.kubernetes.io/instance=ac")
        release.helm()
    wait_until("the job of the autoscaled pod ends", lambda: release.row(waiting)["state"] not in ("QUEUED", "RUNNING"))
    assert release.row(waiting)["state"] == "SUCCEEDED", release.actinic("job", "logs", waiting).expect()
    assert release.token() == new
    assert "previousToken" not in release.kubectl("get", "secret", "ac-token", "-o", "jsonpath={.data}")
    release.actinic("status", token=old).expect(1)
    return f"{release.count} requests so far, attempt {row['attempt']} of the driver"


def scales_from_zero_and_back(release: Release) -> str:
    account = "--as=system:serviceaccount:default:ac-autoscaler"
    rights = release.kubectl("auth", "can-i", "--list", account)
    assert "podtemplates" in rights and "secrets" not in rights, rights
    assert not release.pods("worker-big")
    began = time.monotonic()
    output = release.submit("need", "licence").expect()
    seconds = time.monotonic() - began
    [pod] = release.kubelet.running("worker-big")
    assert f"ran on {pod.name}" in output, output
    wait_until("the idle pod is deleted", lambda: not release.pods("worker-big"))
    assert not release.kubelet.faults, release.kubelet.faults
    return f"the job took {seconds:.0f} s"


def a_new_install_finds_the_state(release: Release) -> None:
    release.uninstall()
    release.helm()
    release.check_is_whole()
    release.add(release.services.address_of("ac-web"))


def a_backup_is_restored(release: Release) -> None:
    head = release.kubelet.running("head")[0]
    head.containers["node"].start(["sh", "-c", "actinic backup - > /data/cluster.backup"], "backup").expect()
    volumes = release.api.site.folder / "volumes"
    shutil.move(volumes / f"data-{head.name}/cluster.backup", release.laptop.root / "tmp")
    release.uninstall()
    for folder in volumes.glob("data-ac-head-*/*"):
        shutil.rmtree(folder)
    pod = Host(release.api.site, "restore", [Mount("/data", volumes / "data-ac-head-0")])
    shutil.copyfile(release.laptop.root / "tmp/cluster.backup", pod.root / "tmp/cluster.backup")
    pod.start(["sh", "-c", "actinic restore - --gcs-folder /data/gcs < cluster.backup"], USERS["actinic"]).expect()
    pod.end()
    release.helm()
    release.check_is_whole()
    release.add(release.services.address_of("ac-web"))


def scenarios(site: Site, tools: Path) -> None:
    release = Release(site, tools)
    print(release.kubectl("version").splitlines()[-1], f"with IPv{site.network.version}")
    only_once = [
        an_upgrade_keeps_the_token,
        workers_and_web_restart_under_load,
        heads_restart_under_load,
        the_token_rotates_under_load,
        a_new_install_finds_the_state,
        a_backup_is_restored,
    ]
    chosen = [installs, serves_metrics_by_name, scales_from_zero_and_back]
    for scenario in chosen + (only_once if site.network.version == 4 else []):
        check(scenario.__name__.replace("_", " "), partial(scenario, release))


if __name__ == "__main__":
    main(scenarios)
