"""Decides how often the leader writes and stores its claim. Does no I/O.

Every round can yield a claim, and saving each would be wasteful. Skipping either step is safe: an older claim remains true.

A claim is normally written once a minute while files are copied, and sooner once the changes stop. It is written at once:

- if a user is waiting for the backup.
- after a change to the catalog. A restore withholds permissions that are newer than the claim or the covered time.
  So there is one write when the claim has passed the change, and another when the covered time has.
"""

import math
from typing import Any, Final

from peer.services.backup.leader.events import Round
from peer.services.backup.options import Options
from peer.services.backup.records import Progress

CLAIM_INTERVAL_S: Final = 60.0
"""The time between two writes while keys keep changing."""
QUIET_CLAIM_INTERVAL_S: Final = 5.0
"""The shorter time that applies once the changes have stopped."""
MAX_EARLY_CLAIMS: Final = 5
"""How many writes in a row may use the shorter time. Each write costs about ten requests."""


class ClaimSchedule:
    def __init__(self, options: Options, stored: Progress) -> None:
        self.covered_us = 0
        """The current covered time. The leader keeps it up to date."""
        self._idle_interval_s = options.compare_s
        """While nothing changes, a claim is still written this often: by default once a day."""

        # The last write of this leader.
        self.written_round = -1
        self.written_us = 0
        """The time that it claimed."""
        self._written_covered_us = 0
        self._written_s = -math.inf
        self._early_s = 0.0
        """A leaky bucket that limits early writes. Each write adds CLAIM_INTERVAL_S, and one second drains per second."""

        # Reasons for another write. The previous leader may have left some behind, so they start just ahead of the
        # last write: a copy in round 0 (after round -1), and a change of the catalog at time 1 (after time 0).
        self.copied_round = 0
        """The last round in which a file was copied."""
        self._catalog_changed_us = 1
        self._catalog_round = -1
        """The last round that has queued a change to the catalog which is now copied."""
        self._changed_round = 0
        """The last round in which a journal had an entry, or a file was copied."""
        self._urgent_round = self._eventual_round = -1
        """The rounds that were passed to `request` and to `require_eventually`."""

        self._stored_round = 0
        self._stored_journals = _journal_identities(stored._asdict())

    def record_change(self, round_number: int) -> None:
        self._changed_round = round_number

    def record_copy(self, round_number: int) -> None:
        self.copied_round = self._changed_round = round_number

    def record_catalog_change(self, round_number: int, changed_us: int) -> None:
        """The change was queued in that round. Its copy can have a later time: a newer state's, or the copy's own."""
        self._catalog_round = max(self._catalog_round, round_number)
        self._catalog_changed_us = max(self._catalog_changed_us, changed_us)

    @property
    def is_requested(self) -> bool:
        return self.written_round < self._urgent_round

    def request(self, round_number: int) -> None:
        """Have this round written without delay, even if nothing changes. An earlier open request takes precedence."""
        if not self.is_requested:
            self._urgent_round = round_number

    def require_eventually(self, round_number: int) -> None:
        """Have this round or a later one written at the usual interval, as if a file had been copied in it."""
        self._eventual_round = max(self._eventual_round, round_number)

    def is_write_due(self, round: Round, now_s: float) -> bool:
        fulfils_request = self.written_round < self._urgent_round <= round.number
        claims_catalog_change = (
            self.written_round < self._catalog_round
            or self.written_us < self._catalog_changed_us <= round.time_us
        )
        covers_catalog_change = self._written_covered_us < self._catalog_changed_us <= self.covered_us
        if fulfils_request or claims_catalog_change or covers_catalog_change:
            return True
        has_news = self.written_round < max(self.copied_round, self._eventual_round)
        is_quiet = round.number > self._changed_round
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
        has_changes = self._stored_round < self._changed_round
        return has_changes or self._stored_journals != _journal_identities(round.journals)

    def record_store(self, round: Round) -> None:
        self._stored_round, self._stored_journals = round.number, _journal_identities(round.journals)


def _journal_identities(progress: dict[str, Any]) -> Any:
    """Return the ring's version and which journals are being read, without the positions in them.

    `progress` has the fields of the stored record. The next leader needs these even if no key has changed."""
    ring_version = progress["tag"]
    return ring_version, [(member, journal_id) for member, journal_id, _position in progress["cursors"]]
