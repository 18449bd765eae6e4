"""Where an object is stored: which members own its head and its chunks, and which of them hold a copy or a fragment now.

Each member that may hold a copy gets one message about all chunks of an answer. If a member is dead, does not answer,
or has a version that does not know the message, its `holds` is null, for unknown. Fragments are asked for chunk by chunk.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from peer.base.lanes import Lane
from peer.base.words import counted, names
from peer.errors import NotFound, invalid_argument
from peer.objects.heads import Head
from peer.objects.layout import Piece, Pieces
from peer.objects.store import Objects
from peer.replication import messages
from peer.replication.ballot import NONE
from peer.replication.env import Reply
from peer.replication.keys import partition_in
from peer.replication.messages import Items
from peer.replication.quorum import Poll
from peer.replication.replica import Replica
from peer.reports import records
from peer.status.members import Snapshot
from peer.status.node_status import ACT, FINE, MIND
from ring.hashing import partition_of

CHUNKS_MOST = 100
"""The most chunks in one answer."""
ASK_S = 2.0
LOCATED_AT_ONCE = 10

Located = Mapping[str, Collection[tuple[int, int]]]
"""For each member that answered: k and index of its fragments of one chunk."""


class Lookup:
    """Answers /v1/cluster/ring/lookup, and tells the other peers which copies this one holds."""

    def __init__(self, replica: Replica, objects: Objects, snapshot: Callable[[], Snapshot]) -> None:
        """`snapshot()` returns what this peer knows about the members now."""
        self._replica = replica
        self._send = replica.preference.patient(replica.send)
        self._objects = objects
        self._snapshot = snapshot
        replica.serve_reading(messages.Holds, self._on_holds, Lane.LISTING, votes=False)

    async def find(self, bucket: str, key: bytes | None, chunks_from: int | None = None) -> records.Lookup:
        """The answer of /v1/cluster/ring/lookup: the members that own a key's head; without a key, the owners of the
        bucket's shard 0. While the ring is being changed, these are the new owners.

        With a key and `chunks_from`, the answer also says which owners hold the newest head (`holds`), and `object` has
        at most CHUNKS_MOST chunks from that number on. Both are None if there is no such object. The object's head is
        read for this, which may repair it.

        Raises Invalid for a missing or malformed bucket name, NotFound for an unknown one, and the errors of a read.
        """
        if not bucket:
            raise invalid_argument("name a bucket: /v1/cluster/ring/lookup?bucket=B&key=K")
        known = await self._objects.buckets.find(bucket)
        snapshot = self._snapshot()
        epoch = snapshot.epoch
        space = known.objects(epoch.partition_power)
        row = space.row_key(key) if key is not None else space.prefix(0)
        members = {member.id: member for member in epoch.members}
        ids = [owner for owner in self._replica.owners_of_row(row).sets[-1] if owner in members]
        owners: list[records.Owner] = [
            {
                "id": owner,
                "name": members[owner].name,
                "state": snapshot.state(owner),
                "api_url": snapshot.addresses(members[owner])["api_url"],
            }
            for owner in ids
        ]
        told: records.Lookup = {
            "bucket": bucket,
            "key": None if key is None else key.decode(),
            "partition": partition_in(row),
            "placement": row[3:13].hex(),
            "owners": owners,
        }
        if epoch.has_fragments:
            told["coded"] = True
        if key is None or chunks_from is None:
            return told
        holds = await self._heads(row, known.generation, ids)  # before the read below, which repairs heads
        found = await self._object(bucket, key, chunks_from)
        if found is None:
            holds = dict.fromkeys(ids)
        return told | {"owners": [one | {"holds": holds[one["id"]]} for one in owners], "object": found}

    async def _heads(self, row: bytes, gate: int, owners: Sequence[str]) -> dict[str, bool | None]:
        """Owner -> whether it holds the newest head that any of these owners has. None if it is believed dead, refused
        or did not answer, or if no answer shows a head. `row`: the head's row key. `gate`: the generation of the
        bucket's configuration."""
        living = [owner for owner in owners if self._replica.may_be_alive(owner)]
        message = messages.Ballot(self._replica.tag, row, gate)
        poll = Poll(self._replica.env, self._send, message, living, ASK_S)
        await poll.run()
        ballots = {member: reply.ballot for member, reply in poll.oks}
        newest = max(ballots.values(), default=NONE)
        if newest == NONE:
            return dict.fromkeys(owners)
        return {owner: ballots[owner] == newest if owner in ballots else None for owner in owners}

    async def _object(self, bucket: str, key: bytes, first: int) -> records.ObjectChunks | None:
        """Size, ETag and at most CHUNKS_MOST chunks from number `first` on, each with its owners and other holders;
        None if there is no such object. Raises the errors of a read."""
        try:
            found = await self._objects.find(bucket, key, inline=False)
        except NotFound as error:
            if error.code != "NoSuchKey":
                raise
            return None
        head = found.head
        pieces = await self._pieces(head, first)
        places = {piece.name: self._places(piece.name) for piece in pieces}
        held, located = await self._held(places), await self._located(list(places))
        snapshot = self._snapshot()
        power = snapshot.epoch.partition_power
        chunks: list[records.Chunk] = []
        for piece in pieces:
            name = piece.name
            partition = partition_of(name, power)
            owners = snapshot.epoch.table.owners(partition)
            copies = [*owners, *(m for m in places[name] if m not in owners and held.get((m, name)))]
            chunk: records.Chunk = {
                "index": piece.number,
                "name": name.hex(),
                "partition": partition,
                "size": piece.stored,
                "copies": [_copy(snapshot, member, held.get((member, name))) for member in copies],
            }
            chunks.append(with_fragments(chunk, snapshot, located.get(name, {})))
        return {
            "size": head.size,
            "etag": head.etag,
            "chunks": chunks,
            "next": pieces[-1].number + 1 if pieces and pieces[-1].stop < head.size else None,
        }

    def _places(self, name: bytes) -> list[str]:
        """The members that may hold a chunk: its owners, those of earlier rings, and those that stand in for an owner."""
        partition = partition_of(name, self._replica.epoch.partition_power)
        return list(dict.fromkeys((*self._replica.places_of(name), *self._replica.fallbacks(partition))))

    async def _pieces(self, head: Head, first: int) -> list[Piece]:
        """The object's chunks from number `first` on, at most CHUNKS_MOST. Reads the manifests that list them, and
        raises the errors of those reads."""
        pieces = Pieces(self._objects.chunks.load, head, self._replica.epoch.chunk_bytes, first=first)
        found: list[Piece] = []
        while len(found) < CHUNKS_MOST and (piece := await pieces.next()):
            found.append(piece)
        return found

    async def _held(self, places: Mapping[bytes, Iterable[str]]) -> dict[tuple[str, bytes], bool]:
        """Ask the members in `places` (chunk name -> members) which of these chunks they hold. Returns (member, chunk
        name) -> whether it does, for the members that answer. Those believed dead are not asked."""
        wanted: dict[str, list[bytes]] = {}
        for name, members in places.items():
            for member in members:
                if self._replica.may_be_alive(member):
                    wanted.setdefault(member, []).append(name)
        polls = []
        for member, asked in wanted.items():
            poll = Poll(self._replica.env, self._send, messages.Holds(0, asked), [member], ASK_S)
            polls.append((asked, poll, poll.run()))
        held: dict[tuple[str, bytes], bool] = {}
        for asked, poll, ended in polls:
            await ended
            for member, reply in poll.oks:
                held |= {(member, name): bool(here) for name, here in zip(asked, reply.items, strict=False)}
        return held

    async def _located(self, chunks: Sequence[bytes]) -> dict[bytes, Located]:
        """Ask the holders of these chunks for their fragments; all members while fragments may be misplaced. One that is
        silent is not asked again."""
        replica, found, silent = self._replica, dict[bytes, Located](), set[str]()
        for at in range(0, len(chunks) if replica.epoch.has_fragments else 0, LOCATED_AT_ONCE):
            epoch, polls = replica.epoch, []
            for name in chunks[at : at + LOCATED_AT_ONCE]:
                members: Iterable[str] = (member.id for member in epoch.everybody)
                if epoch.seats is not None and not epoch.unsettled:
                    members = epoch.holders(partition_of(name, epoch.partition_power))
                asked = [one for one in members if one not in silent and replica.may_be_alive(one)]
                poll = Poll(replica.env, self._send, messages.Locate(replica.tag, name), asked, ASK_S)
                polls.append((name, asked, poll, poll.run()))
            for name, asked, poll, ended in polls:
                await ended
                found[name] = {
                    one: [(k, index) for k, index in reply.items if k > 1] for one, reply in poll.oks
                }
                silent.update(one for one in asked if one not in found[name])
        return found

    def _on_holds(self, message: messages.Holds, reply: Reply[Items[bool]]) -> None:
        """The durable rows decide, and the bytes are not read. A chunk known to be damaged or lost is not held."""
        store = self._objects.chunks.store
        reply(Items([store.find(name) is not None for name in message.names[:CHUNKS_MOST]]))


def with_fragments(chunk: records.Chunk, snapshot: Snapshot, located: Located) -> records.Chunk:
    """The chunk with its `fragments` and `standing`, if it has or should have any."""
    epoch, partition = snapshot.epoch, chunk["partition"]
    there = sorted((k, index, member) for member, some in located.items() for k, index in some)
    fragments: list[records.Fragment] = [
        {"k": k, "index": index, "node": _copy(snapshot, member, True), "misplaced": True}
        for k, index, member in there
        if not epoch.is_seat(member, partition, k, index)
    ]
    seated: list[records.Fragment] = []
    if epoch.seats is not None and (epoch.coded(chunk["size"]) or len(fragments) < len(there)):
        k = epoch.seats.code.k
        for index, holder in enumerate(epoch.seats.holders(partition)):
            holds = (k, index) in located[holder] if holder and holder in located else None
            node = None if holder is None else _copy(snapshot, holder, holds)
            seated.append({"k": k, "index": index, "node": node, "misplaced": False})
    if not (seated or fragments):
        return chunk
    copies = sum(bool(one["holds"]) for one in chunk["copies"])
    in_seats = len(there) - len(fragments)
    needs = {k: k - len({index for other, index, _ in there if other == k}) for k, _, _ in there}
    readable = any(lacking <= 0 for lacking in needs.values())
    standing: records.ChunkStanding
    if seated and in_seats == len(seated):
        standing = {"word": str(epoch.code), "look": FINE}
    elif copies:
        word = counted(copies, "copy", "copies") + (", to be coded" if seated else "")
        word += _stand_ins(chunk, epoch.table.owners(partition))
        standing = {"word": word, "look": FINE if copies >= epoch.table.width else MIND}
    elif not readable:
        standing = {"word": f"unreadable: {counted(len(there), 'fragment')} found", "look": ACT}
    elif fragments:
        standing = {
            "word": "to be moved" if seated and seated[0]["k"] in needs else "to be recoded",
            "look": MIND,
        }
    else:
        standing = {"word": f"{in_seats} of {len(seated)} fragments", "look": MIND}
    shown = chunk["copies"] if copies or not there else []
    return chunk | {"copies": shown, "fragments": seated + fragments, "standing": standing}


def _stand_ins(chunk: records.Chunk, owners: Collection[str]) -> str:
    """Says why more peers are listed than there are copies; "" unless others keep copies for owners."""
    away = [one["name"] for one in chunk["copies"] if one["id"] in owners and not one["holds"]]
    others = sum(one["id"] not in owners for one in chunk["copies"] if one["holds"])
    return f" ({min(others, len(away))} in place of {names(away)})" if away and others else ""


def _copy(snapshot: Snapshot, member: str, holds: bool | None) -> records.ChunkCopy:
    name = next((one.name for one in snapshot.epoch.everybody if one.id == member), member[:8])
    return {"id": member, "name": name, "state": snapshot.state(member), "holds": holds}
