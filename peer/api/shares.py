"""/v1/shares: the share links of a user, and those into a bucket."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from peer.access.actions import Action
from peer.access.facts import PLAIN, Ask, Does
from peer.access.following import Follower, Obstacle, Scene, all_settled, each, taken_by
from peer.access.gate import Forbidden, Sight, restated
from peer.accounts.links import ID_CHARACTERS, LinkTarget, id_text
from peer.accounts.policies import is_within, narrowing, need_within
from peer.accounts.principal import ROOT
from peer.accounts.records import ROOT_USER, Link
from peer.api.arguments import time_us
from peer.api.context import Call, links_url
from peer.api.declare import Later, route
from peer.api.objects import text_of
from peer.base.shapes import Time, about
from peer.base.times import SECOND_US, iso_time
from peer.errors import Denied, Invalid
from peer.objects.heads import Bucket
from peer.objects.names import check_key

LIFE_S: Final = 7 * 86_400
"""A link ends after this time if the request does not give another one."""
STEPS_MOST: Final = 1000

Named = Annotated[str, about("The link's id, or the token in its address.")]


class NewShare(Struct):
    bucket: str
    key: str | None = None
    """Share this object, which must exist."""
    prefix: str | None = None
    """Or all objects whose keys begin so, also later ones; empty for the whole bucket."""
    version: str | None = None
    """With a key: this version, instead of whatever the object is at the time."""
    expires: Annotated[str, about(format="date-time")] | None = None
    """The end of the link; by default seven days from now. A link that an access key makes ends with that key."""
    forever: bool = False
    """The link does not expire."""
    password: Annotated[str, about(minLength=8)] | None = None
    """Must be given to open the link, as the password of HTTP Basic."""
    downloads: Annotated[int, about(minimum=1, maximum=1_000_000)] | None = None
    """So many downloads at most, exactly, through all peers."""

    def __post_init__(self) -> None:
        if (self.key is None) == (self.prefix is None):
            raise Invalid("a share names a bucket, and in it a key or a prefix", code="InvalidArgument")
        if self.version is not None and self.key is None:
            raise Invalid("a version belongs to a key; a prefix has none", code="InvalidArgument")
        if self.forever and self.expires is not None:
            raise Invalid("a link either expires or lasts forever", code="InvalidArgument")
        if self.downloads is not None and self.downloads < 1:
            raise Invalid("a link allows at least one download", code="InvalidArgument")
        if self.password == "":
            raise Invalid(
                "the password is empty; leave it out for a link without one", code="InvalidArgument"
            )


class ShareChange(Struct):
    expires: Annotated[str, about(format="date-time")] | UnsetType | None = UNSET
    """The end of the link; null for never. With an access key, it ends with that key at the latest."""
    password: Annotated[str, about(minLength=8)] | UnsetType | None = UNSET
    """Null for none. Whoever has entered the former one is asked again."""

    def __post_init__(self) -> None:
        if self.expires is UNSET and self.password is UNSET:
            raise Invalid("give what to change: expires, password or both", code="InvalidArgument")
        if self.password == "":
            raise Invalid("the password is empty; give null for a link without one", code="InvalidArgument")


class Step(Struct):
    key: str
    """An object; or a folder, which ends with a slash, or is empty for the whole bucket."""
    to_key: str | None = None
    """Its new name; null if it is deleted."""

    def __post_init__(self) -> None:
        if self.to_key is not None and _is_folder(self.key) != _is_folder(self.to_key):
            raise Invalid("a folder and its new name both end with a slash", code="InvalidArgument")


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


class AllConcerned(Struct):
    shares: list[Concerned]


class Share(Struct, kw_only=True):
    """A share link."""

    id: str
    """Names the link, and does not open it."""
    url: str
    """Whoever has this address can open it. Empty for the link of another user, and for one that your access key
    has not made, if that has policies."""
    user: str | UnsetType = UNSET
    """Who made it, if not you."""
    bucket: str
    key: str | UnsetType = UNSET
    prefix: str | UnsetType = UNSET
    version: str | None
    created: Time
    expires: Time | None
    password: bool
    """Whether one is needed."""
    downloads: int | None
    """The most there may be; null for any number."""
    used: int | None
    """Downloads so far. Without a limit, the count may be a few seconds behind."""
    files_gone: bool | UnsetType = UNSET
    """It has ended, because its files were deleted, or went where it could not follow. It works again if they are
    restored."""


class Shares(Struct):
    """The links."""

    shares: list[Share]


@route(
    "POST /v1/shares", "change_account", Action.GetObject, by_handler=True, status=201, what="the share",
    errors=[404, (409, "TooManyLinks: revoke one.")],
)  # fmt: skip
async def create_share(call: Call, body: Later[NewShare]) -> Share:
    """Let whoever has the link read an object, or all objects below a prefix, without credentials.

    The link acts for you, and never gives more than you may read at the time. It ends once your account is disabled, or
    the bucket is another tenant's. The root key may make links; access keys with grants may not. The link of a key
    with policies has the present limits of that key, and ends with it."""
    user, asked = _user(call), await body()
    if asked.expires is not None or asked.forever:
        until_us = await _until(call, asked.expires)
    else:
        until_us = await _with_key(call, call.context.replica.env.wall_us() + LIFE_S * SECOND_US)
    name = (asked.key or asked.prefix or "").encode()
    if name or asked.key is not None:
        check_key(name)
    if asked.key is None:
        permit = await call.need(Action.ListBucket, asked.bucket, does=Does(prefix=name, delimiter=b"/"))
    else:
        permit = await call.need(Action.GetObject, asked.bucket, name, asked.version)
        await permit.objects.find(asked.bucket, name, inline=False, version=asked.version)
    target = LinkTarget(
        await permit.objects.buckets.find(asked.bucket), name, asked.key is None, asked.version or ""
    )
    call.audit("share.create", f"{asked.bucket}/{text_of(name)}")
    link = await call.context.accounts.links.create(
        user,
        target,
        until_us=until_us,
        password=asked.password or "",
        most=asked.downloads or 0,
        narrowing=narrowing(call.principal, call.principal.caller.tenant),
    )
    return _share(call, link)


@route("GET /v1/shares", "view_account", Action.Authenticated, errors=[404])
async def list_shares(
    call: Call, *,
    bucket: Annotated[str, about("All users' links into this bucket. A new one may take 30 s to appear.")] | None = None,
) -> Shares:  # fmt: skip
    """Your share links, the newest first. Those that expired are listed for a month.

    Without `bucket`, an access key with policies only finds the links that it binds."""
    user, links = _user(call), call.context.accounts.links
    if bucket is None:
        found = await all_settled(
            scene_of(call), [one for one in await links.of(user) if is_within(one, call.principal)]
        )
    else:
        known = await _bucket(call, bucket)
        found = await all_settled(scene_of(call), await links.into(known, user, fresh=False))
        found = [one for one in found if one.link.bucket_id == known.id and one.opens(known)]
        sight = Sight(call.context.gate, call.principal, call)
        found = [
            one
            for one in found
            if (one.link.user == user and is_within(one.link, call.principal))
            or await sight.has(bucket, one.link.key)
        ]
    found.sort(key=lambda one: one.link.created_us, reverse=True)
    return Shares([_share(call, one.link, _other(call, one)) for one in found])


@route(
    "PATCH /v1/shares/{share}", "change_account", Action.Authenticated,
    errors=[(403, "The link outlasts your access key."), 404, (409, "LinkEnded: its files are gone.")],
)  # fmt: skip
async def change_share(call: Call, share: Named, body: ShareChange) -> Share:
    """Change the end or the password of your link, also after it has expired.

    Its address stays. Within 5 seconds all peers go by the change."""
    user = _user(call)
    call.audit("share.change", share if len(share) == ID_CHARACTERS else "")
    links, key_ends_us = call.context.accounts.links, await _with_key(call, 0)
    await _check_within(call, user, share)
    if (
        key_ends_us
        and body.expires is UNSET
        and not 0 < (await links.find(user, share)).until_us <= key_ends_us
    ):
        raise Denied(
            "this link lasts longer than your access key; sign in to change its password, or also give an earlier end"
        )
    link = await links.change(
        user,
        share,
        until_us=None if body.expires is UNSET else await _until(call, body.expires),
        password=None if body.password is UNSET else body.password or "",
    )
    return _share(call, link)


@route("DELETE /v1/shares/{share}", "change_account", Action.Authenticated)
async def revoke_share(call: Call, share: Named) -> None:
    """End a link; within 5 seconds no peer opens it."""
    user = _user(call)
    call.audit("share.revoke", share if len(share) == ID_CHARACTERS else "")
    await _check_within(call, user, share)
    await call.context.accounts.links.revoke(user, share)


@route(
    "POST /v1/shares/moves", "change_account", Action.DeleteObject, by_handler=True,
    errors=[404, (409, "LinkChanged: try again. TooManyLinks.")],
)  # fmt: skip
async def announce_moves(call: Call, body: Moves) -> AllConcerned:
    """Announce that you rename or delete objects and folders, so that the links of all users to them follow or end.

    A link goes to the new name when its last file has left, if they were moved with `rename`. If they go anywhere else,
    or are deleted, it ends. So it never shows what later takes the old name, also if you are interrupted. The
    answer has the links to names that you may list."""
    source = await _bucket(call, body.bucket)
    target = await _bucket(call, body.to_bucket or body.bucket)
    steps = {step.key.encode(): step for step in body.steps}
    for key in steps:
        call.context.gate.check(call.principal, Action.DeleteObject, source.name, key)
    links = call.context.accounts.links
    found = await all_settled(scene_of(call), await links.into(source, _sender(call), fresh=True))
    found = [one for one in found if one.link.bucket_id == source.id and not one.link.lost_files]
    named = {one: name for one in found if (name := taken_by(steps, one.link)) is not None}
    found = list(named)
    for one in found:
        try:
            await call.need(Action.DeleteObject, source.name, one.link.key)
        except Forbidden as error:  # its message names what is shared
            ask = Ask(call.principal, Action.DeleteObject, source.name, named[one], None, call, PLAIN)
            raise restated(error, ask) from None
    sight = Sight(call.context.gate, call.principal, call)
    seen = {key for key in {one.link.key for one in found} if await sight.has(source.name, key)}

    async def note(one: Follower) -> Concerned | None:
        link, step = one.link, steps[named[one]]
        if body.stage == "end":
            await one.settle(over=True)
            return None
        to_key = (step.to_key or "").encode() + link.key[len(named[one]) :]
        plan = await one.plan(None if step.to_key is None else target, to_key)
        if plan is not None and body.stage == "begin":
            await links.announce(link, plan[0])
        if plan is None or link.key not in seen or not one.opens(source):
            return None
        return Concerned(id_text(link), _other(call, one), text_of(link.key), plan[1])

    if found and body.stage == "begin":
        call.audit("share.move", f"{source.name}/{text_of(found[0].link.key)}")
    return AllConcerned(await each(note, found))


async def _check_within(call: Call, user: bytes, share: str) -> None:
    if call.principal.limits:
        need_within(await call.context.accounts.links.find(user, share), call.principal)


def _is_folder(key: str) -> bool:
    return not key or key.endswith("/")


async def _bucket(call: Call, name: str) -> Bucket:
    """A bucket of the sender's own tenant, also for operators."""
    permit = await call.need(Action.DescribeBucket, name)
    await call.context.gate.find(call.principal, name, fresh=True)
    return await permit.objects.buckets.find(name)


def scene_of(call: Call) -> Scene:
    return Scene(call.context.gate, call.context.accounts, call.context.replica, call)


def _other(call: Call, follower: Follower) -> str | None:
    """The name of the link's user; None if that is the sender."""
    return None if follower.user is None or follower.link.user == _sender(call) else follower.user.name


def _sender(call: Call) -> bytes:
    return call.principal.caller.user or ROOT_USER


def _user(call: Call) -> bytes:
    """The sender's user id; ROOT_USER for the root key. Raises Denied for an access key with grants."""
    if call.principal is ROOT:
        return ROOT_USER
    call.principal.need_user()
    return call.principal.caller.user


async def _until(call: Call, expires: str | None) -> int:
    """When the link ends, in µs since 1970; 0 for never."""
    return await _with_key(call, 0 if expires is None else time_us(expires, "the share: expires"))


async def _with_key(call: Call, until_us: int) -> int:
    """A link ends with the access key that makes or prolongs it, at the latest."""
    used = await call.context.accounts.keys.cached(call.principal.access_key)
    ends_us = 0 if used is None else used.until_us
    return min(until_us or ends_us, ends_us) if ends_us else until_us


def _share(call: Call, link: Link, other: str | None = None) -> Share:
    shown = other is None and is_within(link, call.principal)
    return Share(
        id=id_text(link),
        url=f"{links_url(call)}/s/{call.context.accounts.links.token_of(link)}" if shown else "",
        user=UNSET if other is None else other,
        bucket=link.bucket,
        key=UNSET if link.is_prefix else text_of(link.key),
        prefix=text_of(link.key) if link.is_prefix else UNSET,
        version=link.version or None,
        created=iso_time(link.created_us),
        expires=iso_time(link.until_us) if link.until_us else None,
        password=bool(link.password),
        downloads=link.most or None,
        used=link.used,
        files_gone=link.lost_files or UNSET,
    )
