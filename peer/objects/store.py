"""Objects: put, get, head, delete, and their conditional forms (promises P2, P3, P5).

The bytes of a small object, up to `INLINE_MAX`, lie beside its head, in the same commit. A larger object is stored as
chunks (`upload`). Its head names them, or, if there are too many for it, manifest chunks that list them. In both cases
the head is the commit point: all that it names is durable before it is accepted, and a put that fails earlier leaves
only garbage.
"""

import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from msgspec import Struct

from atoll.errors import Abstained, AtollError, Conflict, Corrupt, Full, Lost, NotFound, Unavailable
from peer.base.buffers import BufferPool, Lease
from peer.base.memory import PLENTY, Budget
from peer.base.stated_md5 import without_stale_md5
from peer.objects import callers, fields
from peer.objects.allowance import Quotas, metered
from peer.objects.buckets import Buckets
from peer.objects.classes import STANDARD, labelled
from peer.objects.commit import HeadChange, QuotaScope
from peer.objects.conditions import Conditions
from peer.objects.copies import Copies
from peer.objects.damage import Damage
from peer.objects.encryption.backfill import Backfill
from peer.objects.encryption.bucketkeys import BucketKeys, KeyId
from peer.objects.encryption.customer import Access, CustomerKey, Keystream, check
from peer.objects.encryption.masters import Masters
from peer.objects.encryption.rekeying import Rekeying
from peer.objects.fields import More
from peer.objects.heads import INLINE, NEVER, NULL, Attributes, Bucket, Found, Head
from peer.objects.layout import ManifestCache, Pieces, too_large
from peer.objects.lifecycle import rules as lifecycle
from peer.objects.multipart.uploads import Multipart
from peer.objects.names import check_key
from peer.objects.notifications import ACL_SET, DELETE, PUT, TAGGED
from peer.objects.pages import MAX_LIMIT
from peer.objects.renames import Renames
from peer.objects.rights import Rights
from peer.objects.settings import Settings
from peer.objects.upload import (
    Body,
    CustomerBody,
    HashChunk,
    Seal,
    Sealed,
    Upload,
    Uploads,
    incomplete,
    is_etag_of,
    read_all,
    stored_inline,
)
from peer.objects.versions.from_backup import Restoring
from peer.objects.versions.history import GarbageSink, Version, is_current
from peer.objects.versions.listing import VersionLister, VersionsPage
from peer.objects.versions.locks import UNLOCKED, Lock, need_locks
from peer.objects.versions.rewind import Rewinding
from peer.objects.writes import Writes
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.readahead import Fetch, ReadAhead
from peer.replication.env import Work, here
from peer.replication.replica import Replica

INLINE_MAX = 24 * 1024
REPAIR_HINT = "`atoll repair damaged` lists all damaged objects, and how to mend them"
DAMAGED = f"the object is damaged: some of its bytes are lost on all peers; {REPAIR_HINT}"
_NOT_SEALED = Sealed()


class ObjectPut(Struct, frozen=True):
    attributes: Attributes
    size: int | None
    conditions: Conditions | None = None
    operation: bytes = b""
    """The operation id, 8 bytes (`HeadChange`)."""
    how: str = PUT
    """The S3 event type, such as "Put" or "Post"."""
    seal: Seal | None = None
    hash_chunk: HashChunk | None = None
    customer: CustomerKey | None = None
    """Encrypts the body (SSE-C); it excludes `hash_chunk`."""
    keys: Callable[[], Awaitable[Sequence[bytes]]] | None = None
    """Returns candidate keys once the bytes are stored, or raises. The object gets the first where `conditions` hold."""
    silent: bool = False
    """Whether the write needs no quota, makes no event and gets no default retention."""


@dataclass(frozen=True, slots=True)
class Deleted:
    """The result of a deletion. `version`: the requested id, even if it did not exist, or else that of the new delete
    marker. `marker`: whether that version is a delete marker."""

    existed: bool
    version: str | None
    marker: bool


class DeleteMarker(NotFound):
    def __init__(self, head: Head, message: str, version: str | None) -> None:
        super().__init__(message, code="NoSuchKey" if version is None else "MethodNotAllowed")
        self.head = head
        if version is not None:
            self.status = 405


@dataclass(frozen=True, slots=True)
class ClusterChecks:
    """Questions that only a poll of all members can answer."""

    all_answer: Callable[[], Awaitable[bool]]
    """Whether every member answers, and knows what its disk holds (DAMAGE-2)."""
    find_obstacle: Callable[[str], Awaitable[str]]
    """Says why new buckets cannot be encrypted under this master key (in hex) unasked, or returns ""."""


class Objects:
    """All object operations of one peer."""

    def __init__(
        self, replica: Replica, chunks: Chunks, pool: BufferPool, inline_max: int = INLINE_MAX,
        garbage: GarbageSink | None = None, masters: Masters | None = None, work: Work = here,
        budget: Budget = PLENTY, *, checks: ClusterChecks, quotas: Quotas | None, founding: bool,
    ) -> None:  # fmt: skip
        self.keys = BucketKeys(
            replica, chunks, pool, garbage, masters or Masters(), checks.find_obstacle, founding=founding
        )
        self.buckets = Buckets(replica, self.keys)
        self.settings = Settings(replica, self.buckets)
        self.rights = Rights(replica, self.buckets, self.settings)
        self.uploads = Uploads(replica.env, replica, chunks, pool, inline_max, work, budget)
        chunks.on_put_progress.append(self.uploads.queues.note_moving)
        self.chunks = chunks
        self.pool = pool
        self._env = replica.env
        self._replica = replica
        self._manifests = ManifestCache(chunks.load)
        self._read_ahead = ReadAhead(replica.env, pool)
        rekeying = Rekeying(self.uploads, self.keys, garbage)
        self._writes = Writes(replica, chunks, self.buckets, rekeying, garbage, quotas)
        self.copies = Copies(self._writes, self._report_loss)
        self.renames = Renames(self._writes, self.copies)
        self.rewinding = Rewinding(self._writes, self.copies)
        self.damage = Damage(self._writes, checks.all_answer)
        self.restoring = Restoring(self._writes, self.uploads, self.copies, self.damage)
        self.rewriting = Backfill(self._writes)
        self.in_bucket = self._writes.in_bucket
        self.history = self._writes.history
        self.multipart = Multipart(self._writes, self.uploads)

    @property
    def chunk_bytes(self) -> int:
        return self._replica.epoch.chunk_bytes

    # --- writing

    async def put(
        self, bucket: str, key: bytes, body: Body, *, size: int | None, content_type: str,
        metadata: dict[str, str] | None = None, conditions: Conditions | None = None, operation: bytes = b"",
        tags: dict[str, str] | None = None, seal: Seal | None = None, acl: str = "", lock: Lock = UNLOCKED,
        how: str = PUT, hash_chunk: HashChunk | None = None, keys: Callable[[], Awaitable[Sequence[bytes]]] | None = None,
        storage_class: str = STANDARD, customer: CustomerKey | None = None,
    ) -> Head:  # fmt: skip
        """`write` with keywords, for simulations and tests."""
        more = lock.into(fields.ACL.into(labelled(storage_class), acl))
        attributes = Attributes(content_type, metadata, tags, more)
        put = ObjectPut(attributes, size, conditions, operation, how, seal, hash_chunk, customer, keys)
        return await self.write(bucket, key, body, put)

    async def write(self, bucket: str, key: bytes, body: Body, put: ObjectPut) -> Head:
        """Store an object. It is invisible until its head is accepted, and durable on a majority when this returns."""
        check_key(key)
        size, customer, encrypted = put.size, put.customer, None
        if customer is not None:
            body = encrypted = CustomerBody(body, customer, self.uploads.work)
        known, cipher = await self._writes.find_with_cipher(bucket)
        if size is not None and size > self.uploads.largest:
            raise too_large(self.uploads.largest)
        await self._writes.wake(known, key)
        user = callers.payer()
        gains: QuotaScope = "none" if put.silent else "all"
        allowance = await self._writes.allowance(known, user, gains)
        with allowance, contextlib.ExitStack() as attempts:
            if cipher is not None:
                self.keys.keep(KeyId.of(known), cipher, until=attempts)
            await allowance.need(size or 0, 1)
            body = metered(body, size, allowance)
            attempt = attempts.enter_context(self._replica.attempts.one())
            upload = None
            if size is None or size > self.uploads.inline_max:
                back = known.objects(self._writes.power).row_key(key)
                compress = self.uploads.compresses(known, needs_key=customer is not None)
                upload = Upload(
                    self.uploads,
                    body,
                    attempt,
                    back,
                    cipher=cipher,
                    hash_chunk=put.hash_chunk,
                    compress=compress,
                    size=size,
                )
            accepted: Head | None = None
            try:
                stored = (
                    stored_inline(await read_all(body, size or 0), cipher)
                    if upload is None
                    else await upload.run()
                )
                if size is not None and stored.size != size:
                    raise incomplete(stored.size, size)
                sealed = _NOT_SEALED if put.seal is None else put.seal()
                attributes = put.attributes
                metadata = without_stale_md5(attributes.metadata, sealed.etag)
                sealed = sealed if encrypted is None else encrypted.hide(sealed)
                head = Head(
                    stored.size, sealed.etag or stored.etag, await self._env.clocks.stamp_us(),
                    attributes.content_type, metadata or None, attempt, stored.kind, stored.names,
                    tags=attributes.tags or None, key_number=known.key_number, salt=stored.salt,
                    more=self._optional_fields(attributes.more, sealed, user),
                )  # fmt: skip
                change = HeadChange(
                    head, stored.inline, put.conditions, put.operation, how=put.how,
                    same_bytes=None if customer is None else partial(_same_sums, customer, head),
                    gains=gains, silent=put.silent,
                )  # fmt: skip
                if put.keys is None:
                    done = await self._writes.commit(bucket, key, change, attempts, known)
                else:
                    done = await self._writes.commit_first(known, key, await put.keys(), change, attempts)
                accepted = done.head if done.accepted else None
                return done.head or head
            finally:
                if upload is not None and (accepted is None or accepted.attempt != attempt):
                    self._writes.abandon(attempt, upload.back, upload.names())

    def _optional_fields(self, more: More | None, sealed: Sealed, user: bytes) -> More | None:
        """Add checksums and user to the writer's optional fields."""
        more = sealed.into(more)
        if user != callers.user():
            more = fields.AUTHOR.into(more, callers.author())
        more = fields.USER.into(more, user) if user else more
        return fields.ending_with(more, fields.LOCK) if more else None

    async def delete(
        self, bucket: str, key: bytes, conditions: Conditions | None = None, operation: bytes = b"",
        version: str | None = None, *, bypass: bool = False, batch: str = "",
    ) -> Deleted:  # fmt: skip
        """Delete an object as S3 does, or remove `version` permanently. `bypass` overrides a retention in governance mode.

        Without `version`, a tombstone or delete marker is written even if there is no object. A put whose outcome is
        unknown may have reached a minority of the owners; only a higher ballot keeps it from appearing later.
        """
        check_key(key)
        if version is not None:
            return await self._remove(bucket, key, version, conditions, bypass)
        with contextlib.ExitStack() as attempts:
            change = HeadChange(None, None, conditions, operation, batch=batch)
            try:
                done = await self._writes.commit(bucket, key, change, attempts)
            except Full as error:
                if (await self.buckets.find(bucket)).versioning == NEVER:
                    raise
                raise Full(
                    "the disks are full, and in a bucket with versions a deletion needs space for a delete marker; nothing"
                    " was deleted. To free space, remove versions for good: by their ids, or with `atoll rm -r --versions`"
                ) from error
            except NotFound as error:
                sees_markers = conditions is not None and conditions.sees_markers
                if error.code == "NoSuchKey" and sees_markers and await self._has_versions(bucket, key):
                    raise Conflict("the object is deleted already").with_details(
                        Condition="If-Match"
                    ) from None
                raise
        marker = done.head
        return Deleted(done.found is not None, None if marker is None else marker.version, marker is not None)

    async def _has_versions(self, bucket: str, key: bytes) -> bool:
        """Whether the key has a version or a delete marker. The head is read first, as a marker moves into history."""

        async def read(known: Bucket) -> bool:
            history = self.history(known, key)
            return (
                known.versioning != NEVER and (await history.current() or await history.newest()) is not None
            )

        return await self.in_bucket(bucket, read)

    async def _remove(
        self, bucket: str, key: bytes, version: str, conditions: Conditions | None, bypass: bool
    ) -> Deleted:
        async def remove(known: Bucket) -> Deleted:
            # A cached record may be outdated, and no owner is asked below that would refuse it.
            if known.versioning == NEVER:
                known = await self.buckets.find(bucket)
            if known.versioning == NEVER:
                if version != NULL:
                    return Deleted(False, version, False)
                if conditions is not None and conditions.spare:
                    raise is_current()
                done = await self._writes.delete_plain(known, key, conditions)
                return Deleted(done.found is not None, version, False)
            history = self.history(known, key)
            if not (conditions and conditions.judged):  # upkeep uncovers nothing
                history.before_removing_current.append(partial(self._mark_uncovered, known, key))
            removed = await self._writes.events.removing(
                known, key, version, partial(history.remove, version, conditions, bypass=bypass)
            )
            return Deleted(removed is not None, version, removed is not None and removed.is_marker)

        return await self.in_bucket(bucket, remove)

    async def _mark_uncovered(self, known: Bucket, key: bytes, gone: Head) -> None:
        """Mark the version that the removal of `gone` will make current (LIFE-3). Afterwards, upkeep could be first."""
        text = (await self.rights.of(known) or {}).get(lifecycle.SETTING)
        if not text or not any(rule.days and rule.covers(key) for rule in lifecycle.copied_rules(text).rules):
            return
        with contextlib.suppress(Full, Abstained):  # neither may keep a client from freeing space
            history, now_us = self.history(known, key), await self._env.clocks.stamp_us()
            heads = await history.recent(3)  # the null version, and the two newest others
            places = {head.version: head.place for head in (*heads, gone)}
            newest = sorted(places, key=places.__getitem__, reverse=True)
            if len(newest) > 1 and newest[0] == gone.version:
                await history.describe(
                    newest[1], lambda head: head._replace(more=fields.RETURNED.into(head.more, now_us))
                )

    async def retag(
        self, bucket: str, key: bytes, tags: dict[str, str] | None, version: str | None = None
    ) -> Head:
        kind = f"{TAGGED}:{PUT if tags else DELETE}"
        return await self._update(bucket, key, version, lambda head: head._replace(tags=tags or None), kind)

    async def set_acl(self, bucket: str, key: bytes, acl: str, version: str | None = None) -> Head:
        def changed(head: Head) -> Head:
            return head._replace(more=fields.ACL.into(fields.without(head.more, fields.ACL), acl))

        return await self._update(bucket, key, version, changed, f"{ACL_SET}:{PUT}")

    async def set_metadata(self, bucket: str, key: bytes, judged: Head, metadata: dict[str, str]) -> Head:
        """Replace the metadata in place if the current version equals `judged`. This ignores locks and sends no event."""

        def changed(head: Head) -> Head:
            if refusal := Conditions(judged=judged).refusal(head):
                raise refusal
            return head._replace(metadata=metadata or None)

        return await self._update(bucket, key, None, changed)

    async def set_share_id(
        self, bucket: str, key: bytes, version: str | None, share_id: bytes, *, replaces: bytes = b""
    ) -> Head:
        """Give a version a share id in place, unless it has another than `replaces`. This ignores locks and sends no
        event."""

        def changed(old: Head) -> Head:
            return old.with_share_id(share_id) if old.share_id == replaces else old

        return await self._update(bucket, key, version, changed)

    async def lock(
        self, bucket: str, key: bytes, change: Callable[[Lock], Lock], version: str | None = None, *,
        bypass: bool = False,
    ) -> Head:  # fmt: skip
        """Apply `change`, which may be called more than once, to a version's lock."""
        refusal: AtollError | None = None

        def changed(head: Head) -> Head:
            nonlocal refusal
            old = Lock.of(head.more)
            new = change(old)
            refusal = old.change_refusal(new, self._env.clocks.cautious_us(), bypass=bypass)
            return head if refusal else head._replace(more=new.into(head.more))

        need_locks(await self.buckets.find(bucket))
        head = await self._update(bucket, key, version, changed)
        if refusal is not None:
            raise refusal
        return head

    async def _update(
        self, bucket: str, key: bytes, version: str | None, changed: Callable[[Head], Head], kind: str = ""
    ) -> Head:
        """Apply `changed` to a version's head; the bytes stay. `kind`: the S3 event name, or "" for no event."""
        check_key(key)

        async def describe(known: Bucket) -> Head:
            change = partial(self.history(known, key).describe, version, changed)
            stored = await self._writes.events.describing(known, key, kind, version or "", change)
            return self._require(stored, bucket, key, version).head

        return await self.in_bucket(bucket, describe)

    # --- reading

    async def find(
        self, bucket: str, key: bytes, *, inline: bool = True, version: str | None = None, customer: Access = None
    ) -> Found:  # fmt: skip
        """Look up an object or version. With `inline`, also return its inline bytes, decrypted and verified.

        `customer`: the SSE-C key, or STORED. Without `inline`, a missing key is only detected by `read`.
        """
        check_key(key)

        async def read(known: Bucket) -> tuple[bytes, Version | None]:
            versions = self.history(known, key)
            if version is not None:
                return known.id, await versions.find(version, want_side=inline)
            stored = await versions.current(want_side=inline)
            if stored is None and known.versioning != NEVER:
                newest = await versions.newest()  # if it is a delete marker, the answer names it
                if newest is not None and newest.is_marker:
                    stored = Version(newest, None)
            return known.id, stored

        try:
            bucket_id, stored = await self.in_bucket(bucket, read)
            head, side = self._require(stored, bucket, key, version)
            if customer is not None or (inline and head.more):
                check(head.envelope, customer)
            if head.kind == INLINE and inline:
                side = await self.opened(bucket_id, head, side or b"")
                if isinstance(customer, CustomerKey):
                    side = customer.stream(head.envelope).update(side)
        except (Abstained, Lost) as error:
            if not inline:
                raise
            raise await self._report_loss(
                await self.find(bucket, key, inline=False, version=version), error
            ) from None
        return Found(head, side, bucket, key, bucket_id, customer)

    async def opened(self, bucket_id: bytes, head: Head, side: bytes) -> bytes:
        """Return the inline bytes of a version, decrypted with the bucket's key and verified."""
        if head.key_number and (cipher := await self.keys.cipher(KeyId(bucket_id, head.key_number))):
            side = cipher.opened(side, head.salt)
        if len(side) != head.size or (head.size and not is_etag_of(head.etag, side)):
            raise Corrupt(
                "the object's inline bytes on this peer do not match its ETag; get it through another peer"
            )
        return side

    async def current(self, known: Bucket, key: bytes) -> Head | None:
        version = await self.history(known, key).current()
        return None if version is None else version.head

    async def versions(
        self, bucket: str, *, prefix: bytes = b"", delimiter: bytes = b"", after_key: bytes = b"",
        after_version: str = "", limit: int = MAX_LIMIT,
    ) -> VersionsPage:  # fmt: skip

        async def page(known: Bucket) -> VersionsPage:
            lister = VersionLister(
                self._replica, known, self.current, prefix=prefix, delimiter=delimiter, limit=limit
            )
            return await lister.run(after_key, after_version)

        return await self.in_bucket(bucket, partial(self.uploads.queues.list_in_turn, page))

    @staticmethod
    def _require(stored: Version | None, bucket: str, key: bytes, version: str | None) -> Version:
        if stored is not None and not stored.head.is_marker:
            return stored
        shown = key[:80].decode("utf-8", "replace")
        if stored is None:
            if version is None:
                raise NotFound(f"bucket {bucket!r} has no object {shown!r}", code="NoSuchKey")
            raise NotFound(
                f"the object {shown!r} in bucket {bucket!r} has no version {version[:80]!r}",
                code="NoSuchVersion",
            )
        message = f"the object {shown!r} in bucket {bucket!r} is deleted"
        if version is not None:
            message = (
                f"version {version[:80]} of {shown!r} in bucket {bucket!r} is a delete marker: it has no content;"
                " ask for an older version"
            )
        raise DeleteMarker(stored.head, message, version)

    async def read(self, found: Found, start: int, stop: int, *, ahead: bool = True) -> AsyncGenerator[Lease]:
        """Yield leases on the verified bytes [start, stop). Each lease ends when the generator advances or is closed.

        `stop` must not exceed the size, and `found` must include any inline bytes. `ahead` enables read-ahead.
        """
        head = found.head
        check(head.envelope, found.customer)
        if start >= stop:
            return
        if head.kind == INLINE:
            with Lease(memoryview(found.inline or b"")[start:stop]) as lease:
                yield lease
            return
        try:
            async with (
                contextlib.aclosing(self._fetches(found, start, stop)) as fetches,
                contextlib.aclosing(self._read_ahead.read(fetches, ahead=ahead)) as leases,
            ):
                stream, at = await self._keystream(found), start
                async for lease in leases:
                    if stream is not None:
                        await self.uploads.work(lease.length, partial(stream.apply, lease.data, at))
                    at += lease.length
                    yield lease
        except Corrupt as error:
            raise await self._read_error(found, error) from error

    async def _keystream(self, found: Found) -> Keystream | None:
        if not isinstance(found.customer, CustomerKey):
            return None
        parts = [(part.size, part.envelope) for part in await self.multipart.parts_of(found.head)]
        return Keystream(found.customer, parts or [(found.head.size, found.head.envelope)])

    async def _fetches(self, found: Found, start: int, stop: int) -> AsyncGenerator[Fetch]:
        load = self._manifests.load if stop - start < found.head.size else self.chunks.load
        pieces = Pieces(load, found.head, self.chunk_bytes, start)
        cipher = await self.keys.cipher(KeyId(found.bucket_id, found.head.key_number))
        while start < stop:
            piece = await pieces.next()
            if piece is None:
                raise Corrupt("an object's head names fewer chunks than its size needs")
            wanted = range(start - piece.start, min(stop, piece.stop) - piece.start)
            fetch = partial(self.uploads.get_in_turn, piece, cipher, wanted)
            spin_ups = self._replica.spin_ups
            yield partial(spin_ups.read, fetch) if spin_ups.idle and piece.stop < stop else fetch  # SPIN-3
            start = piece.stop

    async def _read_error(self, found: Found, error: Corrupt) -> AtollError:
        """Return the error for an unreadable chunk. If the version was replaced, removed or encrypted meanwhile, the
        chunk was probably garbage-collected, which is no damage."""
        try:
            now = await self.find(found.bucket, found.key, inline=False, version=found.head.version)
            replaced = now.head.holder != found.head.holder
        except NotFound:
            replaced = True
        if not replaced:
            return await self._report_loss(found, error) if isinstance(error, Lost) else error
        return Unavailable(
            "the object was replaced or deleted while it was being read; read it again", code="ObjectReplaced"
        )

    async def _report_loss(self, found: Found, error: Abstained | Lost) -> AtollError:
        """List an unreadable version as damaged if its bytes are lost. Return the error to raise."""
        chunk = error.chunk if isinstance(error, Lost) else b""
        with contextlib.suppress(AtollError):  # the worker `damage` tries again
            examine = partial(self.damage.examine, key=found.key, head=found.head, chunk=chunk)
            if await self.in_bucket(found.bucket, examine):
                lost = Lost(DAMAGED, chunk)
                lost.retry = False
                return lost
        return Lost(f"{error}; {REPAIR_HINT}", chunk) if isinstance(error, Lost) else error


def _same_sums(key: CustomerKey, head: Head, other: Head) -> bool:
    """Whether two heads have this key and the same checksums. Their ETags differ even if their plain bytes do not."""
    return key.sums(head.envelope) == key.sums(other.envelope)
