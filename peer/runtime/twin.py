"""Lets one of a machine's two disks go on when the other fails (`peer.replication.healing.mirror`).

The machine's board tells what a network could not: that the twin's process has ended, and that its disk is the cause. A
peer whose disk is read-only or hangs would never end, so it resigns, if its twin can go on (`resignation`).
"""

import asyncio
import logging
from contextlib import suppress
from typing import NoReturn

from peer.base.jobs.loops import every
from peer.base.machine import Shared, Standing, is_service
from peer.health.status.local.vitals import READ_ONLY
from peer.health.status.timeline.journal import ERROR
from peer.health.status.verdict.peer_remedies import remedy_to_continue_alone
from peer.runtime.cluster_file import note_cluster
from peer.runtime.parts import Parts
from peer.storage.datadir import DataDir
from ring.members import Member

log = logging.getLogger("atoll.peer")

EVERY_S = 0.5
READ_ONLY_S = 10.0
HANGS_S = 45.0
"""Longer than a disk needs to spin up, and than the kernel waits for one command."""
FAILED = frozenset({"failed", "not_mounted", "new"})
"""The states of a member's path in which its disk has failed, is gone, or has been exchanged for an empty one."""


class Twin:
    """Watches the other disk of a mirror, and tells it how this one is. It does nothing in any other ring."""

    def __init__(self, parts: Parts, directory: DataDir, shared: Shared) -> None:
        self._parts, self._directory = parts, directory
        self._board, self._slot = shared.board, shared.slot
        self._mirror = parts.core.healing.mirror
        self._changed = asyncio.Event()
        parts.changes.on_readiness.append(self._changed.set)
        self.advice = ""
        """What to do, while the twin is missing and this peer may not go on by itself."""

    async def watch(self) -> NoReturn:
        await every(self._parts.env, EVERY_S, self._look, "the look at the other disk")

    def stands_in(self) -> bool:
        """Whether the twin would go on without this peer."""
        twin = self._mirror.twin
        return twin is not None and self._board.standing_of(twin.id) == Standing.WHOLE

    async def _look(self) -> None:
        parts, twin = self._parts, self._mirror.twin
        ails = parts.disk.vitals.silent_s or READ_ONLY in parts.disk.vitals.flags or parts.state.damage
        is_mirror = twin is not None and bool(self._states(twin.id))
        whole = is_mirror and self._mirror.is_whole and not ails
        parts.state.mirrors = whole if is_mirror else None
        self._board.standing[self._slot] = Standing.WHOLE if whole else Standing.NEEDS_TWIN
        if twin is None:
            self.advice = ""
            self._changed.clear()
            await self._changed.wait()  # only another ring can bring a twin
        elif whole and self._has_failed(twin.id):
            await self._give_up(twin)
        else:
            self._advise(twin)

    def _has_failed(self, twin: str) -> bool:
        if (standing := self._board.standing_of(twin)) is not None:
            return standing == Standing.RESIGNED
        states = self._states(twin)
        # "waiting" alone is not enough: a peer outside this supervisor may run on that disk.
        gone = states <= FAILED or twin in self._board.notice().absent
        return bool(states) and (gone or twin in self._parts.state.forgetful)

    def _states(self, member: str) -> set[str]:
        """What the supervisor says of the member's disk; nothing if that is not this machine's."""
        return {disk.state for disk in self._board.notice().disks if disk.member == member}

    async def _give_up(self, twin: Member) -> None:
        parts = self._parts
        # The note comes first, so that no crash leaves a disk that hides having served alone (DISK-6).
        with suppress(OSError):
            await asyncio.to_thread(note_cluster, self._directory, parts.me, self._mirror.successor())
        try:
            if await self._mirror.give_up(self._has_failed):
                message = f"the disk of {twin.name} has failed; this one holds everything, and goes on alone"
                log.error("%s", message)
                parts.status.reporter.process("twin_given_up", message, ERROR)
        finally:
            parts.connections.book.changed.set()  # has the ring noted as it is

    def _advise(self, twin: Member) -> None:
        parts = self._parts
        me = parts.core.replica.epoch.member(parts.me)
        served = "member" in self._states(twin.id) or not self._board.notice().disks
        missing = not (served or parts.status.cluster.is_living(twin.id)) or self._has_failed(twin.id)
        advice = ""
        if me is not None and me.zone == twin.zone and missing:
            otherwise = remedy_to_continue_alone(
                me.zone, str(self._directory.path), twin.name, service=is_service()
            )
            problem, remedy = "", f"Bring it back into use. {otherwise}"
            for disk in self._board.notice().disks:
                if disk.member == twin.id and disk.problem:
                    problem = f" ({disk.problem})"
                    remedy = disk.remedy if disk.fault.get("older_database") else remedy
            advice = (
                f"nothing is served: the disk of {twin.name} is not in use{problem}, and it may hold writes that"
                f" {self._directory.path} lacks. {remedy}"
            )
        if advice and advice != self.advice:
            log.error("%s", advice)
        self.advice = advice
