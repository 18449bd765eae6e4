"""Where a key is stored: the answer of `GET /v1/cluster/ring/lookup` as rows and as marks on the map. Pure.

What the peer did not report is unknown, such as `holds` if it is null.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from peer.base.reports.node_status import fragments_to_show
from tui.clean import clean_name
from tui.model import DASH, LOOKS, Peer, colour_of, size_words
from tui.partitions.heatmap import CHUNK, KEY
from tui.widgets.rows import Cell, Column

if TYPE_CHECKING:
    from peer.base.reports.records import Chunk, ChunkCopy, Lookup, Owner


def chunks_of(lookup: Lookup) -> list[Chunk]:
    return stored["chunks"] if (stored := lookup.get("object")) else []


def next_of(lookup: Lookup) -> int | None:
    """Where the list of chunks continues; None at its end."""
    return stored["next"] if (stored := lookup.get("object")) else None


def spots_of(lookup: Lookup) -> dict[int, str]:
    """The marks for the map, by partition: KEY for the key's partition, CHUNK for any other that has a listed chunk."""
    chunks = {chunk["partition"]: CHUNK for chunk in chunks_of(lookup) if "partition" in chunk}
    return chunks | ({lookup["partition"]: KEY} if "partition" in lookup else {})


def summary(lookup: Lookup, *, unicode: bool) -> tuple[str, str]:
    bucket, partition = clean_name(lookup["bucket"], unicode=unicode), _number(lookup.get("partition"))
    if lookup["key"] is None:
        return f"bucket {bucket}: its first rows are in partition {partition}", ""
    where = f"{bucket}/{clean_name(lookup['key'], unicode=unicode)}: partition {partition}"
    if (stored := lookup.get("object")) is None:
        return f"{where}; there is no such object", "yellow"
    size, chunks = size_words(stored.get("size")), stored["chunks"]
    if not chunks:
        return f"{where}, {size} beside its metadata, no chunks", ""
    more = ", m shows further ones" if stored["next"] is not None else ""
    return f"{where}, {size}, chunks {_ordinal(chunks[0])} to {_ordinal(chunks[-1])}{more}", ""


@dataclass(frozen=True, slots=True)
class LookupRow:
    """An owner of the key's partition, or a chunk with its copies. `exists`: the object is known to exist."""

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


def rows_of(lookup: Lookup, peers: Mapping[str, Peer], *, unicode: bool) -> list[LookupRow]:
    rest = peers, unicode, bool(lookup.get("object"))
    rows = [
        LookupRow(f"owner {number}", f"owner {number}", lookup.get("partition"), None, [owner], *rest)
        for number, owner in enumerate(lookup["owners"], 1)
    ]
    for chunk in chunks_of(lookup):
        what = f"chunk {_ordinal(chunk)}"
        where, size = chunk.get("partition"), chunk.get("size")
        coded = chunk if "standing" in chunk and "fragments" in chunk else None
        rows.append(LookupRow(f"{what} {chunk['name']}", what, where, size, chunk["copies"], *rest, coded))
    return rows


def _copies(row: LookupRow) -> Cell:
    if row.coded is not None:
        return _fragments(row.coded, row)
    words = "  ".join(_holder(holder, row) for holder in row.holders) or DASH
    return words, _colour(row) if row.exists else ""


def _fragments(chunk: Chunk, row: LookupRow) -> Cell:
    """The chunk's state, its whole copies, and each fragment as INDEX:PEER."""
    copies = [holder["name"] for holder in row.holders if holder.get("holds")]
    words = [f"{chunk['standing']['word']}:", *copies]
    for fragment in fragments_to_show(chunk):
        node = fragment["node"]
        holds = node and node.get("holds")
        mark = (
            "(misplaced)"
            if fragment.get("misplaced")
            else ""
            if holds
            else "(?)"
            if holds is None
            else "(lacks)"
        )
        words.append(f"{_number(fragment.get('index'))}:{node['name'] + mark if node else 'vacant'}")
    return " ".join(words), colour_of(chunk["standing"]["look"])


def _holder(holder: Owner | ChunkCopy, row: LookupRow) -> str:
    peer = row.peers.get(holder["id"])
    look = peer.look if peer is not None else LOOKS.get(holder["state"], LOOKS["unknown"])
    words = [f"{look.sign(row.unicode)} {holder['name'] or DASH}"]
    is_alone = len(row.holders) == 1  # a row of several has no room for more than the signs
    if is_alone and look.word != "alive":
        words.append(f"({look.word})")
    if row.exists:
        it = " it" if is_alone else ""
        words.append({True: f"has{it}", False: f"lacks{it}", None: "?"}[holder.get("holds")])
    return " ".join(words)


def _colour(row: LookupRow) -> str:
    """Green if every holder is up and has its copy; yellow if only some are, or if a copy is unknown; else red."""
    available = [
        holder.get("holds") and not (holder["id"] in row.peers and row.peers[holder["id"]].standing["down"])
        for holder in row.holders
    ]
    if available and all(available):
        return "green"
    return "yellow" if any(available) or any(holder.get("holds") is None for holder in row.holders) else "red"


def _plain(text_of: Callable[[LookupRow], str]) -> Callable[[LookupRow], Cell]:
    return lambda row: (text_of(row), "")


def _ordinal(chunk: Chunk) -> str:
    return _number(chunk["index"] + 1 if "index" in chunk else None)


def _number(value: int | None) -> str:
    return DASH if value is None else f"{value:,}"


LOOKUP_COLUMNS: Sequence[Column[LookupRow]] = (
    Column("what", 10, 0, _plain(lambda row: row.what)),
    Column("part", 6, 1, _plain(lambda row: _number(row.partition)), right=True),
    Column("size", 8, 2, _plain(lambda row: size_words(row.size)), right=True),
    Column("who has it", 58, 0, _copies, grows=True),
)
