"""Stands in for the cluster's DNS and for kube-proxy. Like them, it follows the EndpointSlices with a delay."""

import contextlib
import itertools
import socket
import time
from functools import partial

from control_plane import Json
from hosts import add_address
from kubelet import Kubelet

Address = tuple[str, int]


def copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


class Services:
    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet = kubelet
        self.api = kubelet.api
        self.names: dict[str, str] = {}
        self.backends: dict[Address, list[Address]] = {}
        kubelet.spawn(self.watch)

    def address_of(self, service: str) -> str:
        found = self.api.object("GET", f"services/{service}")
        assert found
        return str(found["spec"]["clusterIP"])

    def watch(self) -> None:
        while True:
            slices = self.api.list("endpointslices", "apis/discovery.k8s.io/v1")
            names = {}
            for service in self.api.list("services"):
                name = service["metadata"]["name"]
                own = [one for one in slices if one["metadata"]["labels"]["kubernetes.io/service-name"] == name]
                ready = [(one, at) for one in own for at in one["endpoints"] or [] if at["conditions"]["ready"]]
                if service["spec"]["clusterIP"] == "None":
                    for _, at in ready:
                        names[f"{at['hostname']}.{name}.default.svc.cluster.local"] = at["addresses"][0]
                elif "selector" in service["spec"]:
                    self.route(service, [(at["addresses"][0], one["ports"][0]["port"]) for one, at in ready])
            if names != self.names:
                self.api.site.publish(names)
                self.names = names
            time.sleep(1)

    def route(self, service: Json, backends: list[Address]) -> None:
        [port] = service["spec"]["ports"]
        address = (service["spec"]["clusterIP"], port["port"])
        is_new = address not in self.backends
        self.backends[address] = backends
        if is_new:
            add_address([], address[0], "site")
            listener = socket.create_server(address, family=socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
            self.kubelet.spawn(partial(self.accept, listener, address))

    def accept(self, listener: socket.socket, address: Address) -> None:
        for turn in itertools.count():
            client, _ = listener.accept()
            backends = self.backends[address]
            if backends:
                self.kubelet.spawn(partial(self.forward, client, backends[turn % len(backends)]))
            else:
                client.close()

    def forward(self, client: socket.socket, backend: Address) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(backend) as server:
            self.kubelet.spawn(partial(copy, client, server))
            copy(server, client)
