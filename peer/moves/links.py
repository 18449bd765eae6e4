"""Notes in the links and shares of all users that their files are moved or deleted (`peer.access.following`)."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Literal, TypeAlias

from peer.access.actions import Action
from peer.access.facts import NO_PARAMS, Ask
from peer.access.following import (
    Follower,
    LinkContext,
    Obstacle,
    all_settled,
    covering_name,
    map_links,
    received,
)
from peer.access.gate import Forbidden, restated, separate_permits
from peer.accounts.principal import Principal
from peer.accounts.records import ROOT_USER, Link
from peer.errors import Denied
from peer.objects.heads import Bucket

_TRASH = re.compile(rb"(?i)(^|/)(\.Trash(-\d+|es)?|\$RECYCLE\.BIN)/")
"""Where desktops put what people delete."""
Stage: TypeAlias = Literal["plan", "begin", "end"]
Steps: TypeAlias = Mapping[bytes, bytes | None]
"""The new name of each file or folder; None if it is deleted."""
Planned: TypeAlias = tuple[Follower, Obstacle | None]


async def reached(ctx: LinkContext, sender: Principal, name: str) -> Bucket:
    """A bucket of the sender's own tenant, or one in which the sender has a share."""
    with separate_permits():
        await ctx.gate.permit(sender, Action.DescribeBucket, name, b"", None, ctx.facts)
    return (await ctx.gate.reach(sender, name, ctx.facts, fresh=True))[0]


async def check(ctx: LinkContext, sender: Principal, source: Bucket, target: Bucket, steps: Steps) -> None:
    """Raise Denied unless the sender may announce these steps."""
    for key, to_key in steps.items():
        ctx.gate.check(sender, Action.DeleteObject, source.name, key)
        if source.tenant != sender.caller.tenant:  # whether or not a link leads there (PEOPLE-5)
            await ctx.gate.permit(sender, Action.DeleteObject, source.name, key, None, ctx.facts)
            # Otherwise a share could be led to a folder above the editor's.
            if to_key is not None and target.id == source.id:
                await ctx.gate.permit(sender, Action.PutObject, source.name, to_key, None, ctx.facts)


async def announce(
    ctx: LinkContext, sender: Principal, source: Bucket, target: Bucket, steps: Steps, stage: Stage
) -> list[Planned]:
    """Call it after `check`. Returns the links concerned, including those that the sender must not know of."""
    is_own = source.tenant == sender.caller.tenant
    leaves = target.id != source.id and not (is_own and target.tenant == source.tenant)  # no rename does
    named = await concerned(ctx, sender.caller.user or ROOT_USER, source, steps)
    held = [] if is_own else await received(ctx, sender.caller, source)
    folders = [one.link.key for one in held if one.link.edit and one.link.is_prefix and one.opens(source)]
    if stage != "end" and not leaves:
        _keep_in_place([one.link for one in held if one.opens(source)], steps)
    for one, name in named.items():
        try:
            await ctx.gate.permit(sender, Action.DeleteObject, source.name, one.link.key, None, ctx.facts)
        except Forbidden as error:  # its message names what is shared
            ask = Ask(sender, Action.DeleteObject, source.name, name, None, ctx.facts, NO_PARAMS)
            raise restated(error, ask) from None

    async def note(one: Follower) -> Planned | None:
        link, to_name = one.link, steps[named[one]]
        if stage == "end":
            await one.settle(over=True)
            return None
        to_key = (to_name or b"") + link.key[len(named[one]) :]
        # PEOPLE-7
        within = is_own or any(link.key.startswith(top) and to_key.startswith(top) for top in folders)
        is_deleted = to_name is None or (_TRASH.search(to_key) and not _TRASH.search(link.key))
        plan = await one.plan(target if not is_deleted and within and not leaves else None, to_key)
        if plan is not None and stage == "begin":
            await ctx.accounts.links.announce(link, plan[0])
            one.link = link.noting(plan[0])
        return None if plan is None else (one, plan[1])

    if named and stage == "begin":
        audit(ctx, next(iter(named)).link)
    return await map_links(note, list(named))


def audit(ctx: LinkContext, link: Link) -> None:
    ctx.facts.audit("share.move", f"{link.bucket}/{link.key.decode(errors='replace')}")


async def concerned(
    ctx: LinkContext, user: bytes, source: Bucket, names: Collection[bytes]
) -> dict[Follower, bytes]:
    """Settle the links into a bucket. Return those whose files are all under one of `names`, with that name."""
    links = await ctx.accounts.links.into(source, user, fresh=True)
    followers = await all_settled(ctx, [link for link in links if _may_concern(names, link)])
    here = [one for one in followers if one.link.bucket_id == source.id and not one.link.lost_files]
    return {one: name for one in here if (name := covering_name(names, one.link)) is not None}


def _may_concern(names: Collection[bytes], link: Link) -> bool:
    return bool(link.moving and not link.lost_files) or covering_name(names, link) is not None


def _keep_in_place(shares: list[Link], steps: Steps) -> None:
    """Raise Denied if a step renames one of the sender's received shares (PEOPLE-7)."""
    for share in shares:
        if (name := covering_name(steps, share)) is not None and steps[name] is not None:
            shown = share.key.decode(errors="replace")[:80]
            raise Denied(f"{shown!r} is itself shared with you, so only its owner can rename or move it")
