"""The main use on real processes: a stored tree survives the death of one peer, and then of all.

The tree is stored through peer 1, and peer 2 is killed. The tree is read through peer 3 while more objects are written. Peer
2 returns and serves those as well. Then all peers are killed and started again, and everything is still there.
"""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.tools import (
    MIB,
    Writer,
    assert_same_tree,
    files_below,
    listing,
    make_file,
    standard_library,
)
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import FULL, few

PACKAGES = ("asyncio", "email", "encodings", "importlib", "json", "unittest", "xml")

Figure = Callable[[str, object], None]


@contextmanager
def timed(figure: Figure, what: str, size: int = 0) -> Iterator[None]:
    """Record the duration of the block as a figure, with the rate if `size` bytes were moved."""
    begun_s = time.monotonic()
    yield
    took_s = time.monotonic() - begun_s
    rate = f" ({size / took_s / 1e6:.0f} MB/s)" if size else ""
    figure(what, f"{took_s:.1f} s{rate}")


def command(world: ClusterWorld, *arguments: str, peer: int) -> None:
    """Run a command line that must succeed."""
    ran = world.atoll(*arguments, peer=peer, deadline_s=1800.0)
    assert ran.returncode == 0, f"atoll {' '.join(arguments)}: {ran.stderr[-2000:]}"


def read_back(world: ClusterWorld, tree: Path, target: Path, peer: int) -> None:
    """Fetch the tree with `atoll get -r` through one peer, and compare it."""
    command(world, "get", "-r", "tree/lib", str(target), peer=peer)
    assert_same_tree(tree, target)
    shutil.rmtree(target)


def assert_listed(world: ClusterWorld, tree: Path, peer: int) -> None:
    """Check that the listing has exactly the tree's files, with their sizes."""
    with world.client(peer, pin=True) as client:
        listed = {entry.key.removeprefix("lib/"): entry.size for entry in listing(client, "tree", "lib/")}
    assert listed == files_below(tree)


def outlives(world: ClusterWorld, tree: Path, scratch: Path, figure: Figure) -> None:
    """The whole scenario, beginning with an empty cluster."""
    size = sum(files_below(tree).values())
    figure("tree", f"{len(files_below(tree))} files, {size / 1e6:.0f} MB")
    with world.client(0) as client:
        client.create_bucket("tree")
        client.create_bucket("more")
    with timed(figure, "stored through peer 1", size):
        command(world, "put", "-r", str(tree), "tree/lib", peer=0)

    world.kill(1)
    with world.client(2, 0) as client, Writer(client, "more", "meanwhile/") as writer:
        with timed(figure, "read back through peer 3, peer 2 dead, while more was written", size):
            read_back(world, tree, scratch / "back", peer=2)
        writer.wait_for(20)
        with timed(figure, "peer 2 ready again"):
            world.restart(1)
    with (
        timed(figure, "all that was written meanwhile read through peer 2"),
        world.client(1, pin=True) as client,
    ):
        figure("objects written meanwhile", writer.check(client))
    with timed(figure, "read back through peer 2", size):
        assert_listed(world, tree, peer=1)
        read_back(world, tree, scratch / "back", peer=1)

    world.kill_all()
    with timed(figure, "all ready again"):
        world.start_again()
    for peer in range(3):
        assert_listed(world, tree, peer)
        with world.client(peer, pin=True) as client:
            writer.check(client)
    with timed(figure, "read back after all were killed", size):
        read_back(world, tree, scratch / "back", peer=0)


def test_a_stored_tree_survives_the_kill_of_one_peer_and_then_of_all(
    tmp_path: Path, record_property: Figure
) -> None:
    """Goal: a few hundred files and one of many chunks can be read after one peer is killed, and after all are."""
    tree = tmp_path / "tree"
    assert standard_library(tree, PACKAGES) > 200
    make_file(tree / "many-chunks", few(16, 40) * MIB + 4321)
    with ClusterWorld(tmp_path / "cluster", executed=FULL) as world:
        outlives(world, tree, tmp_path, record_property)


@pytest.mark.soak
def test_the_standard_library_and_a_4_gib_file_survive_the_kill_of_all_peers(
    large_path: Path, record_property: Figure
) -> None:
    """Goal: Python's whole standard library and a file of 4 GiB can be read after one peer is killed, and after all are."""
    tree = large_path / "tree"
    assert standard_library(tree) > 1000
    make_file(tree / "four-gibibytes", few(64, 4096) * MIB)
    with ClusterWorld(large_path / "cluster") as world:
        outlives(world, tree, large_path, record_property)
