"""How long an accused member has to defend itself (Lifeguard, section IV-B).

A single accuser may be the faulty one, so the accused has the longest time while there is only one. Each further
independent accuser shortens the time, logarithmically, down to the shortest.
"""

import math


class Suspicion:
    """An accusation that is not refuted yet. At `deadline` the member is declared dead (`Swim._on_due`).

    The deadline is `longest_s` after `started` at first, and `shortest_s` after it once `wanted` further accusers have
    confirmed; with `wanted` 0, from the start. Times are awake seconds (`timers.py`).
    """

    __slots__ = ("_longest_s", "_shortest_s", "_wanted", "accusers", "deadline", "started")

    def __init__(
        self, accuser: str, started: float, shortest_s: float, longest_s: float, wanted: int
    ) -> None:
        self.started = started
        # In order of their accusations; at most `wanted` + 1 of them.
        self.accusers: dict[str, None] = {accuser: None}
        self._shortest_s = shortest_s
        self._longest_s = longest_s
        self._wanted = wanted
        self.deadline = started + self._patience_s()

    def confirm(self, accuser: str) -> bool:
        """Count another accuser, which brings `deadline` nearer, and return True.

        Return False, and change nothing, if this accuser was counted before or if there are enough.
        """
        if len(self.accusers) > self._wanted or accuser in self.accusers:
            return False
        self.accusers[accuser] = None
        self.limit(self._patience_s())
        return True

    def limit(self, patience_s: float) -> None:
        """Bring `deadline` to at most `patience_s` after the start."""
        self.deadline = min(self.deadline, self.started + patience_s)

    def _patience_s(self) -> float:
        """Seconds from the first accusation to the deadline, given the present number of accusers."""
        if self._wanted == 0:
            return self._shortest_s
        share = math.log(len(self.accusers)) / math.log(self._wanted + 1)
        return max(self._shortest_s, self._longest_s - (self._longest_s - self._shortest_s) * share)
