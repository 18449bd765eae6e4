"""The files in `.atoll/` at a target: whose backup it is, which cluster writes it, what is kept, and how far it is complete.

They lie at the target, and not in the cluster, because an operator's key can remove and add a backup but cannot reach them
(BACKUP-2, BACKUP-3). Like all files there they are never changed.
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
"""Anybody may write below it to try a target out. What stays there has no meaning."""
_RESERVES: Final = f"{ROOT}reserve/"
RESERVE: Final = f"{_RESERVES}room"
"""A full target gives this file up, to have room for the mark that precedes pruning."""
RESERVE_BYTES: Final = 512 << 10
"""XFS creates no file with less than about 200 KiB free."""
MAX_MARK_BYTES: Final = 1 << 20
MAX_CLAIM_GAP_US: Final = 3 * DAY_US
"""While a backup is complete, each time has a claim less than this before it, also after thinning."""
MAX_REFUSALS: Final = 100
"""After so many refused deletes in a row, one pruning tries no more."""
MAX_BUSY_BUCKETS: Final = 8
COVER_BYTES: Final = 768
"""A cover is padded to this size, because `thin_claims` tells claims of other buckets by their sizes."""

_WRITERS, _KEEP, _SALTS = f"{ROOT}writers/", f"{ROOT}keep/", f"{ROOT}salts/"
CLAIMS, _PRUNED = f"{ROOT}complete/", f"{ROOT}pruned/"
_HOUR_US: Final = 3600 * SECOND_US
_NOT_FOREIGN: Final = (ROOT, "lost+found/")

T = TypeVar("T")


class Marker(msgspec.Struct, frozen=True):
    format: int
    id: str
    fingerprint: str
    """`Cipher.fingerprint`: of the recipient, or "plain"."""
    created: str


class WriterMark(NamedTuple):
    number: int
    cluster: str
    generation: int


class KeepMark(NamedTuple):
    since_us: int
    listed_us: int
    keep_s: int


def encrypted_bucket_phrase(name: str) -> str:
    """How a claim names a bucket that it leaves out. A restore looks for these words, so they never change."""
    return f"the encrypted bucket {name}"


class Cover(NamedTuple):
    """What a claim says of removals (BACKUP-7). A time of 0 is unknown."""

    covered_us: int = 0
    """A content that lost its name later may have been moved to one that is not copied yet."""
    exact_us: int = 0
    """The last time of which the target has every key as it was just then."""
    others_us: int = 0
    """The same for the buckets that are not in `busy`, which has their own times."""
    busy: tuple[tuple[str, int], ...] = ()

    def exact_for(self, bucket: str) -> int:
        return dict(self.busy).get(bucket, self.others_us)


class BackupClaim(NamedTuple):
    """The backup was complete up to `time_us` (BACKUP-1)."""

    time_us: int
    buckets: tuple[str, ...]
    """Those that were asked for; empty: all."""
    left_out: tuple[str, ...]


class ClaimHistory(NamedTuple):
    first_us: int
    last_us: int
    selected: BackupClaim
    """The last claim up to the time that was asked for; the first one if there is none."""


class _Salt(HasFormat):
    salt: str


class _Claim(HasFormat):
    buckets: tuple[str, ...]
    left_out: tuple[str, ...]
    cover: Cover | msgspec.UnsetType = msgspec.UNSET


class Marks(NamedTuple):
    """All marks but the claims, as they were read."""

    marker: Marker
    writer: WriterMark | None
    keeps: list[KeepMark]
    """Oldest first."""
    salts: list[str]
    """Names, oldest first."""
    pruned_us: int
    """States before this time may be missing; 0 if nothing was ever pruned."""

    @staticmethod
    async def find(store: Store) -> Marks | None:
        """None if there is no marker."""
        marker = await _read_marker(store)
        if marker is None:
            return None
        pruned_us = await read_pruned_us(store)
        return Marks(marker, await read_writer(store), await _keeps(store), await _salts(store), pruned_us)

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
        """Raise unless this is that backup, and this cluster may write it (BACKUP-3). A cluster whose generation is above
        the writer's may add to it; the caller must not record deletions or prune before `take_over`."""
        if self.marker.id != backup_id:
            raise Conflict(
                "the target holds another backup than the one that was added; is the right disk mounted?",
                code="OtherBackup",
                status=409,
            )
        if self.writer is None:
            why = f"the target names no cluster that writes it: {_WRITERS} is empty"
        elif self.writer.cluster != cluster:
            why = f"the target is written by another cluster, {self.writer.cluster}"
        elif self.writer.generation > generation:
            why = "the target is written by those peers of this cluster that went on after `atoll recover epoch`"
        else:
            return
        raise Conflict(f"{why}; this cluster writes nothing there", code="OtherWriter", status=409)

    def require_cipher(self, cipher: Cipher) -> None:
        """Raise unless the backup is written with this cipher (BACKUP-2)."""
        if cipher.fingerprint != self.marker.fingerprint:
            how = "plain" if self.marker.fingerprint == "plain" else "encrypted to another recipient"
            how = "encrypted" if not cipher.suffix else how
            raise Conflict(
                f"the backup at the target is {how}, and that never changes; use an empty place for a new one",
                code="OtherRecipient",
                status=409,
            )

    def has_salt(self, salt: bytes) -> bool:
        """Whether this is the salt that was last written with."""
        return bool(self.salts) and f"_{_check_of(salt)}." in self.salts[-1]

    async def read_salt(self, store: Store, cipher: Cipher) -> bytes | None:
        """The salt that was last written with; None if the target has lost or damaged it. A restore does not need it."""
        try:
            data = cipher.open(await store.read(self.salts[-1], MAX_MARK_BYTES)) if self.salts else b""
            salt = bytes.fromhex(_decoded(data, _Salt, "the salt").salt)
        except TargetError as error:
            if error.cause in ("missing", "damaged"):
                return None
            raise
        except ValueError:
            return None
        return salt if self.has_salt(salt) else None

    def keep_in_force(self, now_us: int) -> tuple[int, int]:
        """Return the seconds that are kept at this time of the target's clock, and from when on the last keep alone
        applies. A keep that was replaced lasts for its own length once more (BACKUP-2)."""
        keep_s, last_from_us = (self.keeps[-1].keep_s if self.keeps else 0), 0
        for keep, following in zip(self.keeps, self.keeps[1:], strict=False):
            until_us = max(following.since_us, following.listed_us) + keep.keep_s * SECOND_US
            if until_us > now_us and keep.keep_s > self.keeps[-1].keep_s:
                keep_s, last_from_us = max(keep_s, keep.keep_s), max(last_from_us, until_us)
        return keep_s, last_from_us

    async def set_keep(self, store: Store, keep_s: int) -> int:
        """Note a keep, unless it is the last one. Return from when on it applies; 0 if it does already."""
        await _note_keep(store, self.keeps, keep_s)
        return self._replace(keeps=await _keeps(store)).keep_in_force(await store.now_us())[1]

    async def begin_pruning(
        self,
        store: Store,
        wall_us: int,
        keep_s: int,
        *,
        shares_clock: bool = False,
        ran_us: Sequence[int] = (),
    ) -> Pruning:
        """Begin to prune. The longer of `keep_s` and the target's keep counts, and the earlier of the two clocks. A
        target that has lost its keep is not pruned. `shares_clock`: the target's clock may be this peer's, as for a folder.
        `ran_us`: times at which the backup ran; a full target has no claims that show this."""
        now_us = await store.now_us()
        now_us = min(now_us, wall_us) if shares_clock else now_us
        keep_us = max(keep_s, self.keep_in_force(now_us)[0]) * SECOND_US
        if shares_clock:
            keep_us += await _unwitnessed_us(store, now_us, keep_us, ran_us)
        horizon = Horizon(min(wall_us, now_us) - keep_us, now_us - keep_us) if self.keeps else Horizon(-1, -1)
        return Pruning(store, horizon, self.pruned_us)


class Pruning:
    """Deletes at a target, after it has said there from when on all states remain."""

    def __init__(self, store: Store, horizon: Horizon, pruned_us: int = 0) -> None:
        self.horizon = horizon
        self.refused = 0
        """How many deletes the target has refused, as for a lock."""
        self.spared: Callable[[], Sequence[str]] = tuple
        """Gives the names that stay for now."""
        self.room_makers: Sequence[Callable[[], Awaitable[None]]] = ()
        """Each deletes files that no restore needs. They are tried in turn while the target is too full for the mark."""
        self.has_made_room = False
        self._store = store
        self._pruned_us = pruned_us
        self._in_a_row = 0

    @property
    def can_continue(self) -> bool:
        return self._in_a_row < MAX_REFUSALS

    async def delete(self, run: Sequence[str]) -> int:
        """Delete files in their order, up to the first that is spared or refused. Return how many."""
        if not self.can_continue:
            return 0
        if self._pruned_us < self.horizon.named_us:
            await self._announce()
        for count, name in enumerate(run):
            if name in self.spared():
                return count
            if not await _deleted(self._store, name):
                self.refused += 1
                self._in_a_row += 1
                return count
            self._in_a_row = 0
        return len(run)

    async def _announce(self) -> None:
        name = f"{_PRUNED}{time_to_name(self.horizon.named_us)}"
        for make_room in self.room_makers:
            if await _put_unless_full(self._store, name, b""):
                break
            self.has_made_room = True
            await make_room()
        else:
            await self._store.put(name, b"")
        self._pruned_us = self.horizon.named_us
        marks = _timed(self._store, _PRUNED)
        await delete_all(self._store, [entry.name async for at, _, entry in marks if at < self._pruned_us])


async def ensure_reserve(store: Store) -> None:
    """Write the RESERVE if it is missing, and the target has room. Its bytes cannot be compressed."""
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
    return max([time_us async for time_us, _, _ in _timed(store, _PRUNED)], default=0)


async def read_claimed_us(store: Store, until_us: int) -> int:
    """The newest claim up to a time; 0 if there is none."""
    claims = _timed(store, CLAIMS, r"\.json")
    return max([time_us async for time_us, _, _ in claims if time_us <= until_us], default=0)


async def read_writer(store: Store) -> WriterMark | None:
    """The cluster that writes the target; it costs one request."""
    found = _matching(store, _WRITERS, r"(\d{8})_([0-9A-Za-z-]+)_(\d{1,20})")
    return max([WriterMark(int(name[1]), name[2], int(name[3])) async for name, _ in found], default=None)


async def require_empty(store: Store) -> None:
    """Raise unless a place without a marker is empty. What an interrupted `create_backup` has left does not count."""
    async for page in store.list(""):
        for entry in page:
            if entry.name.startswith(_NOT_FOREIGN):
                continue
            above, is_backup, _ = entry.name.partition(f"/{ROOT}")
            if is_backup:
                what = f"another backup, in {above!r}"
            elif parse_name(entry.name):
                what = f"files of a backup that has lost its {MARKER}"
            else:
                what = f"other files, such as {entry.name!r}"
            raise Conflict(
                f"the target holds {what}; a new backup needs a place of its own, so add a new folder to the address",
                code="TargetNotEmpty",
                status=409,
            )


async def require_not_nested(address: Address, open_store: Callable[[Address], Store]) -> None:
    """Raise if the address lies inside another backup, whose files this one would take for its own (BACKUP-2). A place
    that the target's key may not read cannot be looked at."""
    if address.folder:
        paths = {address.folder, await asyncio.to_thread(os.path.realpath, address.folder)}
        above = {Address(folder=str(parent)) for path in paths for parent in PurePosixPath(path).parents}
    else:
        parts = address.prefix.split("/")[:-1]
        above = {replace(address, prefix="".join(f"{one}/" for one in parts[:n])) for n in range(len(parts))}
    for place in sorted(above, key=str):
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
    """Make a new backup in an empty place. The marker comes last, so after a failure this can be called again."""
    if await _read_marker(store) is not None:
        raise Conflict("the target holds a backup already", code="TargetNotEmpty", status=409)
    await require_empty(store)
    await _become_writer(store, cipher, salt, cluster, generation)
    await _note_keep(store, await _keeps(store), keep_s)
    if await _read_marker(store) is None:  # another cluster may have been faster
        marker = Marker(FORMAT, backup_id, cipher.fingerprint, iso_time(await store.now_us()))
        await store.put(MARKER, msgspec.json.encode(marker) + b"\n")
    marks = await Marks.read(store)
    marks.require_writer(backup_id, cluster, generation)
    return marks


async def take_over(store: Store, cipher: Cipher, *, salt: bytes, cluster: str, generation: int) -> Marks:
    """Make this cluster and generation the writer, unless it is. The caller has judged that it may be (BACKUP-3). With
    another salt than before, all records are written anew, but no content."""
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
    """Say at the target that the backup is complete up to a time. Return the file's name."""
    data = msgspec.json.encode(_Claim(FORMAT, tuple(buckets), tuple(left_out), cover or msgspec.UNSET))
    if cover:
        data += b" " * (COVER_BYTES - len(msgspec.json.encode(cover)))
    await store.put(_claim_name(time_us), data + b"\n")
    return _claim_name(time_us)


def _claim_name(time_us: int) -> str:
    return f"{CLAIMS}{time_to_name(time_us)}.json"


async def try_writing(store: Store) -> None:
    """Raise unless the target takes a file."""
    await store.put(name := f"{TRIAL}again", bytes(1 << 16))
    await _deleted(store, name)


async def read_claims(store: Store, at_us: int | None = None) -> ClaimHistory | None:
    """None if the first copy has never been complete."""
    return (await _read_claims(store, at_us))[0]


async def read_cover(store: Store, now_us: int) -> Cover:
    """That of the last claim, but for those that a wrong clock has dated in the future. A claim of a version before 0.21.0
    counts as covering its time; a damaged one covers nothing."""
    try:
        return (await _read_claims(store, now_us))[1]
    except TargetError as error:
        if error.cause not in ("damaged", "archived"):
            raise
        return Cover()


async def _read_claims(store: Store, at_us: int | None) -> tuple[ClaimHistory | None, Cover]:
    for attempts_left in (2, 1, 0):
        first_us, last_us, best_us = -1, -1, -1
        async for time_us, _, _ in _timed(store, CLAIMS, r"\.json"):
            first_us, last_us = time_us if first_us < 0 else min(first_us, time_us), max(last_us, time_us)
            if at_us is None or time_us <= at_us:
                best_us = max(best_us, time_us)
        if first_us < 0:
            break
        best_us = max(best_us, first_us)
        name = _claim_name(best_us)
        try:
            said = _decoded(await store.read(name, MAX_MARK_BYTES), _Claim, name)
        except TargetError as error:
            if error.cause != "missing" or not attempts_left:  # else it was thinned out just now
                raise
        else:
            cover = said.cover if isinstance(said.cover, Cover) else Cover(best_us)
            return ClaimHistory(first_us, last_us, BackupClaim(best_us, said.buckets, said.left_out)), cover
    return None, Cover()


async def thin_claims(store: Store, pruned_us: int = 0, spared: Callable[[], Sequence[str]] = tuple) -> None:
    """Delete claims but the first one, the last of each of the latest 24 hours, and the last of each day that has not
    been pruned. One that covers other buckets than the one before stays like a day's, if its size shows that. One call
    deletes at most 10,000. `spared()`: names that stay in any case."""
    first_us, last_of_hour, times = -1, dict[int, int](), list[tuple[int, int]]()
    async for time_us, _, entry in _timed(store, CLAIMS, r"\.json"):
        first_us = time_us if first_us < 0 else min(first_us, time_us)
        last_of_hour[time_us // _HOUR_US] = max(time_us, last_of_hour.get(time_us // _HOUR_US, 0))
        if len(times) < 10_000:
            times.append((time_us, entry.size))
    hourly = sorted(last_of_hour.values())
    daily = {time_us // DAY_US: time_us for time_us in hourly if time_us >= pruned_us - MAX_CLAIM_GAP_US}
    times.sort()
    others = (
        at
        for (_, before), (at, size) in pairwise(times)
        if size != before and at >= pruned_us - MAX_CLAIM_GAP_US
    )
    kept = {first_us, *hourly[-24:], *daily.values(), *others}
    names = {_claim_name(one) for one, _ in times if one not in kept}
    await delete_all(store, sorted(names.difference(spared())))


async def _unwitnessed_us(store: Store, now_us: int, keep_us: int, ran_us: Sequence[int]) -> int:
    """How much of the latest time does not count towards the keep, as the clock may have jumped: of a span without a claim
    only two days count, or a quarter of the keep. A running backup has a claim for each day."""
    most_us, skipped_us, later_us = max(2 * DAY_US, keep_us // 4), 0, now_us
    claimed_us = [time_us async for time_us, _, _ in _timed(store, CLAIMS, r"\.json")]
    for time_us in sorted([*claimed_us, *ran_us], reverse=True):
        if time_us < later_us:
            counted_us = now_us - later_us - skipped_us
            if counted_us + min(most_us, later_us - time_us) >= keep_us:
                break
            skipped_us += max(0, later_us - time_us - most_us)
            later_us = time_us
    return skipped_us


async def _read_marker(store: Store) -> Marker | None:
    try:
        data = await store.read(MARKER, MAX_MARK_BYTES)
    except TargetError as error:
        if error.cause == "missing":
            return None
        raise
    return _decoded(data, Marker, MARKER)


async def _become_writer(store: Store, cipher: Cipher, salt: bytes, cluster: str, generation: int) -> None:
    salts = await _salts(store)
    if not salts or f"_{_check_of(salt)}." not in salts[-1]:
        number = int(salts[-1].removeprefix(_SALTS)[:8]) + 1 if salts else 1
        data = cipher.seal(msgspec.json.encode(_Salt(FORMAT, salt.hex())) + b"\n")
        await store.put(f"{_SALTS}{number:08d}_{_check_of(salt)}.json{cipher.suffix}", data)
    writer = await read_writer(store)
    if writer is None or writer[1:] != (cluster, generation):
        await store.put(f"{_WRITERS}{writer.number + 1 if writer else 1:08d}_{cluster}_{generation}", b"")


async def _note_keep(store: Store, keeps: list[KeepMark], keep_s: int) -> None:
    if not keeps or keeps[-1].keep_s != keep_s:
        since_us = max(await store.now_us(), keeps[-1].since_us + 1 if keeps else 0)
        await store.put(f"{_KEEP}{time_to_name(since_us)}_{keep_s}", b"")


async def _keeps(store: Store) -> list[KeepMark]:
    marks = _timed(store, _KEEP, r"_(\d{1,18})")
    keeps = [KeepMark(time_us, entry.modified_us, int(name[2])) async for time_us, name, entry in marks]
    return sorted(keeps, key=lambda keep: (keep.since_us, keep.keep_s))


async def _salts(store: Store) -> list[str]:
    marks = _matching(store, _SALTS, r"\d{8}_[0-9a-f]{16}\.json(\.age)?")
    return sorted([entry.name async for _, entry in marks])


def _check_of(salt: bytes) -> str:
    return blake3(b"salt", key=salt).hexdigest(8)


async def _matching(store: Store, prefix: str, pattern: str) -> AsyncIterator[tuple[re.Match[str], Entry]]:
    async for page in store.list(prefix):
        for entry in page:
            if name := re.fullmatch(pattern, entry.name[len(prefix) :], re.ASCII):
                yield name, entry


async def _timed(
    store: Store, prefix: str, rest: str = ""
) -> AsyncIterator[tuple[int, re.Match[str], Entry]]:
    async for name, entry in _matching(store, prefix, f"({TIME_PATTERN}){rest}"):
        if (time_us := time_from_name(name[1])) is not None:
            yield time_us, name, entry


async def _deleted(store: Store, name: str) -> bool:
    """False if the target refuses. Stores answer for a locked object in many ways."""
    try:
        await store.delete(name)
    except TargetError as error:
        if error.cause in ("forbidden", "other"):
            return False
        raise
    return True


async def delete_all(store: Store, names: list[str]) -> None:
    """It ends at the first file that the target refuses to delete."""
    for name in names:
        if not await _deleted(store, name):
            return


def _decoded(data: bytes, kind: type[T], what: str) -> T:
    try:
        check_format(data, "the backup at the target")
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, ValueError) as error:
        raise TargetError(f"{what} is damaged at the target: {error}", "damaged") from None
