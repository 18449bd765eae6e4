"""Listings that use the index of keys (`index`): how an owner answers, and how the coordinator merges the answers.

An owner reads its entries in key order, for all requested shards at once. The first visible key of a folder (a common
prefix) is its **witness**; from there the owner seeks to the folder's end. It sends all entries that it has not skipped,
tombstones too, and the rows of the objects if asked. Owners are asked about different shards, so they stop and skip at
different keys. SCAN-1 (what a page lists), SCAN-2 (where it ends) and SCAN-4 (pending gates) apply unchanged. These rules
replace the other rules of `scan`:

SEEK-1  An answer has every entry of the requested shards from the start to its bound, except those that follow a witness in
    its folder. An owner refuses if it does not own a shard, if a gate refuses, or if its index is not ready or is damaged.
SEEK-2  Each shard needs the answers of a majority of its owners; in a joint epoch, of both sets. Keys are compared up to the
    smallest bound.
SEEK-3  A folder is listed if a majority holds one of its witnesses under the newest ballot that was seen. Its other keys
    then do not matter. Otherwise the page ends at its first witness, up to which no owner has skipped; if that leaves the
    page empty, it is listed from the rows.
SEEK-4  An object is listed from a row that is intact and has the ballot of its entry. Otherwise it is read as a register.
SEEK-5  An owner packs each shard's tombstones into one string. If all answers for a shard have the
    same string, its keys are deleted. Otherwise they are unpacked, and compared like the other entries.
SEEK-6  An owner that finds many tombstones and no full page sends a digest of each string, if
    the request allows it. Equal digests count as equal strings. Otherwise the coordinator asks again (`DigestsDiffer`).
"""

import sys
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

import blake3
import msgpack

from atoll.errors import AtollError, Corrupt
from peer.base.lanes import Cold, Lane
from peer.replication import messages
from peer.replication.env import Env, Reply, RowStore
from peer.replication.keys import OBJECT, Space, first_column, prefix_end, unescaped
from peer.replication.messages import ABSTAIN, Abstain
from peer.replication.quorum import Owners, Round, Send
from peer.replication.registers.index import (
    BALLOT_IN_ENTRY,
    GONE,
    KIND_AT,
    LIVE,
    MARKER,
    NO_BALLOT,
    SHARD_IN_ENTRY,
    SHARD_IN_ROW_KEY,
    SPACE_BYTES,
    UNCLEAR,
    CachedAnswer,
    Index,
    index_key,
    read_entries,
)
from peer.replication.registers.refusals import Ring
from peer.replication.value import BALLOT_SLICE, payload_in

FOLDER = b""
"""The payload of a witness in a page. Its folder exists, and the page may omit the folder's other keys."""
NO_INDEX = Abstain("its index of keys is not ready")
WALK_S = 0.5
"""After this time an owner answers with what it has."""
READING_S = 12.0
"""How long the coordinator waits for an owner that is alive. A cold and busy hard disk needs seconds."""
MAX_EXAMINED = 8_000
"""How many entries an owner examines for one answer."""
MIN_STEP, MAX_STEP = 4, 1_001
"""How many entries it reads at once: few after it has skipped a large folder, more while it needs them all."""
MAX_ENTRY_BYTES = 512 << 10
"""A walk stops at this size of entries, so that they fit a message with its last step, or with rows up to ANSWER_BYTES."""
ANSWER_BYTES = 3 << 20
MAX_READ_AHEAD = 32
"""How many rows of one shard are read at once."""
MAX_UNSURE = 1_000
"""How many keys of one page may be read as registers."""
MIN_CACHED_BYTES = 8 << 10
"""An answer with this many bytes of tombstones is cached: until their purge, every listing of a parent folder reads them."""
DIGEST_MARK = b"\xc1"
"""The first byte of a digest of packed tombstones. msgpack never uses it."""


class DigestsDiffer(Exception):
    """The answers cannot be merged without the tombstones that their digests stand for (SEEK-6)."""

    def __init__(self, answers: Sequence[Answer]) -> None:
        bounds = {answer.bound for answer in answers}
        self.common_bound = min(filter(None, bounds))[SPACE_BYTES:] if len(bounds) > 1 else None
        """The last column that all answers cover; None if they end at the same key."""


class View(NamedTuple):
    """Which keys a listing shows, and how it groups them into folders."""

    prefix_bytes: int = 0
    delimiter: bytes = b""
    """A key that contains it after its first `prefix_bytes` is in a folder. Empty if the listing has no folders."""
    markers: bool = False
    """Whether delete markers are shown."""

    @property
    def shown(self) -> tuple[int, ...]:
        """The kinds of entries that the listing shows."""
        return (LIVE, MARKER) if self.markers else (LIVE,)

    def folder_end(self, key: bytes) -> bytes:
        """The first index key after the folder that contains `key`; b"" if it is in no folder."""
        is_unescaped = key[0] == OBJECT
        name = key[SPACE_BYTES:] if is_unescaped else unescaped(key[SPACE_BYTES:])[0]
        position = name.find(self.delimiter, self.prefix_bytes) if self.delimiter else -1
        if position < 0:
            return b""
        folder = name[: position + len(self.delimiter)]
        return prefix_end(key[:SPACE_BYTES] + (folder if is_unescaped else first_column(folder)))


class Query(NamedTuple):
    """The part of a request that is the same for all shards."""

    tag: int
    start: bytes
    end: bytes
    limit: int
    gate: int
    walk: int = 0
    """Only for a scan of the rows."""


Answer = messages.SeekOk
"""An owner's answer; all keys are those of the index."""


# --- an owner's side


def answer_seek(
    env: Env,
    rows: RowStore,
    index: Index,
    request: messages.Seek,
    reply: Reply[Answer],
    *,
    at_rest: bool = False,
) -> None:
    """Answer a request that the gates have admitted, or abstain if the index is unusable (SEEK-1).

    A walk that needs the disk runs in a thread. It is not repeated on the loop, where it would read further, so `reply`
    may be called under another epoch. `at_rest` means that no commit is queued, so the answer may be cached (INDEX-6).
    """
    if not index.ready:
        return reply(NO_INDEX)
    for cached in index.answers:
        if cached.ask == request:
            return reply(cached.answer)
    until_s, changes = env.now() + WALK_S, index.changes
    is_read = False
    answer: Answer | None = None

    def read() -> None:
        nonlocal answer, is_read
        answer = walk(rows, request, lambda: env.now() >= until_s)
        is_read = True

    def finish(error: AtollError | None = None) -> None:
        if error is None and is_read and answer is None:
            index.found_damaged(rotten=True)
        if at_rest and index.changes == changes and answer is not None:
            _cache(index, request, answer)
        reply(error or answer or NO_INDEX)

    if not rows.cache.cold:
        with suppress(Cold, Corrupt):
            rows.cache.impatiently(read)
    return finish() if is_read else rows.cache.fetch(read, Lane.LISTING, finish)


def _cache(index: Index, request: messages.Seek, answer: Answer) -> None:
    packs = (answer.tombstones or {}).values()
    if sum(map(len, packs)) >= MIN_CACHED_BYTES or any(map(_is_digest, packs)):
        size = sum(map(sys.getsizeof, chain(packs, *answer.entries.items(), answer.rows.values())))
        start, stop = _range_of(request)
        if answer.bound is not None:
            stop = answer.bound + b"\0"
        index.cache(CachedAnswer(request, answer, start, stop, size))


def _is_digest(pack: bytes) -> bool:
    return pack.startswith(DIGEST_MARK)


def _digest(pack: bytes) -> bytes:
    return pack if _is_digest(pack) else DIGEST_MARK + blake3.blake3(pack).digest(16)


def _range_of(request: messages.Seek) -> tuple[bytes, bytes]:
    space = index_key(request.prefixes[0])
    return space + request.start, space + request.end if request.end else prefix_end(space)


def walk(rows: RowStore, request: messages.Seek, is_late: Callable[[], bool]) -> Answer | None:
    """Build the answer to a request; None if an entry is damaged. The answer is cut short once `is_late()`, so that a
    slow disk gives short pages instead of none."""
    found = _Found(request)
    start, stop = _range_of(request)
    step = MIN_STEP if request.delimiter else min(request.limit, MAX_STEP)
    examined = 0
    bound = None
    while start < stop:
        batch = read_entries(rows, start, stop, step)
        if batch is None:
            return None
        used = found.add(batch)
        examined += used
        if len(batch) < step and not found.is_full:
            break
        if found.is_full or examined >= MAX_EXAMINED or found.size >= MAX_ENTRY_BYTES or is_late():
            bound = found.last_key
            break
        last_read, _ = batch[-1]
        start = max(found.skip_to, last_read + b"\0")
        step = min(max(4 * used, MIN_STEP), MAX_STEP)
    answer = Answer(found.entries, {}, bound, found.packed_tombstones())
    return _with_rows(rows, request, answer, found.objects, found.size, is_late)


class _Found:
    """The entries that a walk has collected for a request."""

    def __init__(self, request: messages.Seek) -> None:
        self._request = request
        self._view = View(request.prefix_bytes, request.delimiter, request.markers)
        self._shards = {prefix[SHARD_IN_ROW_KEY] for prefix in request.prefixes}
        self._tombstones: dict[bytes, dict[bytes, bytes]] = defaultdict(dict)
        """By shard."""
        self._remaining = request.limit
        self.entries: dict[bytes, bytes] = {}
        self.objects: list[bytes] = []
        """The keys that are shown, and are in no folder."""
        self.size = 0
        self.last_key: bytes | None = None
        self.skip_to = b""
        """The end of the last folder that has a witness."""
        self.is_full = False

    def add(self, batch: Iterable[tuple[bytes, bytes]]) -> int:
        """Take entries until the page is full. Return how many were examined, which skipped ones are not."""
        # Read once, because the loop runs for each key of each listing.
        max_objects = self._request.objects
        shown, has_folders = self._view.shown, bool(self._view.delimiter)
        examined = 0
        for key, entry in batch:
            if key < self.skip_to:
                continue
            examined += 1
            self.last_key = key
            if (shard := entry[SHARD_IN_ENTRY]) not in self._shards:
                continue
            self.size += len(key) + len(entry)
            if (kind := entry[KIND_AT]) == GONE:
                self._tombstones[shard][key] = entry
                continue
            self.entries[key] = entry
            if kind not in shown:
                continue
            if has_folders and (end := self._view.folder_end(key)):
                self.skip_to = end
            else:
                self.objects.append(key)
            self._remaining -= 1
            if not self._remaining or len(self.objects) >= max_objects:
                self.is_full = True
                break
        return examined

    def packed_tombstones(self) -> dict[bytes, bytes] | None:
        """Each shard's tombstones as one string (SEEK-5), or as its digest (SEEK-6)."""
        packs = {shard: msgpack.packb(tombstones) for shard, tombstones in self._tombstones.items()}
        # Owners of different shards fill a page at different keys, so their digests would differ.
        if self._request.digests and not self.is_full and sum(map(len, packs.values())) >= MIN_CACHED_BYTES:
            packs = {shard: _digest(pack) for shard, pack in packs.items()}
        return packs or None


def _with_rows(
    rows: RowStore, request: messages.Seek, answer: Answer, objects: list[bytes], size: int, is_late: Callable[[], bool]
) -> Answer:  # fmt: skip
    """Add the requested rows of `objects` to an answer of `size` bytes. Cut it short if they are too large or too slow."""
    prefixes = {prefix[SHARD_IN_ROW_KEY]: prefix for prefix in request.prefixes[: request.with_rows]}
    if not (prefixes and objects):
        return answer
    ahead = min(1 + 2 * len(objects) // len(request.prefixes), MAX_READ_AHEAD)
    stop = objects[-1][SPACE_BYTES:] + b"\0"
    fetched: dict[bytes, bytes] = {}
    for key in objects:
        prefix = prefixes.get(answer.entries[key][SHARD_IN_ENTRY])
        if prefix is None:
            continue
        row_key, late = prefix + key[SPACE_BYTES:], False
        if row_key not in fetched:
            fetched.update(rows.scan("rows", row_key, prefix + stop, ahead))
            late = is_late()
        row = answer.rows[key] = fetched.get(row_key, b"")
        size += len(key) + len(row)
        if late or size >= ANSWER_BYTES:
            return answer._replace(bound=key)
    return answer


# --- the coordinator's side


@dataclass(slots=True)
class Group:
    """Shards that have the same owners, and the answers of these owners by member."""

    owners: Owners
    prefixes: Sequence[bytes]
    answers: dict[str, Answer] = field(default_factory=dict)
    asked: Sequence[str] = ()


class Merged(NamedTuple):
    """The merged answers, valid up to the column `bound` (None: to the end of the range).

    The `entries` (column, payload) exist. The row keys in `unsure` must be read as registers. Nothing else exists, except
    in the folders of the entries.
    """

    entries: list[tuple[bytes, bytes]]
    unsure: list[bytes]
    bound: bytes | None


class _Pending(NamedTuple):
    """A request that a member has not answered."""

    member: str
    groups: list[Group]
    round: Round[Answer]


class Seek:
    """One attempt at a page: the requests to the owners, and their answers."""

    def __init__(
        self, env: Env, send: Send, ring: Ring, space: Space, view: View, query: Query, *, digests: bool
    ) -> None:
        """Send the first requests. `digests` allows SEEK-6."""
        self._digests = digests
        self._env, self._send, self._space, self._view, self._query = env, send, space, view, query
        self.rounds: list[Round[Answer]] = []
        self._pending: list[_Pending] = []
        self._answers: list[Answer] = []
        owners_by_shard = tuple(map(ring.owners_of_row, _prefixes(space).values()))
        self._groups = [Group(owners, prefixes) for owners, prefixes in _grouped(space, owners_by_shard)]
        everyone = dict.fromkeys(member for group in self._groups for member in group.owners.everyone)
        # One order for all shards, so that few peers are asked.
        self._ask_majorities(ring.prefer(list(everyone)))

    def _ask_majorities(self, order: Sequence[str]) -> None:
        """Ask a majority of each shard's owners, and only the first of them for rows. In a joint epoch, ask all for rows."""
        wanted: dict[str, tuple[list[Group], list[Group]]] = {}
        gained: dict[str, list[Group]] = {}
        for group in self._groups:
            owners = group.owners
            preferred = [member for member in order if member in owners.everyone]
            group.asked = preferred if owners.joint else preferred[: owners.need]
            for rank, member in enumerate(group.asked):
                if owners.is_new(member):
                    gained.setdefault(member, []).append(group)
                    continue
                with_rows, without_rows = wanted.setdefault(member, ([], []))
                if rank == 0 or owners.joint:
                    with_rows.append(group)
                else:
                    without_rows.append(group)
        for member, new_groups in gained.items():  # separately, as these may be refused
            self._ask(member, new_groups, [])
        for member in reversed(wanted):  # this peer last, so that the others work meanwhile
            self._ask(member, *wanted[member])

    def ask_the_others(self) -> None:
        wanted: dict[str, list[Group]] = {}
        for group in self._groups:
            for member in group.owners.everyone:
                if member not in group.asked:
                    wanted.setdefault(member, []).append(group)
            group.asked = group.owners.everyone
        for member, groups in wanted.items():
            self._ask(member, groups, [])

    def _ask(self, member: str, with_rows: list[Group], without_rows: list[Group]) -> None:
        query, groups = self._query, with_rows + without_rows
        prefixes = [prefix for group in groups for prefix in group.prefixes]
        # Keys spread evenly over the shards. Ask for half as many again as the member's share of the page.
        objects = min(query.limit, query.limit * 3 * len(prefixes) // (2 * self._space.shards) + 8)
        rows = sum(len(group.prefixes) for group in with_rows)
        message = messages.Seek(
            query.tag, prefixes, rows, query.start, query.end, query.limit, objects, query.gate, *self._view,
            packed=True, digests=self._digests,
        )  # fmt: skip
        round_ = Round(self._env, self._send, message, 1, READING_S)
        self.rounds.append(round_)
        self._pending.append(_Pending(member, groups, round_))
        round_.start([member])

    def lacks_index(self) -> bool:
        """Whether an owner has abstained or has another epoch, and might still answer a scan of its rows. A new owner
        that has yet to clean its shards would refuse that as well."""
        refusals = [refusal for r in self.rounds for _, refusal in r.refusals if refusal != messages.UNCLEAN]
        return any(refusal.status in (ABSTAIN, messages.STALE) for refusal in refusals)

    def has_majorities(self) -> bool:
        """Whether a majority of each shard's owners has answered (SEEK-2)."""
        self._collect()
        return all(group.owners.majority(group.answers) for group in self._groups)

    def has_all(self) -> bool:
        self._collect()
        return all(len(group.answers) == len(group.owners.everyone) for group in self._groups)

    def _collect(self) -> None:
        for member, groups, round_ in self._pending:
            if round_.oks:
                answer = round_.reply
                if answer.tombstones:  # `_unpack` adds entries, and this peer's own answer may be cached
                    answer = answer._replace(entries=dict(answer.entries))
                self._answers.append(answer)
                for group in groups:
                    group.answers[member] = answer
        self._pending = [pending for pending in self._pending if not pending.round.oks]

    def judge(self) -> Merged | None:
        """Merge the answers, once `has_majorities` holds. None if a folder in doubt leaves the page empty (SEEK-3)."""
        answers, view = self._answers, self._view
        groups = {prefix[SHARD_IN_ROW_KEY]: group for group in self._groups for prefix in group.prefixes}
        bound = min((answer.bound for answer in answers if answer.bound is not None), default=None)
        _unpack(answers, groups)
        newest, shown_keys = _compare(answers, groups, view.shown)
        folders = _judge_folders(view, newest, shown_keys, bound)
        merged = self._page(newest, folders, folders.first_in_doubt or bound)
        return None if folders.first_in_doubt and not merged.entries else merged

    def _page(self, newest: Mapping[bytes, bytes], folders: _Folders, bound: bytes | None) -> Merged:
        """List the keys up to `bound`, or until the page is full."""
        view, prefixes, limit = self._view, _prefixes(self._space), self._query.limit
        rows = {(key, row[BALLOT_SLICE]): row for answer in self._answers for key, row in answer.rows.items()}
        entries: list[tuple[bytes, bytes]] = []
        unsure: list[bytes] = []
        unlisted = set(folders.proven)
        for key in _candidates(view, newest, bound):
            entry, column = newest[key], key[SPACE_BYTES:]
            if folders.proven and (end := folders.ends.get(key) or view.folder_end(key)) in folders.proven:
                if end in unlisted and entry[KIND_AT] != UNCLEAR:
                    unlisted.remove(end)
                    entries.append((column, FOLDER))
            else:
                row_key = prefixes[entry[SHARD_IN_ENTRY]] + column
                if payload := _intact_payload(row_key, rows.get((key, entry[BALLOT_IN_ENTRY]))):  # SEEK-4
                    entries.append((column, payload))
                else:
                    unsure.append(row_key)
            if len(entries) >= limit or len(unsure) >= MAX_UNSURE:
                return Merged(entries, unsure, column)
        return Merged(entries, unsure, None if bound is None else bound[SPACE_BYTES:])


@lru_cache(maxsize=256)
def _prefixes(space: Space) -> Mapping[bytes, bytes]:
    """The prefixes of the shards' rows, by the two bytes of the shard's number."""
    return {prefix[SHARD_IN_ROW_KEY]: prefix for prefix in map(space.prefix, range(space.shards))}


@lru_cache(maxsize=256)
def _grouped(space: Space, owners_by_shard: tuple[Owners, ...]) -> Sequence[tuple[Owners, Sequence[bytes]]]:
    """The prefixes of the shards, grouped by their owners in any order. A listing has its own order for asking them."""
    groups: dict[tuple[frozenset[str], ...], tuple[Owners, list[bytes]]] = {}
    for prefix, owners in zip(_prefixes(space).values(), owners_by_shard, strict=True):
        _, prefixes = groups.setdefault(tuple(map(frozenset, owners.sets)), (owners, []))
        prefixes.append(prefix)
    return list(groups.values())


class _Folders(NamedTuple):
    """What the witnesses show (SEEK-3). A folder is named by its `View.folder_end`."""

    ends: dict[bytes, bytes]
    """The folder of each witness."""
    proven: set[bytes]
    first_in_doubt: bytes | None
    """The first witness of a folder that is not proven to exist."""


def _judge_folders(
    view: View, newest: Mapping[bytes, bytes], shown_keys: Iterable[bytes], bound: bytes | None
) -> _Folders:
    if not view.delimiter:
        return _Folders({}, set(), None)
    ends = {
        key: end for key in shown_keys if (bound is None or key <= bound) and (end := view.folder_end(key))
    }
    proven = {end for key, end in ends.items() if newest[key][KIND_AT] in view.shown}
    return _Folders(ends, proven, min((key for key, end in ends.items() if end not in proven), default=None))


def _candidates(view: View, newest: Mapping[bytes, bytes], bound: bytes | None) -> list[bytes]:
    """The keys up to `bound` that are listed or unclear, in order."""
    kinds = (*view.shown, UNCLEAR)
    keys = sorted([key for key, entry in newest.items() if entry[KIND_AT] in kinds])
    return keys if bound is None else keys[: bisect_right(keys, bound)]


def _intact_payload(row_key: bytes, row: bytes | None) -> bytes | None:
    try:
        return None if row is None else payload_in(row_key, row)
    except Corrupt:
        return None


def _unpack(answers: Sequence[Answer], groups: Mapping[bytes, Group]) -> None:
    """Where the packed tombstones of a shard differ between owners, unpack them into the answers' entries (SEEK-5).
    Raises DigestsDiffer."""
    if all(answer.tombstones == answers[0].tombstones for answer in answers[1:]):
        return
    for shard in dict.fromkeys(shard for answer in answers for shard in answer.tombstones or ()):
        shard_answers = groups[shard].answers.values()
        packs = [(answer.tombstones or {}).get(shard) for answer in shard_answers]
        if packs.count(packs[0]) == len(packs):
            continue
        if not any(pack and _is_digest(pack) for pack in packs):
            for answer, pack in zip(shard_answers, packs, strict=True):
                if pack:
                    answer.entries.update(msgpack.unpackb(pack))
        elif len({pack and _digest(pack) for pack in packs}) > 1:
            raise DigestsDiffer(answers)


def _compare(
    answers: Sequence[Answer], groups: Mapping[bytes, Group], shown: tuple[int, ...]
) -> tuple[dict[bytes, bytes], Iterable[bytes]]:
    """Return the deciding entry of each key (UNCLEAR if there is none), and the keys that any owner shows."""
    first, *others = answers
    all_agree = all(answer.entries == first.entries for answer in others)
    all_answer_for_all_shards = all(len(group.answers) == len(answers) for group in groups.values())
    if all_agree and all_answer_for_all_shards:  # the usual case
        return first.entries, _shown_keys([first], shown)
    newest = {}
    copies = Counter(chain.from_iterable(answer.entries.items() for answer in answers))
    for (key, entry), count in copies.items():
        group = groups[entry[SHARD_IN_ENTRY]]
        newest[key] = entry if count == len(group.answers) else _newest(key, group)
    return newest, _shown_keys(answers, shown)


def _shown_keys(answers: Sequence[Answer], shown: tuple[int, ...]) -> Iterable[bytes]:
    return (key for answer in answers for key, entry in answer.entries.items() if entry[KIND_AT] in shown)


def _newest(key: bytes, group: Group) -> bytes:
    """The newest entry of a key on which owners differ, if it `is_proven`. Otherwise an UNCLEAR one without a ballot."""
    copies = {member: reply.entries[key] for member, reply in group.answers.items() if key in reply.entries}
    newest = max(copies.values())
    agreeing = [member for member, entry in copies.items() if entry == newest]
    if is_proven(group.owners, agreeing, group.answers.keys() - copies.keys(), newest[KIND_AT] == GONE):
        return newest
    return NO_BALLOT + bytes((UNCLEAR,)) + newest[SHARD_IN_ENTRY]


def is_proven(owners: Owners, having: Collection[str], lacking: Collection[str], is_tombstone: bool) -> bool:
    """Whether a listing may use the newest value of a key on which owners differ, without reading the register.

    It may if a majority holds the value, which is then chosen (REG-2). A tombstone also counts if a majority lacks the
    key: it was purged there or never chosen, and a read would store it again.
    """
    return owners.majority(having) or (is_tombstone and owners.majority(lacking))
