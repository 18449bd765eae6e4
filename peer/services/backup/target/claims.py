"""Claims: the control files that say up to when a backup is complete (BACKUP-1), and what it leaves out."""

from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec

from peer.base.times import DAY_US, SECOND_US
from peer.services.backup.target.control import MAX_MARK_BYTES, ROOT, decode_mark, delete_all, list_timed
from peer.services.backup.target.names import time_to_name
from peer.services.backup.target.records import FORMAT, HasFormat
from peer.services.backup.target.store import Store, TargetError

MAX_CLAIM_GAP_US: Final = 3 * DAY_US
"""While a backup stays complete, its claims are less than this far apart, even after `thin_claims`."""
MAX_BUSY_BUCKETS: Final = 8
COVER_BYTES: Final = 768
"""Each claim's `Cover` is padded to this size. Then a claim's size changes only with its lists of what is backed up, and
`thin_claims` can see such a change in a listing, without reading the claims."""
_MAX_THINNED_CLAIMS: Final = 10_000
CLAIMS: Final = f"{ROOT}complete/"
_HOUR_US: Final = 3600 * SECOND_US


class Cover(NamedTuple):
    """The part of a claim that says how consistent the objects are with one another (BACKUP-7). A time of 0 is unknown.

    "Complete up to T" is not a snapshot, since each object may have been copied at a different time after T. So the
    backup may have the deletion of a renamed file's old name, and not yet its new name.
    """

    covered_us: int = 0
    """Deletions up to this time are safe to act on. Restores and pruning ignore later ones, which may be half a rename."""
    exact_us: int = 0
    """The last time for which the backup is a true snapshot, with every object as it was just then. Users restore to this
    time if their files must match one another."""
    others_us: int = 0
    """Like `exact_us`, but only for the buckets that are not in `busy`, so it may be later."""
    busy: tuple[tuple[str, int], ...] = ()
    """The buckets that kept changing while they were copied, each with its own exact time."""

    def exact_for(self, bucket: str) -> int:
        return dict(self.busy).get(bucket, self.others_us)


class BackupClaim(NamedTuple):
    """States that the backup is complete up to `time_us` (BACKUP-1)."""

    time_us: int
    buckets: tuple[str, ...]
    """The buckets that the backup was set to copy; empty for all."""
    left_out: tuple[str, ...]
    """Phrases that describe what the backup does not copy."""


def encrypted_bucket_phrase(name: str) -> str:
    """Return the entry of `left_out` for an encrypted bucket. Restores match this text, so it must never change."""
    return f"the encrypted bucket {name}"


SECRETS: Final = "the secrets of accounts"
"""Begins an entry of `left_out` in every plain backup. Restores match this text, too."""
MORE_ENCRYPTED: Final = " more encrypted buckets"
"""Follows the number of encrypted buckets that `left_out` does not name. Restores match this text, too."""


class ClaimHistory(NamedTuple):
    """The times of the oldest and the newest claim at a target, and one claim in full."""

    first_us: int
    last_us: int
    selected: BackupClaim
    """The last claim up to the requested time, or the oldest claim if all are later."""


class _ClaimJson(HasFormat):
    buckets: tuple[str, ...]
    left_out: tuple[str, ...]
    cover: Cover | msgspec.UnsetType = msgspec.UNSET


async def read_claimed_us(store: Store, until_us: int) -> int:
    """Return the time of the last claim up to `until_us`, or 0."""
    claims = list_timed(store, CLAIMS, r"\.json")
    return max([time_us async for time_us, _, _ in claims if time_us <= until_us], default=0)


async def write_claim(
    store: Store,
    time_us: int,
    buckets: Iterable[str] = (),
    left_out: Iterable[str] = (),
    cover: Cover | None = None,
) -> str:
    """Store a claim that the backup is complete up to `time_us`, and return the name of its file."""
    data = msgspec.json.encode(_ClaimJson(FORMAT, tuple(buckets), tuple(left_out), cover or msgspec.UNSET))
    if cover:
        data += b" " * (COVER_BYTES - len(msgspec.json.encode(cover)))
    await store.put(_claim_name(time_us), data + b"\n")
    return _claim_name(time_us)


def _claim_name(time_us: int) -> str:
    return f"{CLAIMS}{time_to_name(time_us)}.json"


async def read_claims(store: Store, at_us: int | None = None) -> ClaimHistory | None:
    """Return the history of claims, with the claim for `at_us` selected, or None if the backup was never complete."""
    history, _ = await _read_claims(store, at_us)
    return history


async def read_cover(store: Store, now_us: int) -> Cover:
    """Return the cover of the last claim up to `now_us`; later ones were dated by a wrong clock.

    A claim written before version 0.21.0 covers everything up to its own time. A damaged claim covers nothing.
    """
    try:
        _, cover = await _read_claims(store, now_us)
    except TargetError as error:
        if error.cause not in ("damaged", "archived"):
            raise
        return Cover()
    return cover


async def _read_claims(store: Store, at_us: int | None) -> tuple[ClaimHistory | None, Cover]:
    for attempts_left in (2, 1, 0):
        first_us, last_us, selected_us = -1, -1, -1
        async for time_us, _, _ in list_timed(store, CLAIMS, r"\.json"):
            first_us = time_us if first_us < 0 else min(first_us, time_us)
            last_us = max(last_us, time_us)
            if at_us is None or time_us <= at_us:
                selected_us = max(selected_us, time_us)
        if first_us < 0:
            break
        selected_us = max(selected_us, first_us)
        name = _claim_name(selected_us)
        try:
            stored = decode_mark(await store.read(name, MAX_MARK_BYTES), _ClaimJson, name)
        except TargetError as error:
            may_be_thinned = error.cause == "missing"  # by `thin_claims`, since the listing
            if not (may_be_thinned and attempts_left):
                raise
        else:
            cover = stored.cover if isinstance(stored.cover, Cover) else Cover(covered_us=selected_us)
            claim = BackupClaim(selected_us, stored.buckets, stored.left_out)
            return ClaimHistory(first_us, last_us, claim), cover
    return None, Cover()


async def thin_claims(
    store: Store, pruned_us: int = 0, spared: Callable[[], Sequence[str]] = lambda: ()
) -> None:
    """Delete old claims, so that they do not pile up. `spared` returns the names of files that must stay.

    The first claim stays, and so does one claim an hour for the last 24 hours in which claims were written. For the time
    that can still be restored, one claim a day stays, and so does each claim that changed what is backed up.
    """
    first_us = -1
    last_of_hour: dict[int, int] = {}
    candidates: list[tuple[int, int]] = []  # time and size
    async for time_us, _, entry in list_timed(store, CLAIMS, r"\.json"):
        first_us = time_us if first_us < 0 else min(first_us, time_us)
        hour = time_us // _HOUR_US
        last_of_hour[hour] = max(time_us, last_of_hour.get(hour, 0))
        if len(candidates) < _MAX_THINNED_CLAIMS:
            candidates.append((time_us, entry.size))
    needed_from_us = pruned_us - MAX_CLAIM_GAP_US  # a restore to `pruned_us` needs the claim before that time
    hourly = sorted(last_of_hour.values())
    last_of_day = {time_us // DAY_US: time_us for time_us in hourly if time_us >= needed_from_us}
    candidates.sort()
    changed_buckets = (  # see COVER_BYTES
        time_us
        for (_, previous_size), (time_us, size) in pairwise(candidates)
        if size != previous_size and time_us >= needed_from_us
    )
    kept = {first_us, *hourly[-24:], *last_of_day.values(), *changed_buckets}
    names = {_claim_name(time_us) for time_us, _ in candidates if time_us not in kept}
    await delete_all(store, sorted(names.difference(spared())))
