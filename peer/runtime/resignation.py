"""Ends a peer whose disk is read-only or hangs, once the others can do without it (`peer.replication.healing.release`).

A peer without siblings ends only for a change of the ring, because nobody would be left to say what is wrong with its disk.
"""

import asyncio
from contextlib import suppress
from typing import NoReturn

from peer.base.jobs.loops import every
from peer.base.machine import Shared
from peer.health.status.local.vitals import READ_ONLY
from peer.replication.healing.release import Need
from peer.runtime.parts import Parts
from peer.runtime.twin import EVERY_S, HANGS_S, READ_ONLY_S, Twin
from peer.storage.durable import end_process
from ring.eviction import is_changing

MAX_PREPARE_S = 30.0


class Resignation:
    def __init__(self, parts: Parts, shared: Shared | None, twin: Twin | None) -> None:
        self._parts, self._shared, self._twin = parts, shared, twin
        self._release, self._vitals = parts.core.healing.release, parts.disk.vitals
        self._writable_s = self._spare_s = self._prepare_s = self._began_s = parts.env.now()

    async def watch(self) -> NoReturn:
        await every(self._parts.env, EVERY_S, self._look, "the look at this disk")

    async def _rest(self) -> None:
        """Wait until the disk fails, or until it is time to ask the others again."""
        env = self._parts.env
        with suppress(TimeoutError):
            async with asyncio.timeout(self._prepare_s - env.now()):
                await self._vitals.failing.wait()
        self._writable_s = self._spare_s = env.now() - EVERY_S  # the previous check found the disk sound

    async def _look(self) -> None:
        if self._parts.state.resigning is None and not self._vitals.failing.is_set():
            await self._rest()
        parts, now_s = self._parts, self._parts.env.now()
        if not (read_only := READ_ONLY in self._vitals.flags):
            self._writable_s = now_s
        if not (read_only or self._vitals.silent_s):
            parts.state.resigning, self._spare_s = None, now_s
            if now_s >= self._prepare_s:
                settled_s = min(MAX_PREPARE_S, (now_s - self._began_s) / 10)
                members = len(self._release.ring.members)  # each asks all others
                self._prepare_s = now_s + max(EVERY_S * members * min(max(1, members / 10), 5), settled_s)
                await self._release.prepare()
            return
        need = await self._need()
        if need is not Need.VITAL:
            self._spare_s = now_s
        parts.state.resigning = now_s - self._spare_s < READ_ONLY_S  # one late answer changes no advice
        if need is Need.NONE and self._vitals.silent_s > HANGS_S:
            self._resign(hangs=True)
        if need is Need.NONE and READ_ONLY in self._vitals.flags and now_s - self._writable_s > READ_ONLY_S:
            self._resign(hangs=False)

    async def _need(self) -> Need:
        if self._twin is not None and self._twin.stands_in():
            return Need.NONE
        need, ring = await self._release.need(reads=not self._vitals.silent_s), self._release.ring
        self._parts.state.dispensable = need is Need.NONE
        has_siblings = self._shared is not None and len(self._shared.board.members()) > 1
        holds_up = is_changing(ring) or ring.order > self._parts.core.replica.epoch.order
        return need if has_siblings or holds_up else Need.VITAL

    def _resign(self, *, hangs: bool) -> NoReturn:
        """A process with a thread that hangs in its disk is not reaped, so the board must tell."""
        if self._shared is not None:
            self._shared.board.resign(self._shared.slot, hangs)
        why = f"has not answered for {self._vitals.silent_s:.0f} s" if hangs else "has become read-only"
        end_process(
            f"the disk of {self._parts.status.sources.directory.path} {why}, and the others can go on without it"
        )
