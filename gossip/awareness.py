"""Local health: how far this member trusts its own view (Lifeguard, section IV-A).

A member that is short of CPU time, or that receives nothing, misses answers and would accuse healthy members. So each
member keeps a score, and a higher score gives each probe more time. The score rises when relays do not even answer
with a Nack, when the member has to refute an accusation, and when its own process was paused. Each answered probe lowers
it.
"""


class Awareness:
    """A score from 0 (healthy) to `most`."""

    __slots__ = ("_most", "score")

    def __init__(self, most: int) -> None:
        self._most = most
        self.score = 0

    def add(self, points: int) -> None:
        """Raise the score by `points`, which may be negative; it stays between 0 and `most`."""
        self.score = max(0, min(self._most, self.score + points))

    def stretch(self, duration_s: float) -> float:
        """The duration multiplied by `score` + 1."""
        return duration_s * (self.score + 1)
