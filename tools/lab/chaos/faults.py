"""The faults of a run. Each begins, lasts for a while and ends. Only one is active at a time, so that a majority always
remains."""

import random
import signal
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass

from tools.dev.rot import fill_disk, flip_bits
from tools.lab.chaos.ailments import SlowDisk, make_read_only, make_writable
from tools.lab.chaos.machines import Machines

FLIPS = 40


@dataclass(frozen=True, slots=True)
class Fault:
    """`during(machines, peer, chance)` holds the fault for a `with` block, and raises NotAllowed if this machine does not
    allow it. The peer may be dead afterwards."""

    name: str
    what: str
    during: Callable[[Machines, int, random.Random], AbstractContextManager[None]]
    small: bool = False
    """It needs the peer that has the small disk."""
    kills: bool = False
    hidden: bool = False
    """It leaves damage that only a read or a scrub finds."""


@contextmanager
def _kill(machines: Machines, peer: int, chance: random.Random) -> Iterator[None]:
    machines.kill(peer)
    yield


@contextmanager
def _freeze(machines: Machines, peer: int, chance: random.Random) -> Iterator[None]:
    machines.signal(peer, signal.SIGSTOP)
    yield
    machines.signal(peer, signal.SIGCONT)


@contextmanager
def _drop(machines: Machines, peer: int, chance: random.Random) -> Iterator[None]:
    assert machines.network is not None
    machines.network.drop(peer)
    yield
    machines.network.restore(peer)


@contextmanager
def _corrupt(machines: Machines, peer: int, chance: random.Random) -> Iterator[None]:
    """Kill the peer and flip up to FLIPS bits in its segments, and one bit in each of up to five rows of objects,
    versions or uploads, of fragments, and of their references. `chance` does not choose the rows."""
    machines.kill(peer)
    directory = machines.directory(peer)
    flip_bits(directory / "segments", FLIPS, chance)
    with closing(sqlite3.connect(directory / "rows" / "atoll.db")) as database, database:
        for table, first in (("rows", b"\x03"), ("fragments", b""), ("fragment_refs", b"")):
            some = database.execute(
                f"select k, v from {table} where k >= ? order by random() limit 5", (first,)
            )
            for key, value in some.fetchall():
                damaged = bytearray(value)
                damaged[chance.randrange(len(damaged))] ^= 1 << chance.randrange(8)
                database.execute(f"update {table} set v = ? where k = ?", (bytes(damaged), key))
    yield


@contextmanager
def _lose(machines: Machines, peer: int, chance: random.Random) -> Iterator[None]:
    machines.kill(peer)
    machines.wipe(peer)
    yield


@contextmanager
def _fill(machines: Machines, peer: int, chance: random.Random) -> Iterator[None]:
    """Fill the peer's small disk to the last byte with a file that is not the peer's."""
    filler = machines.directory(peer).with_name("filler")
    fill_disk(filler)
    yield
    filler.unlink()


@contextmanager
def _slow(machines: Machines, peer: int, chance: random.Random) -> Iterator[None]:
    pid = machines.pid(peer)
    assert pid is not None
    slow = SlowDisk(pid, machines.directory(peer))
    try:
        yield
    finally:
        slow.end()


@contextmanager
def _refuse_writes(machines: Machines, peer: int, chance: random.Random) -> Iterator[None]:
    make_read_only(machines.directory(peer))
    try:
        yield
    finally:
        make_writable(machines.directory(peer))


FAULTS = {
    fault.name: fault
    for fault in (
        Fault("kill", "SIGKILL, and a start", _kill, kills=True),
        Fault("freeze", "SIGSTOP and SIGCONT", _freeze),
        Fault("drop", "all packets vanish", _drop),
        Fault(
            "corrupt", "bits flipped in segments and rows while it is dead", _corrupt, kills=True, hidden=True
        ),
        Fault("lose", "its disk is lost, and an empty one replaces it", _lose, kills=True),
        Fault("full", "its disk is filled from outside", _fill, small=True),
        Fault("slow", "its disk takes one write a second", _slow, small=True),
        Fault("readonly", "its disk takes no writes", _refuse_writes, small=True),
    )
}
