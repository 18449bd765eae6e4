"""The drives, folders and files that the sender of a request sees.

A sender that may not list a whole bucket has **entrances**: the prefixes that its shares, grants and policies open. The
folders above them show only the way there.

DAVNAME-2  Everything here is read with a permit of the sender, so no result depends on a key that it may not know. These
    permits open nothing for the rest of the request.
"""

from collections.abc import AsyncIterator
from contextlib import suppress

from atoll.errors import Denied, Invalid, NotFound
from peer.gateway.api.context import Call
from peer.gateway.api.sharing.parties import link_context
from peer.identity.access.actions import Action
from peer.identity.access.facts import NO_PARAMS, Params
from peer.identity.access.folders import named_folders
from peer.identity.access.following import received
from peer.identity.access.gate import Permit, separate_permits
from peer.identity.accounts.principal import WRITE
from peer.objects.heads import Bucket, Head
from peer.objects.listing import Listing, list_objects
from peer.objects.names import MAX_KEY_BYTES
from peer.objects.pages import MAX_LIMIT
from peer.objects.store import DeleteMarker

Child = tuple[bytes, Head | None]
"""A key with its head, or the prefix of a folder with None."""


async def drives(call: Call) -> AsyncIterator[Bucket]:
    """The buckets of the sender's tenant, then those in which something is shared with it."""
    after: str | None = ""
    while after is not None:
        with separate_permits():
            permit = await _permit(call, Action.ListAllMyBuckets, "")
            buckets, after = await permit.objects.buckets.list(after, knows=permit.shows)
        for bucket in buckets:
            yield bucket
    caller = call.principal.caller
    shares = await received(link_context(call), caller) if caller.user else []
    for name in sorted({share.link.bucket for share in shares}):
        with suppress(Denied, NotFound):
            bucket = await drive(call, name, cached=True)
            if bucket.tenant != caller.tenant and await has_entrance(call, name, b""):
                yield bucket


async def drive(call: Call, name: str, *, cached: bool = False) -> Bucket:
    """A bucket that the sender may know of. Raises Denied or NotFound."""
    with separate_permits():
        await _permit(call, Action.DescribeBucket, name)
        return (await call.context.gate.reach(call.principal, name, call, cached=cached))[0]


async def file_at(call: Call, bucket: str, key: bytes) -> Head | None:
    """The head of a file; None if it is missing, or if the sender may neither read nor list it."""
    if not 0 < len(key) <= MAX_KEY_BYTES:
        return None
    with suppress(Denied, NotFound), separate_permits():
        with suppress(Denied):
            permit = await _permit(call, Action.GetObject, bucket, key)
            return (await permit.objects.find(bucket, key, inline=False)).head
        return dict((await _page(call, bucket, key, b"", 1)).objects).get(key)
    return None


async def was_deleted(call: Call, bucket: str, key: bytes) -> bool:
    """Whether a key that the sender may read has only old versions."""
    try:
        with separate_permits():
            permit = await _permit(call, Action.GetObject, bucket, key)
            await permit.objects.find(bucket, key, inline=False)
    except Invalid as error:
        return isinstance(error, DeleteMarker)
    return False


async def has_folder(call: Call, bucket: str, prefix: bytes) -> bool:
    """Whether the sender sees this folder. An entrance and the way to it exist even without a key."""
    if len(prefix) > MAX_KEY_BYTES:
        return False
    with suppress(Denied, NotFound):
        is_record_confirmed = False
        with suppress(Denied):
            if prefix and await anext(listed(call, bucket, prefix, limit=1), None) is not None:
                return True
            is_record_confirmed = bool(prefix)  # owners refuse a listing by an outdated bucket record
        await drive(call, bucket, cached=is_record_confirmed)
        return not prefix or await has_entrance(call, bucket, prefix)
    return False


async def children(call: Call, bucket: str, prefix: bytes) -> AsyncIterator[Child]:
    """What the sender sees in a folder, its marker included, in the order of keys. Raises Denied if it may not look."""
    last = b""  # entrances may overlap
    for start in await entrances_below(call, bucket, prefix) or [prefix]:
        if end := start.find(b"/", len(prefix)) + 1:
            if start[:end] > last:
                yield (last := start[:end]), None
            continue
        async for key, head in listed(call, bucket, start):
            if key > last:
                yield (last := key), head


async def listed(call: Call, bucket: str, prefix: bytes, limit: int = MAX_LIMIT) -> AsyncIterator[Child]:
    """The files and folders that begin with a prefix, read in pages of `limit`. The gate judges each page."""
    after: bytes | None = b""
    while after is not None:
        page = await _page(call, bucket, prefix, after, limit)
        entries: list[Child] = [*page.objects, *((folder, None) for folder in page.prefixes)]
        for entry in sorted(entries, key=lambda entry: entry[0]):
            yield entry
        after = page.next


async def may_list(call: Call, bucket: str, prefix: bytes) -> bool:
    with suppress(Denied), separate_permits():
        await _permit(call, Action.ListBucket, bucket, params=listing(prefix))
        return True
    return False


def listing(prefix: bytes, limit: int = MAX_LIMIT) -> Params:
    return Params(prefix=prefix, delimiter=b"/", limit=limit)


async def entrances_below(call: Call, bucket: str, prefix: bytes) -> list[bytes]:
    """The entrances below a folder; none if the sender may list the folder itself."""
    if await may_list(call, bucket, prefix):
        return []
    return [start async for start in _entrances(call, bucket, prefix) if start != prefix]


async def has_entrance(call: Call, bucket: str, prefix: bytes) -> bool:
    """Whether an entrance begins with this prefix."""
    return await anext(_entrances(call, bucket, prefix), None) is not None


async def _entrances(call: Call, name: str, prefix: bytes) -> AsyncIterator[bytes]:
    sender, bucket = call.principal, await drive(call, name, cached=True)
    own = bucket.tenant == sender.caller.tenant
    starts = {grant.prefix.encode() for grant in sender.grants or () if grant.bucket in ("", name)}
    starts.update(named_folders(sender))
    if not own:
        starts.update(share.link.key for share in await received(link_context(call), sender.caller, bucket))
    for start in sorted(start for start in starts if start.startswith(prefix)):
        takes_uploads = own and sender.grants and start.endswith(b"/") and sender.may(WRITE, name, start)
        if takes_uploads or await may_list(call, name, start):
            yield start


async def _page(call: Call, bucket: str, prefix: bytes, after: bytes, limit: int) -> Listing:
    with separate_permits():
        permit = await _permit(call, Action.ListBucket, bucket, params=listing(prefix, limit))
        return await list_objects(
            permit.objects,
            call.context.replica,
            bucket,
            prefix=prefix,
            delimiter=b"/",
            after=after,
            limit=limit,
        )


async def _permit(
    call: Call, action: Action, bucket: str, key: bytes = b"", params: Params = NO_PARAMS
) -> Permit:
    """As `call.need`, but the key does not become the request's subject in the access log."""
    return await call.context.gate.permit(call.principal, action, bucket, key, None, call, params)
