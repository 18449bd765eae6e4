"""Stores a backup's `Progress` in a consensus register of the cluster, so that the next leader can continue from it.

Each new leader writes a random term into the record. A store with another term has no effect, which fences off the previous
leader. Without the journal positions (`cursors`), the next leader compares all keys.

Other peers change the record only to request a check.
"""

import asyncio
from collections.abc import Callable
from typing import Any

from atoll.errors import Unavailable
from peer.services.backup.instance import BackupInstance
from peer.services.backup.leader.claims import ClaimTracker
from peer.services.backup.leader.rounds import LeaderHost
from peer.services.backup.records import Progress


class LeadershipLost(Unavailable):
    pass


async def begin_term(host: LeaderHost, instance: BackupInstance) -> Progress:
    """Store a new term, and discard any progress that does not apply to the backup as it is configured now."""
    # The scope is what a claim is valid for: this backup, with its current set of buckets.
    scope, term = instance.scope, host.replica.env.rng.getrandbits(62)

    def with_new_term(stored: Progress) -> Progress:
        if not stored.is_same_backup(scope):  # the record belongs to an earlier backup with the same name
            keeps_check_request = stored.asked_us >= instance.backup.created_us
            stored = (
                Progress(asked_us=stored.asked_us, asked_all=stored.asked_all)
                if keeps_check_request
                else Progress()
            )
        if stored.scope != scope:  # for example, the set of buckets has changed
            # Forget the claim, and also one that was only suspended while the backup's storage was absent.
            more = stored.more_with(was_complete_us=0)
            stored = stored._replace(scope=scope, complete_us=0, cursors=(), more=more)
        return stored._replace(term=term)

    return await host.change_progress(with_new_term)


class ProgressRegister:
    def __init__(self, host: LeaderHost, progress: Progress, on_check_requested: Callable[[], None]) -> None:
        self._host = host
        self._on_check_requested = on_check_requested
        self.progress = progress
        self.leadership_lost = asyncio.Event()
        self.lock = asyncio.Lock()
        """Callers hold it from their decision to store until `store` returns."""
        self._is_last_store_uncertain = False
        """A store that failed may still have taken effect."""

    def observe(self, stored: Progress) -> None:
        """Detect a new leader, or a user's request for a check. `stored` must have been read after `begin_term`."""
        if stored.term != self.progress.term:
            self.leadership_lost.set()
        self._adopt_check_request(stored)

    def _adopt_check_request(self, other: Progress) -> None:
        if other.asked_us > self.progress.asked_us:
            self.progress = self.progress._replace(asked_us=other.asked_us, asked_all=other.asked_all)
            self._on_check_requested()

    async def store(self, **fields: Any) -> None:
        term, self._is_last_store_uncertain = self.progress.term, True
        result = await self._host.change_progress(
            lambda stored: stored._replace(**fields) if stored.term == term else stored
        )
        if result.term != term:
            self.leadership_lost.set()
            raise LeadershipLost("another peer leads the backup")
        previous, self.progress, self._is_last_store_uncertain = self.progress, result, False
        # A request that was observed during the store may be newer than the one in `result`.
        self._adopt_check_request(previous)

    def lacks_withdrawal(self, claims: ClaimTracker) -> bool:
        """Whether the leader has withdrawn its claim, and the stored record may not reflect that yet."""
        stored = self.progress
        # A withdrawal erases the claim and the journal positions, and records the damage or the suspended claim.
        is_erased = not stored.complete_us and not stored.cursors
        is_recorded = (stored.damaged, stored.was_complete_us) == (claims.damaged, claims.was_complete_us)
        is_stored = is_erased and is_recorded and not self._is_last_store_uncertain
        return not claims.complete_us and not is_stored
