"""/v1/shares: the share links of a user."""

from __future__ import annotations

from typing import Any, Final

from aiohttp import web

from peer.accounts.links import ID_CHARACTERS, LinkTarget, id_text
from peer.accounts.principal import ROOT
from peer.accounts.records import ROOT_USER, Link, key_in
from peer.api.arguments import Fields, read_json
from peer.api.context import Call, links_url
from peer.base.times import SECOND_US, iso_time
from peer.errors import Invalid
from peer.objects.names import check_key

LIFE_S: Final = 7 * 86_400
"""A link ends after this time if the request does not give another one."""


async def create_share(call: Call) -> web.StreamResponse:
    """Create a link with which anybody can read an object, or all objects below a prefix. A shared object must exist; a
    shared prefix need not have objects.

    The link can have a password and a limit of downloads. By default it ends after LIFE_S. A link made with an access
    key ends when that key expires, at the latest. Raises Denied for an access key with grants, and Conflict if the user
    has `links.MOST` links already.
    """
    call.only()
    user, accounts = _user(call), call.context.accounts
    asked = Fields(await read_json(call), "the share")
    bucket, key, prefix, version = (asked.text(name) for name in ("bucket", "key", "prefix", "version"))
    until_us = await _until(call, asked)
    password, most = asked.text("password"), asked.number("downloads")
    asked.end()
    if bucket is None or (key is None) == (prefix is None):
        raise Invalid("a share names a bucket, and in it a key or a prefix", code="InvalidArgument")
    if version is not None and key is None:
        raise Invalid("a version belongs to a key; a prefix has none", code="InvalidArgument")
    if most is not None and most < 1:
        raise Invalid("a link allows at least one download", code="InvalidArgument")
    if password == "":
        raise Invalid("the password is empty; leave it out for a link without one", code="InvalidArgument")
    name = (key if key is not None else prefix or "").encode()
    if key is not None:
        await call.context.objects.find(bucket, name, inline=False, version=version)
    elif name:
        check_key(name)
    known = await call.context.objects.buckets.find(bucket)
    call.audit("share.create", f"{bucket}/{name.decode('utf-8', 'replace')}")
    link = await accounts.links.create(
        user, LinkTarget(known, name, key is None, version or ""), until_us=until_us, password=password or "", most=most or 0
    )  # fmt: skip
    return web.json_response(_entry(call, link), status=201)


async def list_shares(call: Call) -> web.StreamResponse:
    """List the sender's links, the newest first, including those that expired within `links.KEPT_S`."""
    call.only()
    links = await call.context.accounts.links.of(_user(call))
    links.sort(key=lambda link: link.created_us, reverse=True)
    return web.json_response({"shares": [_entry(call, link) for link in links]})


async def revoke_share(call: Call, named: str) -> web.StreamResponse:
    """End a link of the sender; `named` is its id or its token. A few seconds later no peer opens it."""
    call.only()
    user = _user(call)
    call.audit("share.revoke", named if len(named) == ID_CHARACTERS else "")
    await call.context.accounts.links.revoke(user, named)
    return web.Response(status=204)


def _user(call: Call) -> bytes:
    """The sender's user id; ROOT_USER for the root key. Raises Denied for an access key with grants."""
    if call.principal is ROOT:
        return ROOT_USER
    call.principal.need_user()
    return call.principal.caller.user


async def _until(call: Call, asked: Fields) -> int:
    """When the link ends, in µs since 1970: at `expires`, 0 for `forever`, and by default after LIFE_S. If an access
    key makes the link, the link ends with the key at the latest. Raises Invalid."""
    until_us, forever = asked.time_us("expires"), asked.truth("forever")
    if forever and until_us is not None:
        raise Invalid("a link either expires or lasts forever", code="InvalidArgument")
    if until_us is None:
        until_us = 0 if forever else call.context.replica.env.wall_us() + LIFE_S * SECOND_US
    row = key_in(call.principal.access_key)
    used = None if row is None else await call.context.accounts.keys.fresh.get(b"".join(row))
    ends_us = 0 if used is None else used.until_us
    return min(until_us or ends_us, ends_us) if ends_us else until_us


def _entry(call: Call, link: Link) -> dict[str, Any]:
    """A share link as JSON. Its `url` includes the token; `downloads` is the limit, None if there is none."""
    accounts = call.context.accounts
    return {
        "id": id_text(link),
        "url": f"{links_url(call)}/s/{accounts.links.token_of(link)}",
        "bucket": link.bucket,
        "prefix" if link.is_prefix else "key": link.key.decode("utf-8", "replace"),
        "version": link.version or None,
        "created": iso_time(link.created_us),
        "expires": iso_time(link.until_us) if link.until_us else None,
        "password": bool(link.password),
        "downloads": link.most or None,
        "used": link.used,
    }
