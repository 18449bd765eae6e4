"""Goal: the peers of `atoll serve` send each other chunks over sockets that nobody else can open (SIBLING-1)."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import MachineWorld
from tests.support.waiting import wait_until

NOBODY, DISKS = 65534, 3


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MachineWorld]:
    """Its paths are longer than the address of a Unix socket may be."""
    with MachineWorld(tmp_path_factory.mktemp("long" * 30), disks=DISKS) as world:
        with world.client() as client:
            client.create_bucket("private")
        yield world


def unix_sockets(pid: int) -> dict[Path, str]:
    """The address, or "", of each Unix socket of a process, by its link in /proc."""
    rows = map(str.split, Path(f"/proc/{pid}/net/unix").read_text(errors="replace").splitlines())
    addresses = {f"socket:[{row[6]}]": "".join(row[7:]) for row in rows}
    sockets = {}
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError, KeyError):
            sockets[link] = addresses[os.readlink(link)]
    return sockets


def put_until_connected(world: MachineWorld, pid: int) -> None:
    """Until this peer has more Unix sockets than before."""
    before = len(unix_sockets(pid))

    def is_connected() -> bool:
        with world.client() as client:
            client.put("private", "key", body := os.urandom(1 << 20))
            assert client.get("private", "key").read() == body
        return len(unix_sockets(pid)) > before

    wait_until(is_connected, "a private connection")


def test_the_sockets_have_no_address_and_no_other_user_can_open_them(world: MachineWorld) -> None:
    pid = world.machines[0].peer_pid(0)
    put_until_connected(world, pid)
    sockets = unix_sockets(pid)
    assert set(sockets.values()) == {""}
    if os.geteuid() == 0:
        tried = subprocess.run(
            ["cat", *sockets], user=NOBODY, env={"LC_ALL": "C"}, capture_output=True, text=True, timeout=60
        )
        assert tried.stderr.count("Permission denied") == len(sockets)


@pytest.mark.slow
def test_a_peer_that_was_killed_is_connected_again(world: MachineWorld) -> None:
    (machine,) = world.machines
    killed = machine.peer_pid(1)
    machine.signal_peer(1, signal.SIGKILL)
    file = machine.disks[1] / "peer.pid"
    wait_until(lambda: file.read_text().strip() not in ("", str(killed)), "the peer starts again")
    world.wait_healthy()
    put_until_connected(world, machine.peer_pid(1))
