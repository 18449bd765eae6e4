"""Admission of members and removal of dead ones, also during a change of the ring that waits for the dead."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from ring.changes import Arrival, aborted, admitted, redone, removed
from ring.epoch import Epoch
from ring.eviction import waits_for

Change = Callable[[Epoch], Epoch]
Decide = Callable[[Change], Awaitable[Epoch]]
"""Has a change decided, as `Replica.change_ring` does."""


def without_dead(base: Epoch, member_id: str, *more: str) -> Epoch:
    """The final ring that `remove_dead` leads to from `base`, if no other change intervenes. Nothing is decided.
    Returns `base`, even a joint one, if it lacks the members. Otherwise raises ChangeRefused if too few members would be
    left, or if `base` is joint and that change can complete without them."""
    dead = (member_id, *more)
    if not waits_for(base, *dead):
        return removed(base, *dead)
    return redone(aborted(base), base, dead)


async def remove_dead(decide: Decide, base: Epoch, member_id: str, *more: str, copy_bytes: int = 0) -> Epoch:
    """Have members removed that will not come back, in one change. Return the epoch that is then in force, which may
    still include them. `base` is the ring for which the removal was judged.

    If `base` is final, they are removed. If it is a change that waits for one of them, that change is aborted and made
    anew without them (`redone`); an interruption or a refusal in between leaves the ring as it was before the change.
    In both cases nothing happens if another ring is in force by now.

    If `base` is a change that waits for none of them, the removal is tried on whatever ring is in force, and is refused
    while that is joint and has one of them.
    """
    dead = (member_id, *more)
    if base.kind == "final":
        return await decide(lambda ring: removed(ring, *dead) if ring == base else ring)
    if not waits_for(base, *dead):
        return await decide(lambda ring: removed(ring, *dead))  # refused, as the ring is being changed
    return await redo(decide, base, partial(redone, joint=base, gone=dead, copy_bytes=copy_bytes))


async def admit_all(decide: Decide, base: Epoch, arrivals: Sequence[Arrival], copy_bytes: int = 0) -> Epoch:
    """Have members join in one change (`admitted`), some perhaps in the places of dead ones. Return the epoch that is
    then in force.

    `base` is the ring that the caller saw. If it is a change that waits for one of the dead, that change is aborted and
    made anew with the arrivals. The abort stays even if an error follows.
    """
    if any(one.instead and waits_for(base, one.instead) for one in arrivals):
        await redo(decide, base, partial(redone, joint=base, arrivals=arrivals, copy_bytes=copy_bytes))
    return await decide(lambda ring: admitted(ring, arrivals, copy_bytes))


async def redo(decide: Decide, joint: Epoch, anew: Change) -> Epoch:
    """Abort `joint` and decide `anew`, each only if no other epoch came first."""
    back = aborted(joint)
    decided = await decide(lambda ring: back if ring == joint else ring)
    if decided != back:
        return decided
    return await decide(lambda ring: anew(ring) if ring == back else ring)
