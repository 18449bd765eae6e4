"""Finds out where an object is stored: which members should have its metadata and chunks, and which really do.

In the result, `holds` shows whether a member has a head, copy or fragment. It is None if the member is dead or silent.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from atoll.errors import NotFound, invalid_argument
from peer.base.lanes import Lane
from peer.base.reports import records
from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.words import counted, names
from peer.health.status.members import Snapshot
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
from ring.epoch import Epoch
from ring.hashing import partition_of

CHUNKS_MOST = 100
ASK_S = 2.0
"""How long to wait for a member's reply."""
LOCATED_AT_ONCE = 10
"""How many chunks are searched for fragments concurrently."""
PLACEMENT_BYTES = slice(3, 13)
"""The part of a head's database key that decides its partition: the bucket's id and the number of the shard."""

Located = Mapping[str, Collection[tuple[int, int]]]
"""The fragments of one chunk on each member that answered, as (k of the fragment's code, index of the fragment)."""


class Lookup:
    """Answers /v1/cluster/ring/lookup, and answers other peers that ask which chunks this peer holds."""

    def __init__(self, replica: Replica, objects: Objects, snapshot: Callable[[], Snapshot]) -> None:
        self._replica = replica
        self._send = replica.preference.patient(replica.send)  # allows distant members more time
        self._objects = objects
        self._snapshot = snapshot
        # `votes=False`: reply even to a peer that has another version of the ring.
        replica.serve_reading(messages.Holds, self._on_holds, Lane.LISTING, votes=False)

    async def find(self, bucket: str, key: bytes | None, chunks_from: int | None = None) -> records.Lookup:
        """List the owners of a key's head. While the ring is changing, these are the new owners.

        A bucket's heads are divided into shards. Without a key, the owners of the first shard are listed.

        With a key and `chunks_from`, the result also shows which owners hold the newest head (`holds`), and lists up
        to CHUNKS_MOST chunks from that number on (`object`). Both are None if there is no such object. This reads
        the head, which may repair it.
        """
        if not bucket:
            raise invalid_argument("name a bucket: /v1/cluster/ring/lookup?bucket=B&key=K")
        bucket_config = await self._objects.buckets.find(bucket)
        snapshot = self._snapshot()
        epoch = snapshot.epoch
        key_space = bucket_config.objects(epoch.partition_power)
        row = key_space.row_key(key) if key is not None else key_space.prefix(0)
        members = {member.id: member for member in epoch.members}
        *_old_owners, new_owners = self._replica.owners_of_row(row).sets
        owner_ids = [owner for owner in new_owners if owner in members]
        owners: list[records.Owner] = [
            {
                "id": owner,
                "name": members[owner].name,
                "state": snapshot.state(owner),
                "api_url": snapshot.addresses(members[owner])["api_url"],
            }
            for owner in owner_ids
        ]
        result: records.Lookup = {
            "bucket": bucket,
            "key": None if key is None else key.decode(),
            "partition": partition_in(row),
            "placement": row[PLACEMENT_BYTES].hex(),
            "owners": owners,
        }
        if epoch.has_fragments:
            result["coded"] = True
        if key is None or chunks_from is None:
            return result
        # Ask before the object is read, because reading repairs the heads.
        holds = await self._ask_for_heads(row, bucket_config.generation, owner_ids)
        chunks = await self._describe_object(bucket, key, chunks_from)
        if chunks is None:
            holds = dict.fromkeys(owner_ids)
        return result | {
            "owners": [owner | {"holds": holds[owner["id"]]} for owner in owners],
            "object": chunks,
        }

    async def _ask_for_heads(
        self, row: bytes, generation: int, owners: Sequence[str]
    ) -> dict[str, bool | None]:
        """For each owner, whether it holds the newest version of the head that any of them has.

        The value is None for an owner that gave no answer, and for all owners if none has the head. `row` is the
        head's row key, and `generation` that of the bucket's configuration.
        """
        living = [owner for owner in owners if self._replica.may_be_alive(owner)]
        message = messages.Ballot(self._replica.tag, row, generation)
        poll = Poll(self._replica.env, self._send, message, living, ASK_S)
        await poll.run()
        ballots = {member: reply.ballot for member, reply in poll.oks}  # a ballot is the version of a head
        newest = max(ballots.values(), default=NONE)
        if newest == NONE:
            return dict.fromkeys(owners)
        return {owner: ballots[owner] == newest if owner in ballots else None for owner in owners}

    async def _describe_object(self, bucket: str, key: bytes, first: int) -> records.ObjectChunks | None:
        """The object's size, its ETag, and where its chunks from number `first` on are; None if it does not exist."""
        try:
            stored_object = await self._objects.find(bucket, key, inline=False)
        except NotFound as error:
            if error.code != "NoSuchKey":
                raise
            return None
        head = stored_object.head
        pieces = await self._list_chunks(head, first)
        places = {piece.name: self._possible_holders(piece.name) for piece in pieces}
        held, located = await self._ask_for_copies(places), await self._ask_for_fragments(list(places))
        snapshot = self._snapshot()
        power = snapshot.epoch.partition_power
        chunks: list[records.Chunk] = []
        for piece in pieces:
            name = piece.name
            partition = partition_of(name, power)
            owners = snapshot.epoch.table.owners(partition)
            copies = [
                *owners,
                *(member for member in places[name] if member not in owners and held.get((member, name))),
            ]
            chunk: records.Chunk = {
                "index": piece.number,
                "name": name.hex(),
                "partition": partition,
                "size": piece.stored,
                "copies": [_copy_record(snapshot, member, held.get((member, name))) for member in copies],
            }
            chunks.append(with_fragments(chunk, snapshot, located.get(name, {})))
        return {
            "size": head.size,
            "etag": head.etag,
            "chunks": chunks,
            "next": pieces[-1].number + 1 if pieces and pieces[-1].stop < head.size else None,
        }

    def _possible_holders(self, name: bytes) -> list[str]:
        """The members that may hold a chunk: its present and former owners, and those that stand in for absent ones."""
        partition = partition_of(name, self._replica.epoch.partition_power)
        return list(dict.fromkeys((*self._replica.places_of(name), *self._replica.fallbacks(partition))))

    async def _list_chunks(self, head: Head, first: int) -> list[Piece]:
        pieces = Pieces(self._objects.chunks.load, head, self._replica.epoch.chunk_bytes, first=first)
        listed: list[Piece] = []
        while len(listed) < CHUNKS_MOST and (piece := await pieces.next()):
            listed.append(piece)
        return listed

    async def _ask_for_copies(self, places: Mapping[bytes, Iterable[str]]) -> dict[tuple[str, bytes], bool]:
        """Ask the members that `places` lists for each chunk whether they hold it, in one message per member.

        The result is keyed by (member, chunk name). Members that are dead or do not answer are absent.
        """
        names_by_member: dict[str, list[bytes]] = {}
        for name, members in places.items():
            for member in members:
                if self._replica.may_be_alive(member):
                    names_by_member.setdefault(member, []).append(name)
        polls = []
        for member, asked in names_by_member.items():
            poll = Poll(self._replica.env, self._send, messages.Holds(0, asked), [member], ASK_S)
            polls.append((asked, poll, poll.run()))
        held: dict[tuple[str, bytes], bool] = {}
        for asked, poll, finished in polls:
            await finished
            for member, reply in poll.oks:
                held |= {(member, name): bool(holds) for name, holds in zip(asked, reply.items, strict=False)}
        return held

    async def _ask_for_fragments(self, chunks: Sequence[bytes]) -> dict[bytes, Located]:
        """Ask which fragments of these chunks exist, and where.

        Only the members with a seat are asked, unless fragments may still be elsewhere after a ring change. A member
        that fails to answer is not asked again.
        """
        replica = self._replica
        if not replica.epoch.has_fragments:
            return {}
        located: dict[bytes, Located] = {}
        silent: set[str] = set()
        for start in range(0, len(chunks), LOCATED_AT_ONCE):
            epoch, polls = replica.epoch, []
            for name in chunks[start : start + LOCATED_AT_ONCE]:
                members: Iterable[str] = (other.id for other in epoch.everybody)
                if epoch.seats is not None and not epoch.unsettled:
                    members = epoch.holders(partition_of(name, epoch.partition_power))
                asked = [
                    member for member in members if member not in silent and replica.may_be_alive(member)
                ]
                poll = Poll(replica.env, self._send, messages.Locate(replica.tag, name), asked, ASK_S)
                polls.append((name, asked, poll, poll.run()))
            for name, asked, poll, finished in polls:
                await finished
                # Members report a full copy as a fragment with k = 1, which is left out here.
                located[name] = {
                    member: [(k, index) for k, index in reply.items if k > 1] for member, reply in poll.oks
                }
                silent.update(member for member in asked if member not in located[name])
        return located

    def _on_holds(self, message: messages.Holds, reply: Reply[Items[bool]]) -> None:
        """Answer from the database without reading the bytes. A chunk known to be damaged or lost is not held."""
        store = self._objects.chunks.store
        reply(Items([store.find(name) is not None for name in message.names[:CHUNKS_MOST]]))


def with_fragments(chunk: records.Chunk, snapshot: Snapshot, located: Located) -> records.Chunk:
    """Add the chunk's `fragments` and its status, `standing`, unless it neither has nor should have fragments."""
    epoch, partition = snapshot.epoch, chunk["partition"]
    existing = sorted((k, index, member) for member, held in located.items() for k, index in held)
    misplaced: list[records.Fragment] = [
        {"k": k, "index": index, "node": _copy_record(snapshot, member, True), "misplaced": True}
        for k, index, member in existing
        if not epoch.is_seat(member, partition, k, index)
    ]
    filled_seats = len(existing) - len(misplaced)
    should_be_coded = epoch.coded(chunk["size"])
    seats = _seat_records(snapshot, partition, located) if should_be_coded or filled_seats else []
    if not (seats or misplaced):
        return chunk
    has_copies = any(copy["holds"] for copy in chunk["copies"])
    standing: records.ChunkStanding
    if is_coded := bool(seats) and filled_seats == len(seats):
        standing = {"word": str(epoch.code), "look": FINE}
    elif has_copies:
        standing = _status_as_copies(chunk, epoch, is_to_be_coded=bool(seats))
    else:
        standing = _status_as_fragments(existing, seats, filled_seats)
    # The owners of a chunk that has all its fragments, or only fragments, are not expected to have copies.
    needs_copies = not is_coded and (has_copies or not existing)
    copies = [copy for copy in chunk["copies"] if needs_copies or copy["holds"]]
    return chunk | {"copies": copies, "fragments": seats + misplaced, "standing": standing}


def _seat_records(snapshot: Snapshot, partition: int, located: Located) -> list[records.Fragment]:
    """One record for each seat of the partition, which shows whether its member holds the fragment."""
    if (seats := snapshot.epoch.seats) is None:
        return []
    k, fragments = seats.code.k, list[records.Fragment]()
    for index, holder in enumerate(seats.holders(partition)):
        holds = (k, index) in located[holder] if holder and holder in located else None
        node = None if holder is None else _copy_record(snapshot, holder, holds)
        fragments.append({"k": k, "index": index, "node": node, "misplaced": False})
    return fragments


def _status_as_copies(chunk: records.Chunk, epoch: Epoch, *, is_to_be_coded: bool) -> records.ChunkStanding:
    copies = sum(bool(copy["holds"]) for copy in chunk["copies"])
    text = counted(copies, "copy", "copies") + (", to be coded" if is_to_be_coded else "")
    text += _fallback_remark(chunk, epoch.table.owners(chunk["partition"]))
    return {"word": text, "look": FINE if copies >= epoch.table.width else CAUTION}


def _status_as_fragments(
    existing: Sequence[tuple[int, int, str]], seats: Sequence[records.Fragment], filled_seats: int
) -> records.ChunkStanding:
    """The status of a chunk without copies whose seats are not all filled. `existing` has (k, index, member)."""
    # During recoding there are fragments of several codes. Reading needs k different ones of the same code.
    indices_by_k: dict[int, set[int]] = {}
    for k, index, _ in existing:
        indices_by_k.setdefault(k, set()).add(index)
    if all(len(indices) < k for k, indices in indices_by_k.items()):
        return {"word": f"unreadable: {counted(len(existing), 'fragment')} found", "look": URGENT}
    if filled_seats == len(existing):
        return {"word": f"{filled_seats} of {len(seats)} fragments", "look": CAUTION}
    has_present_code = seats and seats[0]["k"] in indices_by_k
    return {"word": "to be moved" if has_present_code else "to be recoded", "look": CAUTION}


def _fallback_remark(chunk: records.Chunk, owners: Collection[str]) -> str:
    """A remark such as " (1 in place of peer-2)" if other members keep copies for owners; otherwise ""."""
    lacking_owners = [copy["name"] for copy in chunk["copies"] if copy["id"] in owners and not copy["holds"]]
    fallbacks = sum(copy["id"] not in owners for copy in chunk["copies"] if copy["holds"])
    return (
        f" ({min(fallbacks, len(lacking_owners))} in place of {names(lacking_owners)})"
        if lacking_owners and fallbacks
        else ""
    )


def _copy_record(snapshot: Snapshot, member: str, holds: bool | None) -> records.ChunkCopy:
    name = next((other.name for other in snapshot.epoch.everybody if other.id == member), member[:8])
    return {"id": member, "name": name, "state": snapshot.state(member), "holds": holds}
