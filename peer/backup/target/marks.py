"""Reads and writes a backup's control files, its **marks**. They are in `.atoll/` at the target.

backup.json  the marker, which identifies the backup and its encryption key
writers/     which cluster may write the backup
salts/       the secret salt for the hashes of metadata that appear in file names
keep/        the keep period: for how long replaced and deleted data is retained, before pruning deletes it
complete/    the claims (BACKUP-1)
pruned/      the time before which pruning may have deleted old data

Marks are stored at the target, and not in the cluster, so that an intruder in the cluster cannot reset them by removing
the backup and adding it again, for example to shorten the keep period (BACKUP-2, BACKUP-3). Like all files at the target,
marks are never modified; a change adds a new file.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from itertools import pairwise
from pathlib import PurePosixPath
from typing import Final, NamedTuple, TypeVar

import msgspec
from blake3 import blake3

from peer.backup.target.ciphers import Cipher
from peer.backup.target.folders import Horizon
from peer.backup.target.names import TIME_PATTERN, parse_name, time_from_name, time_to_name
from peer.backup.target.records import FORMAT, HasFormat, check_format
from peer.backup.target.store import Address, Entry, Store, TargetError
from peer.base.times import DAY_US, SECOND_US, iso_time
from peer.errors import Conflict

ROOT: Final = ".atoll/"
MARKER: Final = f"{ROOT}backup.json"
TRIAL: Final = f"{ROOT}trial/"
"""A scratch folder for test writes. Files that are left in it have no meaning."""
_RESERVES: Final = f"{ROOT}reserve/"
RESERVE: Final = f"{_RESERVES}room"
"""A filler file. It is deleted when the target is too full for the `pruned/` mark, which must precede pruning."""
RESERVE_BYTES: Final = 512 << 10
"""XFS cannot create a file with less than about 200 KiB free."""
MAX_MARK_BYTES: Final = 1 << 20
MAX_CLAIM_GAP_US: Final = 3 * DAY_US
"""While a backup stays complete, its claims are less than this far apart, even after `thin_claims`."""
MAX_REFUSALS: Final = 100
"""A pruning run gives up after this many refused deletes in a row."""
MAX_BUSY_BUCKETS: Final = 8
COVER_BYTES: Final = 768
"""Each claim's `Cover` is padded to this size. Then a claim's size changes only with its lists of what is backed up, and
`thin_claims` can see such a change in a listing, without reading the claims."""
_MAX_THINNED_CLAIMS: Final = 10_000

_WRITERS, _KEEP, _SALTS = f"{ROOT}writers/", f"{ROOT}keep/", f"{ROOT}salts/"
CLAIMS, _PRUNED = f"{ROOT}complete/", f"{ROOT}pruned/"
_HOUR_US: Final = 3600 * SECOND_US
_ALLOWED_IN_EMPTY_TARGET: Final = (ROOT, "lost+found/")

T = TypeVar("T")


class Marker(msgspec.Struct, frozen=True):
    format: int
    id: str
    fingerprint: str
    """Identifies the public key to which the backup is encrypted, or is "plain"."""
    created: str


class WriterMark(NamedTuple):
    """Names the cluster that may write the target. The mark with the highest `number` is in force."""

    number: int
    cluster: str
    generation: int


class KeepMark(NamedTuple):
    """Sets the keep period from `since_us` on, the time in the file's name. `listed_us` is when the target stored it."""

    since_us: int
    listed_us: int
    keep_s: int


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


class _SaltJson(HasFormat):
    salt: str


class _ClaimJson(HasFormat):
    buckets: tuple[str, ...]
    left_out: tuple[str, ...]
    cover: Cover | msgspec.UnsetType = msgspec.UNSET


class Marks(NamedTuple):
    """A target's marks, except for the claims, as they were when they were read."""

    marker: Marker
    writer: WriterMark | None
    keeps: list[KeepMark]
    """Oldest first."""
    salts: list[str]
    """File names, oldest first."""
    pruned_us: int
    """States before this time may be missing; 0 if nothing was ever pruned."""

    @staticmethod
    async def find(store: Store) -> Marks | None:
        """Read the marks. Return None if the target holds no backup."""
        marker = await _read_marker(store)
        if marker is None:
            return None
        pruned_us = await read_pruned_us(store)
        return Marks(
            marker, await read_writer(store), await _read_keeps(store), await _list_salts(store), pruned_us
        )

    @staticmethod
    async def read(store: Store) -> Marks:
        marks = await Marks.find(store)
        if marks is None:
            raise TargetError(
                f"the target holds no backup: {MARKER} is not there. Is the address right, and the disk mounted?",
                "missing",
                code="NoBackupThere",
            )
        return marks

    def require_writer(self, backup_id: str, cluster: str, generation: int) -> None:
        """Raise unless the target holds this backup, and this cluster may write it (BACKUP-3).

        A later generation of the writing cluster passes, but may only add files. It may have lost data, so the caller must
        not record deletions or prune before `take_over`.
        """
        if self.marker.id != backup_id:
            raise Conflict(
                "the target holds another backup than the one that was added; is the right disk mounted?",
                code="OtherBackup",
                status=409,
            )
        if self.writer is None:
            problem = f"the target names no cluster that writes it: {_WRITERS} is empty"
        elif self.writer.cluster != cluster:
            problem = f"the target is written by another cluster, {self.writer.cluster}"
        elif self.writer.generation > generation:
            problem = "the target is written by those peers of this cluster that went on after `atoll recover epoch`"
        else:
            return
        raise Conflict(f"{problem}; this cluster writes nothing there", code="OtherWriter", status=409)

    def require_cipher(self, cipher: Cipher) -> None:
        if cipher.fingerprint != self.marker.fingerprint:
            if not cipher.suffix:
                kind = "encrypted"
            elif self.marker.fingerprint == "plain":
                kind = "plain"
            else:
                kind = "encrypted to another recipient"
            raise Conflict(
                f"the backup at the target is {kind}, and that never changes; use an empty place for a new one",
                code="OtherRecipient",
                status=409,
            )

    def has_salt(self, salt: bytes) -> bool:
        """Whether this is the target's current salt."""
        return bool(self.salts) and f"_{_salt_checksum(salt)}." in self.salts[-1]

    async def read_salt(self, store: Store, cipher: Cipher) -> bytes | None:
        """Return the current salt, or None if it is lost or damaged. A restore does not need it."""
        try:
            data = cipher.open(await store.read(self.salts[-1], MAX_MARK_BYTES)) if self.salts else b""
            salt = bytes.fromhex(_decode(data, _SaltJson, "the salt").salt)
        except TargetError as error:
            if error.cause in ("missing", "damaged"):
                return None
            raise
        except ValueError:
            return None
        return salt if self.has_salt(salt) else None

    def keep_in_force(self, now_us: int) -> tuple[int, int]:
        """Return the keep period in seconds that applies at `now_us`, and when the newest mark will replace it.

        A mark that shortens the period does not apply at once. The old period stays for its own length, so that nothing
        is deleted earlier than was promised (BACKUP-2). The time is 0 if the newest mark already applies.
        """
        newest_s = self.keeps[-1].keep_s if self.keeps else 0
        keep_s, newest_from_us = newest_s, 0
        for keep, following in pairwise(self.keeps):
            replaced_us = max(following.since_us, following.listed_us)
            until_us = replaced_us + keep.keep_s * SECOND_US
            if until_us > now_us and keep.keep_s > newest_s:
                keep_s, newest_from_us = max(keep_s, keep.keep_s), max(newest_from_us, until_us)
        return keep_s, newest_from_us

    async def set_keep(self, store: Store, keep_s: int) -> int:
        """Store a new keep period. Return the time from which it applies, or 0 if it applies at once."""
        await _write_keep_if_changed(store, self.keeps, keep_s)
        updated = self._replace(keeps=await _read_keeps(store))
        _, applies_from_us = updated.keep_in_force(await store.now_us())
        return applies_from_us

    async def begin_pruning(
        self,
        store: Store,
        wall_us: int,
        keep_s: int,
        *,
        shares_clock: bool = False,
        ran_us: Sequence[int] = (),
    ) -> Pruning:
        """Start a pruning run, and work out its horizon.

        `wall_us` is this peer's clock. A clock that is ahead would prune too early, so it is checked against the
        target's. Set `shares_clock` if the two may be the same clock, as for a local folder. `ran_us` then has the times
        of earlier pruning runs, which help to detect a jump of that clock.
        """
        target_now_us = await store.now_us()
        if shares_clock:
            target_now_us = min(target_now_us, wall_us)
        marked_keep_s, _ = self.keep_in_force(target_now_us)
        keep_us = max(keep_s, marked_keep_s) * SECOND_US
        if shares_clock:
            keep_us += await _suspect_time_us(store, target_now_us, keep_us, ran_us)
        if not self.keeps:  # the keep marks are lost, so no file counts as old
            return Pruning(store, Horizon(named_us=-1, listed_us=-1), self.pruned_us)
        # A file must be old by two times: the one that the cluster put in its name, and the one that the target lists.
        horizon = Horizon(named_us=min(wall_us, target_now_us) - keep_us, listed_us=target_now_us - keep_us)
        return Pruning(store, horizon, self.pruned_us)


Item = TypeVar("Item")


class Pruning:
    """One pruning run. It writes the `pruned/` mark before it deletes, so that pruned files are not mistaken for lost."""

    def __init__(self, store: Store, horizon: Horizon, pruned_us: int = 0) -> None:
        self.horizon = horizon
        self.refused = 0
        """The number of deletes that the target refused, for example because of object lock."""
        self.spared: Callable[[], Sequence[str]] = lambda: ()
        """Returns the names of files that must not be deleted yet."""
        self.room_makers: Sequence[Callable[[], Awaitable[None]]] = ()
        """Each frees space by deleting files that no restore needs. They are called in turn until the mark fits."""
        self.has_made_room = False
        self.at_once = 1
        self._store = store
        self._pruned_us = pruned_us
        self._refused_in_a_row = 0

    @property
    def can_continue(self) -> bool:
        return self._refused_in_a_row < MAX_REFUSALS

    async def delete(self, names: Sequence[str]) -> int:
        """Delete files in order, and stop at the first that is spared or refused. Return how many were deleted."""
        if not self.can_continue:
            return 0
        await self._write_pruned_mark()
        for count, name in enumerate(names):
            if name in self.spared():
                return count
            if not await _try_delete(self._store, name):
                self.refused += 1
                self._refused_in_a_row += 1
                return count
            self._refused_in_a_row = 0
        return len(names)

    async def each(self, items: Sequence[Item], prune: Callable[[Item], Awaitable[int | None]]) -> int:
        """Prune `at_once` items at a time, and add up the results. An error is raised once the others have ended."""
        total = 0
        for start in range(0, len(items), self.at_once):
            await self._write_pruned_mark()  # or each call would write it
            calls = map(prune, items[start : start + self.at_once])
            for result in await asyncio.gather(*calls, return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
                total += result or 0
        return total

    async def _write_pruned_mark(self) -> None:
        if self._pruned_us >= self.horizon.named_us:
            return
        name = f"{_PRUNED}{time_to_name(self.horizon.named_us)}"
        for make_room in self.room_makers:
            if await _put_unless_full(self._store, name, b""):
                break
            self.has_made_room = True
            await make_room()
        else:
            await self._store.put(name, b"")
        self._pruned_us = self.horizon.named_us
        marks = _list_timed(self._store, _PRUNED)
        await delete_all(
            self._store, [entry.name async for time_us, _, entry in marks if time_us < self._pruned_us]
        )


async def ensure_reserve(store: Store) -> None:
    """Write the RESERVE file if it is missing and fits. Its bytes are incompressible, so it really takes up space."""
    if not any([page async for page in store.list(_RESERVES)]):
        await _put_unless_full(store, RESERVE, blake3().digest(RESERVE_BYTES))


async def _put_unless_full(store: Store, name: str, data: bytes) -> bool:
    try:
        await store.put(name, data)
    except TargetError as error:
        if error.cause == "full":
            return False
        raise
    return True


async def read_pruned_us(store: Store) -> int:
    return max([time_us async for time_us, _, _ in _list_timed(store, _PRUNED)], default=0)


async def read_claimed_us(store: Store, until_us: int) -> int:
    """Return the time of the last claim up to `until_us`, or 0."""
    claims = _list_timed(store, CLAIMS, r"\.json")
    return max([time_us async for time_us, _, _ in claims if time_us <= until_us], default=0)


async def read_writer(store: Store) -> WriterMark | None:
    marks = _list_matching(store, _WRITERS, r"(\d{8})_([0-9A-Za-z-]+)_(\d{1,20})")
    return max([WriterMark(int(match[1]), match[2], int(match[3])) async for match, _ in marks], default=None)


async def require_empty(store: Store) -> None:
    """Raise unless the place for a new backup is empty. Leftovers of an interrupted `create_backup` are allowed."""
    async for page in store.list(""):
        for entry in page:
            if entry.name.startswith(_ALLOWED_IN_EMPTY_TARGET):
                continue
            parent, is_backup, _ = entry.name.partition(f"/{ROOT}")
            if is_backup:
                contents = f"another backup, in {parent!r}"
            elif parse_name(entry.name):
                contents = f"files of a backup that has lost its {MARKER}"
            else:
                contents = f"other files, such as {entry.name!r}"
            raise Conflict(
                f"the target holds {contents}; a new backup needs a place of its own, so add a new folder to the address",
                code="TargetNotEmpty",
                status=409,
            )


async def require_not_nested(address: Address, open_store: Callable[[Address], Store]) -> None:
    """Raise if the address is inside another backup, where the files of the two could be confused (BACKUP-2).

    Parent locations that the credentials may not read are skipped.
    """
    if address.folder:
        paths = {address.folder, await asyncio.to_thread(os.path.realpath, address.folder)}
        parents = {Address(folder=str(parent)) for path in paths for parent in PurePosixPath(path).parents}
    else:
        parts = address.prefix.split("/")[:-1]
        parents = {
            replace(address, prefix="".join(f"{part}/" for part in parts[:depth]))
            for depth in range(len(parts))
        }
    for place in sorted(parents, key=str):
        store = open_store(place)
        try:
            await store.read(MARKER, MAX_MARK_BYTES)
        except TargetError as error:
            if error.cause in ("missing", "no-bucket", "forbidden"):
                continue
            raise
        finally:
            await store.close()
        raise Conflict(
            f"{address} lies inside the backup at {place}; choose a place beside it",
            code="TargetNotEmpty",
            status=409,
        )


async def create_backup(
    store: Store, cipher: Cipher, *, backup_id: str, salt: bytes, cluster: str, generation: int, keep_s: int
) -> Marks:
    """Create a backup in an empty place. The marker is written last, so a failed call can be repeated."""
    if await _read_marker(store) is not None:
        raise Conflict("the target holds a backup already", code="TargetNotEmpty", status=409)
    await require_empty(store)
    await _become_writer(store, cipher, salt, cluster, generation)
    await _write_keep_if_changed(store, await _read_keeps(store), keep_s)
    if await _read_marker(store) is None:  # another cluster may have been faster
        marker = Marker(FORMAT, backup_id, cipher.fingerprint, iso_time(await store.now_us()))
        await store.put(MARKER, msgspec.json.encode(marker) + b"\n")
    marks = await Marks.read(store)
    marks.require_writer(backup_id, cluster, generation)
    return marks


async def take_over(store: Store, cipher: Cipher, *, salt: bytes, cluster: str, generation: int) -> Marks:
    """Make this cluster and generation the writer. The caller must have checked that this is allowed (BACKUP-3).

    If the salt changes, the backup will later rewrite the metadata of all versions, but none of their contents.
    """
    marks = await Marks.read(store)
    marks.require_cipher(cipher)
    await _become_writer(store, cipher, salt, cluster, generation)
    marks = await Marks.read(store)
    marks.require_writer(marks.marker.id, cluster, generation)
    return marks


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


async def try_writing(store: Store) -> None:
    """Raise unless the target accepts a test file."""
    name = f"{TRIAL}again"  # always the same name, so that a target that refuses deletes collects no files
    await store.put(name, bytes(1 << 16))
    await _try_delete(store, name)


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
        async for time_us, _, _ in _list_timed(store, CLAIMS, r"\.json"):
            first_us = time_us if first_us < 0 else min(first_us, time_us)
            last_us = max(last_us, time_us)
            if at_us is None or time_us <= at_us:
                selected_us = max(selected_us, time_us)
        if first_us < 0:
            break
        selected_us = max(selected_us, first_us)
        name = _claim_name(selected_us)
        try:
            stored = _decode(await store.read(name, MAX_MARK_BYTES), _ClaimJson, name)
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
    async for time_us, _, entry in _list_timed(store, CLAIMS, r"\.json"):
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


async def _suspect_time_us(store: Store, now_us: int, keep_us: int, ran_us: Sequence[int]) -> int:
    """Return how much of the keep period may never have passed, because the clock may have jumped ahead.

    A running backup writes a claim every day, so a longer gap between claims may be a jump. The times in `ran_us` count
    like claims, because a full target cannot store claims. Each gap is trusted only up to a limit. This walks back from
    now until the trusted parts add up to the keep period, and returns the sum of the other parts.
    """
    max_trusted_gap_us = max(2 * DAY_US, keep_us // 4)
    claimed_us = [time_us async for time_us, _, _ in _list_timed(store, CLAIMS, r"\.json")]
    past_us = sorted((time_us for time_us in [*claimed_us, *ran_us] if time_us < now_us), reverse=True)
    trusted_us = suspect_us = 0
    for later_us, earlier_us in pairwise([now_us, *past_us]):
        gap_us = later_us - earlier_us
        trusted_us += min(gap_us, max_trusted_gap_us)
        if trusted_us >= keep_us:
            break
        suspect_us += max(0, gap_us - max_trusted_gap_us)
    return suspect_us


async def _read_marker(store: Store) -> Marker | None:
    try:
        data = await store.read(MARKER, MAX_MARK_BYTES)
    except TargetError as error:
        if error.cause == "missing":
            return None
        raise
    return _decode(data, Marker, MARKER)


async def _become_writer(store: Store, cipher: Cipher, salt: bytes, cluster: str, generation: int) -> None:
    salts = await _list_salts(store)
    if not salts or f"_{_salt_checksum(salt)}." not in salts[-1]:
        number = int(salts[-1].removeprefix(_SALTS)[:8]) + 1 if salts else 1
        data = cipher.seal(msgspec.json.encode(_SaltJson(FORMAT, salt.hex())) + b"\n")
        await store.put(f"{_SALTS}{number:08d}_{_salt_checksum(salt)}.json{cipher.suffix}", data)
    writer = await read_writer(store)
    if writer is None or (writer.cluster, writer.generation) != (cluster, generation):
        number = writer.number + 1 if writer else 1
        await store.put(f"{_WRITERS}{number:08d}_{cluster}_{generation}", b"")


async def _write_keep_if_changed(store: Store, keeps: list[KeepMark], keep_s: int) -> None:
    if not keeps or keeps[-1].keep_s != keep_s:
        since_us = max(await store.now_us(), keeps[-1].since_us + 1 if keeps else 0)
        await store.put(f"{_KEEP}{time_to_name(since_us)}_{keep_s}", b"")


async def _read_keeps(store: Store) -> list[KeepMark]:
    marks = _list_timed(store, _KEEP, r"_(\d{1,18})")
    keeps = [KeepMark(time_us, entry.modified_us, int(match[2])) async for time_us, match, entry in marks]
    return sorted(keeps, key=lambda keep: (keep.since_us, keep.keep_s))


async def _list_salts(store: Store) -> list[str]:
    marks = _list_matching(store, _SALTS, r"\d{8}_[0-9a-f]{16}\.json(\.age)?")
    return sorted([entry.name async for _, entry in marks])


def _salt_checksum(salt: bytes) -> str:
    """Return the checksum by which a file name identifies a salt without revealing it."""
    return blake3(b"salt", key=salt).hexdigest(8)


async def _list_matching(
    store: Store, prefix: str, pattern: str
) -> AsyncIterator[tuple[re.Match[str], Entry]]:
    async for page in store.list(prefix):
        for entry in page:
            if match := re.fullmatch(pattern, entry.name[len(prefix) :], re.ASCII):
                yield match, entry


async def _list_timed(
    store: Store, prefix: str, suffix: str = ""
) -> AsyncIterator[tuple[int, re.Match[str], Entry]]:
    """Yield the marks in a folder whose names consist of a time and the pattern `suffix`."""
    async for match, entry in _list_matching(store, prefix, f"({TIME_PATTERN}){suffix}"):
        if (time_us := time_from_name(match[1])) is not None:
            yield time_us, match, entry


async def _try_delete(store: Store, name: str) -> bool:
    """Return False if the target refuses. The cause "other" counts too, as stores report a locked object in many ways."""
    try:
        await store.delete(name)
    except TargetError as error:
        if error.cause in ("forbidden", "other"):
            return False
        raise
    return True


async def delete_all(store: Store, names: list[str]) -> None:
    """Delete files in order, and stop at the first that the target refuses to delete."""
    for name in names:
        if not await _try_delete(store, name):
            return


def _decode(data: bytes, struct_type: type[T], subject: str) -> T:
    try:
        check_format(data, "the backup at the target")
        return msgspec.json.decode(data, type=struct_type)
    except (msgspec.DecodeError, ValueError) as error:
        raise TargetError(f"{subject} is damaged at the target: {error}", "damaged") from None
