"""Share links: anybody with the token can read an object or a prefix, on behalf of the link's user.

GUEST-1  A link has no more rights than its user. It stops working when the user is disabled or deleted, or loses the
    bucket.
GUEST-2  A download is counted by a change of the link's record, before the first byte is sent. So no more than `most`
    downloads begin, whichever peers are asked at once.
GUEST-3  Each request for a whole object is a download. A request with a Range header is not counted if the same network
    began a download of the same version within RESUME_WINDOW_S: it continues that one. Otherwise it is a download, too.
GUEST-4  For a link without a limit, downloads are only counted to inform its user. The count is written FLUSH_DELAY_S later,
    and leaves out requests with a Range header. A peer that dies loses its last counts.
GUEST-7  The index `tables.makers` lists a user under a bucket before any link of that user points
    into it. One scan backfills older links, and then writes a sentinel row. The sentinel contains the ring's generation,
    because an override may have lost entries.

`peer.identity.access.following` says how links follow a rename.
"""

import asyncio
import base64
import binascii
import contextlib
import hashlib
import hmac
import secrets
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Final, NamedTuple

from atoll.errors import AtollError, Conflict, Denied, NotFound, invalid_argument
from peer.base.caches import remember
from peer.base.times import SECOND_US
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.records import (
    CONFIRMED,
    EDIT,
    RECEIVE,
    ROOT_USER,
    SHARE_ID,
    UNNARROWED,
    Download,
    Link,
    Moving,
    Narrowing,
    Reference,
    updated,
)
from peer.identity.accounts.sealing import Sealer, url_text
from peer.identity.accounts.signin.passwords import Hasher, check_password
from peer.identity.accounts.signin.throttles import Throttles
from peer.identity.accounts.tables import READ_CONCURRENCY, Change, Tables, in_batches
from peer.identity.accounts.tokens import secret_row_key, token_row_key
from peer.objects.callers import ID_BYTES
from peer.objects.heads import Bucket
from peer.replication.env import Env

SECRET_BYTES: Final = 16
UPLOAD_SECRET_BYTES: Final = 19
"""Upload links have longer tokens (DROP-1)."""
ID_CHARACTERS: Final = 26
MAX_LINKS: Final = 1000
"""Links and shares of one user, including those that ended within RETENTION_S."""
MAX_DOWNLOADS: Final = 1_000_000
RESUME_WINDOW_S: Final = 3600
MAX_RECENT: Final = 100
"""How many downloads a link remembers, so that they can be resumed."""
FLUSH_DELAY_S: Final = 5.0
MAX_PENDING: Final = 10_000
"""Links whose downloads one peer counts at a time."""
RETENTION_S: Final = 30 * 86_400
"""How long an expired or ended link stays listed."""
MAX_GUESSES: Final = 10
"""Per hour, network and link."""
MAX_VERIFIED: Final = 10_000
MAX_PER_BUCKET: Final = 20_000
"""Links into one bucket, of all users."""
MAX_CREATORS: Final = 1_000_000


class LinkTarget(NamedTuple):
    """What a new link opens. `version`: "" for the version that is current when the link is used."""

    bucket: Bucket
    key: bytes
    is_prefix: bool = False
    version: str = ""


class PasswordNeeded(Denied):
    """A link that has a password was opened without it, or with a wrong one (code WrongPassword)."""

    code = "PasswordNeeded"
    status = 401


class Links:
    def __init__(
        self, env: Env, tables: Tables, sealer: Sealer, hasher: Hasher, throttles: Throttles
    ) -> None:
        self._env = env
        self._throttles = throttles
        self._table = tables.links
        self._index = tables.makers
        self._recipients = tables.recipients
        self._sentinel = b""  # the last one seen (GUEST-7)
        self._sealer = sealer
        self._hasher = hasher
        self.fresh = RecordCache(env, self._table.get)
        self._hmac_key = secrets.token_bytes(32)
        self._verified: OrderedDict[bytes, None] = OrderedDict()
        """HMACs of verified passwords. A page takes many requests, and only the first needs the slow hash."""
        self._pending: dict[bytes, int] = {}
        """Downloads of links without a limit that are still to be added to their records (GUEST-4)."""
        self._scanning = asyncio.Lock()

    # --- managing links

    async def create(
        self, user: bytes, target: LinkTarget, *, until_us: int = 0, password: str = "", most: int = 0,
        narrowing: Narrowing = UNNARROWED, receive: int = 0,
    ) -> Link:  # fmt: skip
        """`until_us`: the expiry; `most`: the download limit; 0 for none. `receive`: the byte limit of an upload link."""
        self.check_expiry(until_us)
        if not 0 <= most <= MAX_DOWNLOADS:
            raise invalid_argument(f"a link can be limited to 1 to {MAX_DOWNLOADS} downloads")
        hashed = await self._hasher.hash(check_password(password)) if password else ""
        secret = user + secrets.token_bytes(UPLOAD_SECRET_BYTES if receive else SECRET_BYTES)
        row = secret_row_key(secret)
        link = Link(
            user, row[ID_BYTES:], self._sealer.seal(secret, row), target.bucket.name, target.bucket.id, target.key,
            target.is_prefix, target.version, self._env.wall_us(), until_us, hashed, most,
        )  # fmt: skip
        return await self.add(updated(link, {**narrowing.fields, RECEIVE: receive and (receive, 0, 0, [])}))

    async def add(self, link: Link) -> Link:
        if len(await self.of(link.user)) >= MAX_LINKS:
            raise Conflict(
                f"a user has at most {MAX_LINKS} links and shares; revoke one",
                code="TooManyLinks",
                status=409,
            )
        async with self.indexing(link):
            await self._table.change(link.user + link.id, lambda _: link)
        return link

    async def change(
        self, user: bytes, id_or_token: str, *, until_us: int | None, password: str | None = None, edit: bool | None = None
    ) -> Link:  # fmt: skip
        """Change a link's expiry (0: never) or password ("": none), or a share's `edit`; None leaves it. Guests who
        entered the old password must enter the new one."""
        self.check_expiry(until_us or 0)
        row = user + (await self.find(user, id_or_token)).id
        hashed = password and await self._hasher.hash(check_password(password))

        def update(current: Link | None) -> Link | AtollError:
            if current is None:
                return no_link()
            if current.lost_files:
                return Conflict(
                    "this link has ended, because its files were deleted or moved; create a new one",
                    code="LinkEnded", status=409,
                )  # fmt: skip
            return updated(current, {} if edit is None else {EDIT: edit})._replace(
                until_us=current.until_us if until_us is None else until_us,
                password=current.password if hashed is None else hashed,
            )

        return await self._update(row, update)

    def check_expiry(self, until_us: int) -> None:
        if until_us and until_us <= self._env.wall_us():
            raise invalid_argument("the link would have expired already; give a time in the future")

    async def _update(self, row: bytes, update: Change[Link]) -> Link:
        try:
            link = await self._table.change(row, update)
        finally:
            self.fresh.forget(row)
        assert link is not None
        return link

    async def of(self, user: bytes) -> list[Link]:
        """A user's links, including expired ones that the sweep has not removed yet (RETENTION_S)."""
        return await self._table.all(user, 2 * MAX_LINKS)

    async def revoke(self, user: bytes, id_or_token: str) -> None:
        """Delete a link of `user`, given by its id or token. A few seconds later no peer opens it. Raises NotFound."""
        row = user + (await self.find(user, id_or_token)).id
        await self._table.delete(row)
        self.fresh.forget(row)

    async def revoke_all(self, user: bytes) -> int:
        rows = [user + link.id for link in await self._table.all(user, 100_000)]
        await in_batches(self._table.delete, rows)
        for row in rows:
            self.fresh.forget(row)
        return len(rows)

    async def find(self, user: bytes, id_or_token: str) -> Link:
        """A link of `user`, by its id or token. Raises NotFound."""
        row = _row_of_token(id_or_token) or ((id := parse_link_id(id_or_token)) and user + id)
        if not row or row[:ID_BYTES] != user or (link := await self._table.get(row)) is None:
            raise NotFound(
                f"you have no share link {id_or_token[:80]!r}; `atoll share list` shows yours. To revoke another user's, an"
                " operator uses a key of that user (`atoll key create --user NAME`); `atoll user disable NAME` stops all",
                code="NoSuchLink",
            )
        return link

    def token_of(self, link: Link) -> str:
        return url_text(self._sealer.open(link.sealed, link.user + link.id))

    # --- following moves and deletions

    async def into(self, bucket: Bucket) -> list[Link]:
        """All links that point into a bucket, or are moving to it."""
        await self._backfill_index()
        users = [entry.id for entry in await self._index.all(bucket.id, MAX_CREATORS)]
        matching: list[Link] = []
        for at in range(0, len(users), READ_CONCURRENCY):
            for links in await asyncio.gather(*map(self.of, users[at : at + READ_CONCURRENCY])):
                matching += [link for link in links if bucket.id in _buckets_of(link)]
            if len(matching) > MAX_PER_BUCKET:
                raise Conflict(
                    f"more than {MAX_PER_BUCKET} links lead into bucket {bucket.name!r}; revoke some",
                    code="TooManyLinks", status=409,
                )  # fmt: skip
        return matching

    @contextlib.asynccontextmanager
    async def indexing(self, link: Link) -> AsyncIterator[None]:
        """Maintain the indexes around a block that stores a link which may point into a new bucket (GUEST-7)."""
        await self._index_creators([(bucket, link.user) for bucket in _buckets_of(link)])
        await self._index_recipients(link)
        yield
        await self._index_recipients(link)  # the sweep removes an entry whose share is not there yet

    async def _index_recipients(self, link: Link) -> None:
        for key in recipient_keys(link):
            await self._recipients.change(key, lambda _: Reference(link.id))

    async def _index_creators(self, entries: list[tuple[bytes, bytes]]) -> None:
        async def enter(entry: tuple[bytes, bytes]) -> None:
            bucket, user = entry
            if await self._index.get(bucket + user) is None:
                await self._index.change(bucket + user, lambda _: Reference(user))

        await in_batches(enter, entries)

    async def _backfill_index(self) -> None:
        sentinel = bytes(ID_BYTES) + self._index.epoch.generation.to_bytes(8, "big")
        async with self._scanning:
            if self._sentinel != sentinel and await self._index.get(sentinel) is None:
                # Below the floor, the earlier release may make links without entries.
                await self._index.wait_for_floor()
                entries = {(id_, link.user) async for link in self._table.each() for id_ in _buckets_of(link)}
                await self._index_creators(sorted(entries))
                await self._index.change(sentinel, lambda _: Reference(ROOT_USER))
            self._sentinel = sentinel

    async def announce(self, link: Link, moving: Moving) -> None:
        """Record that the link's files are about to be moved or deleted (GUEST-5)."""
        async with self.indexing(link.noting(moving)):
            current = await self.relocate(link, link.noting(moving))
        if current.moving != moving:
            raise Conflict(
                "somebody else moves or deletes these files; try again", code="LinkChanged", status=409
            )

    async def relocate(self, link: Link, to: Link) -> Link:
        """Compare and swap a link's target, share id and `moving` from `link` to `to`, and take over `confirmed`.
        Return the stored link."""

        def update(current: Link | None) -> Link | NotFound:
            if current is None:
                return no_link()
            if _location(current) != _location(link):
                return current
            if link.lost_files and not to.lost_files:
                current = current.revived()
            current = updated(current.noting(to.moving), {SHARE_ID: to.share_id, CONFIRMED: to.confirmed_us})
            if to.lost_files and not link.lost_files:
                current = current.ended(self._env.wall_us())
            return current._replace(bucket=to.bucket, bucket_id=to.bucket_id, key=to.key)

        return await self._update(link.user + link.id, update)

    async def has_moved(self, link: Link) -> bool:
        """Whether a link from this peer's cache has another target or `moving` by now."""
        row = link.user + link.id
        current = await self._table.get(row)
        if current is not None and _location(current) == _location(link):
            return False
        self.fresh.forget(row)
        return True

    # --- guest access

    async def open(
        self, token: str, password: str | None, network: str, proof: str = "",
        settle: Callable[[Link], Awaitable[Link]] | None = None,
    ) -> Link:  # fmt: skip
        """Return the link of a token. `proof`: what `proof_of` returned after the right password. `settle` finds out
        where its files are (GUEST-5, GUEST-8). Neither the limit of downloads nor the link's user is checked here."""
        row = _row_of_token(token)
        link = None if row is None else await self.fresh.get(row)
        if row is not None and link is not None and link.lost_files and await self.has_moved(link):
            link = await self.fresh.get(row)  # its files are back, and may have been renamed since
        if link is None or link.to is not None:
            raise no_link()
        if settle is not None:
            link = await settle(link)
        if link.lost_files:
            raise files_gone()
        if link.has_expired(self._env.wall_us()):
            raise NotFound(
                "this link has expired; ask its sender for a new one", code="LinkExpired", status=410
            )
        if link.password and not hmac.compare_digest(
            proof.encode("utf-8", "replace"), self.proof_of(link).encode()
        ):
            await self._verify_password(link, password, network)
        return link

    def proof_of(self, link: Link) -> str:
        """Return a text that `open` accepts in place of the link's password, at every peer."""
        return base64.urlsafe_b64encode(self._sealer.mark(link.password, link.user + link.id)).decode()

    async def _verify_password(self, link: Link, password: str | None, network: str) -> None:
        """Verify a link's password, throttled per network. A correct one is cached, and not counted or hashed again."""
        if not password:
            raise PasswordNeeded("this link needs a password; with curl: -u :PASSWORD")
        given = link.user + link.id + link.password.encode() + password.encode("utf-8", "surrogateescape")
        proof = hmac.digest(self._hmac_key, given, "sha256")
        if proof in self._verified:
            return
        check = partial(self._hasher.matches, link.password, password)
        if not await self._throttles.guess("share", link.id + network.encode(), MAX_GUESSES, check):
            raise PasswordNeeded("this is not the password of this link", code="WrongPassword")
        remember(self._verified, proof, None, MAX_VERIFIED)

    async def count(self, link: Link, network: str, content: bytes, *, continued: bool) -> None:
        """Count a download before its first byte (GUEST-2 to GUEST-4). `content` identifies the object's version.
        `continued`: the request has a Range header. Only a link with a limit raises: 410 if used up, 404 if revoked."""
        if not link.most:
            if not continued:
                self._count_later(link)
            return
        mark = _resume_hash(link, network, content)
        download = Download(secrets.token_bytes(8), mark, self._env.wall_us())

        def update(current: Link | None) -> Link | NotFound:
            if current is None:
                return no_link()
            recent = self._resumable(current)
            if any(prior.id == download.id or (continued and prior.mark == mark) for prior in recent):
                return current
            if current.used >= current.most:
                return used_up()
            return current._replace(used=current.used + 1, recent=(*recent[1 - MAX_RECENT :], download))

        await self._table.change(link.user + link.id, update)

    async def check(self, link: Link, network: str, content: bytes | None = None) -> None:
        """Raise like `count` for a `continued` request, but count nothing."""
        if not link.most:
            return
        current = await self._table.get(link.user + link.id)
        if current is None:
            raise no_link()
        marks = [] if content is None else [prior.mark for prior in self._resumable(current)]
        if current.used >= current.most and _resume_hash(current, network, content or b"") not in marks:
            raise used_up()

    def _resumable(self, link: Link) -> list[Download]:
        since_us = self._env.wall_us() - RESUME_WINDOW_S * SECOND_US
        return [prior for prior in link.recent if prior.at_us > since_us]

    def _count_later(self, link: Link) -> None:
        """Batch the count for a link without a limit (GUEST-4). It is dropped if too many links are pending."""
        row = link.user + link.id
        if not self._pending:
            self._env.spawn(self._flush_counts(), "account")
        if row in self._pending or len(self._pending) < MAX_PENDING:
            self._pending[row] = self._pending.get(row, 0) + 1

    async def _flush_counts(self) -> None:
        """Flush the pending counts after FLUSH_DELAY_S. Counts that cannot be written are lost."""
        await self._env.sleep(FLUSH_DELAY_S)
        counted, self._pending = self._pending, {}
        for row, count in counted.items():

            def update(current: Link | None, count: int = count) -> Link | NotFound:
                return no_link() if current is None else current._replace(used=current.used + count)

            with contextlib.suppress(AtollError):  # it was revoked, or its owners do not answer
                await self._table.change(row, update)


def id_of_token(token: str) -> str:
    """The id of the link that a token would open, which is no secret; "" if it is malformed."""
    return _id_text((_row_of_token(token) or b"")[ID_BYTES:])


def _row_of_token(token: str) -> bytes | None:
    return token_row_key(token, SECRET_BYTES) or token_row_key(token, UPLOAD_SECRET_BYTES)


def _location(link: Link) -> tuple[bytes, bytes, bytes, Moving | None]:
    return link.bucket_id, link.key, link.share_id, link.moving


def _buckets_of(link: Link) -> tuple[bytes, ...]:
    moving = link.moving
    return (link.bucket_id, moving.bucket_id) if moving and moving.bucket else (link.bucket_id,)


def recipient_keys(link: Link) -> list[bytes]:
    """The keys of a share in the index of recipients; none for a link."""
    to = link.to
    return [] if to is None else [to.id + bucket + link.id for bucket in _buckets_of(link) if bucket]


def _resume_hash(link: Link, network: str, content: bytes) -> bytes:
    """A hash by which a request is recognised as continuing a download (GUEST-3)."""
    return hashlib.sha256(b"\0".join((link.id, network.encode(), content))).digest()[:8]


def no_link() -> NotFound:
    """The error for links that never existed or were revoked, and for those whose user or bucket is gone."""
    return NotFound("there is no such link, or it has ended", code="NoSuchLink")


def files_gone() -> NotFound:
    return NotFound(
        "what this link opened was deleted or moved; ask its sender for a new one",
        code="LinkEnded",
        status=410,
    )


def used_up() -> NotFound:
    return NotFound(
        "this link has reached its limit of downloads; ask its sender for a new one",
        code="LinkUsedUp",
        status=410,
    )


def id_text(link: Link) -> str:
    """The link's id as users see it. It does not open the link."""
    return _id_text(link.id)


def _id_text(link_id: bytes) -> str:
    return base64.b32encode(link_id).decode().rstrip("=").lower()


def parse_link_id(text: str) -> bytes | None:
    if len(text) != ID_CHARACTERS:
        return None
    try:
        return base64.b32decode(text.upper() + "======")
    except binascii.Error, ValueError:
        return None
