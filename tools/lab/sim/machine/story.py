"""Records what happened in a run: always counters and a digest, and readable lines on request.

The digest identifies a run bit for bit. So a seed can be repeated with its lines kept, and equal digests prove that it was
the same run.
"""

from collections import Counter
from collections.abc import Callable
from hashlib import blake2b

MAX_LINES = 200_000


class Story:
    """Counts faults by name, digests every event, and keeps the first MAX_LINES lines if `keep` (messages too if
    `details`)."""

    def __init__(self, clock: Callable[[], float], keep: bool = False, details: bool = False) -> None:
        """`clock` returns the time that lines and digest record. `details` implies `keep`."""
        self.clock = clock
        self.keep = keep or details
        self.details = details  # every message too
        self.faults: Counter[str] = Counter()
        self.safeguards: Counter[str] = Counter()
        self.lines: list[str] = []
        self._digest = blake2b(digest_size=8)

    def event(self, who: str, what: str) -> None:
        """Add an event to the digest, and a line if lines are kept (at most MAX_LINES). Events are not counted."""
        line = f"{self.clock():11.6f}  {who:<8} {what}"
        self._digest.update(line.encode())
        if self.keep and len(self.lines) < MAX_LINES:
            self.lines.append(line)

    def note(self, who: str, what: str) -> None:
        """Add a line that explains something, if lines are kept (at most MAX_LINES). It is not part of the digest."""
        if self.keep and len(self.lines) < MAX_LINES:
            self.lines.append(f"{self.clock():11.6f}  {who:<8} {what}")

    def fault(self, name: str, who: str, what: str, quiet: bool = False) -> None:
        """Count a fault that has really happened, and add it as an event unless it is `quiet`."""
        self.faults[name] += 1
        if not quiet:
            self.event(who, f"!! {name}: {what}")

    def bytes(self, data: bytes) -> None:
        """Add data to the digest, with the time: for messages and others that are too frequent for a line."""
        self._digest.update(b"%r%b" % (self.clock(), data))

    def digest(self) -> str:
        """The hash of the run so far, in hex, for checking that a seed repeats exactly."""
        return self._digest.hexdigest()
