"""Records in the links and shares of all users that their files are being moved or deleted
(`peer.identity.access.following`)."""

import re
from collections.abc import Collection, Mapping
from typing import Literal

from atoll.errors import Denied
from peer.identity.access.actions import Action
from peer.identity.access.facts import NO_PARAMS, Ask
from peer.identity.access.following import (
    Follower,
    LinkContext,
    Obstacle,
    all_settled,
    covering_name,
    map_links,
    received,
)
from peer.identity.access.gate import Forbidden, restated, separate_permits
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import Link
from peer.objects.heads import Bucket

_TRASH = re.compile(rb"(?i)(^|/)(\.Trash(-\d+|es)?|\$RECYCLE\.BIN)/")
"""The trash folders of desktop systems."""
Stage = Literal["plan", "begin", "end"]
type Steps = Mapping[bytes, bytes | None]
"""The new name of each file or folder; None if it is deleted."""
type Planned = tuple[Follower, Obstacle | None]


async def reached(ctx: LinkContext, sender: Principal, name: str) -> Bucket:
    """Look up a bucket of the sender's own tenant, or one in which the sender has a share."""
    with separate_permits():
        await ctx.gate.permit(sender, Action.DescribeBucket, name, b"", None, ctx.facts)
    return (await ctx.gate.reach(sender, name, ctx.facts))[0]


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
    """Call `check` first. Returns the affected links, including those that must stay hidden from the sender."""
    is_own = source.tenant == sender.caller.tenant
    leaves = target.id != source.id and not (is_own and target.tenant == source.tenant)  # never a rename
    affected = await concerned(ctx, source, steps)
    shares = [] if is_own else await received(ctx, sender.caller, source)
    folders = [s.link.key for s in shares if s.link.edit and s.link.is_prefix and s.opens(source)]
    if stage != "end" and not leaves:
        _refuse_share_renames([s.link for s in shares if s.opens(source)], steps)
    for item, name in affected.items():
        try:
            await ctx.gate.permit(sender, Action.DeleteObject, source.name, item.link.key, None, ctx.facts)
        except Forbidden as error:  # its message names what is shared
            ask = Ask(sender, Action.DeleteObject, source.name, name, None, ctx.facts, NO_PARAMS)
            raise restated(error, ask) from None

    async def note(item: Follower) -> Planned | None:
        link, to_name = item.link, steps[affected[item]]
        if stage == "end":
            await item.settle(over=True)
            return None
        to_key = (to_name or b"") + link.key[len(affected[item]) :]
        # An editor may move a link's files only within a folder that is shared with the editor (PEOPLE-7).
        within = is_own or any(link.key.startswith(top) and to_key.startswith(top) for top in folders)
        is_deleted = to_name is None or (_TRASH.search(to_key) and not _TRASH.search(link.key))
        plan = await item.plan(target if not is_deleted and within and not leaves else None, to_key)
        if plan is not None and stage == "begin":
            await ctx.accounts.links.announce(link, plan[0])
            item.link = link.noting(plan[0])
        return None if plan is None else (item, plan[1])

    if affected and stage == "begin":
        audit(ctx, next(iter(affected)).link)
    return await map_links(note, list(affected))


def audit(ctx: LinkContext, link: Link) -> None:
    ctx.facts.audit("share.move", f"{link.bucket}/{link.key.decode(errors='replace')}")


async def concerned(ctx: LinkContext, source: Bucket, names: Collection[bytes]) -> dict[Follower, bytes]:
    """Settle the links into a bucket. Return those whose files are all under one of `names`, with that name."""
    links = await ctx.accounts.links.into(source)
    followers = await all_settled(ctx, [link for link in links if _may_concern(names, link)])
    present = [f for f in followers if f.link.bucket_id == source.id and not f.link.lost_files]
    return {f: name for f in present if (name := covering_name(names, f.link)) is not None}


def _may_concern(names: Collection[bytes], link: Link) -> bool:
    return bool(link.moving and not link.lost_files) or covering_name(names, link) is not None


def _refuse_share_renames(shares: list[Link], steps: Steps) -> None:
    """Only the owner of a share may rename it (PEOPLE-7)."""
    for share in shares:
        if (name := covering_name(steps, share)) is not None and steps[name] is not None:
            shown = share.key.decode(errors="replace")[:80]
            raise Denied(f"{shown!r} is itself shared with you, so only its owner can rename or move it")
