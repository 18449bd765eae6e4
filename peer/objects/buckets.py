"""Buckets: each has a register for its name, and a gate for each shard of its objects.

To create a bucket, a peer opens the gates, then commits the record of the name. To delete one, it marks the record, closes
the gates, checks that no object is left, and has the name's register decide. Only after that decision do gates reopen, at a
higher generation. Each request carries the generation that its coordinator knows, and an owner whose gate has a newer one
refuses it. So a request may go to owners with a cached record. Every other decision uses the present one (`Buckets.find`).

BUCKET-1  A gate's generation only rises. So a peer that finishes a deletion late changes nothing.
BUCKET-2  No write to a bucket completes between the closing of its gates and the decision about its name.
BUCKET-3  A setting that every request must obey, such as whether versions are kept, changes together with the generation. A
    peer that reads the new record raises all gates to it before it acts by the new setting. So no shard takes writes by
    both settings.
BUCKET-4  A bucket belongs to one tenant, and no other tenant finds it. Its tenant is a setting as in BUCKET-3.
BUCKET-6  No client uses the objects or settings of a bucket that a restore has created **closed**: it would take what is
    missing for deleted. An open bucket is never closed, so only a cached record that says "closed" can be wrong.

The buckets of a tenant are listed by an index, with one row for each bucket. The row is written before the bucket's own
record and deleted after it, and counts only if that record names the tenant. The operators' tenant has no index: its buckets
are those whose record names no tenant.
"""

import asyncio
import contextlib
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import msgpack

from atoll.errors import AtollError, Conflict, Corrupt, NotFound, Unavailable, invalid_argument
from peer.base.caches import remember
from peer.base.tasks import paced
from peer.objects import callers
from peer.objects.callers import CALLER, JUDGED, OPERATORS
from peer.objects.encryption.bucketkeys import BucketKeys, KeyId
from peer.objects.heads import ACTIVE, DELETING, ENABLED, NEVER, Bucket, Head, bucket_names
from peer.objects.names import check_bucket_name
from peer.objects.versions.history import History
from peer.objects.versions.locks import LOCK
from peer.replication.keys import GATE, SYSTEM, Space, prefix_end, shard_prefix
from peer.replication.messages import NO_GATE
from peer.replication.registers import judges
from peer.replication.registers.coordinator import Assign, Current, Keep
from peer.replication.registers.shard_gates import BEHIND, CLOSED, OPEN, ShardGateRefused, gate_payload
from peer.replication.replica import Replica
from peer.replication.value import REMOVING

log = logging.getLogger(__name__)

DEFAULT_SHARDS = 64
MAX_SHARDS = 1024
STALE_DELETING_US = 15_000_000
CACHE_SIZE = 10_000
GATE_CONCURRENCY = 16
MAX_CLOSINGS = 4
MAX_CHANGES = 64
"""How many consecutive changes of a bucket's settings a request waits for."""
MAX_LISTED = 1000
SCAN_ROWS = 100
READ_CONCURRENCY = 16
TENANTS_ID = (8).to_bytes(8, "big")
TENANT_SHARDS = 64
RIGHTS = "rights"
"""The optional field of a bucket's record that names its rights (`peer.objects.rights`)."""

OTHER_TENANT = "the sender is in another tenant than the bucket"


class BucketChanged(Unavailable):
    """The bucket's record has changed since the request read it. The request has changed nothing."""


class _Overtaken(BucketChanged):
    """Another change of the record came between a read and the change that was based on it."""


class BucketClosed(Unavailable):
    """The bucket is being restored (BUCKET-6). Guests of links see the message, so it omits the bucket's name."""

    code = "BucketRestoring"

    def __init__(self) -> None:
        super().__init__(
            "these files are being restored from a backup, and are unavailable until that is complete;"
            " try again later, or ask your operator"
        )


class Buckets:
    def __init__(self, replica: Replica, keys: BucketKeys | None = None) -> None:
        """`keys`: None where no bucket is encrypted."""
        self._replica = replica
        self._keys = keys
        self._registers = replica.registers
        self._env = replica.env
        self._cache: OrderedDict[str, Bucket] = OrderedDict()
        self._changing: dict[str, asyncio.Task[Bucket | None]] = {}
        """The changes of settings that this peer is completing, by bucket name."""

    @property
    def _power(self) -> int:
        return self._replica.epoch.partition_power

    def known(self, name: str) -> Bucket | None:
        """Return the cached record, which may be outdated. The tenant is not checked."""
        return self._cache.get(name)

    async def find(self, name: str, *, cached: bool = False) -> Bucket:
        """Return the present record of an active bucket that the caller may see. Reading it also finishes an interrupted
        deletion or change of settings. Raises BucketChanged if the rights that allowed the request have changed (RIGHTS-2).

        `cached` saves the read, for a caller that is about to ask an object's owners, or has just done so.
        """
        permits, judged = JUDGED.get(), None
        if permits is None:
            tenant = _tenant()
        else:
            judged = permits.get(name)
            tenant = callers.NOBODY.tenant if judged is None else judged.tenant
        bucket = self._cache.get(name) if cached else None
        if bucket is None or tenant not in (None, bucket.tenant) or (judged and judged.refuses(bucket)):
            bucket = await self._read_active(name, tenant)
        if judged is not None and bucket.more and bucket.is_closed and judged.rights_id is not None:
            raise BucketClosed  # the request was allowed in a former bucket of this name
        if (
            judged is not None
            and judged.rights_id != (id := rights_id(bucket))
            and judged.rights_id is not None
        ):
            before = judged.rights_id
            await judged.judge_again()
            if judged.rights_id not in (before, id):  # the rights changed once more
                return await self.find(name, cached=True)
            if judged.rights_id != id:
                raise BucketChanged(f"the rights in bucket {name!r} changed meanwhile; try again")
        if judged is not None and judged.confirm is not None:
            judged.confirm(bucket)
        return bucket

    async def require(self, name: str, check: Callable[[Bucket], None]) -> None:
        """Let `check` refuse the request, now and whenever owners make it read a newer record. A cached record that
        passes costs no read, and one that fails is never the reason for a refusal."""
        callers.depend_on(name, check)
        await self.find(name, cached=True)

    async def _read_active(self, name: str, tenant: bytes | None) -> Bucket:
        """Read an active bucket from its register. A `tenant` of None matches any."""
        check_bucket_name(name)
        for _ in range(MAX_CHANGES):
            if (bucket := await self._read(name)) is None:
                self.forget(name)
            if bucket is not None and tenant not in (None, bucket.tenant):
                raise of_other_tenant(name)
            if bucket is not None and bucket.state == DELETING:
                bucket = await self._resume_deletion(bucket)
            if bucket is None:
                raise no_such_bucket(name)
            if not is_changing(bucket):
                return self._cache_record(bucket)
            if (changed := await self._finish_change(bucket)) is not None:
                return changed
        raise Unavailable(f"the settings of bucket {name!r} keep changing; try again")

    async def create(
        self,
        name: str,
        shards: int = DEFAULT_SHARDS,
        operation: bytes = b"",
        more: dict[str, Any] | None = None,
    ) -> tuple[Bucket, bool]:
        """Create a bucket for the caller's tenant, unless the tenant has it. Return it, and whether it was created.

        A retry of `operation` also counts as created. If its bucket was deleted since, a record is returned but not stored.
        """
        check_bucket_name(name)
        if not 1 <= shards <= MAX_SHARDS:
            raise invalid_argument(f"a bucket has 1 to {MAX_SHARDS} shards, not {shards}")
        existing = await self._read(name)
        if existing is not None and existing.state == DELETING:
            existing = await self._resume_deletion(existing)
        if existing is not None:
            return self._cache_if_owned(existing), bool(operation) and await self._was_done(name, operation)
        tenant = CALLER.get().tenant
        bucket = Bucket(
            self._new_id(), name, self._env.wall_us(), shards, generation=1, tenant=tenant, more=more
        )
        if self._keys is not None and (number := await self._keys.number_for_new(bucket.id)):
            bucket = replace(bucket, key_number=number, gates=bucket.generation)
        return await self._add(bucket, operation)

    async def create_like(self, like: Bucket, *, encrypted: bool) -> Bucket:
        """Create a bucket with a new id and the settings of `like`. If the name is taken, return the existing bucket."""
        bucket = replace(like, id=self._new_id(), generation=1, gates=1, key_number=0)
        if self._keys is not None and encrypted:
            await self._keys.make(KeyId(bucket.id, 1))
            bucket = replace(bucket, key_number=1)
        return (await self._add(bucket, b""))[0]

    async def _add(self, bucket: Bucket, operation: bytes) -> tuple[Bucket, bool]:
        name = bucket.name
        creation = callers.begin_change("bucket.create", name)
        await self._index(bucket)
        await self._set_gates(bucket, OPEN, bucket.generation)

        def judge(current: Current) -> Assign | type[Keep]:
            return Keep if current.payload is not None else Assign(bucket.encode())

        result = await self._registers.change(self._row(name), judge, operation=operation)
        creation.done = result.done
        if result.payload is None:  # the operation was done before, and the bucket was deleted afterwards
            return bucket, True
        winner = Bucket.decode(result.payload)
        if winner.state != ACTIVE:
            raise Unavailable(f"bucket {name!r} is being deleted; try again")
        return self._cache_if_owned(winner), result.done

    def _cache_if_owned(self, bucket: Bucket) -> Bucket:
        if _tenant() not in (None, bucket.tenant):
            raise Conflict(
                f"the bucket name {bucket.name!r} is taken; names are shared by all tenants, choose another one",
                code="BucketAlreadyExists",
                status=409,
            )
        return self._cache_record(bucket)

    async def _was_done(self, name: str, operation: bytes) -> bool:
        result = await self._registers.change(self._row(name), lambda _: Keep, operation=operation)
        return result.done

    async def delete(self, name: str) -> None:
        """Delete a bucket that has no versions or delete markers. Unfinished uploads do not prevent that.

        After Unavailable it may stay marked DELETING. `find` or `create` finishes the deletion after STALE_DELETING_US.
        """
        deletion = callers.begin_change("bucket.delete", name)
        await self.update(name, self._delete)
        deletion.done = True

    async def _delete(self, bucket: Bucket) -> None:
        name = bucket.name
        if await self._has_versions(bucket):
            raise _not_empty(name)
        marked = replace(bucket, state=DELETING, deleting_us=self._env.wall_us())
        result = await self._registers.change(
            self._row(name), judges.replace(bucket.encode(), marked.encode())
        )
        if result.payload != marked.encode():
            raise (Unavailable if result.done else _Overtaken)(
                f"bucket {name!r} changed meanwhile; try again"
            )
        self._cache.pop(name, None)
        if await self._decide(marked) is not None:
            raise _not_empty(name)

    async def update[T](self, name: str, change: Callable[[Bucket], Awaitable[T]]) -> T:
        """Call `change` with the present record, and again whenever another change of the settings came first."""
        for _ in range(MAX_CHANGES):
            bucket = await self.find(name)
            with contextlib.suppress(_Overtaken):
                return await change(bucket)
        raise Unavailable(f"the settings of bucket {name!r} keep changing; try again")

    async def set_versioning(self, name: str, versioning: int) -> Bucket:
        """Enable or suspend versioning. When this returns, no peer writes with the old setting."""

        async def change(bucket: Bucket) -> Bucket:
            if LOCK in (bucket.more or {}) and versioning != ENABLED:
                raise Conflict(
                    "a bucket with object lock must keep its versions", code="InvalidBucketState", status=409
                )  # LOCK-2
            if bucket.versioning == versioning:
                return bucket
            return await self.reconfigure(bucket, lambda old: replace(old, versioning=versioning))

        return await self.update(name, change)

    async def set_tenant(self, name: str, tenant: bytes) -> Bucket:
        """Transfer a bucket. When this returns, the old tenant cannot reach its objects, even through a stale cache."""
        return await self.update(name, partial(self._transfer, tenant))

    async def _transfer(self, tenant: bytes, bucket: Bucket) -> Bucket:
        if bucket.tenant == tenant:
            return bucket
        moved = replace(bucket, tenant=tenant)
        await self._index(moved)
        changed = await self.reconfigure(bucket, lambda _: moved)
        await self._unindex(bucket)
        return changed

    async def encrypt(self, name: str) -> Bucket:
        """Turn on encryption. When this returns, no peer adds plaintext objects; `upkeep` encrypts the existing ones."""
        return await self.update(name, self._encrypt)

    async def _encrypt(self, bucket: Bucket) -> Bucket:
        if bucket.key_number or self._keys is None:
            return bucket
        await self._keys.make(KeyId(bucket.id, 1))
        return await self.reconfigure(bucket, lambda plain: replace(plain, key_number=1))

    async def set_more(self, bucket: Bucket, field: str, value: Any, *, obeyed: bool) -> Bucket:
        """Set an optional field of the record; None removes it. Raises BucketChanged if `bucket` is outdated. Without
        `obeyed` (BUCKET-3), other peers may keep using their cached records."""
        more = {**(bucket.more or {}), field: value}
        if value is None:
            del more[field]
        wanted = replace(bucket, more=more or None)
        if wanted == bucket:
            return bucket
        if obeyed:
            return await self.reconfigure(bucket, lambda _: wanted)
        await self._replace(bucket, wanted)
        return self._cache_record(wanted)

    async def reconfigure(self, bucket: Bucket, changed: Callable[[Bucket], Bucket]) -> Bucket:
        """Change a setting that every request must obey (BUCKET-3). Raises BucketChanged if `bucket` is outdated. After
        Unavailable the record may have changed; the next `find` that reads it opens the gates."""
        before = bucket.gates or bucket.generation  # so that an interrupted change shows (`is_changing`)
        wanted = replace(changed(bucket), generation=bucket.generation + 1, gates=before)
        await self._replace(bucket, wanted)
        return await self._open(wanted) or await self.find(bucket.name)

    async def _replace(self, bucket: Bucket, wanted: Bucket) -> None:
        result = await self._registers.change(
            self._row(bucket.name), judges.replace(bucket.encode(), wanted.encode())
        )
        if not result.done and result.payload != wanted.encode():
            self.forget(bucket.name)
            raise _Overtaken(f"the settings of bucket {bucket.name!r} changed meanwhile; try again")

    async def _finish_change(self, bucket: Bucket) -> Bucket | None:
        """Run `_open` in a task that concurrent requests share. That task would deadlock if it called this method."""
        changing = self._changing.get(bucket.name)
        if changing is None:
            changing = self._changing[bucket.name] = self._env.spawn(self._open(bucket), "bucket settings")
            changing.add_done_callback(lambda _: self._changing.pop(bucket.name, None))
        return await asyncio.shield(changing)

    async def _open(self, bucket: Bucket) -> Bucket | None:
        await self._set_gates(bucket, OPEN, bucket.generation)
        done = replace(bucket, gates=bucket.generation)
        result = await self._registers.change(
            self._row(bucket.name), judges.replace(bucket.encode(), done.encode())
        )
        if result.payload == done.encode():
            return self._cache_record(done)
        self.forget(bucket.name)
        return None

    async def list(
        self, after: str = "", limit: int = MAX_LISTED, knows: Callable[[str], bool] = lambda name: True
    ) -> tuple[list[Bucket], str | None]:
        """Return a page of the caller's active buckets whose names `knows` accepts, and the next `after` or None. That
        cursor is the last name returned, so it reveals no hidden bucket."""
        tenant = _tenant()
        buckets: list[Bucket] = []
        cursor: str | None = after
        rows = limit + 1
        while cursor is not None and len(buckets) <= limit:
            if tenant is None or tenant == OPERATORS:
                page, cursor = await self.page(cursor, rows)
            else:
                page, cursor = await self.page_of(tenant, cursor, rows, knows)
            visible = [bucket for bucket in page if tenant in (None, bucket.tenant)]
            buckets += [
                bucket async for bucket in paced(visible) if bucket.state == ACTIVE and knows(bucket.name)
            ]
            rows = min(4 * rows, MAX_LISTED)  # skips many hidden buckets in few reads
        return buckets[:limit], buckets[limit - 1].name if len(buckets) > limit else None

    async def ids_of(self, tenant: bytes, exact: bool) -> Sequence[bytes]:
        """Return the ids of a tenant's buckets, including those being deleted. Unless `exact`, only the index is read,
        which may still list deleted or transferred buckets."""
        ids: list[bytes] = []
        after: str | None = ""
        while after is not None:
            if tenant == OPERATORS:
                buckets, after = await self.page(after, MAX_LISTED)
                ids += [bucket.id for bucket in buckets if bucket.tenant == OPERATORS]
            elif exact:
                buckets, after = await self.page_of(tenant, after, MAX_LISTED)
                ids += [bucket.id for bucket in buckets]
            else:
                entries, after = await self._index_page(tenant, after, MAX_LISTED)
                ids += [id for _, id in entries]
        return ids

    async def page_of(
        self, tenant: bytes, after: str, limit: int, knows: Callable[[str], bool] = lambda name: True
    ) -> tuple[Sequence[Bucket], str | None]:
        """Like `page`, for one tenant other than the operators'. The cursor may name a bucket that `knows` rejects."""
        entries, cursor = await self._index_page(tenant, after, limit)
        names = [name async for name, _ in paced(entries) if knows(name)]
        buckets: list[Bucket] = []
        for at in range(0, len(names), READ_CONCURRENCY):
            reads = [
                self._env.spawn(self._read(name), "bucket") for name in names[at : at + READ_CONCURRENCY]
            ]
            buckets += [
                bucket
                for bucket in await asyncio.gather(*reads)
                if bucket is not None and bucket.tenant == tenant
            ]
        return buckets, cursor

    async def _index_page(
        self, tenant: bytes, after: str, limit: int
    ) -> tuple[Sequence[tuple[str, bytes]], str | None]:
        space = self._index_space
        start = tenant + after.encode() + (b"\0" if after else b"")
        page = await self._replica.scans.page(
            space, start, prefix_end(tenant), limit, NO_GATE, shard=space.shard_of(tenant)
        )
        entries = [(column[len(tenant) :].decode(), id) for column, id in page.entries]
        return entries, None if page.bound is None else page.bound[len(tenant) :].decode()

    async def page(self, after: str, limit: int) -> tuple[Sequence[Bucket], str | None]:
        """Return a page of all tenants' buckets, including those being deleted, and the next `after` or None. A page
        may be empty although more follow."""
        start = after.encode() + b"\0" if after else b""
        page = await self._replica.scans.page(bucket_names(self._power), start, b"", limit, -1)
        buckets = [Bucket.decode(payload) for _, payload in page.entries]
        return buckets, None if page.bound is None else page.bound.decode()

    async def heal_gates(self, bucket: Bucket) -> None:
        """Open the gates that lag behind the record because a peer died while setting them (BUCKET-1)."""
        await self._set_gates(bucket, OPEN, bucket.generation)

    def forget(self, name: str) -> None:
        self._cache.pop(name, None)

    # --- internals

    @property
    def _index_space(self) -> Space:
        return Space(SYSTEM, TENANTS_ID, TENANT_SHARDS, self._power)

    def _index_row(self, bucket: Bucket) -> bytes:
        space = self._index_space
        return space.prefix(space.shard_of(bucket.tenant)) + bucket.tenant + bucket.name.encode()

    async def _index(self, bucket: Bucket) -> None:
        if bucket.tenant != OPERATORS:
            await self._registers.change(self._index_row(bucket), lambda _: Assign(bucket.id))

    async def _unindex(self, bucket: Bucket) -> None:
        """Remove a bucket from the index, unless the tenant has reused the name since."""
        if bucket.tenant == OPERATORS:
            return

        try:
            await self._registers.change(self._index_row(bucket), judges.replace(bucket.id, None))
        except Unavailable as error:
            log.info("the index still names bucket %r, which does no harm: %s", bucket.name, error)

    async def _remove_keys(self, bucket: Bucket) -> None:
        if self._keys is None:
            return
        try:
            await self._keys.remove(bucket)
        except AtollError as error:
            log.info("upkeep removes the key of the deleted bucket %r: %s", bucket.name, error)

    def _row(self, name: str) -> bytes:
        return bucket_names(self._power).row_key(name.encode())

    async def _read(self, name: str) -> Bucket | None:
        current = await self._registers.read(self._row(name))
        return None if current.payload is None else Bucket.decode(current.payload)

    async def _resume_deletion(self, bucket: Bucket) -> Bucket | None:
        """Take over a deletion (`_decide`), unless it is so recent that its coordinator may still be working on it."""
        if self._env.wall_us() - bucket.deleting_us < STALE_DELETING_US:
            raise Unavailable(f"bucket {bucket.name!r} is being deleted; try again in a moment")
        return await self._decide(bucket)

    async def _decide(self, marked: Bucket) -> Bucket | None:
        """Close the gates of a bucket that is marked DELETING. If it is empty, delete it and return None; otherwise
        reopen and return it. If another peer has decided first, its decision holds."""
        empty = await self._is_empty_once_closed(marked)
        reopened = replace(marked, state=ACTIVE, deleting_us=0, generation=marked.generation + 2)
        wanted = None if empty else reopened.encode()
        result = await self._registers.change(self._row(marked.name), judges.replace(marked.encode(), wanted))
        if result.payload is None:
            await self._unindex(marked)
            await self._remove_keys(marked)
            return None
        decided = Bucket.decode(result.payload)
        if decided.id != marked.id:
            return None
        if decided.state == DELETING:
            raise Unavailable(f"bucket {marked.name!r} is being deleted; try again in a moment")
        await self._set_gates(decided, OPEN, decided.generation)
        return decided

    async def _is_empty_once_closed(self, marked: Bucket) -> bool:
        """Close the gates, and look for versions. An owner that has missed the closing of one gate refuses to list any of
        its shards. Closing the gates again repairs it."""
        closed, tries = marked.generation + 1, 0
        while True:
            await self._set_gates(marked, CLOSED, closed)
            try:
                return await self._is_empty(marked, BEHIND - closed)
            except ShardGateRefused as refused:
                tries += 1
                if refused.generation >= closed or tries == MAX_CLOSINGS:
                    raise

    async def _has_versions(self, bucket: Bucket) -> bool:
        """Check for versions while the gates are open. False is not final, because clients can still write."""
        try:
            return not await self._is_empty(bucket, bucket.generation)
        except ShardGateRefused:
            return False  # a peer died while it set the gates; the search with closed gates decides

    async def _is_empty(self, bucket: Bucket, gate: int) -> bool:
        """`gate`: the bucket's generation if its gates are open, else BEHIND minus the generation that closed them."""
        known = replace(bucket, generation=gate)
        for space in (bucket.objects(self._power), bucket.history(self._power)):
            start: bytes | None = b""
            while start is not None:
                page = await self._replica.scans.page(space, start, b"", SCAN_ROWS, gate)
                for key, payload in page.entries:
                    # An interrupted removal is finished first, as nothing may be left of the key afterwards.
                    unsettled = payload.startswith(REMOVING)
                    if not unsettled and _is_implied_marker(payload):
                        continue  # no client has stored it; upkeep deletes its rows
                    if not unsettled or await History(self._replica, known, key).current() is not None:
                        return False
                start = None if page.bound is None else page.bound + b"\0"
        return True

    async def _set_gates(self, bucket: Bucket, state: int, generation: int) -> None:
        payload = gate_payload(state, generation)

        def judge(current: Current) -> Assign | type[Keep]:
            if current.payload is not None and msgpack.unpackb(current.payload)[1] >= generation:
                return Keep
            return Assign(payload)

        keys = [shard_prefix(GATE, bucket.id, shard, self._power) for shard in range(bucket.shards)]
        for at in range(0, len(keys), GATE_CONCURRENCY):
            batch = keys[at : at + GATE_CONCURRENCY]
            tasks = [self._env.spawn(self._registers.change(key, judge), "gate") for key in batch]
            await asyncio.gather(*tasks)

    def _new_id(self) -> bytes:
        return (self._env.rng.getrandbits(63) | 1 << 63).to_bytes(8, "big")

    def _cache_record(self, bucket: Bucket) -> Bucket:
        return remember(self._cache, bucket.name, bucket, CACHE_SIZE)


def rights_id(bucket: Bucket) -> str:
    return "" if bucket.more is None else bucket.more.get(RIGHTS, "")


def no_such_bucket(name: str) -> NotFound:
    return NotFound(f"bucket {name!r} does not exist; check its name, or create it", code="NoSuchBucket")


def of_other_tenant(name: str) -> NotFound:
    """The error for a missing bucket, with a cause that only the access log shows."""
    error = no_such_bucket(name)
    error.add_note(f"{OTHER_TENANT}, and so the bucket is shown to it as missing")
    return error


def _tenant() -> bytes | None:
    """Return the tenant whose buckets the caller sees; None for all."""
    caller = CALLER.get()
    return None if caller is callers.SYSTEM else caller.tenant


def is_changing(bucket: Bucket) -> bool:
    """Whether some gates may still lack the bucket's present settings."""
    was_set = bucket.gates != 0 or bucket.versioning != NEVER or bucket.key_number != 0
    return bucket.gates != bucket.generation and was_set


def _not_empty(name: str) -> Conflict:
    return Conflict(
        f"bucket {name!r} is not empty; delete its objects first", code="BucketNotEmpty", status=409
    )


def _is_implied_marker(payload: bytes) -> bool:
    """A head that cannot be decoded counts as an object. An error would leave the bucket half deleted."""
    try:
        return Head.decode(payload).is_implied
    except Corrupt:
        return False
