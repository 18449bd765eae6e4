"""A backup's `Progress` as its leader stores it. Each store is refused once another peer has taken the lead."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from peer.backup.instance import BackupInstance
from peer.backup.leader.claims import ClaimTracker
from peer.backup.leader.rounds import LeaderHost
from peer.backup.records import Progress
from peer.errors import Unavailable


class LeadershipLost(Unavailable):
    """Another peer has taken the lead."""


async def begin_term(host: LeaderHost, target: BackupInstance) -> Progress:
    """Store a new term. What was stored for an earlier backup of this name, or for other buckets, is dropped."""
    scope, term = target.scope, host.replica.env.rng.getrandbits(62)

    def take(now: Progress) -> Progress:
        if not now.is_same_backup(scope):
            is_asked = now.asked_us >= target.backup.created_us
            now = Progress(asked_us=now.asked_us, asked_all=now.asked_all) if is_asked else Progress()
        if now.scope != scope:
            now = now._replace(scope=scope, complete_us=0, cursors=(), more=now.more_with(0))
        return now._replace(term=term)

    return await host.change_progress(take)


class ProgressRegister:
    def __init__(self, host: LeaderHost, progress: Progress, on_asked: Callable[[], None]) -> None:
        """`on_asked` is called when somebody has asked for a check."""
        self._host = host
        self._on_asked = on_asked
        self.progress = progress
        self.deposed = asyncio.Event()
        self.lock = asyncio.Lock()
        """Held from the decision to store until the end of `store`."""
        self._unanswered = False
        """Whether the last store has failed. It may have taken effect."""

    def observe(self, stored: Progress) -> None:
        """Learn of a request for a check, or of another leader, from a reading that began after `begin_term`."""
        if stored.term != self.progress.term:
            self.deposed.set()
        if stored.asked_us > self.progress.asked_us:
            self.progress = self.progress._replace(asked_us=stored.asked_us, asked_all=stored.asked_all)
            self._on_asked()

    async def store(self, **fields: Any) -> None:
        term, self._unanswered = self.progress.term, True
        stands = await self._host.change_progress(
            lambda now: now._replace(**fields) if now.term == term else now
        )
        if stands.term != term:
            self.deposed.set()
            raise LeadershipLost("another peer leads the backup")
        asked, self.progress, self._unanswered = self.progress, stands, False
        self.observe(asked)

    def lacks_withdrawal(self, claims: ClaimTracker) -> bool:
        stored = self.progress
        differs = (stored.damaged, stored.was_complete_us) != (claims.damaged, claims.was_complete_us)
        return not claims.complete_us and bool(
            stored.complete_us or stored.cursors or differs or self._unanswered
        )
