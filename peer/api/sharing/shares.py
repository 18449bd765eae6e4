"""/v1/shares: share links, and shares with users and groups."""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from peer.access import following
from peer.access.actions import Action
from peer.access.facts import PLAIN, Ask, Does
from peer.access.following import Follower, Obstacle, Scene, all_settled, each, taken_by
from peer.access.gate import Forbidden, Sight, restated
from peer.accounts.intake import Intake
from peer.accounts.links import ID_CHARACTERS, LinkTarget, id_text
from peer.accounts.policies import is_within, narrowing, need_within
from peer.accounts.principal import ROOT
from peer.accounts.records import ROOT_USER, Link, Recipient
from peer.accounts.shares import NAMES_TRIED
from peer.accounts.tables import in_batches
from peer.api.arguments import time_us
from peer.api.context import Call, links_url
from peer.api.data.objects import text_of
from peer.api.declare import Later, route
from peer.api.sharing.receiving import keep_folder
from peer.base.shapes import Count, Time, about
from peer.base.times import SECOND_US, iso_time
from peer.bucketsettings.table import TITLE
from peer.errors import Conflict, Denied, Invalid, KeyNeeded, NotFound
from peer.objects.heads import ENABLED, Bucket
from peer.objects.levels import need
from peer.objects.names import check_key
from peer.replication.agreement.levels import SHARES_LEVEL

LIFE_S: Final = 7 * 86_400
"""A link ends after this time if the request does not give another one."""
STEPS_MOST: Final = 1000
RECEIVE_MOST: Final = 10**15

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
    user: str | None = None
    """Instead of a link: share with the user who has exactly this name or e-mail address."""
    group: str | None = None
    """Or with this group: NAME in your tenant, or TENANT/NAME."""
    edit: bool = False
    """The user or group may also store, rename and delete. The bucket must keep versions."""
    receive: Annotated[int, about(minimum=1, maximum=RECEIVE_MOST)] | None = None
    """The link shows nothing, and takes files into the folder `prefix`: so many bytes and 10,000 files at most."""

    @property
    def is_for_people(self) -> bool:
        return self.user is not None or self.group is not None

    def _check_people(self) -> None:
        if self.user is not None and self.group is not None:
            raise Invalid("a share is for one user or one group; make one for each", code="InvalidArgument")
        if (self.version, self.password, self.downloads) != (None, None, None):
            raise Invalid(
                "only a link has a version, a password or a limit of downloads; leave these out to share with people",
                code="InvalidArgument",
            )
        if not _is_folder(self.prefix or ""):
            raise Invalid("a folder that is shared with people ends with a slash", code="InvalidArgument")
        if self.key is not None and self.key.endswith("/"):
            # Its editor could lead another share to that folder (`announce_moves`).
            raise Invalid(
                "a key that ends with a slash is a folder; give it as prefix", code="InvalidArgument"
            )

    def _check_receiving(self, size: int) -> None:
        if not 1 <= size <= RECEIVE_MOST:
            raise Invalid("a link can receive from 1 byte to 1 PB", code="InvalidArgument")
        if self.prefix is None or not _is_folder(self.prefix):
            raise Invalid(
                "a link receives into a folder; give a prefix that ends with a slash", code="InvalidArgument"
            )
        if self.is_for_people or self.downloads is not None:
            raise Invalid(
                "a link that receives has no user, group or downloads; leave these out",
                code="InvalidArgument",
            )

    def __post_init__(self) -> None:
        if self.receive is not None:
            self._check_receiving(self.receive)
        if self.is_for_people:
            self._check_people()
        elif self.edit:
            raise Invalid("a link cannot allow editing; name a user or a group", code="InvalidArgument")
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
    edit: bool | UnsetType = UNSET
    """For a share with people: whether they may change files."""

    def __post_init__(self) -> None:
        if self.expires is UNSET and self.password is UNSET and self.edit is UNSET:
            raise Invalid("give what to change: expires, password or edit", code="InvalidArgument")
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


class SharedWith(Struct):
    """A user, or a group as TENANT/NAME."""

    user: str | UnsetType = UNSET
    group: str | UnsetType = UNSET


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


class Share(Struct, kw_only=True):
    """A share link, or a share with people."""

    id: str
    """Names the link, and does not open it."""
    url: str
    """Whoever has this address can open it. Empty for a share with people, for the link of another user, and for one
    that your access key has not made, if that has policies."""
    user: str | UnsetType = UNSET
    """Who made it, if not you."""
    bucket: str
    key: str | UnsetType = UNSET
    prefix: str | UnsetType = UNSET
    version: str | None
    created: Time
    expires: Time | None
    expired: bool | UnsetType = UNSET
    """By the cluster's clock."""
    password: bool
    """Whether one is needed."""
    downloads: int | None
    """The most there may be; null for any number."""
    used: int | None
    """Downloads so far. Without a limit, the count may be a few seconds behind."""
    files_gone: bool | UnsetType = UNSET
    """It has ended, because its files were deleted, or went where it could not follow. It works again if their
    delete markers are removed while nothing newer is at its name. A copy of an old version counts as newer."""
    to: SharedWith | UnsetType = UNSET
    """For a share with people, unless you have received it as a member of a group."""
    edit: bool | UnsetType = UNSET
    """For a share with people: whether they may change files."""
    title: str | UnsetType = UNSET
    """That of the bucket, if you have received all of it."""
    receive: Count | UnsetType = UNSET
    """For a link that receives files: the most bytes."""
    received: Count | UnsetType = UNSET
    """With `receive`: the bytes that have arrived, also if they were deleted since."""


class Shares(Struct):
    """The links."""

    shares: list[Share]


@route(
    "POST /v1/shares", "change_account", Action.GetObject, by_handler=True, status=201, what="the share",
    errors=[404, (409, "TooManyLinks: revoke one. NeedsVersioning: turn it on."), (429, "Too many wrong names."), 501],
)  # fmt: skip
async def create_share(call: Call, body: Later[NewShare]) -> Share:
    """Let whoever has the link read an object, or all objects below a prefix, without credentials.

    The link acts for you, and never gives more than you may read at the time. It ends once your account is disabled, or
    the bucket is another tenant's. The root key may make links; access keys with grants may not. The link of a key
    with policies has the present limits of that key, and ends with it.

    With `user` or `group`, these people get the access instead, with their own credentials, and by default without an
    end. Sharing the same name with them again changes that share.

    With `receive`, guests send files instead (sendToLinkBelow), which count as yours. You must be allowed to list the
    folder and to store in it. It is created if it is missing."""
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
        permit = await call.need(Action.ListBucket, asked.bucket, does=Does(prefix=name, delimiter=b"/"))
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
    accounts.links.check_end(until_us)
    narrowed = narrowing(call.principal, tenant)
    async with accounts.throttles.trying("recipient", user, NAMES_TRIED):
        if asked.group is None:
            to = await accounts.shares.user_called(asked.user or "")
        else:
            to = await accounts.shares.group_called(asked.group, tenant)
        if to.user == user:
            raise Invalid("you have these files already; name somebody else", code="InvalidArgument")
        own = [
            one for one in await accounts.links.of(user) if one.to == to and is_within(one, call.principal)
        ]
        for known in (one.link for one in await all_settled(scene_of(call), own)):
            is_same = (known.bucket_id, known.key, known.is_prefix) == (target.bucket.id, *target[1:3])
            if is_same and not known.lost_files:
                keeps_end = asked.expires is None and not asked.forever
                if keeps_end and not known.has_expired(call.context.replica.env.wall_us()):
                    until_us = await _with_key(call, known.until_us)
                share = await accounts.links.change(user, id_text(known), until_us=until_us, edit=asked.edit)
                break
        else:
            share = await accounts.shares.create(user, target, to, asked.edit, until_us, narrowed)
    return _share(call, share, to=await _recipient(call, share))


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
    bucket: Annotated[str, about("All users' links into this bucket. A new one may take 30 s to appear.")] | None = None,
    people: Annotated[bool, about("Also shares with users and groups.")] = False,
    received: Annotated[bool, about("Instead: what others share with you and your groups.")] = False,
) -> Shares:  # fmt: skip
    """Your share links, the newest first. Those that expired are listed for a month.

    Without `bucket`, an access key with policies only finds the links that it binds."""
    user, links = _user(call), call.context.accounts.links
    if received:
        return Shares([one for one in await _received(call) if bucket in (None, one.bucket)])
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

    async def described(one: Follower) -> Share | None:
        if one.link.to is None:
            return _share(call, one.link, _other(call, one))
        if not people:
            return None
        if (to := await _recipient(call, one.link)) is UNSET:
            await call.context.accounts.shares.revoke(one.link)  # its recipient is gone for good
            return None
        return _share(call, one.link, _other(call, one), to)

    return Shares(await each(described, found))


async def _received(call: Call) -> list[Share]:
    found = await following.received(scene_of(call), call.principal.caller)
    found.sort(key=lambda one: one.link.created_us, reverse=True)
    permit, buckets = await call.need(Action.Authenticated, ""), dict[str, Bucket]()

    async def look(name: str) -> None:
        with suppress(NotFound):
            buckets[name] = (await call.context.gate.look(name, fresh=True))[0]

    await in_batches(look, [name for name in {one.link.bucket for one in found} if permit.shows(name)])
    shares = []
    for one in found:
        link, bucket = one.link, buckets.get(one.link.bucket)
        if bucket and bucket.id == link.bucket_id and one.opens(bucket) and link.user != _sender(call):
            to = SharedWith(user=call.principal.name) if _is_given(call, link) else UNSET
            share = _share(call, link, _other(call, one), to)
            share.edit = link.edit and bucket.versioning == ENABLED
            share.title = UNSET if link.key else (bucket.more or {}).get(TITLE.name, UNSET)
            shares.append(share)
    return shares


@route(
    "PATCH /v1/shares/{share}", "change_account", Action.Authenticated,
    errors=[(403, "The link outlasts your access key."), 404, (409, "LinkEnded: its files are gone. NeedsVersioning.")],
)  # fmt: skip
async def change_share(call: Call, share: Named, body: ShareChange) -> Share:
    """Change the end or the password of your link, also after it has expired; or the end or `edit` of your share.

    A link's address stays, and within 5 seconds all peers go by the change. That of a share holds at once."""
    user = _user(call)
    call.audit("share.change", share if len(share) == ID_CHARACTERS else "")
    links, key_ends_us = call.context.accounts.links, await _with_key(call, 0)
    known = await links.find(user, share)
    need_within(known, call.principal)
    if (body.edit if known.to is None else body.password) is not UNSET:
        raise Invalid(
            "only a link has a password, and only a share with people `edit`", code="InvalidArgument"
        )
    if known.to is not None:
        await _audit_known(call, "share.change", known, edit=known.edit if body.edit is UNSET else body.edit)
    if key_ends_us and body.expires is UNSET and not 0 < known.until_us <= key_ends_us:
        raise Denied(
            "this lasts longer than your access key; sign in to change it, or also give an earlier end"
        )
    if body.edit is True:
        await _need_versions(call, (await following.settled(scene_of(call), known)).bucket)
    link = await links.change(
        user,
        share,
        until_us=None if body.expires is UNSET else await _until(call, body.expires),
        password=None if body.password is UNSET else body.password or "",
        edit=None if body.edit is UNSET else body.edit,
    )
    return _share(call, link, to=await _recipient(call, link))


@route("DELETE /v1/shares/{share}", "change_account", Action.Authenticated)
async def revoke_share(call: Call, share: Named) -> None:
    """End a link; within 5 seconds no peer opens it. Or end a share with people, at once.

    A share of another member of your tenant can be ended, too, if you could have made it. So can a share that was
    given to you, but not one for your group."""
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


def _is_given(call: Call, share: Link) -> bool:
    return share.to == Recipient(_sender(call))


async def _could_make(call: Call, share: Link) -> bool:
    if call.principal.makers:  # a key with policies manages only what it binds
        return False
    try:
        share = await following.settled(scene_of(call), share)
        if (await _bucket(call, share.bucket)).id != share.bucket_id:
            return False
        if share.is_prefix:
            await call.need(Action.ListBucket, share.bucket, does=Does(prefix=share.key, delimiter=b"/"))
        else:
            await call.need(Action.GetObject, share.bucket, share.key)
    except (Denied, NotFound):
        return False
    return True


async def _audit_known(call: Call, kind: str, share: Link, *, edit: bool) -> None:
    to = await _recipient(call, share)
    whom = (to.user or f"group {to.group}") if to else "nobody"
    _audit_share(call, kind, f"{share.bucket}/{text_of(share.key)}", whom, edit=edit)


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
    found = await all_settled(scene_of(call), await links.into(source, _sender(call), fresh=True))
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
        to = await _recipient(call, link)
        if link.to is not None and to is UNSET:
            return None
        return Concerned(id_text(link), _other(call, one), text_of(link.key), plan[1], to)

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


async def _recipient(call: Call, share: Link) -> SharedWith | UnsetType:
    """UNSET for a link, and if the user or group is gone."""
    to = share.to
    if to is None or (name := await call.context.accounts.shares.name_of(to)) is None:
        return UNSET
    return SharedWith(user=name) if to.user else SharedWith(group=name)


def _is_folder(key: str) -> bool:
    return not key or key.endswith("/")


async def _bucket(call: Call, name: str) -> Bucket:
    """A bucket of the sender's own tenant, also for operators."""
    permit = await call.need(Action.DescribeBucket, name)
    await call.context.gate.find(call.principal, name, fresh=True)
    return await permit.objects.buckets.find(name)


async def _reached(call: Call, name: str) -> Bucket:
    """As `_bucket`, or one in which the sender has a share."""
    await call.need(Action.DescribeBucket, name)
    return (await call.context.gate.reach(call.principal, name, call, fresh=True))[0]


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
        to=to,
        edit=UNSET if link.to is None else link.edit,
        receive=intake.most if intake else UNSET,
        received=intake.size if intake else UNSET,
    )
