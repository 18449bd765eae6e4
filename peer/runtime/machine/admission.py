"""Gets a machine's new disks admitted to the ring, all in one change.

`bootstrap` finds the cluster, or creates it with these disks as members. If the cluster exists without them, this module
asks a seed to admit them. Each disk is an `Arrival`. Its field `member` is the new member, and its field `instead` is the
name or id of a dead member that it replaces, or "". Clock and network are passed in, so a simulator can run this code.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from atoll.base.backoff import Backoff
from gossip.record import NAME_BYTES
from peer.replication.env import Env
from peer.runtime import join
from peer.runtime.machine.bootstrap import Bootstrap, HostPort
from peer.runtime.machine.roster_check import MIN_SIZE_RATIO
from ring.changes import Arrival
from ring.epoch import Epoch
from ring.members import Member

RETRY = Backoff(0.3, 5.0, factor=1.1)
_ID_DIGITS = 4


async def wait_for_admission(
    env: Env,
    bootstrap: Bootstrap,
    peers: join.Caller,
    disks: Sequence[Arrival],
    *,
    has_no_members: bool,
    has_unique_zone: bool,
    mount_warning: str = "",
    must_replace: str = "",
) -> Epoch:
    """Wait, without a deadline, for a ring that has some of these disks. Raises StartupError if a seed refuses them.

    has_no_members   No disk of this machine is a member, so it has no record of former disks and guesses which it replaces.
    has_unique_zone  No other machine is known to use this zone and the same peer names, so a name identifies a disk.
    mount_warning    A message that the new disks may be just the empty mount points of the former ones. If it is given
                     and the ring has members on this machine, the machine reports it and waits, instead of guessing.
    must_replace     The member that the operator has named with `--replace`. It is an error if that one is still alive.
    """
    guess_replacements, pauses = has_no_members, RETRY.pauses()
    while True:
        ring, seeds = await bootstrap.find_cluster()
        if any(ring.member(disk.member.id) for disk in disks):
            return ring
        if mount_warning and guess_replacements and (names := _former_members(ring, disks, has_unique_zone)):
            problem = f"its cluster has {', '.join(names)} on this machine, but {mount_warning}"
            bootstrap.report_problems({seeds[0]: problem})
            await env.sleep(RETRY.most_s)
            continue
        arrivals = plan_arrivals(
            disks, ring, guess_replacements=guess_replacements, has_unique_zone=has_unique_zone
        )
        problems: dict[HostPort, str] = {}
        try:
            asking = _ask_seeds(peers, seeds, arrivals, problems)
            if (epoch := await join.or_from_voters(asking, peers, seeds, arrivals[0].member.id)) is not None:
                return epoch
        except join.NotAdmitted as error:
            # Both of these refusals concern a member that a disk was meant to replace.
            is_alive, is_unknown = error.why == "StillAlive", error.why == "NoSuchNode"
            if is_alive and guess_replacements:  # the guess was wrong
                guess_replacements = False
            elif is_alive and any(disk.instead not in ("", must_replace) for disk in disks):
                # That member has moved to another machine. Keep only the replacement that the operator asked for.
                disks = [disk if disk.instead == must_replace else Arrival(disk.member) for disk in disks]
            elif not is_unknown:  # the next attempt sees in the ring that an unknown member was removed
                raise
        bootstrap.report_problems(problems)
        await env.sleep(next(pauses))


async def _ask_seeds(
    peers: join.Caller, seeds: Sequence[HostPort], arrivals: Sequence[Arrival], problems: dict[HostPort, str]
) -> Epoch | None:
    """Ask one seed after the other to admit the disks. Add the answers of those that do not to `problems`."""
    for seed in seeds:
        answer = await join.ask(peers, *seed, join.request(arrivals), join.JOIN_CALL_S)
        if isinstance(answer, Epoch):
            return answer
        problems[seed] = f"it does not admit this machine's disks yet ({answer})"
        if answer.code == join.UNDER_WAY:  # the ring is changing, so the other seeds would refuse, too
            break
    return None


def plan_arrivals(
    disks: Sequence[Arrival], ring: Epoch, *, guess_replacements: bool, has_unique_zone: bool
) -> list[Arrival]:
    """Return the disks as `ring` can admit them: each with a free name, and with the id of the member that it replaces.

    A machine that has lost all its disks has no record of them. So with `guess_replacements`, a disk that names no member
    replaces the one that had its address or name, if it has at least nine tenths of that member's size.
    """
    unreplaced = list(ring.members)
    arrivals = []
    for disk in sorted(disks, key=lambda disk: not disk.instead):  # named replacements first
        new, name_or_id = disk.member, disk.instead
        old = None
        if name_or_id:
            old = next((member for member in unreplaced if name_or_id in (member.id, member.name)), None)
        elif guess_replacements:
            old = next((member for member in unreplaced if _can_replace(new, member, has_unique_zone)), None)
        unreplaced = [member for member in unreplaced if member is not old]
        arrivals.append(Arrival(new, old.id if old else ""))
    replaced_ids = {arrival.instead for arrival in arrivals}
    taken_names = {member.name for member in ring.everybody if member.id not in replaced_ids}
    return [arrival._replace(member=_with_free_name(arrival.member, taken_names)) for arrival in arrivals]


def with_unique_names(members: Sequence[Member]) -> list[Member]:
    """Rename duplicates. They arise because machines with the same zone or host name give their disks the same names."""
    return [
        _with_free_name(member, {other.name for other in members[:index]})
        for index, member in enumerate(members)
    ]


def _with_free_name(member: Member, taken_names: Collection[str]) -> Member:
    if member.name not in taken_names:
        return member
    stem = member.name.encode()[: NAME_BYTES - 1 - _ID_DIGITS].decode(errors="ignore")
    return replace(member, name=f"{stem}-{member.id[:_ID_DIGITS]}")


def _former_members(ring: Epoch, disks: Sequence[Arrival], has_unique_zone: bool) -> list[str]:
    """Return the names of the ring's members that seem to have been on this machine."""
    return sorted(
        old.name
        for old in ring.members
        if any(_has_address_or_name_of(disk.member, old, has_unique_zone) for disk in disks)
    )


def _can_replace(new: Member, old: Member, has_unique_zone: bool) -> bool:
    return _has_address_or_name_of(new, old, has_unique_zone) and new.weight >= MIN_SIZE_RATIO * old.weight


def _has_address_or_name_of(new: Member, old: Member, has_unique_zone: bool) -> bool:
    same_address = (new.host, new.peer_port) == (old.host, old.peer_port)
    # With `--name`, a machine's only disk is called NAME, without "-diskN".
    same_name = (
        has_unique_zone and new.zone == old.zone and new.name in (old.name, old.name.rpartition("-disk")[0])
    )
    return same_address or same_name
