"""The faults of a run. Each begins, lasts for a while and ends. Only one is active at a time, so that a majority always
remains."""

from __future__ import annotations

import random
import sqlite3
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass

from tools.dev.rot import fill_disk, flip_bits
from tools.lab.chaos.ailments import SlowDisk, make_read_only, make_writable
from tools.lab.chaos.machines import Machines

FLIPS = 40


@dataclass(frozen=True, slots=True)
class Fault:
    """`begin(machines, peer, chance)` starts the fault and raises NoAilment if this machine does not allow it.
    `end(machines, peer)` undoes it; the peer runs afterwards. `small`: the fault needs the peer that has a small disk of its
    own. `hidden`: it leaves damage that only a read or a scrub finds."""

    name: str
    what: str
    begin: Callable[[Machines, int, random.Random], None]
    end: Callable[[Machines, int], None]
    small: bool = False
    hidden: bool = False


def _kill(machines: Machines, peer: int, chance: random.Random) -> None:
    """Kill the peer with SIGKILL, and wait until it has ended."""
    machines.kill(peer)


def _start(machines: Machines, peer: int) -> None:
    """Start the peer and wait until it serves. Raises DevError if it does not."""
    machines.start(peer)
    machines.wait_ready(peer)


def _freeze(machines: Machines, peer: int, chance: random.Random) -> None:
    """Suspend the peer with SIGSTOP, until `_thaw`."""
    machines.freeze(peer)


def _thaw(machines: Machines, peer: int) -> None:
    """Resume the peer with SIGCONT."""
    machines.thaw(peer)


def _drop(machines: Machines, peer: int, chance: random.Random) -> None:
    """Drop all packets from and to the peer, until `_restore`."""
    assert machines.network is not None
    machines.network.drop(peer)


def _restore(machines: Machines, peer: int) -> None:
    """Reconnect the peer to the network."""
    assert machines.network is not None
    machines.network.restore(peer)


def _corrupt(machines: Machines, peer: int, chance: random.Random) -> None:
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


def _lose(machines: Machines, peer: int, chance: random.Random) -> None:
    machines.kill(peer)
    machines.wipe(peer)


def _fill(machines: Machines, peer: int, chance: random.Random) -> None:
    """Fill the peer's small disk to the last byte with a file that is not the peer's."""
    fill_disk(machines.small[peer] / "filler")


def _unfill(machines: Machines, peer: int) -> None:
    """Make room on the peer's disk, and start the peer if it has stopped."""
    (machines.small[peer] / "filler").unlink()
    if not machines.running(peer):
        _start(machines, peer)


def _slow(machines: Machines, peer: int, chance: random.Random) -> None:
    """Limit the peer to one write a second on its small disk. Raises NoAilment."""
    machines.slowed[peer] = SlowDisk(machines.pid(peer), machines.small[peer])


def _unslow(machines: Machines, peer: int) -> None:
    """Remove the limit on the peer's writes, and start the peer if it has stopped."""
    machines.slowed.pop(peer).end()
    if not machines.running(peer):
        _start(machines, peer)


def _refuse_writes(machines: Machines, peer: int, chance: random.Random) -> None:
    """Make the peer's data directory read-only, except the database's `-shm` file. Raises NoAilment."""
    make_read_only(machines.directory(peer))


def _take_writes(machines: Machines, peer: int) -> None:
    """Make the peer's files writable again, and start the peer if it has stopped."""
    make_writable(machines.directory(peer))
    if not machines.running(peer):
        _start(machines, peer)


FAULTS = {
    fault.name: fault
    for fault in (
        Fault("kill", "SIGKILL, and a start", _kill, _start),
        Fault("freeze", "SIGSTOP and SIGCONT", _freeze, _thaw),
        Fault("drop", "all packets vanish", _drop, _restore),
        Fault("corrupt", "bits flipped in segments and rows while it is dead", _corrupt, _start, hidden=True),
        Fault("lose", "its disk is lost, and an empty one replaces it", _lose, _start),
        Fault("full", "its disk is filled from outside", _fill, _unfill, small=True),
        Fault("slow", "its disk takes one write a second", _slow, _unslow, small=True),
        Fault("readonly", "its disk takes no writes", _refuse_writes, _take_writes, small=True),
    )
}
