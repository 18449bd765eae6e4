"""/v1/shares/moves: lets links and shares follow renamed files, and end with deleted ones."""

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from atoll.errors import invalid_argument
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import text_of
from peer.gateway.api.declare import route
from peer.gateway.api.sharing.bodies import SharedWith, is_folder
from peer.gateway.api.sharing.parties import link_context, maker_of, recipient_of
from peer.identity.access.actions import Action
from peer.identity.access.following import Follower, Obstacle, map_links
from peer.identity.access.gate import Visibility
from peer.identity.accounts.links import id_text
from peer.services.moves import links

MAX_STEPS: Final = 1000


class Step(Struct):
    key: str
    """The name of an object or a folder. A folder ends with a slash, and an empty name stands for the whole bucket."""
    to_key: str | None = None
    """The new name; null if the object or folder is deleted."""

    def __post_init__(self) -> None:
        if self.to_key is not None and is_folder(self.key) != is_folder(self.to_key):
            raise invalid_argument("a folder and its new name both end with a slash")


class Moves(Struct):
    bucket: str
    steps: Annotated[list[Step], Meta(max_length=MAX_STEPS)]
    stage: Literal["plan", "begin", "end"]
    """`plan` changes nothing. Send `begin` before the first object is moved or deleted, and again when you resume. Send
    `end` when you stop."""
    to_bucket: str | None = None
    """The destination bucket; by default the same bucket."""


class Concerned(Struct):
    """A link to what is moved or deleted."""

    id: str
    user: str | None
    """The user who made the link; null if you did."""
    key: str
    """The object or prefix that the link opens."""
    obstacle: Obstacle | None
    """Why the link ends; null if it follows the move. `version`: it is a link to one version. `empty`: it opens nothing.
    `merged`: its files would be mixed with others. `unreadable`: its user may not read the new place."""
    to: SharedWith | UnsetType = UNSET
    """The recipient, for a share with people."""


class AllConcerned(Struct):
    shares: list[Concerned]


@route(
    "POST /v1/shares/moves", "change_account", Action.DeleteObject, by_handler=True,
    errors=[404, (
        409,
        "LinkChanged: a link was changed meanwhile, so try again. TooManyLinks: the bucket has too many links."
        " MoveInProgress: the cluster is moving one of these folders.",
    )],
)  # fmt: skip
async def announce_moves(call: Call, body: Moves) -> AllConcerned:
    """Announce that you rename or delete objects and folders, so that all users' links to them follow or end.

    If the files are moved with `rename`, a link goes to the new name when its last file has left. If they go anywhere else,
    or are deleted, the link ends. So a link never shows what later takes the old name, even if you are interrupted.

    The answer lists the links to names that you may list, except in what is shared with you. There, links follow only
    within one shared folder, and you cannot rename the shared folder or file itself.
    """
    ctx, sender = link_context(call), call.principal
    call.subject = body.bucket, b"", None
    source = await links.reached(ctx, sender, body.bucket)
    target = await links.reached(ctx, sender, body.to_bucket or body.bucket)
    steps = {step.key.encode(): None if step.to_key is None else step.to_key.encode() for step in body.steps}
    await links.check(ctx, sender, source, target, steps)
    if body.stage != "end":
        folders = [(source.id, step.key.encode()) for step in body.steps if is_folder(step.key)]
        await call.context.mover.refuse_if_moving(folders)
    obstacles = dict(await links.announce(ctx, sender, source, target, steps, body.stage))
    visibility, is_own = Visibility(call.context.gate, sender, call), source.tenant == sender.caller.tenant
    visible = {
        key for key in {f.link.key for f in obstacles} if is_own and await visibility.has(source.name, key)
    }

    async def describe(follower: Follower) -> Concerned | None:
        link = follower.link
        to = await recipient_of(call, link)
        if link.to is not None and to is UNSET:
            return None
        return Concerned(id_text(link), maker_of(call, follower), text_of(link.key), obstacles[follower], to)

    return AllConcerned(
        await map_links(describe, [f for f in obstacles if f.link.key in visible and f.opens(source)])
    )
