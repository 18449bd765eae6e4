"""Loads under which peers are killed, and the comparison of their disks."""

import random
import sqlite3
from collections.abc import Sequence
from contextlib import closing

from atoll.client import Client
from tests.support.cluster.tools import MIB, Paced, content
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

SIZES = (1, 900, 24 * 1024, 24 * 1024 + 1, 300_000, 3 * MIB + 7)
"""Objects stored inline, in one chunk, and in several."""


class Reader(Paced):
    """Reads unchanging objects over and over in a thread, and compares every byte."""

    def __init__(self, client: Client, bucket: str, sizes: list[int], seed: int) -> None:
        self._client = client
        self._bucket = bucket
        self._sizes = sizes
        self._rng = random.Random(seed)
        super().__init__("reader")

    def _step(self, number: int) -> None:
        drawn = self._rng.randrange(len(self._sizes))
        body = self._client.get(self._bucket, f"steady/{drawn}").read()
        assert body == content(drawn, self._sizes[drawn]), f"steady/{drawn} reads wrong"


def rows_and_chunks(world: ClusterWorld, peer: int) -> tuple[dict[bytes, bytes], list[bytes]]:
    """Return the accepted ballot of each register, and the keys of all referenced chunks, from a peer's database. Chunks
    without references are left out: they wait for garbage collection, and other peers do not fetch them."""
    path = world.place(peer).directory / "rows" / "atoll.db"
    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as database:
        rows = {key: row[5:25] for key, row in database.execute("select k, v from rows")}
        chunks = {key for (key,) in database.execute("select k from chunks")}
        return rows, sorted(chunks & {key[:34] for (key,) in database.execute("select k from refs")})


def wait_same(world: ClusterWorld, peers: Sequence[int]) -> None:
    """Wait until these peers, which own every partition, hold the same rows under the same ballots, and the same chunks."""
    wait_until(lambda: len({str(rows_and_chunks(world, peer)) for peer in peers}) == 1, "all hold the same")
