"""Where a key is stored: the answer of `GET /v1/cluster/ring/lookup` as rows and as marks on the map. Pure.

What the peer did not report is unknown: `holds` if it is null, and the chunks if an older peer answers.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

from tui.clean import clean_name
from tui.fields import Json, as_int, as_list, as_mapping
from tui.heatmap import CHUNK, KEY
from tui.model import DASH, LEAVING, LOOKS, Peer, size_words
from tui.rows import Cell, Column


@dataclass(frozen=True, slots=True)
class Holder:
    """A peer that should hold a copy. `holds`: whether it does; None if that is not known."""

    id: str
    name: str
    state: str
    holds: bool | None


@dataclass(frozen=True, slots=True)
class Chunk:
    index: int | None
    name: str
    partition: int | None
    size: int | None
    copies: tuple[Holder, ...]


@dataclass(frozen=True, slots=True)
class Found:
    """`reports_chunks`: False if the peer that answered is too old to report chunks. `size`: None if there is no such
    object, or if chunks are not reported. `next`: where the list of chunks continues; None at its end."""

    bucket: str
    key: str | None
    partition: int | None
    owners: tuple[Holder, ...]
    reports_chunks: bool
    size: int | None
    chunks: tuple[Chunk, ...]
    next: int | None

    @property
    def spots(self) -> dict[int, str]:
        """The marks for the map, by partition: KEY for the key's partition, CHUNK for any other that has a listed
        chunk."""
        chunks = {chunk.partition: CHUNK for chunk in self.chunks if chunk.partition is not None}
        return chunks | ({} if self.partition is None else {self.partition: KEY})


def found_of(answer: Json) -> Found:
    """Parse the answer of `GET /v1/cluster/ring/lookup`. Unknown keys are ignored; missing ones become unknown
    values."""
    found = as_mapping(answer.get("object"))
    key = answer.get("key")
    return Found(
        bucket=str(answer.get("bucket") or DASH),
        key=None if key is None else str(key),
        partition=as_int(answer.get("partition")),
        owners=_holders(answer.get("owners")),
        reports_chunks="object" in answer,
        size=as_int(found.get("size")),
        chunks=tuple(
            Chunk(
                as_int(one.get("index")),
                str(one.get("name") or DASH),
                as_int(one.get("partition")),
                as_int(one.get("size")),
                _holders(one.get("copies")),
            )
            for one in map(as_mapping, as_list(found.get("chunks")))
        ),
        next=as_int(found.get("next")),
    )


def _holders(peers: object) -> tuple[Holder, ...]:
    """Parse a list of owners or of a chunk's copies in the lookup's answer."""
    return tuple(
        Holder(
            str(one.get("id") or ""),
            str(one.get("name") or one.get("id") or DASH),
            str(one.get("state") or "unknown"),
            holds if isinstance(holds := one.get("holds"), bool) else None,
        )
        for one in map(as_mapping, as_list(peers))
    )


def summary(found: Found, *, unicode: bool) -> tuple[str, str]:
    """The result of the lookup in a sentence, and its colour."""
    bucket = clean_name(found.bucket, unicode=unicode)
    if found.key is None:
        return f"bucket {bucket}: its first rows are in partition {_number(found.partition)}", ""
    where = f"{bucket}/{clean_name(found.key, unicode=unicode)}: partition {_number(found.partition)}"
    if not found.reports_chunks:
        return f"{where}; the peer that answered does not report chunks (an older version?)", "yellow"
    if found.size is None:
        return f"{where}; there is no such object", "yellow"
    if not found.chunks:
        return f"{where}, {size_words(found.size)} beside its metadata, no chunks", ""
    first, last = found.chunks[0].index, found.chunks[-1].index
    more = ", m shows further ones" if found.next is not None else ""
    return f"{where}, {size_words(found.size)}, chunks {_number(first)} to {_number(last)}{more}", ""


@dataclass(frozen=True, slots=True)
class FoundRow:
    """A row of the table: an owner of the key's partition, or a chunk with its copies. `key` identifies the row;
    `exists`: whether the object is known to exist."""

    key: str
    what: str
    partition: int | None
    size: int | None
    holders: tuple[Holder, ...]
    unicode: bool
    exists: bool


def rows_of(found: Found, peers: Mapping[str, Peer], *, unicode: bool) -> list[FoundRow]:
    """A row for each owner, then one for each chunk. A peer's state is taken from `peers` (by id) if it is there, as
    that is newer than the answer."""

    def now(holders: Sequence[Holder]) -> tuple[Holder, ...]:
        """The holders, each with its current state from `peers` if it is listed there."""
        return tuple(
            Holder(one.id, one.name, peers[one.id].state if one.id in peers else one.state, one.holds)
            for one in holders
        )

    there = found.size is not None
    owners = (
        FoundRow(f"owner {number}", f"owner {number}", found.partition, None, now([owner]), unicode, there)
        for number, owner in enumerate(found.owners, 1)
    )
    chunks = (
        FoundRow(
            f"chunk {chunk.index} {chunk.name}",
            f"chunk {_number(chunk.index)}",
            chunk.partition,
            chunk.size,
            now(chunk.copies),
            unicode,
            there,
        )
        for chunk in found.chunks
    )
    return list(chain(owners, chunks))


def _copies(row: FoundRow) -> Cell:
    """The cell "who has it": the row's holders, coloured if the object exists."""
    words = "  ".join(_holder(one, row) for one in row.holders) or DASH
    return words, _colour(row.holders) if row.exists else ""


def _holder(one: Holder, row: FoundRow) -> str:
    """A peer's state and name, and, if the object exists, whether it has its copy."""
    look = LOOKS.get(one.state, LOOKS["unknown"])
    words = [f"{look.glyph if row.unicode else look.plain} {one.name}"]
    if one.state != "alive":
        words.append(look.word)
    if row.exists:
        words.append({True: "has", False: "lacks", None: "?"}[one.holds])
    return " ".join(words)


def _colour(holders: Sequence[Holder]) -> str:
    """Green if every holder has its copy and is alive, suspect or LEAVING. Yellow if only some are like that, or if a
    copy is unknown. Otherwise red."""
    there = [one.holds is True and one.state in ("alive", "suspect", *LEAVING) for one in holders]
    if there and all(there):
        return "green"
    return "yellow" if any(there) or any(one.holds is None for one in holders) else "red"


def _plain(words: Callable[[FoundRow], str]) -> Callable[[FoundRow], Cell]:
    """Turn `words` into a column's cell function, without a style."""
    return lambda row: (words(row), "")


def _number(value: int | None) -> str:
    """The value with thousands separators; a dash for None."""
    return DASH if value is None else f"{value:,}"


FOUND_COLUMNS: Sequence[Column[FoundRow]] = (
    Column("what", 10, 0, _plain(lambda row: row.what)),
    Column("part", 6, 1, _plain(lambda row: _number(row.partition)), right=True),
    Column("size", 8, 2, _plain(lambda row: size_words(row.size)), right=True),
    Column("who has it", 40, 0, _copies, grows=True),
)
