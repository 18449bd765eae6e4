"""The passes of a rewind over its range, and the state that one request passes to the next. No I/O.

REWIND-6  A rewind adds before it removes. A first pass changes nothing, and measures. Then absent keys are restored, then
    present ones are changed, and finally keys are deleted. After a failed addition no key is deleted. A key is also neither
    deleted nor changed while it has content that could not be restored to another key.
"""

from typing import Final, Literal

from msgspec import Struct, field

from peer.objects.heads import Head

Kind = Literal["returns", "changes", "goes"]
KINDS: Final[tuple[Kind, ...]] = ("returns", "changes", "goes")
MAX_UNRESTORED: Final = 1000
"""Once this many contents could not be restored, every content is assumed to be one of them."""
MAX_LOST: Final = MAX_UNRESTORED // 2
"""Lost files take no more of that room. No second run brings them back, so they must not stop every change."""


class Progress(Struct):
    start: bytes = b""
    """Each pass begins after this key."""
    after: bytes = b""
    measuring: bool = True
    kinds: set[Kind] = field(default_factory=set)
    """The changes that the first pass has found, and whose pass has not ended."""
    added: dict[str, tuple[int, int]] = field(default_factory=dict)
    """The bytes and objects that the rewind adds, by bucket."""
    with_undo: dict[str, tuple[int, int]] = field(default_factory=dict)
    """The same, including what undoing the rewind would add."""
    failed: bool = False
    """Whether an addition has failed."""
    unrestored: set[int] = field(default_factory=set)
    """What could not be restored: contents by `Head.content_checksum`, and files whose state is lost by `Head.born_us`."""

    def due(self, *, acts: bool) -> list[Kind]:
        """The kinds of change that this pass handles. A preview reports all kinds in its second pass."""
        if self.measuring or not acts:
            return list(KINDS)
        return [kind for kind in KINDS if kind in self.kinds][:1]

    def end_pass(self, *, acts: bool) -> None:
        if not self.measuring:
            self.kinds.difference_update(self.due(acts=acts))
        elif acts:
            self.failed = False  # each addition is still tried
        self.measuring, self.after = False, self.start

    def measure(self, bucket: str, now: Head | None, then: Head | None) -> None:
        for sums, head in ((self.added, then), (self.with_undo, then), (self.with_undo, now)):
            if head is not None:
                size, objects = sums.get(bucket, (0, 0))
                sums[bucket] = size + head.size, objects + 1

    def miss(self, mark: int) -> None:
        """Add to `unrestored`. A checksum has 32 bits and a time has more, so the two kinds cannot be confused."""
        if mark and len(self.unrestored) < MAX_UNRESTORED:
            self.unrestored.add(mark)

    def lose(self, mark: int) -> None:
        """Like `miss`, for a file whose state is lost. If there are too many, nothing is deleted."""
        if len(self.unrestored) < MAX_LOST:
            self.miss(mark)
        elif mark and mark not in self.unrestored:
            self.failed = True

    def keeps(self, now: Head, then: Head | None) -> bool:
        """Whether `now` must stay current, and not be replaced by `then` or deleted."""
        if self.measuring or (then is not None and then.etag == now.etag):
            return False
        marks = now.content_checksum, now.born_us
        is_missed = len(self.unrestored) >= MAX_UNRESTORED or not self.unrestored.isdisjoint(marks)
        return is_missed or (then is None and self.failed)
