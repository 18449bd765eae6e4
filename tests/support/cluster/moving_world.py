"""A cluster whose peers each have their own loopback address, as on separate machines, and can move to others. Host names
can lead to them."""

import http.client
import json
import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

from tests.support.cluster.world import ClusterWorld
from tools.dev.layout import Place, peer_environment

HOOK = """
import json, os, socket
_ask = socket.getaddrinfo
def getaddrinfo(host, *more, **named):
    if str(host).endswith(".test"):
        with open(os.environ["TEST_HOSTS"]) as file:
            host = json.load(file).get(host)
        if host is None:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return _ask(host, *more, **named)
socket.getaddrinfo = getaddrinfo
"""
"""Code that each peer runs at its start: it looks up names that end in .test in a file."""


class MovingWorld(ClusterWorld):
    """Peer `n` is at the address `hosts[n]`. All peers use the same ports."""

    def __init__(self, directory: Path, **more: Any) -> None:
        (hook := directory / "hook").mkdir(parents=True, exist_ok=True)
        (hook / "sitecustomize.py").write_text(HOOK)
        self._names = directory / "hosts.json"
        self._names.write_text("{}")
        path = os.pathsep.join((peer_environment()["PYTHONPATH"], str(hook)))
        self._hooked = {"TEST_HOSTS": str(self._names), "PYTHONPATH": path}
        super().__init__(directory, **more)
        self.hosts = [f"127.0.0.{11 + peer}" for peer in range(self.layout.peers)]

    def place(self, index: int) -> Place:
        return replace(super().place(index), port=self.layout.port)

    def command(self, index: int) -> list[str]:
        """The command without a seed if the peer has joined before."""
        place, first = self.place(index), self.place(0)
        command = [sys.executable, "-m", "tools.cli", "peer", "--data", str(place.directory)]
        command += ["--host", self.hosts[index]]
        if place.initialised:
            return command
        command += ["--port", str(place.port), "--name", place.name]
        if index == 0:
            return [*command, "--found"]
        key = str(first.directory / "cluster.key")
        return [*command, "--join", f"{self.hosts[0]}:{first.peer_port}", "--cluster-key-file", key]

    def api_url(self, index: int = 0) -> str:
        return f"http://{self.hosts[index]}:{self.place(index).api_port}"

    def connection(self, index: int, timeout_s: float) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self.hosts[index], self.place(index).api_port, timeout=timeout_s)

    def move(self, index: int, host: str) -> None:
        """Set the address at which a stopped peer will start."""
        assert not self.running(index)
        self.hosts[index] = host
        self.forget_connections()

    def name(self, hosts: dict[str, str]) -> None:
        """Set the addresses of these host names. All others are unknown. Only peers that start after the first call know
        names: they need another process to be copied from, which takes longer."""
        self._environment |= self._hooked
        fresh = self._names.with_suffix(".new")
        fresh.write_text(json.dumps(hosts))
        fresh.replace(self._names)
