"""/v1/shares/moves: lets links and shares follow renamed files, and end with deleted ones."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from peer.access import following
from peer.access.actions import Action
from peer.access.facts import PLAIN, Ask
from peer.access.following import Follower, Obstacle, all_settled, each, taken_by
from peer.access.gate import Forbidden, Sight, restated
from peer.accounts.links import id_text
from peer.accounts.records import Link
from peer.api.context import Call
from peer.api.data.objects import text_of
from peer.api.declare import route
from peer.api.sharing.bodies import SharedWith, is_folder
from peer.api.sharing.parties import maker_of, recipient_of, scene_of, sender_id
from peer.errors import Denied, invalid_argument
from peer.objects.heads import Bucket

STEPS_MOST: Final = 1000


class Step(Struct):
    key: str
    """An object; or a folder, which ends with a slash, or is empty for the whole bucket."""
    to_key: str | None = None
    """Its new name; null if it is deleted."""

    def __post_init__(self) -> None:
        if self.to_key is not None and is_folder(self.key) != is_folder(self.to_key):
            raise invalid_argument("a folder and its new name both end with a slash")


class Moves(Struct):
    bucket: str
    steps: Annotated[list[Step], Meta(max_length=STEPS_MOST)]
    stage: Literal["plan", "begin", "end"]
    """`plan` only asks. Send `begin` before the first object goes, also when you continue, and `end` when you stop."""
    to_bucket: str | None = None
    """The same bucket if it is missing."""


class Concerned(Struct):
    """A link to what is moved or deleted."""

    id: str
    user: str | None
    """Who made it; null if you did."""
    key: str
    """The object or prefix that it opens."""
    obstacle: Obstacle | None
    """Why it ends; null if it follows. It is to one `version`; opens nothing (`empty`); would be `merged` with other
    files; or its user may not read the new place (`unreadable`)."""
    to: SharedWith | UnsetType = UNSET
    """If it is a share with people."""


class AllConcerned(Struct):
    shares: list[Concerned]


@route(
    "POST /v1/shares/moves", "change_account", Action.DeleteObject, by_handler=True,
    errors=[404, (409, "LinkChanged: try again. TooManyLinks.")],
)  # fmt: skip
async def announce_moves(call: Call, body: Moves) -> AllConcerned:
    """Announce that you rename or delete objects and folders, so that the links of all users to them follow or end.

    A link goes to the new name when its last file has left, if they were moved with `rename`. If they go anywhere else,
    or are deleted, it ends. So it never shows what later takes the old name, also if you are interrupted. The
    answer has the links to names that you may list; none in what is shared with you. There, they follow only within
    one shared folder, and you cannot rename what is itself shared with you."""
    source = await _reached(call, body.bucket)
    target = await _reached(call, body.to_bucket or body.bucket)
    is_own = source.tenant == call.principal.caller.tenant
    leaves = target.id != source.id and not (is_own and target.tenant == source.tenant)  # no rename does
    steps = {step.key.encode(): step for step in body.steps}
    for key, step in steps.items():
        call.context.gate.check(call.principal, Action.DeleteObject, source.name, key)
        if not is_own:  # whether or not a link leads there (PEOPLE-5)
            await call.need(Action.DeleteObject, source.name, key)
            # Otherwise a share could be led to a folder above the editor's.
            if step.to_key is not None and not leaves:
                await call.need(Action.PutObject, source.name, step.to_key.encode())
    links = call.context.accounts.links
    found = await all_settled(scene_of(call), await links.into(source, sender_id(call), fresh=True))
    found = [one for one in found if one.link.bucket_id == source.id and not one.link.lost_files]
    named = {one: name for one in found if (name := taken_by(steps, one.link)) is not None}
    found = list(named)
    held = [] if is_own else await following.received(scene_of(call), call.principal.caller, source)
    folders = [one.link.key for one in held if one.link.edit and one.link.is_prefix and one.opens(source)]
    if body.stage != "end" and not leaves:
        _keep_in_place([one.link for one in held if one.opens(source)], steps)
    for one in found:
        try:
            await call.need(Action.DeleteObject, source.name, one.link.key)
        except Forbidden as error:  # its message names what is shared
            ask = Ask(call.principal, Action.DeleteObject, source.name, named[one], None, call, PLAIN)
            raise restated(error, ask) from None
    sight = Sight(call.context.gate, call.principal, call)
    seen = {key for key in {one.link.key for one in found} if is_own and await sight.has(source.name, key)}

    async def note(one: Follower) -> Concerned | None:
        link, step = one.link, steps[named[one]]
        if body.stage == "end":
            await one.settle(over=True)
            return None
        to_key = (step.to_key or "").encode() + link.key[len(named[one]) :]
        within = is_own or any(
            link.key.startswith(top) and to_key.startswith(top) for top in folders
        )  # PEOPLE-7
        plan = await one.plan(target if step.to_key is not None and within and not leaves else None, to_key)
        if plan is not None and body.stage == "begin":
            await links.announce(link, plan[0])
        if plan is None or link.key not in seen or not one.opens(source):
            return None
        to = await recipient_of(call, link)
        if link.to is not None and to is UNSET:
            return None
        return Concerned(id_text(link), maker_of(call, one), text_of(link.key), plan[1], to)

    if found and body.stage == "begin":
        call.audit("share.move", f"{source.name}/{text_of(found[0].link.key)}")
    return AllConcerned(await each(note, found))


def _keep_in_place(received: list[Link], steps: dict[bytes, Step]) -> None:
    """Raise Denied if a step renames one of the sender's received shares (PEOPLE-7)."""
    for share in received:
        if (name := taken_by(steps, share)) is not None and steps[name].to_key is not None:
            raise Denied(
                f"{text_of(share.key)[:80]!r} is itself shared with you, so only its owner can rename or move it"
            )


async def _reached(call: Call, name: str) -> Bucket:
    """A bucket of the sender's own tenant, or one in which the sender has a share."""
    await call.need(Action.DescribeBucket, name)
    return (await call.context.gate.reach(call.principal, name, call, fresh=True))[0]
