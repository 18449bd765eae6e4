"""Listings by the index of keys (`index`): what an owner answers, and what the answers together prove.

An owner passes its entries in key order, for all shards that it is asked about at once. At the first key of a folder (a
common prefix) that the listing shows, the **witness**, it seeks to the folder's end. It sends all entries that it passed,
tombstones too, and the rows of the objects if asked. Owners are asked about different shards, so they stop and skip at
different keys. SCAN-1, SCAN-2 and SCAN-4 hold as they are; these rules take the place of SCAN-3, SCAN-5 and SCAN-6:

SEEK-1  An answer has every entry of the requested shards from the start to its bound, except those that follow a witness in
    its folder. An owner refuses if it cannot say that: for a shard, a gate, or an index that is not ready or is damaged.
SEEK-2  Each shard needs the answers of a majority of its owners; in a joint epoch, of both sets. Keys are compared up to the
    smallest bound.
SEEK-3  A folder is listed if a majority holds one of its witnesses under the newest ballot that was seen. Its other keys
    then do not matter. Otherwise the page ends at its first witness, up to which no owner has skipped; if that leaves the
    page empty, it is listed from the rows.
SEEK-4  An object is listed from a row that is intact and has the ballot of its entry. Otherwise it is read as a register.
SEEK-5  From format level 15 on, an owner packs each shard's tombstones into one string. If all answers for a shard have the
    same string, its keys are deleted. Otherwise they are unpacked, and compared like the other entries.
"""

from __future__ import annotations

import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

import msgpack

from peer.base.lanes import Cold, Lane
from peer.errors import AtollError, Corrupt
from peer.replication import messages
from peer.replication.env import Env, Reply, RowStore
from peer.replication.keys import OBJECT, Space, first_column, prefix_end, unescaped
from peer.replication.messages import ABSTAIN, Abstain
from peer.replication.quorum import Owners, Round, Send
from peer.replication.registers.coordinator import Ring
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
from peer.replication.value import BALLOT_SLICE, payload_in
from ring.levels import TOMBSTONES_LEVEL

FOLDER = b""
"""In a page, the payload of a witness: its folder exists, and the page may lack the folder's other keys."""
NO_INDEX = Abstain("its index of keys is not ready")
WALK_S = 0.5
"""After this time an owner answers with what it has."""
READING_S = 12.0
"""How long the coordinator waits for an owner that is alive. A cold and busy hard disk needs seconds."""
PASSED_MOST = 8_000
"""Entries that an owner passes for one answer."""
STEP_LEAST, STEP_MOST = 4, 1_001
"""Entries that it reads at once: few after a seek past a large folder, more while it needs them all."""
ENTRY_BYTES_MOST = 512 << 10
"""No step follows so many bytes of entries. With the last step, or with rows up to ANSWER_BYTES, they fit a message."""
ANSWER_BYTES = 3 << 20
AHEAD_MOST = 32
"""Rows of one shard that are read at once."""
UNSURE_MOST = 1_000
"""Keys of one page that are read as registers."""
MIN_CACHED_BYTES = 8 << 10
"""An answer with so many bytes of tombstones is cached: until their purge, each listing of a folder above passes them."""


class View(NamedTuple):
    """What a listing shows of the keys."""

    prefix_bytes: int = 0
    delimiter: bytes = b""
    """Keys that have it after their first `prefix_bytes` are in a folder; b"": none is."""
    markers: bool = False
    """Whether delete markers are shown."""

    @property
    def shown(self) -> tuple[int, ...]:
        """The kinds of entries that are shown."""
        return (LIVE, MARKER) if self.markers else (LIVE,)

    def folder_end(self, key: bytes) -> bytes:
        """The first key of the index after the folder of this one; b"" if it is in none."""
        plain = key[0] == OBJECT
        name = key[SPACE_BYTES:] if plain else unescaped(key[SPACE_BYTES:])[0]
        at = name.find(self.delimiter, self.prefix_bytes) if self.delimiter else -1
        if at < 0:
            return b""
        folder = name[: at + len(self.delimiter)]
        return prefix_end(key[:SPACE_BYTES] + (folder if plain else first_column(folder)))


Answer = messages.SeekOk
"""An owner's answer; all keys are those of the index."""


# --- an owner's side


def answer_seek(
    env: Env, rows: RowStore, index: Index, ask: messages.Seek, reply: Reply[Answer], *, at_rest: bool = False
) -> None:
    """Answer a request whose gates admit it, or abstain (SEEK-1). A walk that waits for the disk is made in a thread, and
    not repeated on the loop, where it would go further. So `reply` may be called under another epoch. `at_rest`: no
    commit of a row is queued (INDEX-6)."""
    if not index.ready:
        return reply(NO_INDEX)
    for cached in index.answers:
        if cached.ask == ask:
            return reply(cached.answer)
    until_s = env.now() + WALK_S
    walked: list[Answer | None] = []

    def read() -> None:
        walked.append(walk(rows, ask, lambda: env.now() >= until_s))

    def answer(error: AtollError | None = None) -> None:
        if error is None and walked == [None]:
            index.found_damaged(rotten=True)
        reply(error or (walked[0] if walked and walked[0] else NO_INDEX))

    if not rows.cache.cold:
        with suppress(Cold, Corrupt):
            rows.cache.impatiently(read)
    if at_rest and walked and walked[0]:
        _cache(index, ask, walked[0])
    return answer() if walked else rows.cache.fetch(read, Lane.LISTING, answer)


def _cache(index: Index, ask: messages.Seek, answer: Answer) -> None:
    size = sum(map(len, (answer.tombstones or {}).values()))
    if size >= MIN_CACHED_BYTES:
        size += sum(map(sys.getsizeof, chain(*answer.entries.items(), answer.rows.values())))
        index.cache(CachedAnswer(ask, answer, *_range_of(ask), size))


def _range_of(ask: messages.Seek) -> tuple[bytes, bytes]:
    space = index_key(ask.prefixes[0])
    return space + ask.start, space + ask.end if ask.end else prefix_end(space)


def walk(rows: RowStore, ask: messages.Seek, is_late: Callable[[], bool]) -> Answer | None:
    """Answer a request (SEEK-1); None if an entry is damaged. Once `is_late()`, the answer ends where it is, so that a
    slow disk gives short pages instead of none."""
    view, packed = View(ask.prefix_bytes, ask.delimiter, ask.markers), ask.packed
    shards, shown = {prefix[SHARD_IN_ROW_KEY] for prefix in ask.prefixes}, view.shown
    start, stop = _range_of(ask)
    entries: dict[bytes, bytes] = {}
    gone: dict[bytes, dict[bytes, bytes]] = defaultdict(dict)
    objects: list[bytes] = []
    left, passed, size, behind, bound = ask.limit, 0, 0, b"", None
    step = STEP_LEAST if ask.delimiter else min(ask.limit, STEP_MOST)

    def answer(bound: bytes | None) -> Answer:
        tombstones = {shard: msgpack.packb(its) for shard, its in gone.items()}
        return _with_rows(rows, ask, Answer(entries, {}, bound, tombstones or None), objects, size, is_late)

    while start < stop:
        found, used = read_entries(rows, start, stop, step), 0
        if found is None:
            return None
        for key, entry in found:
            if key < behind:
                continue
            used, bound = used + 1, key
            if (shard := entry[SHARD_IN_ENTRY]) not in shards:
                continue
            size += len(key) + len(entry)
            if (kind := entry[KIND_AT]) == GONE and packed:
                gone[shard][key] = entry
                continue
            entries[key] = entry
            if kind in shown:
                if ask.delimiter and (end := view.folder_end(key)):
                    behind = end
                else:
                    objects.append(key)
                left -= 1
                if not left or len(objects) >= ask.objects:
                    return answer(bound)
        if len(found) < step:
            break
        passed += used
        if passed >= PASSED_MOST or size >= ENTRY_BYTES_MOST or is_late():
            return answer(bound)
        start, step = max(behind, found[-1][0] + b"\0"), min(max(4 * used, STEP_LEAST), STEP_MOST)
    return answer(None)


def _with_rows(
    rows: RowStore, ask: messages.Seek, answer: Answer, objects: list[bytes], size: int, is_late: Callable[[], bool]
) -> Answer:  # fmt: skip
    """Add the rows of those `objects` for which the request wants them. If they are too large or too slow, the answer
    ends earlier. `size`: its bytes so far."""
    prefixes = {prefix[SHARD_IN_ROW_KEY]: prefix for prefix in ask.prefixes[: ask.with_rows]}
    if not (prefixes and objects):
        return answer
    ahead, stop = (
        min(1 + 2 * len(objects) // len(ask.prefixes), AHEAD_MOST),
        objects[-1][SPACE_BYTES:] + b"\0",
    )
    read: dict[bytes, bytes] = {}
    for key in objects:
        prefix = prefixes.get(answer.entries[key][SHARD_IN_ENTRY])
        if prefix is None:
            continue
        row_key, late = prefix + key[SPACE_BYTES:], False
        if row_key not in read:
            read.update(rows.scan("rows", row_key, prefix + stop, ahead))
            late = is_late()
        row = answer.rows[key] = read.get(row_key, b"")
        size += len(key) + len(row)
        if late or size >= ANSWER_BYTES:
            return answer._replace(bound=key)
    return answer


# --- the coordinator's side


@dataclass(slots=True)
class Group:
    """Shards that have the same owners, and the answers that these have given, by member."""

    owners: Owners
    prefixes: list[bytes]
    answers: dict[str, Answer] = field(default_factory=dict)
    asked: Sequence[str] = ()


class Proven(NamedTuple):
    """What answers prove, up to the column `bound` (None: to the end of the range): `entries` (column, payload) exist, the
    rows with the keys `unsure` must be read as registers, and nothing else exists outside the entries' folders."""

    entries: list[tuple[bytes, bytes]]
    unsure: list[bytes]
    bound: bytes | None


class Seek:
    """One attempt at a page: the requests to the owners, and their answers."""

    def __init__(
        self, env: Env, send: Send, ring: Ring, space: Space, view: View, asked: tuple[int, bytes, bytes, int, int]
    ) -> None:  # fmt: skip
        """Ask a majority of each shard's owners, the first of them for rows; in a joint epoch all. `asked`: tag, start,
        end, limit and gate."""
        self._env, self._send, self._space, self._view, self._asked = env, send, space, view, asked
        self._packed = ring.epoch.format_level >= TOMBSTONES_LEVEL
        self.rounds: list[Round[Answer]] = []
        self._open: list[tuple[str, list[Group], Round[Answer]]] = []
        self._answers: list[Answer] = []
        groups: dict[Owners, Group] = {}
        self._shards: dict[bytes, tuple[bytes, Group]] = {}
        for prefix in _prefixes(space):
            owners = ring.owners_of_row(prefix)
            group = groups.get(owners) or groups.setdefault(owners, Group(owners, []))
            group.prefixes.append(prefix)
            self._shards[prefix[SHARD_IN_ROW_KEY]] = prefix, group
        self._groups = list(groups.values())
        everyone = list({member: None for owners in groups for member in owners.everyone})

        order = ring.prefer(everyone)  # one order for all shards, so that few peers are asked
        wanted: dict[str, tuple[list[Group], list[Group]]] = {}
        for owners, group in groups.items():
            need = None if owners.joint else owners.need
            group.asked = [member for member in order if member in owners.everyone][:need]
            for at, member in enumerate(group.asked):
                wanted.setdefault(member, ([], []))[bool(at) and not owners.joint].append(group)
        for member in reversed(wanted):  # this peer last, so that the others work meanwhile
            self._ask(member, *wanted[member])

    def ask_the_others(self) -> None:
        """Ask the owners that were not asked yet, for rows, too."""
        wanted: dict[str, list[Group]] = {}
        for group in self._groups:
            for member in group.owners.everyone:
                if member not in group.asked:
                    wanted.setdefault(member, []).append(group)
            group.asked = group.owners.everyone
        for member, groups in wanted.items():
            self._ask(member, groups, [])

    def _ask(self, member: str, with_rows: list[Group], without: list[Group]) -> None:
        tag, start, end, limit, gate = self._asked
        prefixes = [prefix for group in with_rows + without for prefix in group.prefixes]
        objects = min(limit, limit * 3 * len(prefixes) // (2 * self._space.shards) + 8)
        rows = sum(len(group.prefixes) for group in with_rows)
        message = messages.Seek(
            tag, prefixes, rows, start, end, limit, objects, gate, *self._view, self._packed
        )
        one = Round(self._env, self._send, message, 1, READING_S)
        self.rounds.append(one)
        self._open.append((member, with_rows + without, one))
        one.start([member])

    def lacks_index(self) -> bool:
        """Whether an owner has abstained or has another epoch. It might answer from its rows."""
        return any(one.refused_with(ABSTAIN) or one.refused_with(messages.STALE) for one in self.rounds)

    def has_majorities(self) -> bool:
        """Whether the answers so far are enough (SEEK-2)."""
        self._take()
        return all(group.owners.majority(group.answers) for group in self._groups)

    def has_all(self) -> bool:
        """Whether every owner has answered."""
        self._take()
        return all(len(group.answers) == len(group.owners.everyone) for group in self._groups)

    def _take(self) -> None:
        for member, groups, one in self._open:
            if one.oks:
                answer = one.reply
                if answer.tombstones:  # `_unpack` adds entries, and this peer's own answer may be cached
                    answer = answer._replace(entries=dict(answer.entries))
                self._answers.append(answer)
                for group in groups:
                    group.answers[member] = answer
        self._open = [asked for asked in self._open if not asked[2].oks]

    def judge(self) -> Proven | None:
        """What the answers prove, once they are enough; as `judge`."""
        return judge(self._answers, self._shards, self._view, self._asked[3])


@lru_cache(maxsize=256)
def _prefixes(space: Space) -> tuple[bytes, ...]:
    return tuple(map(space.prefix, range(space.shards)))


def judge(
    answers: Sequence[Answer], groups: Mapping[bytes, tuple[bytes, Group]], view: View, limit: int
) -> Proven | None:
    """Compare the answers (SEEK-2 to SEEK-5), until `limit` keys are listed. `groups` maps the two bytes of each shard's
    number to its prefix and group, which has the answers of a majority. None if a doubtful folder leaves the page empty."""
    bound, shown = min((one.bound for one in answers if one.bound is not None), default=None), view.shown
    _unpack(answers, groups)
    held, skips = _compare(answers, groups, shown)
    ends = (
        {key: view.folder_end(key) for key in skips if bound is None or key <= bound}
        if view.delimiter
        else {}
    )
    folders = {
        end: True for key, end in ends.items() if end and held[key][KIND_AT] in shown
    }  # True: yet to be listed
    doubted = min((key for key, end in ends.items() if end and end not in folders), default=None)
    bound = doubted or bound
    rows = {(key, row[BALLOT_SLICE]): row for one in answers for key, row in one.rows.items()}
    entries: list[tuple[bytes, bytes]] = []
    unsure: list[bytes] = []
    there = (*shown, UNCLEAR)
    for key in sorted([key for key, entry in held.items() if entry[KIND_AT] in there]):
        if bound is not None and key > bound:
            break
        entry, column = held[key], key[SPACE_BYTES:]
        if folders and (end := ends[key] if key in ends else view.folder_end(key)) in folders:
            if not folders[end] or entry[KIND_AT] == UNCLEAR:
                continue
            folders[end] = False
            entries.append((column, FOLDER))
        else:
            row_key = groups[entry[SHARD_IN_ENTRY]][0] + column
            try:
                payload = payload_in(row_key, rows[key, entry[BALLOT_IN_ENTRY]])
            except (KeyError, Corrupt):
                payload = None
            entries.append((column, payload)) if payload else unsure.append(row_key)
        if len(entries) >= limit or len(unsure) >= UNSURE_MOST:
            bound = key
            break
    if doubted and not entries:
        return None
    return Proven(entries, unsure, None if bound is None else bound[SPACE_BYTES:])


def _unpack(answers: Sequence[Answer], groups: Mapping[bytes, tuple[bytes, Group]]) -> None:
    """Add the tombstones of the shards on which owners differ to the entries of their answers (SEEK-5)."""
    for shard in {shard: None for answer in answers for shard in answer.tombstones or ()}:
        given = groups[shard][1].answers.values()
        packs = [(answer.tombstones or {}).get(shard) for answer in given]
        if packs.count(packs[0]) < len(packs):
            for answer, pack in zip(given, packs, strict=True):
                if pack:
                    answer.entries.update(msgpack.unpackb(pack))


def _compare(
    answers: Sequence[Answer], groups: Mapping[bytes, tuple[bytes, Group]], shown: tuple[int, ...]
) -> tuple[dict[bytes, bytes], Iterable[bytes]]:
    """The entry that decides each key, UNCLEAR if none does; and the keys that any owner shows."""
    held = answers[0].entries
    if not all(one.entries == held for one in answers[1:]) or any(
        len(group.answers) != len(answers) for _, group in groups.values()
    ):
        held = {}
        for (key, entry), count in Counter(
            chain.from_iterable(one.entries.items() for one in answers)
        ).items():
            group = groups[entry[SHARD_IN_ENTRY]][1]
            held[key] = entry if count == len(group.answers) else _newest(key, group)
    else:
        answers = answers[:1]
    return held, (key for one in answers for key, entry in one.entries.items() if entry[KIND_AT] in shown)


def _newest(key: bytes, group: Group) -> bytes:
    """The newest entry of a key on which owners differ, if it `is_proven`. Otherwise an UNCLEAR one without a ballot."""
    copies = {member: one.entries[key] for member, one in group.answers.items() if key in one.entries}
    best = max(copies.values())
    holders = [member for member, entry in copies.items() if entry == best]
    if is_proven(group.owners, holders, group.answers.keys() - copies.keys(), best[KIND_AT] == GONE):
        return best
    return NO_BALLOT + bytes((UNCLEAR,)) + best[SHARD_IN_ENTRY]


def is_proven(owners: Owners, holders: Collection[str], lacking: Collection[str], is_tombstone: bool) -> bool:
    """Whether a listing may believe the newest value of a key on which owners differ: if a majority holds it (REG-2). A
    tombstone also if a majority lacks the key: it was purged there or never chosen, and a read would store it again."""
    return owners.majority(holders) or (is_tombstone and owners.majority(lacking))
