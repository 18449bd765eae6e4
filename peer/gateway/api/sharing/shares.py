"""/v1/shares: share links, and shares with users and groups."""

from contextlib import suppress
from typing import Annotated, Final

from msgspec import UNSET, UnsetType

from atoll.errors import Conflict, Denied, Full, KeyNeeded, NotFound, invalid_argument
from peer.base.shapes import about
from peer.base.times import SECOND_US, iso_time
from peer.gateway.api.arguments import time_us
from peer.gateway.api.context import Call, links_url
from peer.gateway.api.data.objects import text_of
from peer.gateway.api.declare import Later, route
from peer.gateway.api.headers import DEFAULT_TYPE
from peer.gateway.api.sharing.bodies import NewShare, Share, ShareChange, SharedWith, Shares
from peer.gateway.api.sharing.news import with_news
from peer.gateway.api.sharing.parties import link_context, maker_of, recipient_of, sender_id
from peer.identity.access import following
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.following import Follower, all_settled, map_links
from peer.identity.access.gate import Visibility, separate_permits
from peer.identity.access.share_ids import id_key_of
from peer.identity.accounts.intake import Intake
from peer.identity.accounts.links import ID_CHARACTERS, LinkTarget, id_text
from peer.identity.accounts.policies import is_within, narrowing, need_within
from peer.identity.accounts.principal import ROOT
from peer.identity.accounts.records import ROOT_USER, Link, Recipient
from peer.identity.accounts.shares import MAX_WRONG_NAMES
from peer.identity.accounts.tables import in_batches
from peer.objects.conditions import Conditions
from peer.objects.heads import ENABLED, Attributes, Bucket
from peer.objects.names import check_key
from peer.objects.store import ObjectPut
from peer.objects.upload import BytesBody
from peer.services.bucketsettings.table import TITLE

DEFAULT_LIFE_S: Final = 7 * 86_400

ShareId = Annotated[str, about("The link's id, or the token in its address.")]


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
    another tenant. The root key may make links, but access keys with grants may not. A link made by an access key ends
    with that key, and has the current limits of its policies.

    With `user` or `group`, those people get access instead, with their own credentials, and by default without an end.
    Sharing the same name with them again changes that share.

    With `receive`, guests upload files instead (sendToLinkBelow), which count as yours. You must be allowed to list the
    folder and to store in it.

    A link belongs to its file or folder, and ends when that is deleted. A missing folder is created, if you may store it.
    """
    user, spec = _sender_user_id(call), await body()
    if spec.expires is not None or spec.forever or spec.is_for_people:
        until_us = await _parse_expiry(call, spec.expires)
    else:
        until_us = await _cap_expiry(call, call.context.replica.env.wall_us() + DEFAULT_LIFE_S * SECOND_US)
    name = (spec.key or spec.prefix or "").encode()
    if name or spec.key is not None:
        check_key(name)
    if spec.key is None:
        permit = await call.need(Action.ListBucket, spec.bucket, params=Params(prefix=name, delimiter=b"/"))
    else:
        permit = await call.need(Action.GetObject, spec.bucket, name, spec.version)
        found = await permit.objects.find(spec.bucket, name, inline=False, version=spec.version)
        if found.head.needs_key:
            raise KeyNeeded(
                "the file is encrypted with a key of its client (SSE-C), which Atoll does not keep, so nobody could open"
                " it; share a copy that is stored without such a key"
            )
    bucket = await permit.objects.buckets.find(spec.bucket)
    target = LinkTarget(bucket, name, spec.key is None, spec.version or "")
    if target.bucket.tenant != call.principal.caller.tenant:
        raise Denied("what is shared with you cannot be passed on; ask its owner to share it")
    if spec.is_for_people:
        return await _share_with(call, spec, target, until_us)
    call.audit("share.create", f"{spec.bucket}/{text_of(name)}")
    call.audit_detail = "by a link that receives files" if spec.receive else "by a link"
    if spec.receive:
        await call.need(Action.PutObject, spec.bucket, name or b"file")
    link = await call.context.accounts.links.create(
        user,
        target,
        until_us=until_us,
        password=spec.password or "",
        most=spec.downloads or 0,
        narrowing=narrowing(call.principal, call.principal.caller.tenant),
        receive=spec.receive or 0,
    )
    await call.context.accounts.keys.confirm_made(link, call.principal)
    return _entry(call, await _tied_to_files(call, link))


async def _tied_to_files(call: Call, link: Link) -> Link:
    """Give a new link the id of its files (GUEST-8). A folder that is missing, or is to receive files, is first created in
    the sender's name, so that it lasts while it is empty."""
    ids, key = call.context.gate.share_ids, id_key_of(link)
    is_folder = link.is_prefix and bool(key)
    if is_folder and (link.receives or not await ids.has_files(link)):
        with suppress(Conflict, Denied, Full), separate_permits():
            permit = await call.need(Action.PutObject, link.bucket, key)
            put = ObjectPut(Attributes(DEFAULT_TYPE), 0, Conditions(if_none_match=frozenset("*")))
            await permit.objects.write(link.bucket, key, BytesBody(), put)
    link = await following.settled(link_context(call), link)
    if link.lost_files:
        await call.context.accounts.links.revoke(link.user, id_text(link))
        raise NotFound(
            f"bucket {link.bucket!r} has no {text_of(key)[:80]!r}; store a file there before you share it",
            code="NoSuchKey",
        )
    return link


async def _share_with(call: Call, spec: NewShare, target: LinkTarget, until_us: int) -> Share:
    user, accounts, tenant = _sender_user_id(call), call.context.accounts, call.principal.caller.tenant
    who = spec.user if spec.group is None else f"group {spec.group}"
    _audit_share(call, "share.create", f"{spec.bucket}/{text_of(target.key)}", who or "", edit=spec.edit)
    if spec.edit:
        await _need_versions(call, spec.bucket)
    accounts.links.check_expiry(until_us)
    narrowed = narrowing(call.principal, tenant)
    async with accounts.throttles.trying("recipient", user, MAX_WRONG_NAMES):
        if spec.group is None:
            to = await accounts.shares.user_called(spec.user or "")
        else:
            to = await accounts.shares.group_called(spec.group, tenant)
        if to.user == user:
            raise invalid_argument("you have these files already; name somebody else")
        own = [s for s in await accounts.links.of(user) if s.to == to and is_within(s, call.principal)]
        for old in (f.link for f in await all_settled(link_context(call), own)):
            is_same = (old.bucket_id, old.key, old.is_prefix) == (target.bucket.id, *target[1:3])
            if is_same and not old.lost_files:
                keeps_expiry = spec.expires is None and not spec.forever
                if keeps_expiry and not old.has_expired(call.context.replica.env.wall_us()):
                    until_us = await _cap_expiry(call, old.until_us)
                share = await accounts.links.change(user, id_text(old), until_us=until_us, edit=spec.edit)
                break
        else:
            share = await accounts.shares.create(user, target, to, spec.edit, until_us, narrowed)
            await accounts.keys.confirm_made(share, call.principal)
            share = await _tied_to_files(call, share)
            accounts.notices.shared(user, call.principal.name, to)
    return _entry(call, share, to=await recipient_of(call, share))


def _audit_share(call: Call, kind: str, name: str, recipient: str, *, edit: bool) -> None:
    call.audit(kind, name)
    call.audit_detail = f"with {recipient[:80]} to {'edit' if edit else 'view'}"


async def _need_versions(call: Call, bucket: str) -> None:
    """Recipients may edit only where versions are kept, so that they cannot destroy anything permanently."""
    if (await call.context.gate.look(bucket))[0].versioning != ENABLED:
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
    user, links = _sender_user_id(call), call.context.accounts.links
    if received:
        return Shares([share for share in await _received(call) if bucket in (None, share.bucket)])
    if bucket is None:
        followers = await all_settled(
            link_context(call), [link for link in await links.of(user) if is_within(link, call.principal)]
        )
    else:
        record = await _own_bucket(call, bucket)
        followers = await all_settled(link_context(call), await links.into(record))
        followers = [f for f in followers if f.link.bucket_id == record.id and f.opens(record)]
        visibility = Visibility(call.context.gate, call.principal, call)
        followers = [
            f
            for f in followers
            if (f.link.user == user and is_within(f.link, call.principal))
            or await visibility.has(bucket, f.link.key)
        ]
    followers.sort(key=lambda f: f.link.created_us, reverse=True)

    buckets = await _buckets_named(call, {f.link.bucket for f in followers})

    async def describe(f: Follower) -> Share | None:
        if f.link.to is not None and not people:
            return None
        if (to := await recipient_of(call, f.link)) is UNSET and f.link.to is not None:
            await call.context.accounts.shares.revoke(f.link)  # its recipient was deleted
            return None
        share = _entry(call, f.link, maker_of(call, f), to)
        if _has_lost_bucket(call, f.link, buckets):
            share.files_gone = True
            exists = f.link.bucket in buckets and buckets[f.link.bucket].id == f.link.bucket_id
            share.other_tenant = (exists and not f.link.lost_files) or UNSET
        elif f.user is None and not share.expired:  # it has ended with the access key that created it
            share.expired, share.expires = True, iso_time(call.context.replica.env.wall_us() - SECOND_US)
        return share

    own = [f.link for f in followers if f.link.user == user]
    return Shares(await with_news(call, await map_links(describe, followers), own))


async def _buckets_named(call: Call, names: set[str]) -> dict[str, Bucket]:
    buckets = {}

    async def look(name: str) -> None:
        with suppress(NotFound):
            buckets[name] = (await call.context.gate.look(name))[0]

    await in_batches(look, list(names))
    return buckets


def _has_lost_bucket(call: Call, link: Link, buckets: dict[str, Bucket]) -> bool:
    """For a link of the sender's tenant: whether its bucket was removed, or is another tenant's."""
    bucket = buckets.get(link.bucket)
    return bucket is None or (bucket.id, bucket.tenant) != (link.bucket_id, call.principal.caller.tenant)


async def _received(call: Call) -> list[Share]:
    followers = await following.received(link_context(call), call.principal.caller)
    followers.sort(key=lambda f: f.link.created_us, reverse=True)
    permit = await call.need(Action.Authenticated, "")
    buckets = await _buckets_named(call, {f.link.bucket for f in followers if permit.shows(f.link.bucket)})
    shares = []
    for f in followers:
        link, bucket = f.link, buckets.get(f.link.bucket)
        if bucket and bucket.id == link.bucket_id and f.opens(bucket) and link.user != sender_id(call):
            to = SharedWith(user=call.principal.name) if _is_shared_with_sender(call, link) else UNSET
            share = _entry(call, link, maker_of(call, f), to)
            share.edit = link.edit and bucket.versioning == ENABLED
            share.title = UNSET if link.key else (bucket.more or {}).get(TITLE.name, UNSET)
            shares.append(share)
    return await with_news(call, shares, [f.link for f in followers])


@route(
    "PATCH /v1/shares/{share}", "change_account", Action.Authenticated,
    errors=[
        (403, "The link would outlast your access key."), 404,
        (409, "LinkEnded: the link's files are gone. NeedsVersioning: `edit` needs a bucket that keeps versions."),
    ],
)  # fmt: skip
async def change_share(call: Call, share: ShareId, body: ShareChange) -> Share:
    """Change a link's expiry or password, or a share's expiry or `edit`.

    You can change a link even after it has expired. Its address stays the same, and all peers apply the change within 5
    seconds. A change of a share with people applies at once.
    """
    user = _sender_user_id(call)
    call.audit("share.change", share if len(share) == ID_CHARACTERS else "")
    links, key_expiry_us = call.context.accounts.links, await _cap_expiry(call, 0)
    old = await links.find(user, share)
    need_within(old, call.principal)
    if (body.edit if old.to is None else body.password) is not UNSET:
        raise invalid_argument("only a link has a password, and only a share with people `edit`")
    if old.to is not None:
        await _audit_existing(call, "share.change", old, edit=old.edit if body.edit is UNSET else body.edit)
    if key_expiry_us and body.expires is UNSET and not 0 < old.until_us <= key_expiry_us:
        raise Denied(
            "this lasts longer than your access key; sign in to change it, or also give an earlier end"
        )
    old = await following.settled(link_context(call), old)
    if _has_lost_bucket(call, old, await _buckets_named(call, {old.bucket})):
        raise Conflict(
            "this has ended, because its bucket was removed or is another tenant's; share the files again",
            code="LinkEnded",
            status=409,
        )
    if body.edit is True:
        await _need_versions(call, old.bucket)
    link = await links.change(
        user,
        share,
        until_us=None if body.expires is UNSET else await _parse_expiry(call, body.expires),
        password=None if body.password is UNSET else body.password or "",
        edit=None if body.edit is UNSET else body.edit,
    )
    return _entry(call, link, to=await recipient_of(call, link))


@route("DELETE /v1/shares/{share}", "change_account", Action.Authenticated)
async def revoke_share(call: Call, share: ShareId) -> None:
    """Revoke a link, or end a share with people.

    Within 5 seconds no peer opens the link. A share ends at once. You can also end a share of another member of your tenant
    if you could have made it, and a share that was given to you, but not one that was given to your group.
    """
    user, accounts = _sender_user_id(call), call.context.accounts
    call.audit("share.revoke", share if len(share) == ID_CHARACTERS else "")
    link = await accounts.shares.find(share)
    declines = link is not None and _is_shared_with_sender(call, link) and not call.principal.makers
    if link is None or not (link.user == user or declines or await _could_create(call, link)):
        link = await accounts.links.find(user, share)
    if link.user == user:
        need_within(link, call.principal)
    if link.to is None:
        return await accounts.links.revoke(user, share)
    await _audit_existing(call, "share.revoke", link, edit=link.edit)
    await accounts.shares.revoke(link)
    if declines:
        await accounts.notices.mute(link.user, user)


def _is_shared_with_sender(call: Call, share: Link) -> bool:
    return share.to == Recipient(sender_id(call))


async def _could_create(call: Call, share: Link) -> bool:
    if call.principal.makers:  # a key with policies manages only the links that inherit its limits
        return False
    try:
        share = await following.settled(link_context(call), share)
        if (await _own_bucket(call, share.bucket)).id != share.bucket_id:
            return False
        if share.is_prefix:
            await call.need(Action.ListBucket, share.bucket, params=Params(prefix=share.key, delimiter=b"/"))
        else:
            await call.need(Action.GetObject, share.bucket, share.key)
    except Denied, NotFound:
        return False
    return True


async def _audit_existing(call: Call, kind: str, share: Link, *, edit: bool) -> None:
    to = await recipient_of(call, share)
    recipient = (to.user or f"group {to.group}") if to else "nobody"
    _audit_share(call, kind, f"{share.bucket}/{text_of(share.key)}", recipient, edit=edit)


async def _own_bucket(call: Call, name: str) -> Bucket:
    """Find a bucket in the sender's own tenant, even if the sender is an operator."""
    await call.need(Action.DescribeBucket, name)
    return await call.context.gate.find(call.principal, name)


def _sender_user_id(call: Call) -> bytes:
    """The sender's user id; ROOT_USER for the root key. Raises Denied for an access key with grants."""
    if call.principal is ROOT:
        return ROOT_USER
    call.principal.need_user()
    return call.principal.caller.user


async def _parse_expiry(call: Call, expires: str | None) -> int:
    """Return the link's expiry in µs since 1970; 0 for never."""
    return await _cap_expiry(call, 0 if expires is None else time_us(expires, "the share: expires"))


async def _cap_expiry(call: Call, until_us: int) -> int:
    """A link cannot outlive the access key that creates or extends it."""
    key = await call.context.accounts.keys.cached(call.principal.access_key)
    expiry_us = 0 if key is None else key.until_us
    return min(until_us or expiry_us, expiry_us) if expiry_us else until_us


def _entry(call: Call, link: Link, creator: str | None = None, to: SharedWith | UnsetType = UNSET) -> Share:
    shows_url = creator is None and link.to is None and is_within(link, call.principal)
    intake = Intake.of(link) if link.receives else None
    return Share(
        id=id_text(link),
        url=f"{links_url(call)}/s/{call.context.accounts.links.token_of(link)}" if shows_url else "",
        user=UNSET if creator is None else creator,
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
