"""Stands in for the scheduler and the kubelet: runs the commands and probes of each Pod as processes.

The containers of a Pod share one `Host`. Images, limits and network policies have no effect.
"""

import base64
import http.client
import json
import os
import re
import signal
import threading
import time
import traceback
from collections.abc import Callable
from datetime import datetime, timezone
from pathlib import Path

from control_plane import PORT, ControlPlane, Json
from hosts import Host, Mount, Process, wait_until

DOCKERFILE = Path(__file__).parents[2] / "deploy/Dockerfile"
MACHINE = "machine"


def instruction(name: str) -> str:
    """The last argument of an instruction in the Dockerfile."""
    return str(re.findall(rf"^{name} (.*)$", DOCKERFILE.read_text(), re.MULTILINE)[-1])


def expand(text: str, env: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: env.get(found[1], found[0]), text)


def request(address: str, port: int, method: str, path: str, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """Status and body. The status is 0 if there is no answer."""
    connection = http.client.HTTPConnection(address, port, timeout=60)
    try:
        connection.request(method, path, headers=headers or {})
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, repr(error)
    finally:
        connection.close()


class Container:
    """One run of a container. A thread makes its probes."""

    def __init__(self, pod: "Pod", spec: Json) -> None:
        self.pod = pod
        self.spec = spec
        self.env = pod.environment(spec)
        self.is_started = False
        self.is_ready = False
        command = spec.get("command") or json.loads(instruction("ENTRYPOINT"))
        words = [expand(word, self.env) for word in command + spec.get("args", [])]
        self.process = self.start(words, spec["name"])
        pod.kubelet.spawn(self.watch)

    def start(self, words: list[str], log: str) -> Process:
        host = self.pod.host
        return host.start(words, self.pod.uid, self.env, log=host.site.log(f"{host.root.name}.{log}"))

    def runs(self) -> bool:
        return self.process.code() is None

    def passes(self, probe: Json) -> bool:
        if "exec" in probe:
            return self.start(probe["exec"]["command"], "probes").wait(probe["timeoutSeconds"]) == 0
        ports = {port["name"]: port["containerPort"] for port in self.spec["ports"]}
        status, _ = request(self.pod.host.address, ports[probe["httpGet"]["port"]], "GET", probe["httpGet"]["path"])
        return 200 <= status < 400

    def watch(self) -> None:
        failures = dict.fromkeys(["startupProbe", "readinessProbe", "livenessProbe"], 0)
        due = dict.fromkeys(failures, 0.0)
        while self.runs() and not self.pod.is_deleted.wait(0.2):
            for kind in ["readinessProbe", "livenessProbe"] if self.is_started else ["startupProbe"]:
                probe = self.spec.get(kind)
                if time.monotonic() < due[kind]:
                    continue
                has_passed = probe is None or self.passes(probe)
                failures[kind] = 0 if has_passed else failures[kind] + 1
                due[kind] = time.monotonic() + (probe["periodSeconds"] if probe else 60)
                has_failed = probe is not None and failures[kind] >= probe["failureThreshold"]
                self.is_started |= has_passed
                if kind == "readinessProbe":
                    self.is_ready = has_passed or (self.is_ready and not has_failed)
                elif has_failed:
                    self.pod.fault(f"the {kind} has failed")
                    self.process.send(signal.SIGKILL)


class Pod:
    def __init__(self, kubelet: "Kubelet", manifest: Json) -> None:
        self.kubelet = kubelet
        self.api = kubelet.api
        self.manifest = manifest
        self.name: str = manifest["metadata"]["name"]
        self.spec: Json = manifest["spec"]
        self.uid: int = self.spec["securityContext"]["runAsUser"]
        self.is_deleted = threading.Event()
        self.containers: dict[str, Container] = {}
        self.reported: tuple[str, bool] | None = None
        self.specs: list[Json] = self.spec.get("initContainers", []) + self.spec["containers"]
        assert all(spec["restartPolicy"] == "Always" for spec in self.spec.get("initContainers", []))
        mounts = self.specs[0]["volumeMounts"]
        assert all(spec["volumeMounts"] == mounts and "lifecycle" not in spec for spec in self.specs)
        assert len(self.specs) == 1 or self.spec["shareProcessNamespace"]
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        self.host = Host(
            self.api.site, self.name, [Mount(one["mountPath"], self.folder_of(volumes[one["name"]])) for one in mounts]
        )

    def fault(self, text: str) -> None:
        self.kubelet.faults.append(f"{self.host.root.name}: {text}")

    def data_of(self, path: str) -> dict[str, str]:
        return dict(wait_until(f"{path} exists", lambda: self.api.object("GET", path))["data"])

    def folder_of(self, volume: Json) -> Path | None:
        if volume.get("emptyDir", {}).get("medium") == "Memory":
            return None
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        folder = self.api.site.folder / "volumes" / (claim or f"{self.manifest['metadata']['uid']}-{volume['name']}")
        if not folder.exists():
            folder.mkdir(parents=True)
            # As the kubelet does it for `fsGroup`.
            os.chown(folder, 0, self.spec["securityContext"]["fsGroup"])
            folder.chmod(0o2777 if "emptyDir" in volume else 0o2775)
        for source in volume.get("projected", {}).get("sources", [volume]):
            for name, text in self.files_of(source).items():
                (folder / name).write_text(text)
        return folder

    def files_of(self, source: Json) -> dict[str, str]:
        if "configMap" in source:
            return self.data_of(f"configmaps/{source['configMap']['name']}")
        if "serviceAccountToken" in source:
            answer = self.api.object("POST", f"serviceaccounts/{self.spec['serviceAccountName']}/token", {"spec": {}})
            assert answer
            return {source["serviceAccountToken"]["path"]: answer["status"]["token"]}
        return {item["path"]: self.field(item) for item in source.get("downwardAPI", {}).get("items", [])}

    def field(self, reference: Json) -> str:
        return str(self.manifest["metadata"][reference["fieldRef"]["fieldPath"].removeprefix("metadata.")])

    def environment(self, container: Json) -> dict[str, str]:
        env = {"KUBERNETES_SERVICE_HOST": self.api.site.gateway, "KUBERNETES_SERVICE_PORT": str(PORT)}
        # Here tini is not the first process of its namespace.
        env["TINI_SUBREAPER"] = "1"
        for variable in container.get("env", []):
            source = variable.get("valueFrom", {})
            if secret := source.get("secretKeyRef"):
                data = self.data_of(f"secrets/{secret['name']}")
                if secret["key"] in data or not secret.get("optional"):
                    env[variable["name"]] = base64.b64decode(data[secret["key"]]).decode()
            else:
                env[variable["name"]] = self.field(source) if source else expand(variable.get("value", ""), env)
        return env

    def report(self, phase: str, is_ready: bool) -> None:
        if self.reported == (phase, is_ready):
            return
        self.reported = (phase, is_ready)
        now = datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "conditions": [ready], "podIP": self.host.address}
        self.api.object("PATCH", f"pods/{self.name}/status", {"status": status})

    def keep_running(self) -> bool:
        """Starts each container once the one before it has started. Returns whether the Pod goes on."""
        for spec in self.specs:
            container = self.containers.get(spec["name"])
            if container and not container.runs():
                code = container.process.code()
                if code or self.spec["restartPolicy"] != "Never":
                    self.fault(f"{spec['name']} has exited with {code}")
                if self.spec["restartPolicy"] == "Never":
                    self.report("Failed" if code else "Succeeded", False)
                    return False
                self.report("Running", False)
                if self.is_deleted.wait(5):
                    return False
            if not container or not container.runs():
                container = self.containers[spec["name"]] = Container(self, spec)
            if not container.is_started:
                break
        ready = [container for container in self.containers.values() if container.is_ready]
        self.report("Running", len(ready) == len(self.specs))
        return True

    def live(self) -> None:
        while self.keep_running() and not self.is_deleted.wait(0.2):
            pass
        self.is_deleted.wait()
        end = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        for name, container in reversed(self.containers.items()):
            if container.runs():
                container.process.send(signal.SIGTERM)
                code = container.process.wait(max(0, end - time.monotonic()))
                if code and (container.is_started or code != 128 + signal.SIGTERM):
                    self.fault(f"{name} has exited with {code} after SIGTERM")
        self.host.end()
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.manifest["metadata"]["uid"]}}
        self.api.object("DELETE", f"pods/{self.name}", options)


class Kubelet:
    def __init__(self, api: ControlPlane) -> None:
        self.api = api
        self.pods: dict[str, Pod] = {}
        # Crashes, failed probes and kills.
        self.faults: list[str] = []
        api.call("POST", "/api/v1/nodes", {"metadata": {"name": MACHINE}})
        self.spawn(self.watch)

    def spawn(self, work: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                work()
            except Exception:  # noqa: BLE001 (the scenario fails with it later)
                self.faults.append(traceback.format_exc())
                traceback.print_exc()

        threading.Thread(target=guarded, daemon=True).start()

    def watch(self) -> None:
        while True:
            manifests = {manifest["metadata"]["uid"]: manifest for manifest in self.api.list("pods")}
            for uid, manifest in manifests.items():
                name = manifest["metadata"]["name"]
                is_new = "nodeName" not in manifest["spec"]
                binding = {"metadata": {"name": name}, "target": {"name": MACHINE}}
                if is_new and self.api.object("POST", f"pods/{name}/binding", binding):
                    self.pods[uid] = Pod(self, manifest)
                    self.spawn(self.pods[uid].live)
            for uid, pod in self.pods.items():
                if uid not in manifests or "deletionTimestamp" in manifests[uid]["metadata"]:
                    pod.is_deleted.set()
            time.sleep(0.5)

    def running(self, component: str) -> list[Pod]:
        pods = [pod for pod in list(self.pods.values()) if not pod.is_deleted.is_set()]
        return [pod for pod in pods if pod.manifest["metadata"]["labels"]["app.kubernetes.io/component"] == component]
