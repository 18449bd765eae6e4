"""Objects: put, get, head, delete, and their conditional forms (promises P2, P3, P5).

The bytes of a small object, up to `INLINE_MAX`, lie beside its head, in the same commit. A larger object is stored as
chunks (`upload`). Its head names them, or, if there are too many for it, manifest chunks that list them. In both cases
the head is the commit point: all that it names is durable before it is accepted, and a put that fails earlier leaves
only garbage.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from msgspec import Struct

from peer.base.buffers import BufferPool, Lease
from peer.base.memory import PLENTY, Budget
from peer.errors import Abstained, AtollError, Corrupt, Full, Lost, NotFound, Unavailable
from peer.objects import callers, fields
from peer.objects.allowance import Quotas, metered
from peer.objects.buckets import Buckets
from peer.objects.classes import STANDARD, labelled
from peer.objects.commit import HeadChange
from peer.objects.conditions import Conditions
from peer.objects.copies import Copies
from peer.objects.damage import Damage
from peer.objects.encryption.backfill import Rewriting
from peer.objects.encryption.bucketkeys import BucketKeys, KeyId
from peer.objects.encryption.customer import Access, CustomerKey, Keystream, check
from peer.objects.encryption.masters import Masters
from peer.objects.encryption.rekeying import Rekeying
from peer.objects.fields import More
from peer.objects.heads import INLINE, NEVER, NULL, Attributes, Bucket, Found, Head
from peer.objects.layout import Pieces, RecentManifests, too_large
from peer.objects.levels import need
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
from peer.objects.versions.history import GarbageCan, Version, is_current
from peer.objects.versions.listing import VersionLister, VersionsPage
from peer.objects.versions.locks import UNLOCKED, Default, Lock, no_locks
from peer.objects.versions.rewind import Rewinding
from peer.objects.writes import Writes
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.readahead import Fetch, ReadAhead
from peer.replication.env import Work, here
from peer.replication.replica import Replica
from ring.levels import CONTENT_LEVEL, VERSIONS_LEVEL

INLINE_MAX = 24 * 1024
LISTED_BY = "`atoll repair damaged` lists all damaged objects, and how to mend them"
DAMAGED = f"the object is damaged: some of its bytes are lost on all peers; {LISTED_BY}"
_NOT_SEALED = Sealed()


class ObjectPut(Struct, frozen=True):
    """What to store with a body, and on which terms."""

    attributes: Attributes
    size: int | None
    """The body's length; None if it is unknown."""
    conditions: Conditions | None = None
    operation: bytes = b""
    """Its id, 8 bytes. The put is not done again, through any peer, while it is among the key's last 16 changes."""
    how: str = PUT
    """What its event calls the creation, such as "Put" or "Post"."""
    seal: Seal | None = None
    hash_chunk: HashChunk | None = None
    customer: CustomerKey | None = None
    """Encrypts the body (SSE-C); it excludes `hash_chunk`."""
    keys: Callable[[], Awaitable[Sequence[bytes]]] | None = None
    """Called once the bytes are stored; it may refuse the object. The object gets the first key where `conditions` hold."""


@dataclass(frozen=True, slots=True)
class Deleted:
    """The result of a deletion. `existed`: whether this request found the object or version. `version`: the id that the
    request named, even if no such version existed; else that of the delete marker that was made, if any. `marker`:
    whether that is a delete marker."""

    existed: bool
    version: str | None
    marker: bool


class DeleteMarker(NotFound):
    """The object, or the version, that was asked for is a delete marker."""

    def __init__(self, head: Head, message: str, version: str | None) -> None:
        """`head`: the marker. `version`: the id that the request named, which makes this a 405 (MethodNotAllowed); with
        None it is a 404 (NoSuchKey)."""
        super().__init__(message, code="NoSuchKey" if version is None else "MethodNotAllowed")
        self.head = head
        if version is not None:
            self.status = 405


class Objects:
    """All object operations of one peer."""

    def __init__(
        self, replica: Replica, chunks: Chunks, pool: BufferPool, inline_max: int = INLINE_MAX,
        garbage: GarbageCan | None = None, masters: Masters | None = None, work: Work = here,
        budget: Budget = PLENTY,
    ) -> None:  # fmt: skip
        """`pool`: the buffers that `chunks` reads into, and that bodies are read into. `inline_max`: the size of the
        largest object that is stored beside its head. `masters`: the master keys that this peer was given. `work`
        encrypts and decrypts."""
        self.keys = BucketKeys(replica, chunks, pool, garbage, masters or Masters())
        self.buckets = Buckets(replica, self.keys)
        self.settings = Settings(replica, self.buckets)
        self.rights = Rights(replica, self.buckets, self.settings)
        self.uploads = Uploads(replica.env, replica, chunks, pool, inline_max, work, budget)
        chunks.report_progress(self.uploads.queues.note_moving)
        self.chunks = chunks
        self.pool = pool
        self._env = replica.env
        self._replica = replica
        self._manifests = RecentManifests(chunks.load)
        self._read_ahead = ReadAhead(replica.env, pool)
        rekeying = Rekeying(self.uploads, self.keys, garbage)
        self._writes = Writes(replica, chunks, self.buckets, rekeying, garbage)
        self.copies = Copies(self._writes, self._admitted)
        self.renames = Renames(self._writes, self.copies)
        self.rewinding = Rewinding(self._writes, self.copies)
        self.damage = Damage(self._writes)
        self.restoring = Restoring(self._writes, self.uploads, self.copies, self.damage)
        self.rewriting = Rewriting(self._writes)
        self.in_bucket = self._writes.in_bucket
        self.history = self._writes.history
        self.multipart = Multipart(self._writes, self.uploads)

    @property
    def chunk_bytes(self) -> int:
        """The cluster's chunk size."""
        return self._replica.epoch.chunk_bytes

    def obey(self, quotas: Quotas) -> None:
        """Have these quotas limit what is stored. They use `buckets` of this instance, so they are made after it."""
        self._writes.quotas = quotas

    # --- writing

    async def put(
        self, bucket: str, key: bytes, body: Body, *, size: int | None, content_type: str,
        metadata: dict[str, str] | None = None, conditions: Conditions | None = None, operation: bytes = b"",
        tags: dict[str, str] | None = None, seal: Seal | None = None, acl: str = "", lock: Lock = UNLOCKED,
        how: str = PUT, hash_chunk: HashChunk | None = None, keys: Callable[[], Awaitable[Sequence[bytes]]] | None = None,
        storage_class: str = STANDARD, customer: CustomerKey | None = None,
    ) -> Head:  # fmt: skip
        """The released form of `write`. It gets no further arguments."""
        more = lock.into(fields.ACL.into(labelled(storage_class), acl))
        attributes = Attributes(content_type, metadata, tags, more)
        put = ObjectPut(attributes, size, conditions, operation, how, seal, hash_chunk, customer, keys)
        return await self.write(bucket, key, body, put)

    async def write(self, bucket: str, key: bytes, body: Body, put: ObjectPut) -> Head:
        """Store an object, and return its head. It is durable on a majority when this returns. First the bytes are
        stored, then the head is accepted; until then nothing is visible.

        Raises Invalid (a malformed key, a body that is too large or not of the length `put.size`, or a lock in a bucket
        without locks), Denied (QuotaExceeded), Conflict, NotFound, Unavailable, UnknownOutcome, Full, and 501 at format
        level 1 for a head with newer fields, such as tags."""
        check_key(key)
        size, customer, hidden = put.size, put.customer, None
        if customer is not None:
            need(self._replica.epoch, CONTENT_LEVEL)
            body = hidden = CustomerBody(body, customer, self.uploads.work)
        known = await self.buckets.find(bucket)
        if size is not None and size > self.uploads.largest:
            raise too_large(self.uploads.largest)
        await self._writes.wake(known, key)
        cipher = await self.keys.cipher(KeyId.of(known)) if known.key_number else None
        user = callers.payer()
        allowance = await self._writes.allowance(known, user)
        with allowance, contextlib.ExitStack() as attempts:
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
                sealed = sealed if hidden is None else hidden.hide(sealed)
                attributes = put.attributes
                head = Head(
                    stored.size, sealed.etag or stored.etag, await self._env.clocks.stamp_us(),
                    attributes.content_type, attributes.metadata or None, attempt, stored.kind, stored.names,
                    tags=attributes.tags or None, key_number=known.key_number, salt=stored.salt,
                    more=self._more(attributes.more, sealed, user),
                )  # fmt: skip
                change = HeadChange(
                    self._writes.allowed(head), stored.inline, put.conditions, put.operation, how=put.how,
                    same_bytes=None if customer is None else partial(_same_sums, customer, head),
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

    def _more(self, more: More | None, sealed: Sealed, user: bytes) -> More | None:
        """Add checksums and user to the writer's optional fields. Checksums are left out at format level 1."""
        if self._replica.epoch.format_level >= VERSIONS_LEVEL:
            more = sealed.into(more)
        if user != callers.user():
            more = fields.AUTHOR.into(more, callers.author())
        more = fields.USER.into(more, user) if user else more
        return fields.ending_with(more, fields.LOCK) if more else None

    async def delete(
        self, bucket: str, key: bytes, conditions: Conditions | None = None, operation: bytes = b"",
        version: str | None = None, *, bypass: bool = False, batch: str = "",
    ) -> Deleted:  # fmt: skip
        """Delete an object. In a bucket that keeps versions, a delete marker hides it. While versioning is suspended,
        that marker replaces the null version, which is lost. With `version`, that version is removed for good. Raises
        as `write`, and Denied if the version is locked. `bypass` overrides a retention in governance mode. `operation`:
        the id of a deletion without `version`, as for `write`. `batch`: a label that the marker keeps.

        Without `version`, a tombstone or delete marker is written even if there is no object. A put whose outcome is
        unknown may have reached a minority of the owners; only a tombstone with a higher ballot keeps it from appearing
        later."""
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
        marker = done.head
        return Deleted(done.found is not None, None if marker is None else marker.version, marker is not None)

    async def _remove(
        self, bucket: str, key: bytes, version: str, conditions: Conditions | None, bypass: bool
    ) -> Deleted:
        """Remove one version for good. In a bucket that never kept versions, "null" names the object, and no other
        version exists. `bypass` overrides a retention in governance mode."""

        async def remove(known: Bucket) -> Deleted:
            """Remove the version under this record of the bucket. A record without versioning is read again first."""
            # A cached record may be outdated, and no owner is asked below that would refuse it.
            if known.versioning == NEVER:
                known = await self.buckets.find(bucket, fresh=True)
            if known.versioning == NEVER:
                if version != NULL:
                    return Deleted(False, version, False)
                if conditions is not None and conditions.spare:
                    raise is_current()
                done = await self._writes.delete_plain(known, key, conditions)
                return Deleted(done.found is not None, version, False)
            gone = await self._writes.events.removing(
                known,
                key,
                version,
                partial(self.history(known, key).remove, version, conditions, bypass=bypass),
            )
            return Deleted(gone is not None, version, gone is not None and gone.is_marker)

        return await self.in_bucket(bucket, remove)

    async def retag(
        self, bucket: str, key: bytes, tags: dict[str, str] | None, version: str | None = None
    ) -> Head:
        """Replace the tags of an object, or of one of its versions; None removes them. Raises as `find` and `write`."""
        kind = f"{TAGGED}:{PUT if tags else DELETE}"
        return await self._describe(bucket, key, version, lambda head: head._replace(tags=tags or None), kind)

    async def set_acl(self, bucket: str, key: bytes, acl: str, version: str | None = None) -> Head:
        """Set who else may read an object, or one of its versions; "" for nobody else. Raises as `find` and `write`."""

        def changed(head: Head) -> Head:
            """Return the head with the new ACL; without that field if `acl` is empty."""
            return head._replace(more=fields.ACL.into(fields.without(head.more, fields.ACL), acl))

        return await self._describe(bucket, key, version, changed, f"{ACL_SET}:{PUT}")

    async def set_metadata(self, bucket: str, key: bytes, judged: Head, metadata: dict[str, str]) -> Head:
        """Replace the metadata of the current version in place, without an event. Raises Conflict unless that version is
        still `judged`. The caller decides whether it may be changed: its lock is not checked."""

        def changed(head: Head) -> Head:
            if refusal := Conditions(judged=judged).refusal(head):
                raise refusal
            return head._replace(metadata=metadata or None)

        return await self._describe(bucket, key, None, changed)

    async def lock(
        self, bucket: str, key: bytes, change: Callable[[Lock], Lock], version: str | None = None, *,
        bypass: bool = False,
    ) -> Head:  # fmt: skip
        """Change the lock of a version, or of the current one. `change` takes the old lock and returns the new one; it
        may be called more than once. Raises as `find`, Denied if the present retention forbids the change, and Invalid
        if the bucket has no locks. `bypass` overrides a retention in governance mode."""
        refusal: AtollError | None = None

        def changed(head: Head) -> Head:
            """Return the head with its new lock. If the old lock forbids that, set `refusal` and return the head as it
            is."""
            nonlocal refusal
            old = Lock.of(head.more)
            new = change(old)
            refusal = old.change_refusal(new, self._env.clocks.cautious_us(), bypass=bypass)
            return head if refusal else head._replace(more=new.into(head.more))

        if Default.of(await self.buckets.find(bucket, fresh=True)) is None:
            raise no_locks()
        head = await self._describe(bucket, key, version, changed)
        if refusal is not None:
            raise refusal
        return head

    async def _describe(
        self, bucket: str, key: bytes, version: str | None, changed: Callable[[Head], Head], kind: str = ""
    ) -> Head:
        """Replace the head of a version by what `changed` returns for it, and return the new head; the bytes stay.
        `version`: None for the current one. `kind`: S3's name for the event, "" if there is none. Raises NotFound if
        there is no such version, and DeleteMarker if it is a delete marker."""
        check_key(key)

        async def describe(known: Bucket) -> Head:
            """Change the version, queue its event if a notification rule matches, and return the new head."""
            change = partial(
                self.history(known, key).describe, version, lambda head: self._writes.allowed(changed(head))
            )
            found = await self._writes.events.describing(known, key, kind, version or "", change)
            return self._present(found, bucket, key, version).head

        return await self.in_bucket(bucket, describe)

    # --- reading

    async def find(
        self, bucket: str, key: bytes, *, inline: bool = True, version: str | None = None, customer: Access = None
    ) -> Found:  # fmt: skip
        """Return the head of an object, or of its version `version`. With `inline`, also return its inline bytes,
        decrypted and verified. Raises NotFound (NoSuchBucket, NoSuchKey, NoSuchVersion; DeleteMarker if the object is
        hidden by one, or `version` names one), Invalid for a malformed key, Unavailable, Corrupt.

        `customer`: the key of an object that `needs_key`, or STORED. Raises as `customer.check`; without `inline` and
        without a key, only `read` does."""
        check_key(key)

        async def read(known: Bucket) -> tuple[bytes, Version | None]:
            """Return the bucket's id and the version, which may be a delete marker, even one in history; None if there
            is none."""
            versions = self.history(known, key)
            if version is not None:
                return known.id, await versions.find(version, want_side=inline)
            there = await versions.current(want_side=inline)
            if there is None and known.versioning != NEVER:
                newest = await versions.newest()  # if it is a delete marker, the answer names it
                if newest is not None and newest.is_marker:
                    there = Version(newest, None)
            return known.id, there

        try:
            bucket_id, there = await self.in_bucket(bucket, read)
            head, side = self._present(there, bucket, key, version)
            if customer is not None or (inline and head.more):
                check(head.envelope, customer)
            if head.kind == INLINE and inline:
                side = await self.opened(bucket_id, head, side or b"")
                if isinstance(customer, CustomerKey):
                    side = customer.stream(head.envelope).update(side)
        except (Abstained, Lost) as error:
            if not inline:
                raise
            raise await self._admitted(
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
        """Return the version in the head of a key, which may be a delete marker; None if the head is empty. An
        interrupted removal is finished first, unless the disks are too full (`History.current`)."""
        version = await self.history(known, key).current()
        return None if version is None else version.head

    async def versions(
        self, bucket: str, *, prefix: bytes = b"", delimiter: bytes = b"", after_key: bytes = b"",
        after_version: str = "", limit: int = MAX_LIMIT,
    ) -> VersionsPage:  # fmt: skip
        """Return at most `limit` versions and common prefixes, delete markers included. `limit` is capped at MAX_LIMIT,
        and a page may be short or empty although more follow. It begins after the version `after_version` of
        `after_key`, or after all versions of that key if `after_version` is "". Raises NotFound, Invalid, Unavailable."""

        async def page(known: Bucket) -> VersionsPage:
            """List one page of versions under this record of the bucket."""
            lister = VersionLister(
                self._replica, known, self.current, prefix=prefix, delimiter=delimiter, limit=limit
            )
            return await lister.run(after_key, after_version)

        return await self.in_bucket(bucket, page)

    @staticmethod
    def _present(found: Version | None, bucket: str, key: bytes, version: str | None) -> Version:
        """Return `found`. Raises NotFound if it is None, and DeleteMarker if it is one. The other arguments are for the
        error."""
        if found is not None and not found.head.is_marker:
            return found
        shown = key[:80].decode("utf-8", "replace")
        if found is None:
            if version is None:
                raise NotFound(f"bucket {bucket!r} has no object {shown!r}", code="NoSuchKey")
            raise NotFound(
                f"the object {shown!r} in bucket {bucket!r} has no version {version[:80]!r}",
                code="NoSuchVersion",
            )
        told = f"the object {shown!r} in bucket {bucket!r} is deleted"
        if version is not None:
            told = (
                f"version {version[:80]} of {shown!r} in bucket {bucket!r} is a delete marker: it has no content;"
                " ask for an older version"
            )
        raise DeleteMarker(found.head, told, version)

    async def read(
        self, found: Found, start: int, stop: int, *, ahead: bool = True
    ) -> AsyncGenerator[Lease, None]:
        """Yield leases on the verified bytes [start, stop), in order. Each ends when the next is asked for or the
        generator is closed. `stop` must not exceed the object's size. For an inline object, `found` must have its bytes.

        Reads only the chunks that the range needs. With `ahead`, the next chunks are fetched while one is being sent. If
        a chunk is missing or damaged, raises Unavailable (ObjectReplaced) or Corrupt (`_why_gone`). Also raises as
        `BucketKeys.cipher` and `customer.check`, and Unavailable if a chunk's owners do not answer."""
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
            raise await self._why_gone(found, error) from error

    async def _keystream(self, found: Found) -> Keystream | None:
        if not isinstance(found.customer, CustomerKey):
            return None
        parts = [(part.size, part.envelope) for part in await self.multipart.parts_of(found.head)]
        return Keystream(found.customer, parts or [(found.head.size, found.head.envelope)])

    async def _fetches(self, found: Found, start: int, stop: int) -> AsyncGenerator[Fetch, None]:
        load = self._manifests.load if stop - start < found.head.size else self.chunks.load
        pieces = Pieces(load, found.head, self.chunk_bytes, start)
        cipher = await self.keys.cipher(KeyId(found.bucket_id, found.head.key_number))
        while start < stop:
            piece = await pieces.next()
            if piece is None:
                raise Corrupt("an object's head names fewer chunks than its size needs")
            wanted = range(start - piece.start, min(stop, piece.stop) - piece.start)
            fetch = partial(self.uploads.get_range, piece, cipher, wanted)
            spin_ups = self._replica.spin_ups
            yield partial(spin_ups.read, fetch) if spin_ups.idle and piece.stop < stop else fetch  # SPIN-3
            start = piece.stop

    async def _why_gone(self, found: Found, error: Corrupt) -> AtollError:
        """Look the version up again, and return the error for a chunk that could not be read. That is Unavailable
        (ObjectReplaced) if the version was overwritten, removed or encrypted meanwhile, as its chunks are only kept for
        a while then. Otherwise it is as `_admitted`, also if the version is kept as an old one. Raises the lookup's errors
        other than NotFound."""
        try:
            now = await self.find(found.bucket, found.key, inline=False, version=found.head.version)
            replaced = now.head.holder != found.head.holder
        except NotFound:
            replaced = True
        if not replaced:
            return await self._admitted(found, error) if isinstance(error, Lost) else error
        return Unavailable(
            "the object was replaced or deleted while it was being read; read it again", code="ObjectReplaced"
        )

    async def _admitted(self, found: Found, error: Abstained | Lost) -> AtollError:
        """List a version that could not be read if its bytes are lost, and return the error that says so; else `error`."""
        chunk = error.chunk if isinstance(error, Lost) else b""
        with contextlib.suppress(AtollError):  # the worker `damage` tries again
            examine = partial(self.damage.examine, key=found.key, head=found.head, chunk=chunk)
            if await self.in_bucket(found.bucket, examine):
                lost = Lost(DAMAGED, chunk)
                lost.retry = False
                return lost
        return Lost(f"{error}; {LISTED_BY}", chunk) if isinstance(error, Lost) else error


def _same_sums(key: CustomerKey, one: Head, other: Head) -> bool:
    """Whether two heads have this key and the same checksums. Their ETags differ even if their plain bytes do not."""
    return key.sums(one.envelope) == key.sums(other.envelope)
