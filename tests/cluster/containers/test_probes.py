"""The image's health check and the chart's hook before a stop, beside a real `atoll serve` in a network of its own."""

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.throughput import own_network
from tests.support.effort import only
from tests.support.ports import free_port
from tools.container import ask, healthy, may_stop

POD = "198.18.0.1"


@pytest.fixture
def pod_network() -> Iterator[None]:
    with own_network(POD):
        yield


@pytest.mark.usefixtures("pod_network")
@pytest.mark.parametrize(
    ("host", "variable", "security"),
    only([("::", "::", "--insecure")], [("::", "", "--tls=auto"), (POD, POD, "--insecure")]),
)
def test_they_find_a_peer_that_does_not_listen_at_the_endpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host: str, variable: str, security: str
) -> None:
    with MachineWorld(tmp_path, start=False) as world:
        (machine,) = world.machines
        machine.host = "::1" if host == "::" else host
        machine.within = ["nice", "-n0"]  # so that it is executed in this network, and not forked elsewhere
        machine.start("--host", host, "--advertise", machine.host, security)
        if security == "--tls=auto":
            machine.use_tls()
        world.wait_healthy()
        monkeypatch.setenv("ATOLL_ENDPOINT", f"http://127.0.0.1:{machine.port + 1}")
        monkeypatch.setenv("ATOLL_HOST", variable)
        assert healthy.main() == 0
        assert may_stop.is_needed(machine.name) and not may_stop.is_needed("removed")


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.0.2"], ids=["silent", "elsewhere"])
def test_a_peer_that_cannot_be_asked_is_needed_as_long_as_it_runs(
    monkeypatch: pytest.MonkeyPatch, host: str
) -> None:
    port = free_port()
    monkeypatch.setenv("ATOLL_ENDPOINT", f"127.0.0.1:{port}")
    monkeypatch.setenv("ATOLL_HOST", "0.0.0.0")
    monkeypatch.setattr(ask, "DEADLINE_S", 0.05)
    with socket.create_server((host, port)):
        assert may_stop.is_needed("m1") and healthy.main() == 1
    assert not may_stop.is_needed("m1")
