"""Changes of the ring, as pure functions from one epoch to the next.

Each change takes the present epoch, `base`, and returns the wanted final epoch. It returns `base` itself if there is
nothing to change, and raises `ChangeRefused` if the change is impossible, or (except `rebalanced`) if `base` is a joint
epoch. If the two epochs differ in the owners of a partition, `joint_of` makes the joint epoch that goes between them,
and `completed` or `aborted` makes the final epoch that follows it.

A joint epoch carries both the old and the new members and table, so that `aborted` restores exactly the ring before the
change.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from ring.epoch import Epoch
from ring.members import ACTIVE, DRAINING, LEAVING, Member
from ring.placement import place
from ring.table import MAX_REPLICAS, Table


class ChangeRefused(ValueError):
    """The ring cannot change in this way, and has not changed. `code` is the API's error code."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


# --- what operators and peers want


def joined(base: Epoch, member: Member) -> Epoch:
    """Add a member, which gets its share of the partitions if it is active.

    Return `base` if it is in the ring already with this name and address, whatever its zone, weight and state are
    there. Otherwise raises ChangeRefused if its id is known with another name or address, if another member has its
    name, or if `base` is joint."""
    known = base.member(member.id)
    if known is not None:
        if replace(known, state=ACTIVE, zone=member.zone, weight=member.weight) == member:
            return base
        raise ChangeRefused(
            "InvalidRequest", f"member {member.id} is already in the ring under another address"
        )
    _final(base)
    _refuse_name(base, member)
    return _next(base, (*base.members, member))


def replaced(base: Epoch, old_id: str, member: Member) -> Epoch:
    """Add `member` and remove `old_id` in one change, so that the new member gets most of the partitions of the old
    one. If `old_id` is no member, this is the same as `joined`; if both are members, the same as `removed` for
    `old_id`. Otherwise refused if `base` is joint, or if a third member has the name of `member`."""
    if base.member(old_id) is None:
        return joined(base, member)
    if base.member(member.id) is not None:
        return removed(base, old_id)
    _final(base)
    others = tuple(one for one in base.members if one.id != old_id)
    _refuse_name(base, member, but=old_id)
    return _next(base, (*others, member))


def returned(base: Epoch, old_id: str, member: Member) -> Epoch:
    """Put `member` in the place of `old_id`, with the weight, zone and state of `old_id`. For a peer that lost its
    database and comes back under a new id. If `old_id` is no member, or `member` is one already, this is the same as
    `replaced`. Refused as `replaced`."""
    old = base.member(old_id)
    if old is None or base.member(member.id) is not None:
        return replaced(base, old_id, member)
    return replaced(base, old_id, _as(old, member))


def redone_with(base: Epoch, joint: Epoch, old_id: str, member: Member, *, same: bool) -> Epoch:
    """Repeat an aborted change, with `member` in the place of `old_id`, which died during it.

    `joint` is the joint epoch of that change, and `base` the epoch that followed the abort. With `same`, `member` is
    the peer that was `old_id`, back under a new id, and keeps the weight, zone and state of `old_id`.

    Return `base` if `old_id` is not a member of both epochs, or if `member` is in `base` already. Otherwise refused if
    `base` is joint, or if a third member of either epoch has the name of `member`.
    """
    old = joint.member(old_id)
    if old is None or base.member(old_id) is None or base.member(member.id) is not None:
        return base
    _final(base)
    _refuse_name(joint, member, but=old_id)
    others = tuple(one for one in joint.members if one.id not in (old_id, member.id))
    return _next(base, (*others, _as(old, member) if same else member), joint.replicas)


def drained(base: Epoch, member_id: str, *, leave: bool = False) -> Epoch:
    """Take all partitions from a member, which serves them until they have moved. Its state becomes DRAINING, or with
    `leave` LEAVING, which marks it for a later `removed`. Return `base` if it has that state already. Otherwise refused
    if it is no member, if `base` is joint, or if it is active and fewer active members than replicas would be left."""
    member, state = _member(base, member_id), LEAVING if leave else DRAINING
    if member.state == state:
        return base
    _final(base)
    members = _with(base, replace(member, state=state))
    if member.state == ACTIVE:
        _refuse_too_few(base, members, f"without {member.name}")
    return _next(base, members)


def undrained(base: Epoch, member_id: str) -> Epoch:
    """Give a draining or leaving member its share of the partitions again; return `base` if it is active. Refused if it
    is no member, or if `base` is joint."""
    member = _member(base, member_id)
    if member.state == ACTIVE:
        return base
    _final(base)
    return _next(base, _with(base, replace(member, state=ACTIVE)))


def removed(base: Epoch, member_id: str) -> Epoch:
    """Remove a member; return `base` if it is not in the ring. The caller checks that it is dead or holds no partition any
    more. Refused if `base` is joint, or if the member is active and fewer active members than replicas would be left."""
    if base.member(member_id) is None:
        return base
    member = _member(base, member_id)
    _final(base)
    members = tuple(one for one in base.members if one.id != member_id)
    if member.state == ACTIVE:
        _refuse_too_few(base, members, f"without {member.name}")
    return _next(base, members)


def redone_without(base: Epoch, joint: Epoch, member_id: str) -> Epoch:
    """Repeat an aborted change without a member that died during it.

    `joint` is the joint epoch of that change, and `base` the epoch that followed the abort. If the change would leave
    too few active members for its replicas, the member is only removed, which `removed` may refuse. Return `base` if
    the member is not in it, as when it was only joining. Otherwise refused if `base` is joint."""
    if base.member(member_id) is None:
        return base
    _final(base)
    rest = tuple(member for member in joint.members if member.id != member_id)
    if sum(member.state == ACTIVE for member in rest) >= joint.replicas:
        return _next(base, rest, joint.replicas)
    return removed(base, member_id)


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
    """Set the number of replicas for all partitions; return `base` if it has that number. Raises ChangeRefused if it is
    not from 1 to MAX_REPLICAS, if it is raised above the number of active members, or if `base` is joint."""
    if type(replicas) is not int or not 1 <= replicas <= MAX_REPLICAS:
        raise ChangeRefused(
            "InvalidArgument", f"replicas are from 1 to {MAX_REPLICAS}, not {str(replicas)[:20]}"
        )
    if replicas == base.replicas:
        return base
    _final(base)
    active = sum(member.state == ACTIVE for member in base.members)
    if replicas > max(active, base.replicas):
        raise ChangeRefused(
            "TooFewPeers",
            f"{replicas} replicas need {replicas} peers, and there are {active}; add peers first",
        )
    return _next(base, base.members, replicas)


def upgraded(base: Epoch, level: int) -> Epoch:
    """Raise the format level to `level`. Return `base` if it has that level or a higher one. Otherwise refused if
    `base` is joint."""
    if base.format_level >= level:
        return base
    _final(base)
    return replace(base, number=base.number + 1, format_level=level)


def rebalanced(base: Epoch) -> Epoch:
    """Bring the table one step nearer to balance. Some changes take several steps (RING-5). Return `base` if no owner
    would change. Unlike the other changes, this does not refuse a joint `base`."""
    wanted = _next(base, base.members)
    return base if same_owners(base.table, wanted.table) else wanted


# --- the two steps


def joint_of(base: Epoch, wanted: Epoch) -> Epoch:
    """The joint epoch between two final epochs: `wanted`, with the table and members of `base` as the previous ones."""
    return replace(
        wanted, number=base.number + 1, kind="joint", previous=base.table, previous_members=base.members
    )


def completed(joint: Epoch) -> Epoch:
    """The final epoch with the new table. Use it only when each new owner holds all that a majority of the old owners
    held."""
    return replace(joint, number=joint.number + 1, kind="final", previous=None, previous_members=())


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
    left = sum(member.state == ACTIVE for member in members)
    return f"{left} peer{'s' * (left != 1)} would be left for {replicas} replicas" if left < replicas else ""


# --- inside


def _final(base: Epoch) -> None:
    """Raise ChangeRefused while another change is under way."""
    if base.kind != "final":
        raise ChangeRefused(
            "ChangeUnderWay",
            "another change of the ring is under way; wait until it has ended (`atoll status` shows it)",
        )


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


def _refuse_name(epoch: Epoch, member: Member, but: str = "") -> None:
    """Raise ChangeRefused if another member, except `but`, has the name of `member`. In a joint epoch the previous
    members count too."""
    if any(one.name == member.name for one in epoch.everybody if one.id not in (but, member.id)):
        raise ChangeRefused(
            "InvalidRequest",
            f"the cluster has a peer named {member.name!r} already; choose another --name, or if that peer is lost for good,"
            f" replace it with --replace {member.name}",
        )


def _refuse_too_few(base: Epoch, members: Sequence[Member], what: str) -> None:
    """Raise ChangeRefused if `members` has fewer active members than `base` has replicas. `what` begins the message."""
    if too_few := too_few_for(members, base.replicas):
        raise ChangeRefused(
            "TooFewPeers",
            f"{what}, {too_few}; add a peer first, or lower the replicas (`atoll ring set-replicas`)",
        )


def _next(base: Epoch, members: Sequence[Member], replicas: int | None = None) -> Epoch:
    """The epoch after `base` with these members, and a table placed over the active ones. `replicas` None keeps the
    present number. Raises ValueError if no member is active."""
    copies = base.replicas if replicas is None else replicas
    active = [member for member in members if member.state == ACTIVE]
    return replace(
        base, number=base.number + 1, members=tuple(members), replicas=copies,
        table=place(base.table, active, copies, base.partition_power),
    )  # fmt: skip
