"""Peers that are started at new addresses find each other by themselves, with their directories alone and without a seed."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import forked
from tests.support.cluster.moving_world import MovingWorld
from tests.support.waiting import wait_until
from tools.dev.layout import peer_environment

PEERS = range(3)
ENDS_S = 90.0


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MovingWorld]:
    options = ["--partition-power", "8", "--chunk-size", "64KiB"]
    with MovingWorld(tmp_path_factory.mktemp("moves"), options=options) as world:
        assert world.call("PUT", "/v1/buckets/kept").status in (200, 201)
        yield world


def all_together(world: MovingWorld, turn: str) -> None:
    """Check that every peer is ready, sees the others alive, and serves an object that another one stored."""
    for peer in PEERS:
        world.wait_ready(peer)
    world.wait_all_alive()
    for peer in PEERS:
        path = f"/v1/buckets/kept/objects/{turn}-{peer}"
        assert world.call("PUT", path, turn.encode(), peer=peer).status == 200
        assert world.call("GET", path, peer=(peer + 1) % 3).body == turn.encode()


def know_each_other(world: MovingWorld, at: list[str] | None = None) -> None:
    """Wait until each peer has saved the addresses of the others. After that any peer may be killed."""
    hosts = at or world.hosts

    def kept(peer: int) -> list[str]:
        told = json.loads((world.place(peer).directory / "cluster.json").read_bytes())
        return sorted(host for host, *_ in told["book"]["members"].values())

    for peer in PEERS:
        others = sorted(host for number, host in enumerate(hosts) if number != peer)
        wait_until(lambda peer=peer, others=others: kept(peer) == others, f"peer {peer} knows {others}")  # type: ignore[misc]


@pytest.mark.slow
def test_peers_that_change_address_one_at_a_time_find_each_other(world: MovingWorld) -> None:
    """Goal: three peers are stopped and started at new addresses one after the other. The last one finds the others,
    although neither its seeds nor the ring have their addresses."""
    for peer in PEERS:
        know_each_other(world)
        assert world.stop(peer) == 0
        world.move(peer, f"127.0.0.{21 + peer}")
        world.restart(peer)
    all_together(world, "turns")


def refused(world: MovingWorld, copy: Path) -> None:
    """Start a peer on a copy of peer 1's directory at another address. It must exit with the original's address, and not
    change the copy."""
    command = [*world.command(1)[:-4], "--data", str(copy), "--host", "127.0.0.51"]
    kept = (copy / "cluster.json").read_bytes()
    ran = forked.run(
        command,
        env=peer_environment(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=ENDS_S,
    )
    assert ran.returncode == 1, ran.stderr
    assert f"is alive at {world.hosts[1]}:" in ran.stderr.splitlines()[-1]
    assert (copy / "cluster.json").read_bytes() == kept


def test_a_copy_of_a_running_peer_exits_even_if_the_original_has_moved(
    world: MovingWorld, tmp_path: Path
) -> None:
    """Goal: a peer started on a copy of a running peer's directory exits, and the original goes on. This holds also if the
    original has moved since, so that only the other peers know its address."""
    know_each_other(world)
    copy = tmp_path / "copy"
    shutil.copytree(world.place(1).directory, copy)
    (copy / "peer.pid").unlink(missing_ok=True)
    refused(world, copy)
    assert world.stop(1) == 0
    world.move(1, "127.0.0.52")
    world.restart(1)
    refused(world, copy)
    all_together(world, "copied")
    assert "started as this peer" not in world.place(1).log.read_text()


def test_peers_that_all_change_address_at_once_find_each_other(world: MovingWorld) -> None:
    """Goal: all peers are killed, two exchange their addresses, and the third starts at a new one. They find each other, and
    none is mistaken for the former peer at its address. Then they get host names, are killed and moved again, and find each
    other by the names alone."""
    know_each_other(world)
    world.kill_all()
    one, other, _ = world.hosts
    for peer, host in enumerate((other, one, "127.0.0.31")):
        world.move(peer, host)
    names = [f"p{peer}.test" for peer in PEERS]
    world.name(dict(zip(names, world.hosts, strict=True)))
    for peer in PEERS:
        world.start(peer, "--advertise", names[peer])
    all_together(world, "once")
    know_each_other(world, names)
    world.kill_all()
    for peer in PEERS:
        world.move(peer, f"127.0.0.{41 + peer}")
    world.name(dict(zip(names, world.hosts, strict=True)))
    for peer in PEERS:
        world.start(peer)
    all_together(world, "named")
