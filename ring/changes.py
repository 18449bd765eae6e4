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

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from ring.code import LEAST_BYTES, Code, tolerated_losses
from ring.epoch import KEY_PRINT_BYTES, Epoch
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
    """A member that joins, in the place of the member with the id `instead` if that is given. With `same` it is that
    peer itself, back under a new id, and keeps its weight, zone and state."""

    member: Member
    instead: str = ""
    same: bool = False


# --- what operators and peers want


def admitted(base: Epoch, arrivals: Sequence[Arrival], copy_bytes: int = 0) -> Epoch:
    """Add members, and remove those that they replace. What is done already is skipped, so a request may be repeated.

    The replicas rise towards `Epoch.wanted_replicas` as far as there are members, and room for copies of `copy_bytes`
    each. Refused if an id is known with another name or address, or if two members would have one name."""
    _refuse_twice(arrivals)
    for member in (one.member for one in arrivals):
        known = base.member(member.id)
        if known is not None and _as(member, known) != member:
            raise ChangeRefused(
                "InvalidRequest", f"member {member.id} is already in the ring under another address"
            )
    if all(base.member(one.member.id) for one in arrivals):
        return removed(base, "", *(one.instead for one in arrivals))
    _final(base)
    members = _arrived(base, arrivals)
    return _next(base, members, _risen(base, members, copy_bytes))


def joined(base: Epoch, member: Member) -> Epoch:
    """`admitted` for one member."""
    return admitted(base, [Arrival(member)])


def replaced(base: Epoch, old_id: str, member: Member) -> Epoch:
    """`admitted` for one member in the place of another. It gets most of the partitions of the old one."""
    return admitted(base, [Arrival(member, old_id)])


def drained(base: Epoch, member_id: str, *more: str, leave: bool = False) -> Epoch:
    """Take all partitions from members, which serve them until they have moved. Their state becomes DRAINING, or with
    `leave` LEAVING, which marks them for a later `removed`. Refused if one is no member, or if fewer active members
    than replicas, or than a code has fragments, would be left."""
    _refuse_vacancy(base, (member_id, *more))
    return _in_state(base, (member_id, *more), LEAVING if leave else DRAINING)


def undrained(base: Epoch, member_id: str, *more: str) -> Epoch:
    """Give draining or leaving members their shares of the partitions again. Refused if one is no member."""
    return _in_state(base, (member_id, *more), ACTIVE)


def removed(base: Epoch, member_id: str, *more: str) -> Epoch:
    """Remove those of these members that are in the ring. The caller checks that they are dead or hold no partition any
    more. Refused if one is active and fewer active members than replicas would be left."""
    gone = [one for one in base.members if one.id in (member_id, *more)]
    if not gone:
        return base
    _final(base)
    members = tuple(one for one in base.members if one not in gone)
    _refuse_too_few(base, members, gone)
    return _next(base, members)


def alone(base: Epoch, member_id: str) -> Epoch:
    """The ring of only this member, which must hold everything. The replicas stay, so that the next member gets copies."""
    return _next(base, [_member(base, member_id)])


def retired(base: Epoch, living: Sequence[str], dead: Sequence[str]) -> Epoch:
    """`drained` with `leave` for the living members, and `removed` for the dead ones, in one change. Those that have
    left already are skipped."""
    _refuse_vacancy(base, living, dead)
    wanted = _in_state(base, list(filter(base.member, (*living, *dead))), LEAVING)
    if wanted is base:
        return removed(base, "", *dead)
    return replace(wanted, members=tuple(one for one in wanted.members if one.id not in dead))


def redone(
    base: Epoch, joint: Epoch, gone: Collection[str] = (), arrivals: Sequence[Arrival] = (), copy_bytes: int = 0
) -> Epoch:  # fmt: skip
    """Repeat an aborted change without members that died during it: those in `gone`, and those that `arrivals` replace.

    `joint` is the joint epoch of that change, and `base` the epoch that followed the abort. Return `base` if the dead
    were only joining, and nobody else was. If the change would leave too few active members for its replicas, the dead
    are only removed, which `removed` may refuse; so, too, if that keeps replicas in more zones. `copy_bytes` is as for
    `admitted`."""
    _refuse_twice(arrivals)
    dead = {*gone, *(one.instead for one in arrivals)}
    if joint.joining <= dead and not any(map(base.member, dead)):
        return base
    _final(base)
    anew = repeated(base, joint, gone, arrivals, copy_bytes)
    return removed(base, "", *gone) if anew is None else _next(base, *anew)


def repeated(
    base: Epoch, joint: Epoch, gone: Collection[str], arrivals: Sequence[Arrival] = (), copy_bytes: int = 0
) -> tuple[list[Member], int] | None:  # fmt: skip
    """The members and replicas with which `redone` repeats a change; None if it drops the change."""
    members = [one for one in _arrived(joint, arrivals) if one.id not in gone]
    joining = any(one.id in joint.joining for one in members)
    replicas = _risen(base, members, copy_bytes) if joining else joint.replicas
    if _active(members) < min(replicas, _active(joint.members)):
        return None
    without = [one for one in base.members if one.id not in gone]
    if base.seats is not None and _active(members) < min(base.seats.code.width, _active(without)):
        return None  # SEAT-4
    crowded = zones_of(members) < min(replicas, zones_of(joint.members), zones_of(without))
    return None if crowded and not arrivals and _active(without) >= base.replicas else (members, replicas)


def revised(base: Epoch, member_id: str, *, capacity: int | None = None, zone: str | None = None) -> Epoch:
    """Set another capacity (`Member.weight`, in bytes) or zone for a member. None keeps the present value. Return
    `base` if neither changes. Refused if it is no member, or if `base` is joint. Raises ValueError for an invalid
    capacity or zone."""
    member = _member(base, member_id)
    wanted = replace(
        member,
        weight=member.weight if capacity is None else capacity,
        zone=member.zone if zone is None else zone,
    )
    if wanted == member:
        return base
    _final(base)
    return _next(base, _with(base, wanted))


def with_replicas(base: Epoch, replicas: int) -> Epoch:
    """Set the number of replicas for all partitions. From then on it no longer rises by itself. Refused if it is not
    from 1 to MAX_REPLICAS, or if it is raised above the number of active members, or if it does not suit the code."""
    if type(replicas) is not int or not 1 <= replicas <= MAX_REPLICAS:
        raise ChangeRefused(
            "InvalidArgument", f"replicas are from 1 to {MAX_REPLICAS}, not {str(replicas)[:20]}"
        )
    if replicas == base.replicas and not base.wanted_replicas:
        return base
    _final(base)
    if replicas == base.replicas:
        return replace(base, number=base.number + 1, wanted_replicas=0)
    if base.code is not None and not 1 <= tolerated_losses(replicas) <= base.code.m:
        raise ChangeRefused(
            "InvalidRequest",
            f"the code {base.code} needs from 3 to {_most_replicas(base.code)} replicas, not {replicas};"
            f" change the code first (`atoll ring set-code`)",
        )
    active = _active(base.members)
    if replicas > max(active, base.replicas):
        raise ChangeRefused(
            "TooFewPeers",
            f"{replicas} replicas need {replicas} peers, and there are {active}; add peers first",
        )
    return replace(_next(base, base.members, replicas), wanted_replicas=0)


def with_code(base: Epoch, code: Code | None, *, least_bytes: int = LEAST_BYTES) -> Epoch:
    """Have chunks above `least_bytes` stored under this code; with None as copies. No owner changes, so this takes one
    final epoch. Refused if the code does not suit the ring (`refuse_code`). The caller checks that the data fits."""
    before = base.seats
    if code == base.code and (before is None or before.least_bytes == least_bytes):
        return base
    _final(base)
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
    active, losses = _active(base.members), tolerated_losses(base.replicas)
    if base.format_level < CODES_LEVEL:
        raise ChangeRefused(
            "InvalidRequest",
            f"a code needs format level {CODES_LEVEL}, not {base.format_level}; run `atoll ring upgrade` first",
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
            + (", or choose a narrower code" if active >= 3 else " first"),
        )
    if losses < 1:
        raise ChangeRefused(
            "InvalidRequest",
            f"a code needs at least 3 replicas for heads and small chunks, and the cluster has {base.replicas};"
            f" run `atoll ring set-replicas 3` first",
        )
    if code.m < losses:
        raise ChangeRefused(
            "InvalidRequest",
            f"with {base.replicas} replicas a write survives the loss of {losses} peers, and under {code} only of {code.m};"
            f" choose more parity fragments, or run `atoll ring set-replicas {_most_replicas(code) - 1}` first",
        )


def upgraded(base: Epoch, level: int) -> Epoch:
    """Raise the format level to `level`. Return `base` if it has that level or a higher one. Otherwise refused if
    `base` is joint."""
    if base.format_level >= level:
        return base
    _final(base)
    return replace(base, number=base.number + 1, format_level=level)


def rekeyed(base: Epoch, known: Epoch, access_key: str, secret_key: str) -> Epoch:
    """Give the ring this root key in place of that of `known`; with "" as `access_key`, none. Return `base` if it has
    it. Otherwise refused if `base` is joint, or has another key than `known`."""
    has = base.root_access_key, base.root_secret_key
    if has == (access_key, secret_key) or not (base.root_access_key or access_key):
        return base
    if has != (known.root_access_key, known.root_secret_key):
        raise ChangeRefused("RootKeyChanged", "the root key was changed meanwhile; see `atoll audit`")
    _final(base)
    return replace(base, number=base.number + 1, root_access_key=access_key, root_secret_key=secret_key)


def with_cluster_key(base: Epoch, known: Epoch, record: bytes) -> Epoch:
    """Give the ring this `key_record`. Return `base` if it uses that key. Otherwise refused if `base` is joint, or has
    another record than `known`, or a member that `known` lacks: that one was not asked whether it has the key."""
    if base.key_record[:KEY_PRINT_BYTES] == record[:KEY_PRINT_BYTES]:
        return base
    _final(base)
    if base.key_record != known.key_record or any(known.member(one.id) is None for one in base.members):
        raise ChangeRefused("ChangeUnderWay", "the ring or its key was changed meanwhile; run this again")
    return replace(base, number=base.number + 1, key_record=record)


def rebalanced(base: Epoch) -> Epoch:
    """Bring the table and the seats one step nearer to balance. Some changes take several steps (RING-5). Return `base`
    if no owner or holder would change. Unlike the other changes, this does not refuse a joint `base`."""
    wanted = _next(base, base.members)
    return base if same_owners(base.table, wanted.table) and wanted.seats == base.seats else wanted


def settled(base: Epoch) -> Epoch:
    """Note that all fragments are where `base` wants them (SEAT-5). The caller has asked every member."""
    if not base.unsettled:
        return base
    _final(base)
    return replace(base, number=base.number + 1, unsettled=False)


# --- the two steps


def joint_of(base: Epoch, wanted: Epoch) -> Epoch:
    """The joint epoch between two final epochs: `wanted`, with the table and members of `base` as the previous ones,
    and with the seats of `base` (SEAT-3)."""
    return replace(
        wanted, number=base.number + 1, kind="joint", previous=base.table, previous_members=base.members,
        seats=base.seats, unsettled=base.unsettled,
    )  # fmt: skip


def completed(joint: Epoch) -> Epoch:
    """The final epoch with the new table, and new seats. Use it only when each new owner holds all that a majority of
    the old owners held."""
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


def same_owners(one: Table, other: Table) -> bool:
    """Whether every partition has the same owners in both tables. Their order does not count."""
    return not any(True for _ in differing(one, other))


def differing(one: Table, other: Table) -> Sequence[int]:
    """The partitions whose sets of owners differ, in ascending order. The tables must have equally many partitions."""
    pairs = zip(one.all_owners, other.all_owners, strict=True)
    return [number for number, (old, new) in enumerate(pairs) if old != new and set(old) != set(new)]


def too_few_for(members: Iterable[Member], replicas: int) -> str:
    """Return "" if `members` has at least `replicas` active ones. Otherwise return a phrase for an error, such as "2
    peers would be left for 3 replicas"."""
    left = _active(members)
    return f"{left} peer{'s' * (left != 1)} would be left for {replicas} replicas" if left < replicas else ""


def staying(epoch: Epoch) -> Epoch:
    """The ring once its leaving members are gone, with their votes. They hold no partition in its table."""
    members = tuple(one for one in epoch.members if one.state != LEAVING)
    return epoch if members == epoch.members else replace(epoch, members=members)


def zones_of(members: Iterable[Member]) -> int:
    """How many zones have an active member."""
    return len({member.zone for member in members if member.state == ACTIVE})


# --- inside


def _final(base: Epoch) -> None:
    """Raise ChangeRefused while another change is under way."""
    if base.kind != "final":
        raise ChangeRefused(
            "ChangeUnderWay",
            "another change of the ring is under way; wait until it has ended (`atoll status` shows it)",
        )


def _active(members: Iterable[Member]) -> int:
    return sum(member.state == ACTIVE for member in members)


def _arrived(ring: Epoch, arrivals: Sequence[Arrival]) -> list[Member]:
    """The members of `ring` after these arrivals. Refused if a name is taken, in a joint epoch also by a previous member."""
    gone = {one.instead for one in arrivals}
    members = [one for one in ring.members if one.id not in gone]
    for member, instead, same in arrivals:
        if ring.member(member.id) is None:
            _refuse_name(ring, member, but=gone)
            old = ring.member(instead)
            members.append(_as(old, member) if same and old is not None else member)
    return members


def _risen(base: Epoch, members: Sequence[Member], copy_bytes: int) -> int:
    """The most replicas, up to the wanted ones, for which these members suffice and have room; at least those of `base`."""
    most = MAX_REPLICAS if base.code is None else _most_replicas(base.code)
    more = range(min(base.wanted_replicas, _active(members), most), base.replicas, -1)
    return next((n for n in more if not overfull(members, n, copy_bytes, base.table)), base.replicas)


def _most_replicas(code: Code) -> int:
    """The most replicas whose promise the code keeps, too: f is at most m."""
    return 2 * code.m + 2


def _in_state(base: Epoch, ids: Collection[str], state: str) -> Epoch:
    changing = [one for member_id in ids if (one := _member(base, member_id)).state != state]
    if not changing:
        return base
    _final(base)
    members = [replace(one, state=state) if one in changing else one for one in base.members]
    _refuse_too_few(base, members, changing)
    return _next(base, members)


def _member(base: Epoch, member_id: str) -> Member:
    """The member with this id. Raises ChangeRefused if there is none."""
    member = base.member(member_id)
    if member is None:
        raise ChangeRefused("NoSuchNode", f"there is no peer {member_id[:80]!r} in the ring")
    return member


def _as(old: Member, member: Member) -> Member:
    """`member` with the weight, zone and state of `old`."""
    return replace(member, weight=old.weight, zone=old.zone, state=old.state)


def _with(base: Epoch, member: Member) -> tuple[Member, ...]:
    """The members of `base`, with `member` in the place of the one that has its id."""
    return tuple(member if one.id == member.id else one for one in base.members)


def _refuse_twice(arrivals: Sequence[Arrival]) -> None:
    """Raise ChangeRefused if the arrivals have an id or a name twice, counting the ids that they replace."""
    ids = [one.member.id for one in arrivals] + [one.instead for one in arrivals if one.instead]
    for what, values in (("id", ids), ("name", [one.member.name for one in arrivals])):
        if twice := [value for value, count in Counter(values).items() if count > 1]:
            raise ChangeRefused(
                "InvalidRequest",
                f"the {what} {twice[0]!r} is given twice among the peers that join or are replaced",
            )


def _refuse_name(epoch: Epoch, member: Member, but: Collection[str]) -> None:
    """Raise ChangeRefused if another member, except those in `but`, has the name of `member`. In a joint epoch the
    previous members count too."""
    if any(one.name == member.name for one in epoch.everybody if one.id not in (*but, member.id)):
        raise ChangeRefused(
            "InvalidRequest",
            f"the cluster has a peer named {member.name!r} already; choose another --name, or if that peer is lost for good,"
            f" replace it with --replace {member.name}, or run `atoll node remove {member.name}` first",
        )


def _refuse_too_few(base: Epoch, members: Sequence[Member], going: Sequence[Member]) -> None:
    """Raise ChangeRefused if one of `going` is active, and `members` has fewer active ones than `base` has replicas."""
    names = sorted(one.name for one in going if one.state == ACTIVE)
    if names and (too_few := too_few_for(members, base.replicas)):
        raise ChangeRefused(
            "TooFewPeers",
            f"without {', '.join(names)}, {too_few}; add a peer first, or lower the replicas (`atoll ring set-replicas`)",
        )


def _refuse_vacancy(base: Epoch, living: Collection[str], dead: Collection[str] = ()) -> None:
    """Raise ChangeRefused if active members among `living` go, and too few would be left for the code (SEAT-4)."""
    names = sorted(one.name for one in base.members if one.id in living and one.state == ACTIVE)
    left = _active(one for one in base.members if one.id not in living and one.id not in dead)
    if names and base.code is not None and left < base.code.width:
        _final(base)
        raise ChangeRefused(
            "TooFewPeers",
            f"without {', '.join(names)}, {left} peer{'s' * (left != 1)} would be left for the {base.code.width} fragments"
            f" of {base.code}; add a peer first, or choose a narrower code or none (`atoll ring set-code`)",
        )


def _unsettled(base: Epoch, seats: Seats | None) -> bool:
    """Whether the epoch after `base` is unsettled if it has these seats (SEAT-5)."""
    return base.unsettled or base.seats not in (None, seats)


def _seats_for(seats: Seats | None, before: Sequence[Member], members: Sequence[Member]) -> Seats | None:
    """The next seats. A newcomer with the name of a member that goes inherits its seats: it may be the same disk."""
    if seats is None:
        return None
    old, new = {one.id: one.name for one in before}, {one.id: one.name for one in members}
    arrived = {name: member_id for member_id, name in new.items() if member_id not in old}
    heirs = {gone: arrived.pop(name) for gone, name in old.items() if gone not in new and name in arrived}
    return reseated(seats, members, heirs)


def _next(base: Epoch, members: Sequence[Member], replicas: int | None = None) -> Epoch:
    """The epoch after `base` with these members, and a table and seats placed over the active ones. `replicas` None
    keeps the present number. Raises ValueError if no member is active."""
    copies = base.replicas if replicas is None else replicas
    active = [member for member in members if member.state == ACTIVE]
    seats = _seats_for(base.seats, base.members, members)
    return replace(
        base, number=base.number + 1, members=tuple(members), replicas=copies,
        table=place(base.table, active, copies, base.partition_power), seats=seats, unsettled=_unsettled(base, seats),
    )  # fmt: skip
