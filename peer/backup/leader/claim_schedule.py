"""How often a claim is written to the target and stored in the register. Pure. It decides what a backup costs, not what is
true: a claim that stays where it is still holds."""

from __future__ import annotations

import math
from typing import Any, Final

from peer.backup.leader.events import Round
from peer.backup.options import Options
from peer.backup.records import Progress

CLAIM_INTERVAL_S: Final = 60.0
QUIET_CLAIM_INTERVAL_S: Final = 5.0
"""A claim is written to the target at most this often: while keys keep changing, and when they have come to rest."""
QUIET_CLAIMS: Final = 5
"""So many claims in a row may come sooner than CLAIM_INTERVAL_S. Each costs about ten requests."""


class ClaimSchedule:
    """Attributes that end in `_in` are numbers of rounds. `rounds` and `driver` set the public ones, and call
    `want` and `owe`, without an event."""

    def __init__(self, options: Options, stored: Progress) -> None:
        self.changed_round = 0
        """The last round in which a journal had an entry, or a file was written."""
        self.copied_round = 0
        """The last in which a file was written. The leader before this one may have owed the target a claim."""
        self.written_us = 0
        """This leader's last claim at the target."""
        self.catalog_us = 1
        """The last change of an account or a bucket. A restore withholds grants until they are claimed and covered, so
        the first claim that does either is written at once."""
        self.covered_us = self._written_covered_us = 0
        self._idle_s = options.compare_s
        self._stored_in, self._stored = 0, _trust(stored._asdict())
        self.written_in = self._wanted_in = self._owed_in = -1
        self._written_s = -math.inf
        self._early_s = 0.0
        """By how much the latest claims together came sooner than one in CLAIM_INTERVAL_S."""

    @property
    def is_wanted(self) -> bool:
        return self.written_in < self._wanted_in

    def request(self, round: int) -> None:
        """Have this round written even if nothing changes, unless an earlier one is still wanted."""
        if not self.is_wanted:
            self._wanted_in = round

    def owe(self, round: int) -> None:
        """Have this round or a later one written, as if a file had been copied in it."""
        self._owed_in = max(self._owed_in, round)

    def wants_written(self, round: Round, now_s: float) -> bool:
        if self.written_in < self._wanted_in <= round.number:
            return True
        if (
            self.written_us < self.catalog_us <= round.time_us
            or self._written_covered_us < self.catalog_us <= self.covered_us
        ):
            return True
        age_s = now_s - self._written_s
        is_quiet = round.number > self.changed_round and self._early_s < (QUIET_CLAIMS - 1) * CLAIM_INTERVAL_S
        is_owed = self.written_in < max(self.copied_round, self._owed_in) and age_s >= (
            QUIET_CLAIM_INTERVAL_S if is_quiet else CLAIM_INTERVAL_S
        )
        return is_owed or age_s >= self._idle_s

    def written(self, round: Round, now_s: float) -> None:
        early_s = self._early_s + CLAIM_INTERVAL_S - (now_s - self._written_s)
        self._early_s = min(QUIET_CLAIMS * CLAIM_INTERVAL_S, max(0.0, early_s))
        self.written_in, self._written_s, self.written_us = round.number, now_s, round.time_us
        self._written_covered_us = self.covered_us

    def wants_stored(self, round: Round) -> bool:
        return self._stored_in < self.changed_round or self._stored != _trust(round.journals)

    def stored(self, round: Round) -> None:
        self._stored_in, self._stored = round.number, _trust(round.journals)


def _trust(journals: dict[str, Any]) -> Any:
    """What a later leader needs anew even if no key has changed: the epoch, and which journals are trusted."""
    return journals["tag"], [tuple(cursor[:2]) for cursor in journals["cursors"]]
