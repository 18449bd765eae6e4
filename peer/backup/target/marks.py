"""Reads and writes the marks of a backup: the control files in `.atoll/` at its target, the folder or bucket that holds it.

backup.json  the marker, which identifies the backup and its encryption key
writers/     which cluster may write the backup
salts/       the salt for the digests in file names
keep/        the keep: for how long replaced and deleted data is retained
complete/    claims, each of which states that the backup is complete up to a time
pruned/      the time before which old states may have been deleted

Marks are stored at the target because an operator's key can remove a backup from the cluster and add it again, but
cannot reach the target (BACKUP-2, BACKUP-3). Like all files there, marks are never modified; a change adds a new file.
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
"""A `Cover` is padded to this size, so that `thin_claims` can tell from a claim's size that its buckets have changed."""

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
    """The cluster's generation, which `atoll recover epoch` raises."""


class KeepMark(NamedTuple):
    """Sets the keep from `since_us` on. That time is in the file's name; `listed_us` is the file's modification time."""

    since_us: int
    listed_us: int
    keep_s: int


def encrypted_bucket_phrase(name: str) -> str:
    """Return the entry of `left_out` for an encrypted bucket. Restores match this text, so it must never change."""
    return f"the encrypted bucket {name}"


class Cover(NamedTuple):
    """The part of a claim that says up to when removals can be trusted (BACKUP-7). A time of 0 is unknown.

    A rename is a removal and an addition, and the removal may reach the target first.
    """

    covered_us: int = 0
    """A removal after this time may be half of a rename whose new name is not copied yet."""
    exact_us: int = 0
    """The last time for which the target has every key exactly as it was then."""
    others_us: int = 0
    """Like `exact_us`, but only for the buckets that are not in `busy`."""
    busy: tuple[tuple[str, int], ...] = ()
    """Buckets that kept changing, each with its own exact time."""

    def exact_for(self, bucket: str) -> int:
        return dict(self.busy).get(bucket, self.others_us)


class BackupClaim(NamedTuple):
    """States that the backup is complete up to `time_us` (BACKUP-1)."""

    time_us: int
    buckets: tuple[str, ...]
    """The buckets that the backup was set to copy; empty for all."""
    left_out: tuple[str, ...]
    """Phrases that describe what the backup does not copy."""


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

        A later generation of the writing cluster passes, but may only add files: the caller must not record deletions or
        prune before `take_over`.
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
        """Return the keep in seconds at `now_us` of the target's clock, and the time from which the newest keep applies
        alone, or 0 if it already does.

        A keep that was replaced stays in force for its own length, so shortening it deletes nothing early (BACKUP-2).
        """
        keep_s, newest_from_us = (self.keeps[-1].keep_s if self.keeps else 0), 0
        for keep, following in zip(self.keeps, self.keeps[1:], strict=False):
            until_us = max(following.since_us, following.listed_us) + keep.keep_s * SECOND_US
            if until_us > now_us and keep.keep_s > self.keeps[-1].keep_s:
                keep_s, newest_from_us = max(keep_s, keep.keep_s), max(newest_from_us, until_us)
        return keep_s, newest_from_us

    async def set_keep(self, store: Store, keep_s: int) -> int:
        """Store a new keep. Return the time from which it applies, or 0 if it applies at once."""
        await _write_keep_if_changed(store, self.keeps, keep_s)
        return self._replace(keeps=await _read_keeps(store)).keep_in_force(await store.now_us())[1]

    async def begin_pruning(
        self,
        store: Store,
        wall_us: int,
        keep_s: int,
        *,
        shares_clock: bool = False,
        ran_us: Sequence[int] = (),
    ) -> Pruning:
        """Work out what is old enough to prune. A target that has lost its keep marks is not pruned at all.

        To be safe, this uses the longer of `keep_s` and the target's keep, and the earlier of the peer's and the
        target's clock. `shares_clock` says that these may be the same clock, as for a local folder, so that a jump of it
        would go unnoticed. Then only time in which the backup demonstrably ran counts in full. Claims show that, and so
        does `ran_us`, which is needed because a full target cannot store claims.
        """
        now_us = await store.now_us()
        now_us = min(now_us, wall_us) if shares_clock else now_us
        keep_us = max(keep_s, self.keep_in_force(now_us)[0]) * SECOND_US
        if shares_clock:
            keep_us += await _suspect_time_us(store, now_us, keep_us, ran_us)
        horizon = Horizon(min(wall_us, now_us) - keep_us, now_us - keep_us) if self.keeps else Horizon(-1, -1)
        return Pruning(store, horizon, self.pruned_us)


class Pruning:
    """One pruning run. It writes the `pruned/` mark before it deletes, so that pruned files are not taken for lost."""

    def __init__(self, store: Store, horizon: Horizon, pruned_us: int = 0) -> None:
        self.horizon = horizon
        self.refused = 0
        """The number of deletes that the target refused, for example because of object lock."""
        self.spared: Callable[[], Sequence[str]] = tuple
        """Returns the names of files that must not be deleted yet."""
        self.room_makers: Sequence[Callable[[], Awaitable[None]]] = ()
        """Each frees space by deleting files that no restore needs. They are called in turn until the mark fits."""
        self.has_made_room = False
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
        if self._pruned_us < self.horizon.named_us:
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

    async def _write_pruned_mark(self) -> None:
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
    await store.put(name := f"{TRIAL}again", bytes(1 << 16))
    await _try_delete(store, name)


async def read_claims(store: Store, at_us: int | None = None) -> ClaimHistory | None:
    """Return None if the backup has never been complete."""
    return (await _read_claims(store, at_us))[0]


async def read_cover(store: Store, now_us: int) -> Cover:
    """Return the cover of the last claim up to `now_us`; later ones were dated by a wrong clock.

    A claim written before version 0.21.0 covers everything up to its own time. A damaged claim covers nothing.
    """
    try:
        return (await _read_claims(store, now_us))[1]
    except TargetError as error:
        if error.cause not in ("damaged", "archived"):
            raise
        return Cover()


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
            if error.cause != "missing" or not attempts_left:  # else `thin_claims` has just deleted it
                raise
        else:
            cover = stored.cover if isinstance(stored.cover, Cover) else Cover(selected_us)
            claim = BackupClaim(selected_us, stored.buckets, stored.left_out)
            return ClaimHistory(first_us, last_us, claim), cover
    return None, Cover()


async def thin_claims(store: Store, pruned_us: int = 0, spared: Callable[[], Sequence[str]] = tuple) -> None:
    """Delete old claims, at most 10,000 in one call.

    These stay: the first claim, the last of each of the latest 24 hours that have one, and those that `spared` names.
    From shortly before `pruned_us` on, these stay too: the last claim of each day, and each claim whose size differs
    from its predecessor's, since its list of buckets has changed.
    """
    first_us, last_of_hour, candidates = -1, dict[int, int](), list[tuple[int, int]]()
    async for time_us, _, entry in _list_timed(store, CLAIMS, r"\.json"):
        first_us = time_us if first_us < 0 else min(first_us, time_us)
        last_of_hour[time_us // _HOUR_US] = max(time_us, last_of_hour.get(time_us // _HOUR_US, 0))
        if len(candidates) < 10_000:
            candidates.append((time_us, entry.size))
    hourly = sorted(last_of_hour.values())
    daily = {time_us // DAY_US: time_us for time_us in hourly if time_us >= pruned_us - MAX_CLAIM_GAP_US}
    candidates.sort()
    changed_buckets = (
        time_us
        for (_, previous_size), (time_us, size) in pairwise(candidates)
        if size != previous_size and time_us >= pruned_us - MAX_CLAIM_GAP_US
    )
    kept = {first_us, *hourly[-24:], *daily.values(), *changed_buckets}
    names = {_claim_name(time_us) for time_us, _ in candidates if time_us not in kept}
    await delete_all(store, sorted(names.difference(spared())))


async def _suspect_time_us(store: Store, now_us: int, keep_us: int, ran_us: Sequence[int]) -> int:
    """Return by how much to extend the keep, in case the clock has jumped ahead.

    A running backup writes a claim every day, so a longer gap between claims may be a jump. Going back from now, each
    gap counts towards the keep with at most two days, or a quarter of the keep if that is more.
    """
    max_gap_us, uncounted_us, later_us = max(2 * DAY_US, keep_us // 4), 0, now_us
    claimed_us = [time_us async for time_us, _, _ in _list_timed(store, CLAIMS, r"\.json")]
    for time_us in sorted([*claimed_us, *ran_us], reverse=True):
        if time_us < later_us:
            counted_us = now_us - later_us - uncounted_us
            if counted_us + min(max_gap_us, later_us - time_us) >= keep_us:
                break
            uncounted_us += max(0, later_us - time_us - max_gap_us)
            later_us = time_us
    return uncounted_us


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
    if writer is None or writer[1:] != (cluster, generation):
        await store.put(f"{_WRITERS}{writer.number + 1 if writer else 1:08d}_{cluster}_{generation}", b"")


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
