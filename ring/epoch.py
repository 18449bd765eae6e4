"""The epoch: one agreed state of the ring, with its voters and its encoding.

Epochs are ordered by (generation, number). The generation rises only when an operator overrides a lost majority and
accepts data loss. A change that moves partitions takes two decided epochs: the joint epoch carries the new and the
previous table and members, the final one only the new.

Encoding: a msgpack array that starts with its version. Version 1:

    [1, generation, number, joint?, cluster id (16 bytes), [member, ...] by id, replicas, partition power,
     format level, chunk bytes, table, previous or nil, root access key, root secret key]  and the wanted replicas, unless 0
    previous = [table, [member, ...] by id], or only the table where its members are not known
    member = [id (8 bytes), name, host, peer port, s3 port, api port, zone, weight]  and its state, unless "active"

Version 2 is written only for an epoch that has a code or is unsettled. It always has the wanted replicas, then
[k, m, least bytes, seats] or nil, then unsettled?.

Version 3 is written only after the cluster key was replaced. It has the fields of version 2, then the key's record.
"""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import pairwise
from typing import Any, Literal

import msgpack

from ring.code import Code, tolerated_losses
from ring.hashing import check_partition_power
from ring.levels import CLUSTER_KEY_LEVEL, CODES_LEVEL, MACHINES_LEVEL, SEALED_LEVEL
from ring.members import ACTIVE, Member, by_id
from ring.seats import Seats
from ring.table import Table, check_replicas

MAX_VOTERS = 5


KEY_FINGERPRINT_BYTES = 8
"""A `key_record` begins with the cluster key's fingerprint."""

MAX_EPOCH_BYTES = 64 << 20
"""The largest encoded epoch. The largest tables, of power 16 with 16 replicas, have 2 MiB each; members take the rest."""

MAX_NUMBER = (1 << 63) - 1
MAX_KEY_BYTES = 1024

Kind = Literal["final", "joint"]

_ENCODING, _WITH_SEATS, _WITH_KEY = 1, 2, 3
_FIELDS = {_ENCODING: 14, _WITH_SEATS: 17, _WITH_KEY: 18}
_CLUSTER_ID = re.compile(r"[0-9a-f]{32}\Z")


@dataclass(frozen=True, slots=True)
class Epoch:
    """Raises ValueError if its fields are inconsistent.

    Both member lists are sorted by id. Every owner in `table` is in `members`, and every owner in `previous` is in
    `previous_members`, unless that is empty (unknown).
    """

    generation: int
    number: int
    kind: Kind
    cluster_id: str
    members: tuple[Member, ...]
    replicas: int
    partition_power: int
    format_level: int
    chunk_bytes: int
    table: Table = field(repr=False)
    previous: Table | None = field(repr=False)
    root_access_key: str
    """Empty if the root key is switched off."""
    root_secret_key: str | bytes = field(repr=False)
    """Bytes if it is sealed with the cluster key, as from SEALED_LEVEL on."""
    previous_members: tuple[Member, ...] = ()
    wanted_replicas: int = 0
    """`replicas` rises to this number as members join (`changes.admitted`); 0 keeps it fixed."""
    seats: Seats | None = None
    """The code and its holders; None if all chunks are copies. In a joint epoch these are the old seats (SEAT-3), whose
    holders are among `everybody`."""
    unsettled: bool = False
    """Whether a member may hold fragments that are misplaced, or lack those of seats that it has gained (SEAT-5)."""
    key_record: bytes = field(default=b"", repr=False)
    """Which cluster key is in use, and the former ones, sealed with it. Empty until the key is first replaced."""
    _zones: dict[str, str] = field(init=False, repr=False, compare=False, default_factory=dict)
    """The zone of each of `members`, if there are seats."""
    _encoded: list[bytes] = field(init=False, repr=False, compare=False, default_factory=list)
    """The result of `encode`, kept because it is sent to every member that asks for the epoch."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "members", by_id(self.members))
        object.__setattr__(self, "previous_members", by_id(self.previous_members))
        if not isinstance(self.cluster_id, str) or _CLUSTER_ID.match(self.cluster_id) is None:
            raise ValueError(f"a cluster id is 32 lower-case hex digits, not {self.cluster_id!r}")
        for name, least in (("generation", 0), ("number", 0), ("format_level", 0), ("chunk_bytes", 1)):
            value = getattr(self, name)
            if type(value) is not int or not least <= value <= MAX_NUMBER:
                raise ValueError(f"epoch: {name} must be from {least} to {MAX_NUMBER}, not {value!r}")
        secret = self.root_secret_key
        is_sealed = (
            type(secret) is bytes and len(secret) <= 2 * MAX_KEY_BYTES and self.format_level >= SEALED_LEVEL
        )
        for key in (self.root_access_key, "" if is_sealed else secret):
            if not isinstance(key, str) or len(key.encode()) > MAX_KEY_BYTES:
                raise ValueError(f"epoch: a root key is text of up to {MAX_KEY_BYTES} bytes")
        if type(self.wanted_replicas) is not int or self.wanted_replicas:
            check_replicas(self.wanted_replicas)
            if self.format_level < MACHINES_LEVEL:
                raise ValueError(f"epoch: wanted replicas need format level {MACHINES_LEVEL}")
        if type(self.unsettled) is not bool:
            raise ValueError(f"epoch: unsettled is true or false, not {self.unsettled!r}")
        if self.has_fragments and self.format_level < CODES_LEVEL:
            raise ValueError(f"epoch: a code needs format level {CODES_LEVEL}")
        if type(self.key_record) is not bytes or (self.key_record and self.format_level < CLUSTER_KEY_LEVEL):
            raise ValueError(
                f"epoch: the record of a key is bytes, and needs format level {CLUSTER_KEY_LEVEL}"
            )
        self._check_tables()
        if self.seats is not None:
            self._zones.update((peer.id, peer.zone) for peer in self.members)
            self._check_seats(self.seats)

    def _check_seats(self, seats: Seats) -> None:
        if seats.partition_power != self.partition_power:
            raise ValueError(
                f"the epoch's partition power is {self.partition_power}, not {seats.partition_power}"
            )
        if unknown := set(seats.member_ids).difference(peer.id for peer in self.everybody):
            raise ValueError(
                f"the seats have holders that are not members of the epoch: {', '.join(sorted(unknown))}"
            )

    def _check_tables(self) -> None:
        check_replicas(self.replicas)
        check_partition_power(self.partition_power)
        if self.kind not in ("final", "joint"):
            raise ValueError(f"an epoch is final or joint, not {self.kind!r}")
        if (self.kind == "joint") != (self.previous is not None):
            raise ValueError("a joint epoch carries the previous table, a final one does not")
        if self.previous is None and self.previous_members:
            raise ValueError("a final epoch has no previous members")
        if self.table.replicas != self.replicas:
            raise ValueError(
                f"the epoch asks for {self.replicas} replicas, its table has {self.table.replicas}"
            )
        for table in (self.table, self.previous):
            if table is not None and table.partition_power != self.partition_power:
                raise ValueError(
                    f"the epoch's partition power is {self.partition_power}, not {table.partition_power}"
                )
        _check_owners(self.table, self.members)
        if self.previous is not None and self.previous_members:
            _check_owners(self.previous, self.previous_members)

    @property
    def order(self) -> tuple[int, int]:
        return self.generation, self.number

    def member(self, member_id: str) -> Member | None:
        """Does not search `previous_members`."""
        return next((member for member in self.members if member.id == member_id), None)

    @property
    def everybody(self) -> tuple[Member, ...]:
        """All members that may hold data, sorted by id: those of the epoch and, if it is joint, the previous ones."""
        if self.previous is None:
            return self.members
        known = {member.id: member for member in (*self.previous_members, *self.members)}
        return by_id(known.values())

    @property
    def joining(self) -> frozenset[str]:
        """The ids of the members that an abort of this epoch would leave out."""
        if not self.previous_members:
            return frozenset()
        return frozenset(peer.id for peer in self.members).difference(
            peer.id for peer in self.previous_members
        )

    @property
    def code(self) -> Code | None:
        return None if self.seats is None else self.seats.code

    @property
    def has_fragments(self) -> bool:
        """Whether any chunk may depend on fragments: there is a code, or chunks are still being converted from one."""
        return self.seats is not None or self.unsettled

    def coded(self, length: int) -> bool:
        return self.seats is not None and length > self.seats.least_bytes

    def holders(self, partition: int) -> tuple[str, ...]:
        """The members that have a seat in a partition; none without a code. `Seats.holders` has them by index."""
        return () if self.seats is None else tuple(filter(None, self.seats.rows[partition]))

    def is_seat(self, member: str, partition: int, k: int, index: int) -> bool:
        """Whether the member is to hold this fragment of the partition's chunks. If not, it is misplaced there."""
        seats = self.seats
        if seats is None or k != seats.code.k or not 0 <= index < seats.code.width:
            return False
        return seats.rows[partition][index] == member

    def enough(
        self, partition: int, indexes: Collection[int], machines: Mapping[str, str] | None = None
    ) -> bool:
        """Whether the fragments in these seats suffice to acknowledge a chunk (FRAG-2).

        It takes k + f, where f is the number of owners that a quorum can lose, at least 1. Of these, k must survive the
        loss of any one zone, and of as many zones as a quorum survives. Losses that even all k + m would not survive
        are exempt. Holders that a joint epoch removes do not count. `machines` overrides the zone of each member, for
        when the ring's zones may be wrong.
        """
        seats = self.seats
        if seats is None:
            return False
        k, row = seats.code.k, seats.rows[partition]
        f = max(1, tolerated_losses(max(self.replicas, (self.previous or self.table).replicas)))
        if len(indexes) < k + f:
            return False
        zone_of = machines or self._zones
        seated = {index: zone_of[peer] for index, peer in enumerate(row) if peer and peer in self._zones}
        zones, all_zones = [seated[index] for index in seated if index in indexes], list(seated.values())
        if len(zones) < k + f:
            return False
        max_lost = min(f, (len(set(zone_of.values())) - 1) // 2) if f > 1 else 1
        if any(_surviving(zones, lost) < k <= _surviving(all_zones, lost) for lost in range(2, max_lost + 1)):
            return False
        if _surviving(zones, 1) >= k:
            return True
        best_case = _surviving(all_zones, 1)
        return best_case == 0 or (best_case < k and len(all_zones) == len(row))

    def voters(self) -> tuple[str, ...]:
        """The ids of the members that decide the next epoch, sorted: see `choose_voters`. From MACHINES_LEVEL on:

        VOTE-1  Members that are joining do not vote. They may be the majority, and their change must be aborted if
            their machine dies.
        VOTE-2  With three zones or more, no zone has half of the voters. If one would, each zone gets one voter.
        """
        if self.format_level < MACHINES_LEVEL:
            return choose_voters(self.members)
        joining = self.joining
        zone_of = {peer.id: peer.zone for peer in self.members if peer.id not in joining}
        chosen = choose_voters([peer for peer in self.members if peer.id in zone_of]) or choose_voters(
            self.members
        )
        counts = Counter(map(zone_of.get, chosen))
        if len(counts) < 3 or 2 * max(counts.values()) < len(chosen):
            return chosen
        return tuple(sorted({zone_of[voter]: voter for voter in reversed(chosen)}.values()))

    def encode(self) -> bytes:
        """The epoch as bytes, including the root credentials. Equal epochs give equal bytes."""
        if not self._encoded:
            self._encoded.append(self._pack())
        return self._encoded[0]

    def _pack(self) -> bytes:
        packed: bytes = msgpack.packb(
            (
                _WITH_KEY if self.key_record else _WITH_SEATS if self.has_fragments else _ENCODING,
                self.generation,
                self.number,
                self.kind == "joint",
                bytes.fromhex(self.cluster_id),
                [_pack_member(member) for member in self.members],
                self.replicas,
                self.partition_power,
                self.format_level,
                self.chunk_bytes,
                self.table.encode(),
                self._pack_previous(),
                self.root_access_key,
                self.root_secret_key,
                *self._pack_optional(),
            )
        )
        return packed

    def _pack_optional(self) -> tuple[Any, ...]:
        seats = self.seats
        if not (self.has_fragments or self.key_record):
            return (self.wanted_replicas,) if self.wanted_replicas else ()
        code = seats and (seats.code.k, seats.code.m, seats.least_bytes, seats.encode())
        optional = self.wanted_replicas, code, self.unsettled
        return (*optional, self.key_record) if self.key_record else optional

    def _pack_previous(self) -> Any:
        if self.previous is None or not self.previous_members:
            return None if self.previous is None else self.previous.encode()
        return [self.previous.encode(), [_pack_member(member) for member in self.previous_members]]

    @staticmethod
    def decode(data: bytes) -> Epoch:
        return _decode(data)


# The same epoch is decoded several times: from its proposer, from answers of other members, and from the disk.
@lru_cache(maxsize=4)
def _decode(data: bytes) -> Epoch:
    fields = _unpack(data)
    (_, generation, number, joint, cluster_id, members, replicas, power, level, chunk_bytes) = fields[:10]
    table, previous, access_key, secret_key, *optional = fields[10:]
    if type(joint) is not bool:
        raise ValueError("malformed epoch: a field has the wrong type")
    if type(previous) is not list:
        previous = [previous, []]
    if len(previous) != 2:
        raise ValueError("malformed epoch: the previous ring must be a table and its members")
    return Epoch(
        generation=generation,
        number=number,
        kind="joint" if joint else "final",
        cluster_id=_bytes(cluster_id).hex(),
        members=_unpack_members(members),
        replicas=replicas,
        partition_power=power,
        format_level=level,
        chunk_bytes=chunk_bytes,
        table=Table.decode(_bytes(table)),
        previous=None if previous[0] is None else Table.decode(_bytes(previous[0])),
        previous_members=_unpack_members(previous[1]),
        root_access_key=access_key,
        root_secret_key=secret_key,
        wanted_replicas=optional[0] if optional else 0,
        seats=_unpack_seats(optional[1]) if len(optional) > 1 and optional[1] is not None else None,
        unsettled=len(optional) > 2 and optional[2],
        key_record=optional[3] if len(optional) > 3 else b"",
    )


def _surviving(zones: list[str], lost: int) -> int:
    """How many fragments, given the zone of each, remain without the `lost` zones that have the most."""
    return sum(sorted(map(zones.count, set(zones)))[:-lost])


def _unpack_seats(packed: Any) -> Seats:
    if type(packed) is not list or len(packed) != 4:
        raise ValueError("malformed epoch: the code must be a list of four fields")
    k, m, least_bytes, rows = packed
    return Seats.decode(Code(k, m), least_bytes, _bytes(rows))


def _check_owners(table: Table, members: Sequence[Member]) -> None:
    unknown = set(table.member_ids).difference(member.id for member in members)
    if unknown:
        raise ValueError(
            f"the table has owners that are not members of the epoch: {', '.join(sorted(unknown))}"
        )


def choose_voters(members: Sequence[Member]) -> tuple[str, ...]:
    """The ids of the members that decide the next epoch, sorted: all members, whatever their state, but at most five.

    The five are spread over zones as evenly as the sizes of the zones permit. Zones take turns, ordered by their lowest
    member id; in its turn a zone gives its lowest id that is not chosen yet. Names, addresses and capacities have no
    influence, so changing them changes no voter. One join or leave replaces at most two voters.
    """
    ordered = by_id(members)
    if len(ordered) <= MAX_VOTERS:
        return tuple(member.id for member in ordered)
    queues: dict[str, list[str]] = {}  # in the order of each zone's lowest id
    for member in ordered:
        queues.setdefault(member.zone, []).append(member.id)
    turns = ((turn, zone) for turn in range(MAX_VOTERS) for zone in queues)
    chosen = (queues[zone][turn] for turn, zone in turns if turn < len(queues[zone]))
    return tuple(sorted(member_id for _, member_id in zip(range(MAX_VOTERS), chosen, strict=False)))


def _pack_member(member: Member) -> tuple[Any, ...]:
    return (
        bytes.fromhex(member.id),
        member.name,
        member.host,
        member.peer_port,
        member.s3_port,
        member.api_port,
        member.zone,
        member.weight,
        *(() if member.state == ACTIVE else (member.state,)),
    )


def _unpack_members(packed: Any) -> tuple[Member, ...]:
    if type(packed) is not list:
        raise ValueError("malformed epoch: the members must be a list")
    members = tuple(_unpack_member(member) for member in packed)
    if any(first.id >= second.id for first, second in pairwise(members)):
        raise ValueError("malformed epoch: members must be distinct and ascending by id")
    return members


def _unpack_member(packed: Any) -> Member:
    if type(packed) is not list or len(packed) not in (8, 9):
        raise ValueError("malformed epoch: a member must be a list of eight or nine fields")
    if len(packed) == 9 and packed[8] == ACTIVE:
        raise ValueError("malformed epoch: an active member has no field for its state")
    member_id, *rest = packed
    return Member(_bytes(member_id).hex(), *rest)


def _unpack(data: bytes) -> list[Any]:
    if len(data) > MAX_EPOCH_BYTES:
        raise ValueError(f"an epoch of {len(data)} bytes is larger than {MAX_EPOCH_BYTES}")
    try:
        fields = msgpack.unpackb(data, use_list=True, raw=False, strict_map_key=True)
    except (ValueError, msgpack.exceptions.UnpackException) as error:
        raise ValueError(f"malformed epoch: {error}") from error
    if type(fields) is not list or not fields or type(fields[0]) is not int:
        raise ValueError("malformed epoch: not an array that starts with its version")
    if fields[0] not in _FIELDS:
        raise ValueError(f"unknown epoch encoding {fields[0]}; this version of Atoll reads up to {_WITH_KEY}")
    expected = _FIELDS[fields[0]]
    if len(fields) != expected and not (
        fields[0] == _ENCODING and len(fields) == expected + 1 and fields[-1]
    ):
        raise ValueError(f"malformed epoch: {len(fields)} fields instead of {expected}")
    if fields[0] == _WITH_SEATS and fields[-2] is None and not fields[-1]:
        raise ValueError(f"malformed epoch: without fragments it has encoding {_ENCODING}")
    if fields[0] == _WITH_KEY and not fields[-1]:
        raise ValueError(f"malformed epoch: encoding {_WITH_KEY} without the record of a key")
    return fields


def _bytes(value: Any) -> bytes:
    if type(value) is not bytes:
        raise ValueError(f"malformed epoch: bytes expected, not {type(value).__name__}")
    return value
