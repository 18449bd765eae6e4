"""/v1/shares: share links, and shares with users and groups."""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated, Final

from msgspec import UNSET, UnsetType

from peer.access import following
from peer.access.actions import Action
from peer.access.facts import Params
from peer.access.following import Follower, all_settled, map_links
from peer.access.gate import Visibility
from peer.accounts.intake import Intake
from peer.accounts.links import ID_CHARACTERS, LinkTarget, id_text
from peer.accounts.policies import is_within, narrowing, need_within
from peer.accounts.principal import ROOT
from peer.accounts.records import ROOT_USER, Link, Recipient
from peer.accounts.shares import MAX_WRONG_NAMES
from peer.accounts.tables import in_batches
from peer.api.arguments import time_us
from peer.api.context import Call, links_url
from peer.api.data.objects import text_of
from peer.api.declare import Later, route
from peer.api.sharing.bodies import RECEIVE_MOST as RECEIVE_MOST  # released, like those of `moves`
from peer.api.sharing.bodies import NewShare, Share, ShareChange, SharedWith, Shares
from peer.api.sharing.moves import STEPS_MOST as STEPS_MOST
from peer.api.sharing.moves import AllConcerned as AllConcerned
from peer.api.sharing.moves import Concerned as Concerned
from peer.api.sharing.moves import Moves as Moves
from peer.api.sharing.moves import Step as Step
from peer.api.sharing.moves import announce_moves as announce_moves
from peer.api.sharing.news import with_news
from peer.api.sharing.parties import link_context, maker_of, recipient_of, sender_id
from peer.api.sharing.receiving import keep_folder
from peer.base.shapes import about
from peer.base.times import SECOND_US, iso_time
from peer.bucketsettings.table import TITLE
from peer.errors import Conflict, Denied, KeyNeeded, NotFound, invalid_argument
from peer.objects.heads import ENABLED, Bucket
from peer.objects.levels import need
from peer.objects.names import check_key
from ring.levels import SHARES_LEVEL

LIFE_S: Final = 7 * 86_400
"""A link ends after this time if the request does not give another one."""

Named = Annotated[str, about("The link's id, or the token in its address.")]


@route(
    "POST /v1/shares", "change_account", Action.GetObject, by_handler=True, status=201, what="the share",
    errors=[
        404, (409, "TooManyLinks: revoke a link first. NeedsVersioning: turn on the bucket's versioning first."),
        (429, "You have tried too many names of users or groups that do not exist."), 501,
    ],
)  # fmt: skip
async def create_share(call: Call, body: Later[NewShare]) -> Share:
    """Create a share link, or share with a user or a group.

    Anybody who has the link can read the object, or all objects below the prefix, without credentials. The link acts for
    you, and never gives more than you may read at the time. It ends when your account is disabled, or the bucket goes to
    another tenant. The root key may make links, but access keys with grants may not. A link made by an access key with
    policies has the current limits of that key, and ends with it.

    With `user` or `group`, those people get access instead, with their own credentials, and by default without an end.
    Sharing the same name with them again changes that share.

    With `receive`, guests upload files instead (sendToLinkBelow), which count as yours. You must be allowed to list the
    folder and to store in it. A missing folder is created.
    """
    user, asked = _user(call), await body()
    if asked.is_for_people:
        need(call.context.replica.epoch, SHARES_LEVEL)
    if asked.expires is not None or asked.forever or asked.is_for_people:
        until_us = await _until(call, asked.expires)
    else:
        until_us = await _with_key(call, call.context.replica.env.wall_us() + LIFE_S * SECOND_US)
    name = (asked.key or asked.prefix or "").encode()
    if name or asked.key is not None:
        check_key(name)
    if asked.key is None:
        permit = await call.need(Action.ListBucket, asked.bucket, params=Params(prefix=name, delimiter=b"/"))
    else:
        permit = await call.need(Action.GetObject, asked.bucket, name, asked.version)
        found = await permit.objects.find(asked.bucket, name, inline=False, version=asked.version)
        if found.head.needs_key:
            raise KeyNeeded(
                "the file is encrypted with a key of its client (SSE-C), which Atoll does not keep, so nobody could open"
                " it; share a copy that is stored without such a key"
            )
    target = LinkTarget(
        await permit.objects.buckets.find(asked.bucket), name, asked.key is None, asked.version or ""
    )
    if target.bucket.tenant != call.principal.caller.tenant:
        raise Denied("what is shared with you cannot be passed on; ask its owner to share it")
    if asked.is_for_people:
        return await _share_with(call, asked, target, until_us)
    call.audit("share.create", f"{asked.bucket}/{text_of(name)}")
    call.audit_detail = "by a link that receives files" if asked.receive else "by a link"
    storing = await call.need(Action.PutObject, asked.bucket, name or b"file") if asked.receive else None
    link = await call.context.accounts.links.create(
        user,
        target,
        until_us=until_us,
        password=asked.password or "",
        most=asked.downloads or 0,
        narrowing=narrowing(call.principal, call.principal.caller.tenant),
        receive=asked.receive or 0,
    )
    if storing and name:
        await keep_folder(storing, link)
    return _share(call, link)


async def _share_with(call: Call, asked: NewShare, target: LinkTarget, until_us: int) -> Share:
    user, accounts, tenant = _user(call), call.context.accounts, call.principal.caller.tenant
    whom = asked.user if asked.group is None else f"group {asked.group}"
    _audit_share(call, "share.create", f"{asked.bucket}/{text_of(target.key)}", whom or "", edit=asked.edit)
    if asked.edit:
        await _need_versions(call, asked.bucket)
    accounts.links.check_expiry(until_us)
    narrowed = narrowing(call.principal, tenant)
    async with accounts.throttles.trying("recipient", user, MAX_WRONG_NAMES):
        if asked.group is None:
            to = await accounts.shares.user_called(asked.user or "")
        else:
            to = await accounts.shares.group_called(asked.group, tenant)
        if to.user == user:
            raise invalid_argument("you have these files already; name somebody else")
        own = [
            one for one in await accounts.links.of(user) if one.to == to and is_within(one, call.principal)
        ]
        for known in (one.link for one in await all_settled(link_context(call), own)):
            is_same = (known.bucket_id, known.key, known.is_prefix) == (target.bucket.id, *target[1:3])
            if is_same and not known.lost_files:
                keeps_end = asked.expires is None and not asked.forever
                if keeps_end and not known.has_expired(call.context.replica.env.wall_us()):
                    until_us = await _with_key(call, known.until_us)
                share = await accounts.links.change(user, id_text(known), until_us=until_us, edit=asked.edit)
                break
        else:
            share = await accounts.shares.create(user, target, to, asked.edit, until_us, narrowed)
            accounts.notices.shared(user, call.principal.name, to)
    return _share(call, share, to=await recipient_of(call, share))


def _audit_share(call: Call, kind: str, name: str, whom: str, *, edit: bool) -> None:
    call.audit(kind, name)
    call.audit_detail = f"with {whom[:80]} to {'edit' if edit else 'view'}"


async def _need_versions(call: Call, bucket: str) -> None:
    """Editors must destroy nothing for good."""
    if (await call.context.gate.look(bucket, fresh=True))[0].versioning != ENABLED:
        raise Conflict(
            f"others may edit only where what they replace or delete can be restored, and bucket {bucket!r} keeps no"
            f" versions; run `atoll bucket versioning {bucket} --enable`, or share to view",
            code="NeedsVersioning", status=409,
        )  # fmt: skip


@route("GET /v1/shares", "view_account", Action.Authenticated, errors=[404])
async def list_shares(
    call: Call, *,
    bucket: Annotated[str, about("List all users' links into this bucket. New ones may take 30 s to appear.")] | None = None,
    people: Annotated[bool, about("Also list shares with users and groups.")] = False,
    received: Annotated[bool, about("List instead what others share with you and your groups.")] = False,
) -> Shares:  # fmt: skip
    """List your share links, the newest first.

    Expired links stay in the list for a month. Without `bucket`, an access key with policies finds only the links that
    inherit its limits.
    """
    user, links = _user(call), call.context.accounts.links
    if received:
        return Shares([one for one in await _received(call) if bucket in (None, one.bucket)])
    if bucket is None:
        found = await all_settled(
            link_context(call), [one for one in await links.of(user) if is_within(one, call.principal)]
        )
    else:
        known = await _bucket(call, bucket)
        found = await all_settled(link_context(call), await links.into(known, user, fresh=False))
        found = [one for one in found if one.link.bucket_id == known.id and one.opens(known)]
        sight = Visibility(call.context.gate, call.principal, call)
        found = [
            one
            for one in found
            if (one.link.user == user and is_within(one.link, call.principal))
            or await sight.has(bucket, one.link.key)
        ]
    found.sort(key=lambda one: one.link.created_us, reverse=True)

    buckets = await _buckets_named(call, {one.link.bucket for one in found})

    async def described(one: Follower) -> Share | None:
        if one.link.to is not None and not people:
            return None
        if (to := await recipient_of(call, one.link)) is UNSET and one.link.to is not None:
            await call.context.accounts.shares.revoke(one.link)  # its recipient is gone for good
            return None
        share = _share(call, one.link, maker_of(call, one), to)
        if _has_lost_bucket(call, one.link, buckets):
            share.files_gone = True
        elif one.user is None and not share.expired:  # it has ended with the key that made it, by now
            share.expired, share.expires = True, iso_time(call.context.replica.env.wall_us() - SECOND_US)
        return share

    own = [one.link for one in found if one.link.user == user]
    return Shares(await with_news(call, await map_links(described, found), own))


async def _buckets_named(call: Call, names: set[str]) -> dict[str, Bucket]:
    buckets = {}

    async def look(name: str) -> None:
        with suppress(NotFound):
            buckets[name] = (await call.context.gate.look(name, fresh=True))[0]

    await in_batches(look, list(names))
    return buckets


def _has_lost_bucket(call: Call, link: Link, buckets: dict[str, Bucket]) -> bool:
    """For a link of the sender's tenant: whether its bucket was removed, or is another tenant's."""
    bucket = buckets.get(link.bucket)
    return bucket is None or (bucket.id, bucket.tenant) != (link.bucket_id, call.principal.caller.tenant)


async def _received(call: Call) -> list[Share]:
    found = await following.received(link_context(call), call.principal.caller)
    found.sort(key=lambda one: one.link.created_us, reverse=True)
    permit = await call.need(Action.Authenticated, "")
    buckets = await _buckets_named(call, {one.link.bucket for one in found if permit.shows(one.link.bucket)})
    shares = []
    for one in found:
        link, bucket = one.link, buckets.get(one.link.bucket)
        if bucket and bucket.id == link.bucket_id and one.opens(bucket) and link.user != sender_id(call):
            to = SharedWith(user=call.principal.name) if _is_given(call, link) else UNSET
            share = _share(call, link, maker_of(call, one), to)
            share.edit = link.edit and bucket.versioning == ENABLED
            share.title = UNSET if link.key else (bucket.more or {}).get(TITLE.name, UNSET)
            shares.append(share)
    return await with_news(call, shares, [one.link for one in found])


@route(
    "PATCH /v1/shares/{share}", "change_account", Action.Authenticated,
    errors=[
        (403, "The link would outlast your access key."), 404,
        (409, "LinkEnded: the link's files are gone. NeedsVersioning: `edit` needs a bucket that keeps versions."),
    ],
)  # fmt: skip
async def change_share(call: Call, share: Named, body: ShareChange) -> Share:
    """Change a link's expiry or password, or a share's expiry or `edit`.

    You can change a link even after it has expired. Its address stays the same, and all peers apply the change within 5
    seconds. A change of a share with people applies at once.
    """
    user = _user(call)
    call.audit("share.change", share if len(share) == ID_CHARACTERS else "")
    links, key_ends_us = call.context.accounts.links, await _with_key(call, 0)
    known = await links.find(user, share)
    need_within(known, call.principal)
    if (body.edit if known.to is None else body.password) is not UNSET:
        raise invalid_argument("only a link has a password, and only a share with people `edit`")
    if known.to is not None:
        await _audit_known(call, "share.change", known, edit=known.edit if body.edit is UNSET else body.edit)
    if key_ends_us and body.expires is UNSET and not 0 < known.until_us <= key_ends_us:
        raise Denied(
            "this lasts longer than your access key; sign in to change it, or also give an earlier end"
        )
    known = await following.settled(link_context(call), known)
    if _has_lost_bucket(call, known, await _buckets_named(call, {known.bucket})):
        raise Conflict(
            "this has ended, because its bucket was removed or is another tenant's; share the files again",
            code="LinkEnded",
            status=409,
        )
    if body.edit is True:
        await _need_versions(call, known.bucket)
    link = await links.change(
        user,
        share,
        until_us=None if body.expires is UNSET else await _until(call, body.expires),
        password=None if body.password is UNSET else body.password or "",
        edit=None if body.edit is UNSET else body.edit,
    )
    return _share(call, link, to=await recipient_of(call, link))


@route("DELETE /v1/shares/{share}", "change_account", Action.Authenticated)
async def revoke_share(call: Call, share: Named) -> None:
    """Revoke a link, or end a share with people.

    Within 5 seconds no peer opens the link. A share ends at once. You can also end a share of another member of your tenant
    if you could have made it, and a share that was given to you, but not one that was given to your group.
    """
    user, accounts = _user(call), call.context.accounts
    call.audit("share.revoke", share if len(share) == ID_CHARACTERS else "")
    known = await accounts.shares.find(share)
    declines = known is not None and _is_given(call, known) and not call.principal.makers
    if known is None or not (known.user == user or declines or await _could_make(call, known)):
        known = await accounts.links.find(user, share)
    if known.user == user:
        need_within(known, call.principal)
    if known.to is None:
        return await accounts.links.revoke(user, share)
    await _audit_known(call, "share.revoke", known, edit=known.edit)
    await accounts.shares.revoke(known)
    if declines:
        await accounts.notices.mute(known.user, user)


def _is_given(call: Call, share: Link) -> bool:
    return share.to == Recipient(sender_id(call))


async def _could_make(call: Call, share: Link) -> bool:
    if call.principal.makers:  # a key with policies manages only what it binds
        return False
    try:
        share = await following.settled(link_context(call), share)
        if (await _bucket(call, share.bucket)).id != share.bucket_id:
            return False
        if share.is_prefix:
            await call.need(Action.ListBucket, share.bucket, params=Params(prefix=share.key, delimiter=b"/"))
        else:
            await call.need(Action.GetObject, share.bucket, share.key)
    except (Denied, NotFound):
        return False
    return True


async def _audit_known(call: Call, kind: str, share: Link, *, edit: bool) -> None:
    to = await recipient_of(call, share)
    whom = (to.user or f"group {to.group}") if to else "nobody"
    _audit_share(call, kind, f"{share.bucket}/{text_of(share.key)}", whom, edit=edit)


async def _bucket(call: Call, name: str) -> Bucket:
    """A bucket of the sender's own tenant, also for operators."""
    permit = await call.need(Action.DescribeBucket, name)
    await call.context.gate.find(call.principal, name, fresh=True)
    return await permit.objects.buckets.find(name)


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


def _share(call: Call, link: Link, other: str | None = None, to: SharedWith | UnsetType = UNSET) -> Share:
    shown = other is None and link.to is None and is_within(link, call.principal)
    intake = Intake.of(link) if link.receives else None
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
        expired=link.has_expired(call.context.replica.env.wall_us()) or UNSET,
        password=bool(link.password),
        downloads=link.most or None,
        used=link.used,
        files_gone=link.lost_files or UNSET,
        partial=link.is_partial or UNSET,
        to=to,
        edit=UNSET if link.to is None else link.edit,
        receive=intake.most if intake else UNSET,
        received=intake.size if intake else UNSET,
    )
