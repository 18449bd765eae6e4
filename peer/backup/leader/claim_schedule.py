"""Decides how often a backup's leader saves its claim, the statement that the backup is complete up to a time.

Every round of the leader, a pass over the peers' journals of changes, can yield a new claim. Saving each would be wasteful.
A claim is **written** to the target, where restores read it, and **stored** in the cluster, for the next leader. This
module does no I/O, and affects only cost: an older claim remains true.
"""

from __future__ import annotations

import math
from typing import Any, Final

from peer.backup.leader.events import Round
from peer.backup.options import Options
from peer.backup.records import Progress

CLAIM_INTERVAL_S: Final = 60.0
"""The time between two writes while keys keep changing."""
QUIET_CLAIM_INTERVAL_S: Final = 5.0
"""The shorter time that applies once the changes have stopped."""
MAX_EARLY_CLAIMS: Final = 5
"""How many writes in a row may use the shorter time. Each write costs about ten requests."""


class ClaimSchedule:
    """The leader updates the public attributes directly, not through events of its state machine."""

    def __init__(self, options: Options, stored: Progress) -> None:
        self.changed_round = 0
        """The last round in which a journal had an entry, or a file was copied."""
        self.copied_round = 0
        """The last round in which a file was copied. It starts above `written_round`, because the previous leader may
        have copied files after its last write."""
        self.written_us = 0
        """The last claim that this leader has written."""
        self.catalog_changed_us = 1
        """When an account or a bucket's settings last changed. A restore withholds new permissions until both the
        claim and `covered_us` have passed that time, so a claim that achieves either is written at once."""
        self.covered_us = self._written_covered_us = 0
        """Up to when deletions are known not to be halves of unfinished renames: now, and as last written."""
        self._idle_interval_s = options.compare_s
        self._stored_round, self._stored_journals = 0, _journal_identities(stored._asdict())
        self.written_round = self._requested_round = self._required_round = -1
        self._written_s = -math.inf
        self._early_s = 0.0
        """A leaky bucket: by how much, in total, the recent writes were ahead of one per CLAIM_INTERVAL_S."""

    @property
    def is_requested(self) -> bool:
        return self.written_round < self._requested_round

    def request(self, round: int) -> None:
        """Have this round written without delay, even if nothing changes. An earlier open request takes precedence."""
        if not self.is_requested:
            self._requested_round = round

    def require_eventually(self, round: int) -> None:
        """Have this round or a later one written at the usual interval, as if a file had been copied in it."""
        self._required_round = max(self._required_round, round)

    def is_write_due(self, round: Round, now_s: float) -> bool:
        fulfils_request = self.written_round < self._requested_round <= round.number
        claims_catalog_change = self.written_us < self.catalog_changed_us <= round.time_us
        covers_catalog_change = self._written_covered_us < self.catalog_changed_us <= self.covered_us
        if fulfils_request or claims_catalog_change or covers_catalog_change:
            return True
        has_news = self.written_round < max(self.copied_round, self._required_round)
        is_quiet = round.number > self.changed_round
        may_be_early = is_quiet and self._early_s < (MAX_EARLY_CLAIMS - 1) * CLAIM_INTERVAL_S
        interval_s = QUIET_CLAIM_INTERVAL_S if may_be_early else CLAIM_INTERVAL_S
        age_s = now_s - self._written_s
        return (has_news and age_s >= interval_s) or age_s >= self._idle_interval_s

    def record_write(self, round: Round, now_s: float) -> None:
        early_s = self._early_s + CLAIM_INTERVAL_S - (now_s - self._written_s)
        self._early_s = min(MAX_EARLY_CLAIMS * CLAIM_INTERVAL_S, max(0.0, early_s))
        self.written_round, self._written_s, self.written_us = round.number, now_s, round.time_us
        self._written_covered_us = self.covered_us

    def is_store_due(self, round: Round) -> bool:
        return self._stored_round < self.changed_round or self._stored_journals != _journal_identities(
            round.journals
        )

    def record_store(self, round: Round) -> None:
        self._stored_round, self._stored_journals = round.number, _journal_identities(round.journals)


def _journal_identities(progress_fields: dict[str, Any]) -> Any:
    """Return the ring's epoch and each (member, journal id). The next leader needs these even if no key has changed."""
    return progress_fields["tag"], [tuple(cursor[:2]) for cursor in progress_fields["cursors"]]
