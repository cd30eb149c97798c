"""etcd, the API server with RBAC, and the controller manager of Kubernetes."""

import json
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from hosts import Site, run, wait_until, with_port

PORT = 6443
Json = dict[str, Any]


class ControlPlane:
    def __init__(self, site: Site, programs: Path) -> None:
        self.site = site
        self.programs = programs
        self.folder = site.folder / "control"
        self.folder.mkdir(mode=0o700)
        self.url = f"https://{with_port(site.gateway, PORT)}"
        self.token = secrets.token_hex(16)
        self.config = self.folder / "kubeconfig"
        key = self.folder / "key.pem"
        certificate = self.make_credentials(key)
        context = ssl.create_default_context(cafile=self.folder / "ca.pem")
        handlers = [urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)]
        self.opener = urllib.request.build_opener(*handlers)
        self.start("etcd", f"--data-dir={self.folder}/etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={site.gateway}",
            f"--advertise-address={site.gateway}",
            f"--secure-port={PORT}",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={self.folder}/tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-account-issuer={self.url}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            f"--service-cluster-ip-range={site.services}",
        )
        wait_until("the API server is ready", self.is_ready)
        self.start(
            "kube-controller-manager",
            f"--kubeconfig={self.config}",
            f"--root-ca-file={self.folder}/ca.pem",
            f"--flex-volume-plugin-dir={self.folder}/plugins",
            "--leader-elect=false",
            "--secure-port=0",
            # It would evict the pods of a machine that sends no heartbeats.
            "--controllers=*,-node-lifecycle-controller",
        )
        wait_until("the controllers run", lambda: self.list("serviceaccounts"))

    def make_credentials(self, key: Path) -> Path:
        """Returns the server's certificate."""
        ca = self.folder / "ca.pem"
        ca_key = self.folder / "ca-key.pem"
        certificate = self.folder / "certificate.pem"
        new = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "1"]
        run(*new, "-subj", "/CN=ca", "-addext", "keyUsage=keyCertSign", "-keyout", ca_key, "-out", ca)
        uses = ["-addext", f"subjectAltName=IP:{self.site.gateway}", "-addext", "basicConstraints=CA:FALSE"]
        run(*new, *uses, "-subj", "/CN=server", "-CA", ca, "-CAkey", ca_key, "-keyout", key, "-out", certificate)
        (self.folder / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": self.url, "certificate-authority": str(ca)}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        self.config.write_text(json.dumps(config))
        return certificate

    def start(self, program: str, *options: str) -> None:
        with self.site.log(program).open("wb") as log:
            subprocess.Popen([self.programs / program, *options], stdout=log, stderr=log, env={})

    def is_ready(self) -> bool:
        try:
            return self.call("GET", "/api/v1/namespaces/default") is not None
        except OSError:
            return False

    def call(self, method: str, path: str, body: Json | None = None) -> Json | None:
        """`None` if the object does not exist, or another one has its name."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        try:
            with self.opener.open(
                urllib.request.Request(self.url + path, data, headers, method=method), None, 60
            ) as answer:
                found: Json = json.load(answer)
                return found
        except urllib.error.HTTPError as error:
            if error.code in (404, 409):
                return None
            raise OSError(f"{method} {path}: {error.read().decode()}") from error

    def object(self, method: str, path: str, body: Json | None = None) -> Json | None:
        return self.call(method, f"/api/v1/namespaces/default/{path}", body)

    def list(self, kind: str, group: str = "api/v1") -> list[Json]:
        return list((self.call("GET", f"/{group}/namespaces/default/{kind}") or {}).get("items", []))

    def tool(self, name: str, *words: str | Path) -> str:
        """Runs kubectl or helm."""
        return run("env", "-i", f"HOME={self.folder}", f"KUBECONFIG={self.config}", self.programs / name, *words)
