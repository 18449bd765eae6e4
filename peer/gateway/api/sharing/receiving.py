"""Stores the files that guests send to an upload link. `guests` has the route, and `peer.identity.accounts.intake` the
quota.

DROP-1  Such a link shows nothing of its folder, and no answer depends on the names in it. Its token is longer than those
    of other links.
DROP-2  A guest never replaces a file, nor takes the name of a folder or of a deleted file that can be restored. The
    guest's file gets a random suffix instead, even if the name is taken during the upload.
"""

import hashlib
import os
import re
import secrets
import unicodedata
from typing import Final

from atoll.errors import AtollError, Conflict, Denied, Full, Invalid, NotFound, Unavailable, invalid_argument
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import operation_of
from peer.gateway.api.headers import DEFAULT_TYPE
from peer.gateway.console.bidi import TURNS
from peer.gateway.console.previews.kinds import type_of
from peer.gateway.http.bodies import Body
from peer.gateway.http.digests import md5_in, sha256_in
from peer.identity.access.actions import Action
from peer.identity.access.following import LinkContext, settled
from peer.identity.access.gate import Permit
from peer.identity.accounts.intake import AlreadyStored, Reservation
from peer.identity.accounts.links import files_gone, no_link
from peer.identity.accounts.records import Grant, Link
from peer.objects import fields
from peer.objects.conditions import Conditions
from peer.objects.heads import Attributes
from peer.objects.listing import list_objects
from peer.objects.names import check_key
from peer.objects.store import DeleteMarker, ObjectPut

MAX_NAME_BYTES: Final = 240
"""Even with the random suffix, a name fits into the 255 bytes that file systems allow."""
MAX_EXTENSION_BYTES: Final = 16
_UNSAFE_CHARACTERS: Final = re.compile(rf"[/\\\x00-\x1f\x7f-\x9f\u2028\u2029{TURNS}]|^\.")
_SAFE_CODES: Final = ("LinkEnded", "LinkFull", "LinkBusy", "IncompleteBody", "BadDigest", "InvalidDigest")
_ONLY_NEW: Final = Conditions(if_none_match=frozenset("*"))


def names_for(requested: bytes) -> tuple[str, str]:
    """Return a guest file's name, and a fallback for a collision. Neither is a path, hidden, or too long."""
    name = _UNSAFE_CHARACTERS.sub(
        "_", unicodedata.normalize("NFC", requested.decode("utf-8", "replace")).strip()
    )
    stem, extension = os.path.splitext(name.rstrip(". "))
    if not stem:
        raise invalid_argument("the file has no name; with curl, end the link with a slash")
    if len(extension.encode()) > MAX_EXTENSION_BYTES:
        stem, extension = stem + extension, ""
    stem = stem.encode()[: MAX_NAME_BYTES - len(extension.encode())].decode("utf-8", "ignore")
    return stem + extension, f"{stem} ({secrets.token_hex(4)}){extension}"


def _type_for(name: str) -> str:
    """Derive the content type from the name alone, and never choose one that can contain scripts."""
    content_type = type_of(name, DEFAULT_TYPE)
    return DEFAULT_TYPE if content_type.endswith("+xml") else content_type


class GuestUpload:
    """A guest's upload of one file. It also wraps the request body, to renew its reservation as it is read."""

    def __init__(self, call: Call, ctx: LinkContext, link: Link, name: bytes) -> None:
        self._call = call
        self._ctx = ctx
        self._link = link
        self._names = names_for(name)
        headers, size = call.request.headers, call.request.content_length
        if size is None or "Content-Range" in headers:
            raise Invalid(
                "send a whole file, with its Content-Length", code="MissingContentLength", status=411
            )
        self.size = size
        operation = operation_of(headers) or secrets.token_bytes(8)
        mark = hashlib.sha256(b"%b%d/%b" % (operation, size, name)).digest()[:8]
        self._reservation = Reservation(ctx.replica.env, ctx.accounts.tables.links, link, size, mark)
        self._keys: list[bytes] = []
        self._is_committing = False

    @property
    def left(self) -> int:
        return self._reservation.left

    async def store(self) -> None:
        """Raises only errors that are safe to show to a guest."""
        try:
            await self._put()
        except AlreadyStored:
            await self._reservation.end(stored=False)
        except AtollError as error:
            if not self._is_committing or error.state_changed is False:
                await self._reservation.end(stored=False)
            raise _redact_error(error) from None
        else:
            await self._reservation.end(stored=True)
            self._ctx.accounts.notices.arrived(self._link)

    async def _put(self) -> None:
        request = self._call.request
        permit = await self._authorize(await self._reservation.hold())
        with Body(request, self._call.context.transfers) as self._body:
            self._body.expect(md5_in(request.headers), sha256_in(request.headers))
            attributes = Attributes(_type_for(self._names[0]), more=fields.AUTHOR.into(None, fields.GUEST))
            put = ObjectPut(attributes, self.size, _ONLY_NEW, keys=self._prepare_commit)
            await permit.objects.write(self._link.bucket, self._keys[0], self, put)

    async def read(self, *, few: bool = False) -> bytes:
        await self._reservation.renew()
        return await self._body.read(few=few)

    def holds_buffer(self, yes: bool) -> None:
        self._body.holds_buffer(yes)

    async def _prepare_commit(self) -> list[bytes]:
        """An upload may take hours, so the link's rights and folder are checked again before the commit."""
        bucket = self._link.bucket_id
        await self._authorize(await self._reservation.count())
        if self._link.bucket_id != bucket:
            raise Unavailable("the folder was moved")
        self._is_committing = True
        return self._keys

    async def _authorize(self, link: Link) -> Permit:
        """Act for the link's creator, and choose the keys to try. Both are checked, so a denial leaks no name (DROP-1)."""
        call = self._call
        self._link = link = await settled(self._ctx, link)
        if link.lost_files:
            raise files_gone()
        grant = Grant(link.bucket, link.key.decode(), False, True)
        principal = await self._ctx.accounts.credentials.without_session(link.user, (grant,), link)
        if principal is None:
            raise no_link()
        call.act_for(principal)
        keys = [check_key(link.key + name.encode()) for name in self._names]
        for key in keys:
            permit = await call.need(Action.PutObject, link.bucket, key)
        bucket = await permit.objects.buckets.find(link.bucket)
        if (bucket.id, bucket.tenant) != (link.bucket_id, principal.caller.tenant):
            raise no_link()
        if keys[-1] not in self._keys:
            self._keys = keys[1:] if await self._is_taken(permit) else keys
        return permit

    async def _is_taken(self, permit: Permit) -> bool:
        """Does all lookups whatever they find, so that the timing reveals little."""
        link, name, taken = self._link, self._names[0], []
        for spelling in {name, unicodedata.normalize("NFD", name)}:
            key = link.key + spelling.encode()
            below = await list_objects(
                permit.objects, self._ctx.replica, link.bucket, prefix=key + b"/", delimiter=b"", after=b"", limit=1
            )  # fmt: skip
            try:
                await permit.objects.find(link.bucket, key, inline=False)
                taken.append(True)
            except Invalid as error:
                taken.append(isinstance(error, DeleteMarker) or bool(below.objects))
        return any(taken)


def _redact_error(error: AtollError) -> AtollError:
    """Reword the error so that it names no bucket, key, user or limit of the owner."""
    if error.code in _SAFE_CODES:
        return error
    if isinstance(error, NotFound):
        return no_link()
    if error.code == "QuotaExceeded" or isinstance(error, Full):
        message = "there is no room for this file; tell the person who sent the link"
    elif isinstance(error, Denied):
        message = "this file may not be stored through the link; tell the person who sent it"
    elif isinstance(error, Invalid) and not isinstance(error, Conflict):
        message = "this file is too large, or its name too long"
    elif error.state_changed is False:
        return Unavailable("the file cannot be stored at the moment; try again in a minute")
    else:
        message = "it is not certain that the file has arrived; send it again"
    return type(error)(message, code=error.code, status=error.status)
