"""Ports on loopback that belong to one test, also while nothing listens on them.

The kernel gives a port that was bound as 0 to the next process that asks, as soon as it is closed. A client of a killed
server would then reach a server of another test, and a restart would find its port taken. So a server that stops while its
clients go on, and an address that has to be dead, get their ports here: below those that the kernel gives out, and in blocks
that are reserved against all other processes.
"""

import functools
import itertools
import random
import socket
import weakref
from collections.abc import Iterator

from tools.dev.layout import BLOCK_PORTS, PORTS_APART, is_free, reserve

BLOCKS = range(10_000, 32_700, BLOCK_PORTS)
"""Their first ports. Linux gives out ports from 32,768 on."""


class Block:
    """BLOCK_PORTS ports from `first` on, reserved as long as this object exists. Those of the first `peers` peers of a
    cluster are free now."""

    def __init__(self, peers: int = BLOCK_PORTS // PORTS_APART) -> None:
        assert peers * PORTS_APART <= BLOCK_PORTS, f"a block has no room for {peers} peers"
        # In random order: a client that outlives its test rarely finds the servers of the next one.
        for first in random.SystemRandom().sample(BLOCKS, len(BLOCKS)):
            if (held := reserve(first)) is None:
                continue
            if all(map(_unused, range(first, first + peers * PORTS_APART))):
                self.first = first
                self.release = weakref.finalize(self, held.close)
                return
            held.close()
        raise AssertionError("no free block of ports on this machine")


_kept: list[Block] = []


def free_base(peers: int) -> int:
    """The first port for a cluster of `peers`. Its block is reserved until this process ends."""
    _kept.append(Block(peers))
    return _kept[-1].first


def free_port() -> int:
    """A port for TCP and UDP that no other process gets. This one gets it again after BLOCK_PORTS calls, if it is free."""
    return next(filter(_unused, itertools.islice(_single_ports(), BLOCK_PORTS)))


@functools.cache
def _single_ports() -> Iterator[int]:
    first = free_base(1)
    return itertools.cycle(range(first, first + BLOCK_PORTS))


def _unused(port: int) -> bool:
    return is_free(port, socket.SOCK_STREAM) and is_free(port, socket.SOCK_DGRAM)
