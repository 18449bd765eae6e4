"""Rings that are founded at an old format level, by the release before this one. Restarts upgrade their peers."""

import random
from typing import NamedTuple

from peer.replication import messages
from peer.replication.agreement.raising import Raising
from peer.replication.replica import Replica
from ring.levels import FLOOR, READS, SEEKS_LEVEL
from tools.lab.sim.machine.network import SimNetwork


class Founding(NamedTuple):
    level: int
    floor: int = FLOOR
    """The newest level that the earlier release reads."""


CURRENT = Founding(READS)
BEFORE_NEW_LEVEL = Founding(READS - 1, floor=READS - 1)
"""The upgrade to a release that brings a level, whether or not this one does. Only that has a probation."""
OLD = (Founding(SEEKS_LEVEL - 1), Founding(FLOOR - 1), BEFORE_NEW_LEVEL)
GOES_BACK = 0.2
"""The share of restarts that use the earlier release, if the database allows it."""
PROBATION_S = 10.0


class _NoRaising(Raising):
    @property
    def is_pending(self) -> bool:
        return False


def founding_of(seed: int, *, minority: bool) -> Founding:
    """Old for every third seed. With `minority` no request may fail, but writes do in a joint epoch below the floor."""
    if seed % 3 != 1:
        return CURRENT
    return BEFORE_NEW_LEVEL if minority else OLD[seed // 3 % len(OLD)]


def draw_release(replica: Replica, network: SimNetwork, rng: random.Random, floor: int) -> None:
    """Make a starting process one of the earlier release, or of this one."""
    if replica.epochs.level <= floor and (replica.identity.boot == 1 or rng.random() < GOES_BACK):
        run_earlier_release(replica, network, floor)
    else:
        run_this_release(replica, network, floor, PROBATION_S)


def run_earlier_release(replica: Replica, network: SimNetwork, reads: int) -> None:
    """It stands for all earlier releases, so it writes at any level, and leaves the raising to the operator."""
    replica.raising = _NoRaising(replica, network.link(replica.me, replica.env))  # type: ignore[arg-type]
    replica.raising.floor = 0
    _announce(replica, network, reads)


def run_this_release(replica: Replica, network: SimNetwork, floor: int, probation_s: float) -> None:
    replica.raising.floor, replica.raising.probation_s = floor, probation_s
    _announce(replica, network, READS)


def _announce(replica: Replica, network: SimNetwork, level: int) -> None:
    network.levels[replica.me] = level
    replica.serve(
        messages.Info, lambda _, reply: reply(messages.InfoOk(replica.raising.report())), votes=False
    )
