"""Changes of the ring, as pure functions from one epoch to the next.

Each change takes the present epoch, `base`, and returns the wanted final epoch. It returns `base` itself if there is
nothing to change, and raises `ChangeRefused` if the change is impossible, or (except `rebalanced`) if `base` is a joint
epoch. If the two epochs differ in the owners of a partition, `joint_of` makes the joint epoch that goes between them,
and `completed` or `aborted` makes the final epoch that follows it.

A joint epoch carries both the old and the new members and table, so that `aborted` restores exactly the ring before the
change.

A change may concern any number of members, such as all disks of a machine. The table is placed once, for all of them.

SEAT-3  Seats change only in final epochs: a joint epoch keeps the old ones, and `completed` computes the new ones. So an
    abort never removes a member that has taken fragments.
SEAT-4  A drain is refused if fewer than k + m active members would be left. A dead member is removed even so, because
    its heads need a new owner; `eviction` says when that is not done automatically.
SEAT-5  An epoch that changes or drops seats is `unsettled`, and so are those after it, until every member has said that it
    fetches no more fragments and has no misplaced one (`settled`). Reports alone could not tell: the members that hold
    misplaced fragments may be the dead ones.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from ring.code import LEAST_BYTES, Code, tolerated_losses
from ring.epoch import KEY_FINGERPRINT_BYTES, Epoch
from ring.levels import CODES_LEVEL
from ring.members import ACTIVE, DRAINING, LEAVING, Member
from ring.placement import place
from ring.room import overfull
from ring.seats import Seats, first_seats, recoded, reseated
from ring.table import MAX_REPLICAS, Table


class ChangeRefused(ValueError):
    """The ring cannot change in this way, and has not changed. `code` is the API's error code."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class Arrival(NamedTuple):
    """A joining member. `instead` is the id of the member that it replaces, if any. `same` means that it is that very
    peer, back under a new id: it keeps its weight, zone and state."""

    member: Member
    instead: str = ""
    same: bool = False


# --- changes that operators and peers request


def admitted(base: Epoch, arrivals: Sequence[Arrival], copy_bytes: int = 0) -> Epoch:
    """Add members, and remove those that they replace. What is done already is skipped, so a request may be repeated.

    The replicas rise towards `Epoch.wanted_replicas` as far as there are members, and room for copies of `copy_bytes`
    each. Refused if an id is known with another name or address, or if two members would have one name."""
    _refuse_duplicates(arrivals)
    for member in (arrival.member for arrival in arrivals):
        known = base.member(member.id)
        if known is not None and _inherit(member, known) != member:
            raise ChangeRefused(
                "InvalidRequest", f"member {member.id} is already in the ring under another address"
            )
    if all(base.member(arrival.member.id) for arrival in arrivals):
        return removed(base, "", *(arrival.instead for arrival in arrivals))
    _require_final(base)
    members = _members_after(base, arrivals)
    return _next(base, members, _raised_replicas(base, members, copy_bytes))


def joined(base: Epoch, member: Member) -> Epoch:
    return admitted(base, [Arrival(member)])


def replaced(base: Epoch, old_id: str, member: Member) -> Epoch:
    """Admit one member in the place of another, most of whose partitions it takes over."""
    return admitted(base, [Arrival(member, old_id)])


def drained(base: Epoch, member_id: str, *more: str, leave: bool = False) -> Epoch:
    """Move all partitions off these members, which serve them meanwhile. `leave` marks them for a later `removed`."""
    _refuse_vacancy(base, (member_id, *more))
    return _with_state(base, (member_id, *more), LEAVING if leave else DRAINING)


def undrained(base: Epoch, member_id: str, *more: str) -> Epoch:
    """Give draining or leaving members their shares of the partitions again."""
    return _with_state(base, (member_id, *more), ACTIVE)


def removed(base: Epoch, member_id: str, *more: str) -> Epoch:
    """Remove members, ignoring unknown ids. The caller checks that they are dead or own no partitions."""
    gone = [peer for peer in base.members if peer.id in (member_id, *more)]
    if not gone:
        return base
    _require_final(base)
    members = tuple(peer for peer in base.members if peer not in gone)
    _refuse_too_few(base, members, gone)
    return _next(base, members)


def alone(base: Epoch, member_id: str) -> Epoch:
    """Shrink the ring to this member, which must hold all data. `replicas` stays, so that the next member gets copies."""
    return _next(base, [_member(base, member_id)])


def retired(base: Epoch, living: Sequence[str], dead: Sequence[str]) -> Epoch:
    """Drain the living members with `leave`, and remove the dead ones, in one change. Unknown ids are ignored."""
    _refuse_vacancy(base, living, dead)
    wanted = _with_state(base, list(filter(base.member, (*living, *dead))), LEAVING)
    if wanted is base:
        return removed(base, "", *dead)
    return replace(wanted, members=tuple(peer for peer in wanted.members if peer.id not in dead))


def redone(
    base: Epoch, joint: Epoch, gone: Collection[str] = (), arrivals: Sequence[Arrival] = (), copy_bytes: int = 0
) -> Epoch:  # fmt: skip
    """Repeat an aborted change without members that died during it: those in `gone`, and those that `arrivals` replace.

    `joint` is the aborted epoch, and `base` the one after it. Returns `base` if the dead are exactly the members that
    were joining. If repeating the change would leave too few active members, or put replicas in fewer zones, the dead
    are only removed, which `removed` may refuse.
    """
    _refuse_duplicates(arrivals)
    dead = {*gone, *(arrival.instead for arrival in arrivals)}
    if joint.joining <= dead and not any(map(base.member, dead)):
        return base
    _require_final(base)
    retry = repeated(base, joint, gone, arrivals, copy_bytes)
    return removed(base, "", *gone) if retry is None else _next(base, *retry)


def repeated(
    base: Epoch, joint: Epoch, gone: Collection[str], arrivals: Sequence[Arrival] = (), copy_bytes: int = 0
) -> tuple[list[Member], int] | None:  # fmt: skip
    """The members and replicas with which `redone` repeats a change; None if it drops the change."""
    members = [peer for peer in _members_after(joint, arrivals) if peer.id not in gone]
    joining = any(peer.id in joint.joining for peer in members)
    replicas = _raised_replicas(base, members, copy_bytes) if joining else joint.replicas
    if _n_active(members) < min(replicas, _n_active(joint.members)):
        return None
    without = [peer for peer in base.members if peer.id not in gone]
    if base.seats is not None and _n_active(members) < min(base.seats.code.width, _n_active(without)):
        return None  # SEAT-4
    crowded = zones_of(members) < min(replicas, zones_of(joint.members), zones_of(without))
    return None if crowded and not arrivals and _n_active(without) >= base.replicas else (members, replicas)


def revised(base: Epoch, member_id: str, *, capacity: int | None = None, zone: str | None = None) -> Epoch:
    """Change a member's capacity (`Member.weight`, in bytes) or zone."""
    member = _member(base, member_id)
    wanted = replace(
        member,
        weight=member.weight if capacity is None else capacity,
        zone=member.zone if zone is None else zone,
    )
    if wanted == member:
        return base
    _require_final(base)
    return _next(base, _replace_member(base, wanted))


def with_replicas(base: Epoch, replicas: int) -> Epoch:
    """Set the number of replicas. From then on, it no longer rises as members join."""
    if type(replicas) is not int or not 1 <= replicas <= MAX_REPLICAS:
        raise ChangeRefused(
            "InvalidArgument", f"replicas are from 1 to {MAX_REPLICAS}, not {str(replicas)[:20]}"
        )
    if replicas == base.replicas and not base.wanted_replicas:
        return base
    _require_final(base)
    if replicas == base.replicas:
        return replace(base, number=base.number + 1, wanted_replicas=0)
    if base.code is not None and not 1 <= tolerated_losses(replicas) <= base.code.m:
        raise ChangeRefused(
            "InvalidRequest",
            f"the erasure code {base.code} needs from 3 to {_max_replicas(base.code)} replicas, not {replicas};"
            f" change the erasure code first (`atoll ring set-code`)",
        )
    active = _n_active(base.members)
    if replicas > max(active, base.replicas):
        raise ChangeRefused(
            "TooFewPeers",
            f"{replicas} replicas need {replicas} peers, and there are {active}; add peers first",
        )
    return replace(_next(base, base.members, replicas), wanted_replicas=0)


def with_code(base: Epoch, code: Code | None, *, least_bytes: int = LEAST_BYTES) -> Epoch:
    """Store chunks above `least_bytes` under this code, or as copies if it is None. No owner changes, so no joint epoch
    is needed. The caller checks that the data fits."""
    before = base.seats
    if code == base.code and (before is None or before.least_bytes == least_bytes):
        return base
    _require_final(base)
    seats = None
    if code is not None:
        refuse_code(base, code, least_bytes)
        if before is None:
            seats = first_seats(code, least_bytes, base.members, base.partition_power)
        else:
            seats = recoded(before, code, least_bytes, base.members)
    return replace(base, number=base.number + 1, seats=seats, unsettled=_unsettled(base, seats))


def refuse_code(base: Epoch, code: Code, least_bytes: int = LEAST_BYTES) -> None:
    """Raise ChangeRefused, with the reason and the remedy, if this ring cannot have the code."""
    active, losses = _n_active(base.members), tolerated_losses(base.replicas)
    if base.format_level < CODES_LEVEL:
        raise ChangeRefused(
            "InvalidRequest",
            f"an erasure code needs format level {CODES_LEVEL}, not {base.format_level}; try again in a moment",
        )
    if base.chunk_bytes <= least_bytes:
        raise ChangeRefused(
            "InvalidRequest",
            f"only chunks above {least_bytes // 1024} KiB are coded, and this cluster was founded with chunks of"
            f" {base.chunk_bytes // 1024} KiB; found one with larger chunks, and import the data",
        )
    if active < code.width:
        raise ChangeRefused(
            "TooFewPeers",
            f"{code} needs {code.width} active peers (disks), and the cluster has {active}; add peers"
            + (", or choose a narrower erasure code" if active >= 3 else " first"),
        )
    if losses < 1:
        raise ChangeRefused(
            "InvalidRequest",
            f"an erasure code needs at least 3 replicas for heads and small chunks, and the cluster has {base.replicas};"
            f" run `atoll ring set-replicas 3` first",
        )
    if code.m < losses:
        raise ChangeRefused(
            "InvalidRequest",
            f"with {base.replicas} replicas a write survives the loss of {losses} peers, and under {code} only of {code.m};"
            f" choose more parity fragments, or run `atoll ring set-replicas {_max_replicas(code) - 1}` first",
        )


def upgraded(base: Epoch, level: int) -> Epoch:
    """Raise the format level to at least `level`."""
    if base.format_level >= level:
        return base
    _require_final(base)
    return replace(base, number=base.number + 1, format_level=level)


def rekeyed(base: Epoch, known: Epoch, access_key: str, secret_key: str) -> Epoch:
    """Replace the root key, provided that it is still that of `known`. An empty `access_key` disables it."""
    current = base.root_access_key, base.root_secret_key
    if current == (access_key, secret_key) or not (base.root_access_key or access_key):
        return base
    if current != (known.root_access_key, known.root_secret_key):
        raise ChangeRefused("RootKeyChanged", "the root key was changed meanwhile; see `atoll audit`")
    _require_final(base)
    return replace(base, number=base.number + 1, root_access_key=access_key, root_secret_key=secret_key)


def with_cluster_key(base: Epoch, known: Epoch, record: bytes) -> Epoch:
    """Replace `key_record`, provided that it is still that of `known`. Refused if a member has joined since, because
    that member was not asked whether it has the key."""
    if base.key_record[:KEY_FINGERPRINT_BYTES] == record[:KEY_FINGERPRINT_BYTES]:
        return base
    _require_final(base)
    if base.key_record != known.key_record or any(known.member(peer.id) is None for peer in base.members):
        raise ChangeRefused("ChangeUnderWay", "the ring or its key was changed meanwhile; run this again")
    return replace(base, number=base.number + 1, key_record=record)


def rebalanced(base: Epoch) -> Epoch:
    """Bring the table and the seats one step nearer to balance. Some changes take several steps (RING-5)."""
    wanted = _next(base, base.members)
    return base if same_owners(base.table, wanted.table) and wanted.seats == base.seats else wanted


def settled(base: Epoch) -> Epoch:
    """Record that all fragments are in their seats (SEAT-5). The caller has asked every member."""
    if not base.unsettled:
        return base
    _require_final(base)
    return replace(base, number=base.number + 1, unsettled=False)


# --- joint epochs


def joint_of(base: Epoch, wanted: Epoch) -> Epoch:
    """The joint epoch that leads from `base` to `wanted`. It keeps the seats of `base` (SEAT-3)."""
    return replace(
        wanted, number=base.number + 1, kind="joint", previous=base.table, previous_members=base.members,
        seats=base.seats, unsettled=base.unsettled,
    )  # fmt: skip


def completed(joint: Epoch) -> Epoch:
    """The final epoch with the new table and seats. Each new owner must hold all that a majority of the old ones held."""
    seats = _seats_for(joint.seats, joint.previous_members, joint.members)
    return replace(
        joint, number=joint.number + 1, kind="final", previous=None, previous_members=(), seats=seats,
        unsettled=_unsettled(joint, seats),
    )  # fmt: skip


def aborted(joint: Epoch) -> Epoch:
    """The final epoch with the old table, members and number of replicas."""
    old = joint.previous
    assert old is not None, "only a joint epoch can be aborted"
    return replace(
        joint, number=joint.number + 1, kind="final", previous=None, previous_members=(), members=joint.previous_members,
        table=old, replicas=old.replicas,
    )  # fmt: skip


def reverses(change: Callable[[Epoch], Epoch], base: Epoch) -> bool:
    """Whether `base` is joint, and `change` asks for exactly the members and replicas that an abort would restore."""
    if base.previous is None:
        return False
    try:
        wanted = change(completed(base))
    except ChangeRefused:
        return False
    before = (base.previous_members, base.previous.replicas)
    if before == (base.members, base.replicas):
        return False  # a step towards balance changes neither, so it has no reverse
    return (wanted.members, wanted.replicas) == before


def redone_without_drain(base: Epoch, ids: Collection[str]) -> Epoch | None:
    """The epoch after `aborted(base)` that repeats the change under way, but with these members active.

    None unless that change drains one of them. Also None if members join in it, because an abort would stop those.
    """
    staying_active = {peer.id for peer in base.members if peer.state == ACTIVE}
    were_active = {peer.id for peer in base.previous_members if peer.state == ACTIVE}
    if base.joining or (were_active - staying_active).isdisjoint(ids):
        return None
    members = [replace(peer, state=ACTIVE) if peer.id in ids else peer for peer in base.members]
    return _next(aborted(base), members, base.replicas)


def same_owners(first: Table, second: Table) -> bool:
    """Whether every partition has the same owners in both tables. Their order does not count."""
    return not any(True for _ in differing(first, second))


def differing(first: Table, second: Table) -> Sequence[int]:
    """The partitions whose sets of owners differ, in ascending order. The tables must have equally many partitions."""
    pairs = zip(first.all_owners, second.all_owners, strict=True)
    return [number for number, (old, new) in enumerate(pairs) if old != new and set(old) != set(new)]


def too_few_for(members: Iterable[Member], replicas: int) -> str:
    """A phrase for an error if there are fewer active members than replicas; otherwise ""."""
    left = _n_active(members)
    return f"{left} peer{'s' * (left != 1)} would be left for {replicas} replicas" if left < replicas else ""


def staying(epoch: Epoch) -> Epoch:
    """The epoch without its leaving members, which own no partitions but may still be voters."""
    members = tuple(peer for peer in epoch.members if peer.state != LEAVING)
    return epoch if members == epoch.members else replace(epoch, members=members)


def zones_of(members: Iterable[Member]) -> int:
    return len({member.zone for member in members if member.state == ACTIVE})


# --- helpers


def _require_final(base: Epoch) -> None:
    if base.kind != "final":
        raise ChangeRefused(
            "ChangeUnderWay",
            "another change of the ring is under way; wait until it has ended (`atoll status` shows it)",
        )


def _n_active(members: Iterable[Member]) -> int:
    return sum(member.state == ACTIVE for member in members)


def _members_after(ring: Epoch, arrivals: Sequence[Arrival]) -> list[Member]:
    gone = {other.instead for other in arrivals}
    members = [other for other in ring.members if other.id not in gone]
    for member, instead, same in arrivals:
        if ring.member(member.id) is None:
            _refuse_taken_name(ring, member, but=gone)
            old = ring.member(instead)
            members.append(_inherit(old, member) if same and old is not None else member)
    return members


def _raised_replicas(base: Epoch, members: Sequence[Member], copy_bytes: int) -> int:
    """Raise the replicas towards `wanted_replicas`, as far as these members and their capacity allow."""
    limit = MAX_REPLICAS if base.code is None else _max_replicas(base.code)
    more = range(min(base.wanted_replicas, _n_active(members), limit), base.replicas, -1)
    return next((n for n in more if not overfull(members, n, copy_bytes, base.table)), base.replicas)


def _max_replicas(code: Code) -> int:
    """With more replicas, `tolerated_losses` would exceed the code's m."""
    return 2 * code.m + 2


def _with_state(base: Epoch, ids: Collection[str], state: str) -> Epoch:
    changing = [peer for member_id in ids if (peer := _member(base, member_id)).state != state]
    if not changing:
        return base
    _require_final(base)
    members = [replace(peer, state=state) if peer in changing else peer for peer in base.members]
    _refuse_too_few(base, members, changing)
    return _next(base, members)


def _member(base: Epoch, member_id: str) -> Member:
    member = base.member(member_id)
    if member is None:
        raise ChangeRefused("NoSuchNode", f"there is no peer {member_id[:80]!r} in the ring")
    return member


def _inherit(old: Member, member: Member) -> Member:
    return replace(member, weight=old.weight, zone=old.zone, state=old.state)


def _replace_member(base: Epoch, member: Member) -> tuple[Member, ...]:
    return tuple(member if other.id == member.id else other for other in base.members)


def _refuse_duplicates(arrivals: Sequence[Arrival]) -> None:
    ids = [arrival.member.id for arrival in arrivals] + [
        arrival.instead for arrival in arrivals if arrival.instead
    ]
    for what, values in (("id", ids), ("name", [arrival.member.name for arrival in arrivals])):
        if twice := [value for value, count in Counter(values).items() if count > 1]:
            raise ChangeRefused(
                "InvalidRequest",
                f"the {what} {twice[0]!r} is given twice among the peers that join or are replaced",
            )


def _refuse_taken_name(epoch: Epoch, member: Member, but: Collection[str]) -> None:
    if any(other.name == member.name for other in epoch.everybody if other.id not in (*but, member.id)):
        raise ChangeRefused(
            "InvalidRequest",
            f"the cluster has a peer named {member.name!r} already; choose another --name, or if that peer is lost for good,"
            f" replace it with --replace {member.name}, or run `atoll node remove {member.name}` first",
        )


def _refuse_too_few(base: Epoch, members: Sequence[Member], going: Sequence[Member]) -> None:
    names = sorted(peer.name for peer in going if peer.state == ACTIVE)
    if names and (too_few := too_few_for(members, base.replicas)):
        raise ChangeRefused(
            "TooFewPeers",
            f"without {', '.join(names)}, {too_few}; add a peer first, or lower the replicas (`atoll ring set-replicas`)",
        )


def _refuse_vacancy(base: Epoch, living: Collection[str], dead: Collection[str] = ()) -> None:
    """Refuse a drain that would leave too few active members for the code (SEAT-4)."""
    names = sorted(peer.name for peer in base.members if peer.id in living and peer.state == ACTIVE)
    left = _n_active(peer for peer in base.members if peer.id not in living and peer.id not in dead)
    if names and base.code is not None and left < base.code.width:
        _require_final(base)
        raise ChangeRefused(
            "TooFewPeers",
            f"without {', '.join(names)}, {left} peer{'s' * (left != 1)} would be left for the {base.code.width} fragments"
            f" of {base.code}; add a peer first, or choose a narrower erasure code or none (`atoll ring set-code`)",
        )


def _unsettled(base: Epoch, seats: Seats | None) -> bool:
    return base.unsettled or base.seats not in (None, seats)


def _seats_for(seats: Seats | None, before: Sequence[Member], members: Sequence[Member]) -> Seats | None:
    """The next seats. A newcomer with the name of a member that goes inherits its seats: it may be the same disk."""
    if seats is None:
        return None
    old, new = {peer.id: peer.name for peer in before}, {peer.id: peer.name for peer in members}
    arrived = {name: member_id for member_id, name in new.items() if member_id not in old}
    heirs = {gone: arrived.pop(name) for gone, name in old.items() if gone not in new and name in arrived}
    return reseated(seats, members, heirs)


def _next(base: Epoch, members: Sequence[Member], replicas: int | None = None) -> Epoch:
    """The epoch after `base` with these members. The table and the seats are placed over the active ones."""
    copies = base.replicas if replicas is None else replicas
    active = [member for member in members if member.state == ACTIVE]
    seats = _seats_for(base.seats, base.members, members)
    return replace(
        base, number=base.number + 1, members=tuple(members), replicas=copies,
        table=place(base.table, active, copies, base.partition_power), seats=seats, unsettled=_unsettled(base, seats),
    )  # fmt: skip
