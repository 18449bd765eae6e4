"""Where a key is stored: the answer of `GET /v1/cluster/ring/lookup` as rows and as marks on the map. Pure.

What the peer did not report is unknown: `holds` if it is null, and the chunks if an older peer answers.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from peer.status.node_status import fragments_to_show
from tui.clean import clean_name
from tui.model import DASH, LOOKS, Peer, colour_of, size_words
from tui.partitions.heatmap import CHUNK, KEY
from tui.widgets.rows import Cell, Column

if TYPE_CHECKING:
    from peer.reports.records import Chunk, ChunkCopy, Lookup, Owner


def chunks_of(found: Lookup) -> list[Chunk]:
    return stored["chunks"] if (stored := found.get("object")) else []


def next_of(found: Lookup) -> int | None:
    """Where the list of chunks continues; None at its end."""
    return stored["next"] if (stored := found.get("object")) else None


def spots_of(found: Lookup) -> dict[int, str]:
    """The marks for the map, by partition: KEY for the key's partition, CHUNK for any other that has a listed chunk."""
    chunks = {chunk["partition"]: CHUNK for chunk in chunks_of(found) if "partition" in chunk}
    return chunks | ({found["partition"]: KEY} if "partition" in found else {})


def summary(found: Lookup, *, unicode: bool) -> tuple[str, str]:
    """The result of the lookup in a sentence, and its colour."""
    bucket, partition = clean_name(found["bucket"], unicode=unicode), _number(found.get("partition"))
    if found["key"] is None:
        return f"bucket {bucket}: its first rows are in partition {partition}", ""
    where = f"{bucket}/{clean_name(found['key'], unicode=unicode)}: partition {partition}"
    if "object" not in found:
        return f"{where}; the peer that answered does not report chunks (an older version?)", "yellow"
    if (stored := found["object"]) is None:
        return f"{where}; there is no such object", "yellow"
    size, chunks = size_words(stored.get("size")), stored["chunks"]
    if not chunks:
        return f"{where}, {size} beside its metadata, no chunks", ""
    more = ", m shows further ones" if stored["next"] is not None else ""
    return f"{where}, {size}, chunks {_ordinal(chunks[0])} to {_ordinal(chunks[-1])}{more}", ""


@dataclass(frozen=True, slots=True)
class FoundRow:
    """A row of the table: an owner of the key's partition, or a chunk with its copies. `key` identifies the row;
    `exists`: whether the object is known to exist; `peers`: by id, how they are doing now."""

    key: str
    what: str
    partition: int | None
    size: int | None
    holders: Sequence[Owner | ChunkCopy]
    peers: Mapping[str, Peer]
    unicode: bool
    exists: bool
    coded: Chunk | None = None
    """The chunk, if it has or should have fragments."""


def rows_of(found: Lookup, peers: Mapping[str, Peer], *, unicode: bool) -> list[FoundRow]:
    """A row for each owner, then one for each chunk."""
    rest = peers, unicode, bool(found.get("object"))
    rows = [
        FoundRow(f"owner {number}", f"owner {number}", found.get("partition"), None, [owner], *rest)
        for number, owner in enumerate(found["owners"], 1)
    ]
    for chunk in chunks_of(found):
        what = f"chunk {_ordinal(chunk)}"
        where, size = chunk.get("partition"), chunk.get("size")
        coded = chunk if "standing" in chunk and "fragments" in chunk else None
        rows.append(FoundRow(f"{what} {chunk['name']}", what, where, size, chunk["copies"], *rest, coded))
    return rows


def _copies(row: FoundRow) -> Cell:
    """The cell "who has it": the row's holders, coloured if the object exists."""
    if row.coded is not None:
        return _fragments(row.coded, row)
    words = "  ".join(_holder(one, row) for one in row.holders) or DASH
    return words, _colour(row) if row.exists else ""


def _fragments(chunk: Chunk, row: FoundRow) -> Cell:
    """The peer's judgement, the copies, and each fragment as INDEX:PEER."""
    copies = [one["name"] for one in row.holders if one.get("holds")]
    words = [f"{chunk['standing']['word']}:", *copies]
    for one in fragments_to_show(chunk):
        node = one["node"]
        holds = node and node.get("holds")
        mark = (
            "(misplaced)" if one.get("misplaced") else "" if holds else "(?)" if holds is None else "(lacks)"
        )
        words.append(f"{_number(one.get('index'))}:{node['name'] + mark if node else 'vacant'}")
    return " ".join(words), colour_of(chunk["standing"]["look"])


def _holder(one: Owner | ChunkCopy, row: FoundRow) -> str:
    """A peer's standing and name, and, if the object exists, whether it has its copy."""
    peer = row.peers.get(one["id"])
    look = peer.look if peer is not None else LOOKS.get(one["state"], LOOKS["unknown"])
    words = [f"{look.sign(row.unicode)} {one['name'] or DASH}"]
    is_alone = len(row.holders) == 1  # a row of several has no room for more than the signs
    if is_alone and look.word != "alive":
        words.append(f"({look.word})")
    if row.exists:
        it = " it" if is_alone else ""
        words.append({True: f"has{it}", False: f"lacks{it}", None: "?"}[one.get("holds")])
    return " ".join(words)


def _colour(row: FoundRow) -> str:
    """Green if every holder has its copy and is not down. Yellow if only some are like that, or if a copy is unknown.
    Otherwise red."""
    there = [
        one.get("holds") and not (one["id"] in row.peers and row.peers[one["id"]].standing["down"])
        for one in row.holders
    ]
    if there and all(there):
        return "green"
    return "yellow" if any(there) or any(one.get("holds") is None for one in row.holders) else "red"


def _plain(words: Callable[[FoundRow], str]) -> Callable[[FoundRow], Cell]:
    """Turn `words` into a column's cell function, without a style."""
    return lambda row: (words(row), "")


def _ordinal(chunk: Chunk) -> str:
    return _number(chunk["index"] + 1 if "index" in chunk else None)


def _number(value: int | None) -> str:
    """The value with thousands separators; a dash for None."""
    return DASH if value is None else f"{value:,}"


FOUND_COLUMNS: Sequence[Column[FoundRow]] = (
    Column("what", 10, 0, _plain(lambda row: row.what)),
    Column("part", 6, 1, _plain(lambda row: _number(row.partition)), right=True),
    Column("size", 8, 2, _plain(lambda row: size_words(row.size)), right=True),
    Column("who has it", 58, 0, _copies, grows=True),
)
