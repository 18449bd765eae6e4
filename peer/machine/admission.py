"""Gets a machine's new disks into an epoch: the first one, or one in which a seed admits them all. It has no clock, socket
or disk of its own."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from gossip.record import NAME_BYTES
from peer.base.backoff import Backoff
from peer.machine.bootstrap import Bootstrap, HostPort
from peer.machine.roster_check import LEAST_SIZE
from peer.replication.env import Env
from peer.runtime import join
from ring.changes import Arrival
from ring.epoch import Epoch
from ring.members import Member

AGAIN = Backoff(0.3, 5.0, factor=1.1)
_ID_DIGITS = 4


async def wait_for_admission(
    env: Env,
    founding: Bootstrap,
    peers: join.Caller,
    disks: Sequence[Arrival],
    *,
    has_no_members: bool,
    has_unique_zone: bool,
    doubt: str = "",
    must_replace: str = "",
) -> Epoch:
    """Wait, without a limit, for an epoch that has some of these disks. Raises StartupError if a seed refuses them.

    `Arrival.instead` is the name or id of the member that a disk is to replace, if that is still in the ring. `alone`:
    the machine has no member left. `own_zone`: no other machine is known to have its zone and name. `doubt`: why its
    directories may be the mount points of absent disks, and what to do; then it waits while the ring has members there.
    A member that still answers has moved to another machine, and is not replaced; that is an error only for `insist`.
    """
    guess_replacements, pauses = has_no_members, AGAIN.pauses()
    while True:
        ring, seeds = await founding.find_cluster()
        if ring is not None and any(ring.member(disk.member.id) for disk in disks):
            return ring
        former = [one for one in (ring.members if ring else ()) if _was_here(one, disks, has_unique_zone)]
        if doubt and guess_replacements and former:
            names = ", ".join(sorted(one.name for one in former))
            founding.wait_for({seeds[0]: f"its cluster has {names} on this machine, but {doubt}"})
            await env.sleep(AGAIN.most_s)
            continue
        asked = (
            disks[:1]
            if ring is None
            else plan_arrivals(
                disks, ring, guess_replacements=guess_replacements, has_unique_zone=has_unique_zone
            )
        )
        problems: dict[HostPort, str] = {}
        try:
            for seed in seeds:
                answer = await join.ask(peers, *seed, join.request(asked), join.JOIN_CALL_S)
                if isinstance(answer, Epoch):
                    return answer
                problems[seed] = f"it does not admit this machine's disks yet ({answer})"
                if answer.code == join.UNDER_WAY:
                    break
        except join.NotAdmitted as error:
            if error.why == "StillAlive" and guess_replacements:
                guess_replacements = False
            elif error.why == "StillAlive" and any(one.instead not in ("", must_replace) for one in disks):
                disks = [one if one.instead == must_replace else Arrival(one.member) for one in disks]
            elif error.why == "NoSuchNode" and ring is None:
                disks = [Arrival(disks[0].member), *disks[1:]]
            elif error.why != "NoSuchNode":  # else it was removed just now, as the next ring will show
                raise
        founding.wait_for(problems)
        await env.sleep(next(pauses))


def plan_arrivals(
    disks: Sequence[Arrival], ring: Epoch, *, guess_replacements: bool, has_unique_zone: bool
) -> list[Arrival]:
    """What to ask of `ring`. A disk whose name is taken gets another one.

    With `guess`, a disk also replaces the member that had its address, or in `own_zone` its name, if it has nine tenths
    of that one's size: a machine that has lost all its disks has no record of them.
    """
    free = list(ring.members)
    found = []
    for new, named, _ in sorted(disks, key=lambda disk: not disk.instead):
        old = next((one for one in free if named in (one.id, one.name)), None) if named else None
        if guess_replacements and not named:
            old = next((one for one in free if _succeeds(new, one, has_unique_zone)), None)
        free = [one for one in free if one is not old]
        found.append(Arrival(new, old.id if old else ""))
    gone = {one.instead for one in found}
    taken = {one.name for one in ring.everybody if one.id not in gone}
    return [one._replace(member=_named_apart(one.member, taken)) for one in found]


def with_unique_names(members: Sequence[Member]) -> list[Member]:
    """The members, all with different names. Machines with one zone or host name give their disks the same ones."""
    return [_named_apart(one, {other.name for other in members[:at]}) for at, one in enumerate(members)]


def _named_apart(member: Member, taken: Collection[str]) -> Member:
    if member.name not in taken:
        return member
    stem = member.name.encode()[: NAME_BYTES - 1 - _ID_DIGITS].decode(errors="ignore")
    return replace(member, name=f"{stem}-{member.id[:_ID_DIGITS]}")


def _was_here(old: Member, disks: Sequence[Arrival], has_unique_zone: bool) -> bool:
    return any(_has_place(disk.member, old, has_unique_zone) for disk in disks)


def _succeeds(new: Member, old: Member, has_unique_zone: bool) -> bool:
    return _has_place(new, old, has_unique_zone) and new.weight >= LEAST_SIZE * old.weight


def _has_place(new: Member, old: Member, has_unique_zone: bool) -> bool:
    there = (new.host, new.peer_port) == (old.host, old.peer_port)
    # With `--name`, a machine's only disk has no number.
    named = (
        has_unique_zone and new.zone == old.zone and new.name in (old.name, old.name.rpartition("-disk")[0])
    )
    return there or named
