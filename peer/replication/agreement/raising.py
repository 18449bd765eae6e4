"""Raises the ring's format level without an operator.

RAISE-1  A ring below the floor (`levels.FLOOR`) is raised to it at once, whichever members are dead. Until then no
    coordinator assigns a value. Reads and healing go on.
RAISE-2  The newest level shuts out the earlier release, so it waits until every living member has finished its
    `Probation`. A member that has never announced the level blocks it, dead or alive. A release that brings no level has
    no probation.

A joint epoch is never raised: new owners record their progress under its tag.
"""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from atoll.errors import AtollError
from peer.base.reports.report import Report
from peer.replication.agreement.epochs import Epochs
from peer.replication.agreement.identity import Identity
from peer.replication.agreement.sizes import reports_of
from peer.replication.env import Cluster, Env, Network
from peer.replication.meta import Notes
from ring.changes import upgraded
from ring.epoch import Epoch
from ring.levels import FLOOR, READS

log = logging.getLogger(__name__)

PROBATION_S = 7 * 24 * 3600.0
RETRY_S = 1.0
LOOKS, STORES = 7 * 24 * 60, 7 * 24
"""How often a peer looks at the members during a probation, and how often it wakes its disk to store the count."""
_NOTE = b"probation"


@dataclass(frozen=True, slots=True)
class Probation:
    """For how long one peer has run since the last member was upgraded. Within it, an operator can go back."""

    ran_s: float = 0.0
    readers: frozenset[str] = frozenset()
    """The members whose last announcement was the newest level. Gossip forgets dead members, and this does not."""

    def after(self, elapsed_s: float, announced: Mapping[str, int]) -> Probation:
        """`announced` has each member's level according to gossip, 0 if it knows none. The count begins anew with each
        upgrade of a member. It goes on beside one that this peer never heard of, which others may know as a reader."""
        readers = frozenset(
            member
            for member, level in announced.items()
            if level >= READS or (not level and member in self.readers)
        )
        begins_anew = readers - self.readers or any(0 < level < READS for level in announced.values())
        return Probation(0.0 if begins_anew else self.ran_s + elapsed_s, readers)


class Replica(Cluster, Protocol):
    """What `Raising` uses of `peer.replication.replica.Replica`."""

    env: Env
    notes: Notes
    epochs: Epochs
    identity: Identity

    @property
    def is_member(self) -> bool: ...

    async def change_ring(self, transform: Callable[[Epoch], Epoch]) -> Epoch: ...


class Raising:
    """One peer's part in raising the level."""

    def __init__(self, replica: Replica, network: Network) -> None:
        self._replica, self._env, self._network = replica, replica.env, network
        self.floor, self.probation_s = FLOOR, PROBATION_S
        level, boot, ran_s, readers = replica.notes.load(_NOTE, (0, 0, 0.0, ()))
        # Every start of this release stores the note, so a gap in the boots is a run of the earlier one.
        is_unbroken = (level, boot + 1) == (READS, replica.identity.boot)
        self._probation = Probation(ran_s, frozenset(readers)) if is_unbroken else Probation()
        self._stored: object = None

    @property
    def is_pending(self) -> bool:
        epoch = self._replica.epochs.current
        return epoch is not None and epoch.format_level < READS

    def blockers(self) -> list[str]:
        """The members that are not known to read the newest level."""
        announced = self._announced()
        return sorted(announced.keys() - self._probation.after(0.0, announced).readers)

    def report(self) -> Report:
        """This peer's report on its probation, while a level above the floor is pending."""
        if not self.is_pending or self.floor == READS:
            return {}
        return {"probation": {"left_s": self._left_s, "blockers": self.blockers()}}

    async def store(self) -> None:
        """Store the probation, rounded down to spare the disk. If that fails, the probation only takes longer."""
        probation, step_s = self._probation, self.probation_s / STORES
        note = (
            READS,
            self._replica.identity.boot,
            probation.ran_s // step_s * step_s,
            sorted(probation.readers),
        )
        if note != self._stored:
            with suppress(AtollError):
                await self._replica.notes.keep(_NOTE, note)
                self._stored = note

    async def run(self) -> None:
        """Return once the ring has the newest level."""
        while self._replica.epoch.format_level < self.floor:
            if not await self._propose(self._replica.epoch, self.floor):
                await self._env.sleep(RETRY_S * (0.5 + self._env.rng.random()))
        looked_s = self._env.now()
        while self.is_pending:
            now_s, epoch = self._env.now(), self._replica.epoch
            self._probation = self._probation.after(min(now_s - looked_s, self._left_s), self._announced())
            looked_s = now_s
            await self.store()
            if not self._left_s and not self.blockers() and await self._have_all_finished(epoch):
                await self._propose(epoch, READS)
            await self._env.sleep(max(RETRY_S, self.probation_s / LOOKS))

    @property
    def _left_s(self) -> float:
        return max(0.0, self.probation_s - self._probation.ran_s)

    def _announced(self) -> dict[str, int]:
        members = (member.id for member in self._replica.epoch.members)
        return {
            id_: READS if id_ == self._replica.me else self._network.readable_level(id_) for id_ in members
        }

    async def _have_all_finished(self, epoch: Epoch) -> bool:
        """Another member may have gone back and forth while this peer was down, so all are asked (RAISE-2)."""
        replica = self._replica
        reports = await reports_of(self._env, replica.send, [member.id for member in epoch.members])
        for member in epoch.members:
            if member.id in reports or replica.may_be_alive(member.id):
                probation = reports.get(member.id, {}).get("probation")
                if probation is None or probation["left_s"]:
                    return False
        return True

    async def _propose(self, epoch: Epoch, level: int) -> bool:
        """Try to raise `epoch`, and no later one, whose members may be others. Return whether it has a successor now."""
        if epoch.kind == "final" and self._replica.is_member:
            with suppress(AtollError):
                await self._replica.change_ring(partial(_raised, epoch, level))
                log.info("the ring has format level %d", self._replica.epoch.format_level)
        return self._replica.epoch.order != epoch.order


def _raised(epoch: Epoch, level: int, base: Epoch) -> Epoch:
    return upgraded(base, level) if base.order == epoch.order else base
