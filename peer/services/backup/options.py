"""The intervals and limits of backups. Simulations and tests shorten them."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Options:
    round_s: float = 2.0
    refresh_s: float = 15.0
    """How often a peer rereads the backups' settings, in case it has missed a notification."""
    absent_s: float = 15.0
    """How long the leader waits for a journal that it needs and cannot reach, before it starts a comparison."""
    marker_poll_s: float = 300.0
    """How often an idle leader reads the target's marker file, which shows that the target still holds the backup."""
    guard_s: float = 5.0
    """Before it writes, a peer checks that no other cluster or backup has the target. The result is valid for this long."""
    retry_s: float = 1.0
    max_retry_s: float = 60.0
    rest_files: int = 100
    max_rest_s: float = 45.0
    """The pause between two copies of one key: a second per `rest_files` files that the key has at the target, but at most
    `max_rest_s`. Each copy adds files and must list all earlier ones, so a key that changes constantly is slowed down."""
    compare_s: float = 86_400.0
    """How often a comparison runs, unless its listing is slow (`comparison.interval_s`)."""
    check_s: float = 7 * 86_400.0
    """How often files are read back from the target and verified."""
    journal_bytes: int = 8 << 20
    """The size of each peer's journal, which is in memory."""
    backlog: int = 50_000
    """The most keys that the leader queues. Further changes are left to a comparison."""
    groups: int = 1 << 16
    """A comparison divides the keys into this many groups, and sorts only those whose group's checksum differs."""
    sample: int = 200
    sample_bytes: int = 1 << 30
    """A check reads back about `sample` keys, but starts no further key after this many bytes."""
    lanes: tuple[tuple[int, int], ...] = ((1 << 20, 16), (64 << 20, 2), (1 << 62, 1))
    """Keys are copied in lanes by size. For each lane: (largest size in bytes, keys that a peer copies at once)."""
    batched: tuple[int, ...] = (224, 62)
    """If the target is a folder, the files of many keys share one fsync. This many keys may wait for it, in addition to
    those that are being copied: one number for each of the first two `lanes`."""
    cover_waits: int = 30
    cover_wait_s: float = 60.0
    """A deletion is covered at the latest after `cover_waits` catch-ups, at least `cover_wait_s` apart (COVER-3)."""


DEFAULT = Options()
