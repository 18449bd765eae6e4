"""Rings that are founded at an old format level, by the release before this one. Restarts upgrade their peers."""

from __future__ import annotations

import random

from peer.replication import messages
from peer.replication.agreement.raising import Raising
from peer.replication.replica import Replica
from ring.levels import FLOOR, READS, SEEKS_LEVEL
from tools.lab.sim.machine.network import SimNetwork

OLD_LEVELS = (SEEKS_LEVEL - 1, FLOOR - 1, FLOOR)
GOES_BACK = 0.2
"""The share of restarts that use the earlier release, if the database allows it."""
PROBATION_S = 10.0


class _NoRaising(Raising):
    @property
    def is_pending(self) -> bool:
        return False


def founding_level(seed: int, *, minority: bool) -> int:
    """Old for every third seed. With `minority` no request may fail, but writes do in a joint epoch below the floor."""
    if seed % 3 != 1:
        return READS
    return FLOOR if minority else OLD_LEVELS[seed // 3 % len(OLD_LEVELS)]


def draw_release(replica: Replica, network: SimNetwork, rng: random.Random) -> None:
    """Make a starting process one of the earlier release, or of this one."""
    if replica.epochs.level <= FLOOR and (replica.identity.boot == 1 or rng.random() < GOES_BACK):
        run_earlier_release(replica, network)
    else:
        run_this_release(replica, network, PROBATION_S)


def run_earlier_release(replica: Replica, network: SimNetwork) -> None:
    """That release writes at any level, and leaves the raising to the operator."""
    replica.raising = _NoRaising(replica, network.link(replica.me, replica.env))  # type: ignore[arg-type]
    replica.raising.floor = 0
    _announce(replica, network, FLOOR)


def run_this_release(replica: Replica, network: SimNetwork, probation_s: float) -> None:
    replica.raising.probation_s = probation_s
    _announce(replica, network, READS)


def _announce(replica: Replica, network: SimNetwork, level: int) -> None:
    network.levels[replica.me] = level
    replica.serve(
        messages.Info, lambda _, reply: reply(messages.InfoOk(replica.raising.report())), votes=False
    )
