"""Removal and replacement of a dead member, also during a change of the ring that waits for it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from ring.changes import aborted, redone_with, redone_without, removed, replaced, returned
from ring.epoch import Epoch
from ring.eviction import waits_for
from ring.members import Member

Change = Callable[[Epoch], Epoch]
Decide = Callable[[Change], Awaitable[Epoch]]


def without_dead(base: Epoch, member_id: str) -> Epoch:
    """The final ring that `remove_dead` leads to from `base`, if no other change intervenes. Nothing is decided.
    Returns `base`, even a joint one, if it lacks the member. Otherwise raises ChangeRefused if too few members would be
    left, or if `base` is joint and that change can complete without the member."""
    if base.kind == "final" or not waits_for(base, member_id):
        return removed(base, member_id)
    return redone_without(aborted(base), base, member_id)


async def remove_dead(decide: Decide, base: Epoch, member_id: str) -> Epoch:
    """Have a member removed that will not come back. Return the epoch that is then in force, which may still include it.

    `decide` has a change decided (`Replica.change_ring`), and its errors are raised: RingRefused, Unavailable. `base`
    is the ring for which the removal was judged.

    If `base` is final, the member is removed. If `base` is a change that waits for the member, that change is aborted
    and made anew without the member (`redone_without`); an interruption or a refusal in between leaves the ring as it
    was before the change. In both cases nothing happens if another ring is in force by now.

    If `base` is a change that does not wait for the member, the removal is tried on whatever ring is in force, and is
    refused while that is joint and has the member.
    """
    if base.kind == "final":
        return await decide(lambda ring: removed(ring, member_id) if ring == base else ring)
    if not waits_for(base, member_id):
        return await decide(lambda ring: removed(ring, member_id))  # refused, as the ring is being changed
    back = aborted(base)
    decided = await decide(lambda ring: back if ring == base else ring)
    if decided != back:
        return decided
    return await decide(lambda ring: redone_without(ring, base, member_id) if ring == back else ring)


async def take_place(decide: Decide, base: Epoch, old_id: str, member: Member, *, same: bool) -> Epoch:
    """Have `member` join in the place of the dead member `old_id`, in one change. Return the epoch that is then in force.

    `same` says that `member` is the dead member itself, which has lost its data. It then gets the weight, zone and
    state that it had. `base` is the ring that the caller saw; if it is a change that waits for the dead member, that
    change is aborted and made anew with the new member. If `old_id` is no member by now, `member` joins as it is.
    Raises what `decide` raises; an abort that was decided before stays.
    """
    if base.kind == "joint" and waits_for(base, old_id):
        back = aborted(base)
        if await decide(lambda ring: back if ring == base else ring) == back:
            anew = partial(redone_with, joint=base, old_id=old_id, member=member, same=same)
            await decide(lambda ring: anew(ring) if ring == back else ring)
    change = returned if same else replaced
    return await decide(lambda ring: change(ring, old_id, member))
