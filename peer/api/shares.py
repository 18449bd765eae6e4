"""/v1/shares: the share links of a user."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Struct, UnsetType

from peer.access.actions import Action
from peer.access.facts import Does
from peer.accounts.links import ID_CHARACTERS, LinkTarget, id_text
from peer.accounts.principal import ROOT
from peer.accounts.records import ROOT_USER, Link
from peer.api.arguments import time_us
from peer.api.context import Call, links_url
from peer.api.declare import Later, route
from peer.api.objects import text_of
from peer.base.shapes import Time, about
from peer.base.times import SECOND_US, iso_time
from peer.errors import Invalid
from peer.objects.names import check_key

LIFE_S: Final = 7 * 86_400
"""A link ends after this time if the request does not give another one."""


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


class Share(Struct, kw_only=True):
    """A share link."""

    id: str
    """Names the link, and does not open it."""
    url: str
    """Whoever has this address can open it."""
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
    the bucket is another tenant's. The root key may make links; access keys with grants may not."""
    user, asked = _user(call), await body()
    until_us = await _until(call, asked)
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
        user, target, until_us=until_us, password=asked.password or "", most=asked.downloads or 0
    )
    return _share(call, link)


@route("GET /v1/shares", "view_account", Action.Authenticated)
async def list_shares(call: Call) -> Shares:
    """Your share links, the newest first. Those that expired are listed for a month."""
    links = await call.context.accounts.links.of(_user(call))
    links.sort(key=lambda link: link.created_us, reverse=True)
    return Shares([_share(call, link) for link in links])


@route("DELETE /v1/shares/{share}", "change_account", Action.Authenticated)
async def revoke_share(
    call: Call, share: Annotated[str, about("The link's id, or the token in its address.")]
) -> None:
    """End a link; within 5 seconds no peer opens it."""
    user = _user(call)
    call.audit("share.revoke", share if len(share) == ID_CHARACTERS else "")
    await call.context.accounts.links.revoke(user, share)


def _user(call: Call) -> bytes:
    """The sender's user id; ROOT_USER for the root key. Raises Denied for an access key with grants."""
    if call.principal is ROOT:
        return ROOT_USER
    call.principal.need_user()
    return call.principal.caller.user


async def _until(call: Call, asked: NewShare) -> int:
    """When the link ends, in µs since 1970; 0 for never. It ends with the access key that makes it, at the latest."""
    if asked.expires is not None:
        until_us = time_us(asked.expires, "the share: expires")
    else:
        until_us = 0 if asked.forever else call.context.replica.env.wall_us() + LIFE_S * SECOND_US
    used = await call.context.accounts.keys.cached(call.principal.access_key)
    ends_us = 0 if used is None else used.until_us
    return min(until_us or ends_us, ends_us) if ends_us else until_us


def _share(call: Call, link: Link) -> Share:
    return Share(
        id=id_text(link),
        url=f"{links_url(call)}/s/{call.context.accounts.links.token_of(link)}",
        bucket=link.bucket,
        key=UNSET if link.is_prefix else text_of(link.key),
        prefix=text_of(link.key) if link.is_prefix else UNSET,
        version=link.version or None,
        created=iso_time(link.created_us),
        expires=iso_time(link.until_us) if link.until_us else None,
        password=bool(link.password),
        downloads=link.most or None,
        used=link.used,
    )
