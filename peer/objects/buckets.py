"""Buckets: each has a register for its name, and a gate for each shard of its objects.

To create a bucket, a peer opens the gates, then commits the record of the name. To delete one, it marks the record, closes
the gates, checks that no object is left, and has the name's register decide. Only after that decision do gates reopen, at a
higher generation. Each request carries the generation that its coordinator knows, and an owner whose gate has a newer one
refuses it. So an outdated record in a cache does no harm.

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

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import msgpack

from peer.base.caches import remember
from peer.errors import AtollError, Conflict, NotFound, Unavailable, invalid_argument
from peer.objects import callers
from peer.objects.callers import CALLER, JUDGED, OPERATORS
from peer.objects.encryption.bucketkeys import BucketKeys, KeyId
from peer.objects.heads import ACTIVE, DELETING, ENABLED, NEVER, Bucket, bucket_names
from peer.objects.levels import need
from peer.objects.names import check_bucket_name
from peer.objects.versions.history import History
from peer.objects.versions.locks import LOCK
from peer.replication.keys import GATE, SYSTEM, Space, prefix_end, shard_prefix
from peer.replication.messages import NO_GATE
from peer.replication.registers import judges
from peer.replication.registers.coordinator import Assign, Current, Keep
from peer.replication.registers.gates import BEHIND, CLOSED, OPEN, GateRefused, gate_payload
from peer.replication.replica import Replica
from peer.replication.value import REMOVING
from ring.levels import ACCOUNTS_LEVEL, ENCRYPTION_LEVEL, VERSIONS_LEVEL

log = logging.getLogger(__name__)

DEFAULT_SHARDS = 64
MAX_SHARDS = 1024
STALE_DELETING_US = 15_000_000
CACHED = 10_000
GATES_AT_ONCE = 16
CHANGES_MOST = 8
"""How many changes of a bucket's settings, one after the other, a request waits for."""
LIST_MOST = 1000
LOOK_ROWS = 100
READS_AT_ONCE = 16
TENANTS_ID = (8).to_bytes(8, "big")
TENANT_SHARDS = 64
RIGHTS = "rights"
"""The optional field of a bucket's record that names its rights (`peer.objects.rights`)."""


class BucketChanged(Unavailable):
    """The bucket's record has changed since the request read it. The request has changed nothing."""


class BucketClosed(Unavailable):
    """BUCKET-6. Guests of links get it too, so it names no bucket."""

    code = "BucketRestoring"

    def __init__(self) -> None:
        super().__init__(
            "these files are being restored from a backup, and are unavailable until that is complete;"
            " try again later, or ask your operator"
        )


class Buckets:
    """Creates, finds, lists and deletes buckets; one for each peer."""

    def __init__(self, replica: Replica, keys: BucketKeys | None = None) -> None:
        """`keys`: None where no bucket is encrypted."""
        self._replica = replica
        self._keys = keys
        self._registers = replica.registers
        self._env = replica.env
        self._cache: OrderedDict[str, Bucket] = OrderedDict()
        self._changing: dict[str, asyncio.Task[Bucket | None]] = {}
        """By bucket name: the changes of settings that this peer is completing."""

    @property
    def _power(self) -> int:
        """The ring has 2 ** `_power` partitions."""
        return self._replica.epoch.partition_power

    def known(self, name: str) -> Bucket | None:
        """Return the bucket of this name, of any tenant, from this peer's cache, which may be outdated; None if it is
        not there."""
        return self._cache.get(name)

    async def find(self, name: str, *, fresh: bool = False) -> Bucket:
        """Return the active bucket of this name, if the caller may see it. It comes from this peer's cache, which may
        be outdated. With `fresh`, or if it is not cached, it is read from its register. That read also finishes an
        interrupted deletion or change of settings.

        Raises NotFound, and Invalid for a malformed name. Raises Unavailable while the deletion is being decided or the
        settings keep changing. Raises BucketChanged if the request was allowed by rights that have changed
        (RIGHTS-2)."""
        opened, judged = JUDGED.get(), None
        if opened is None:
            tenant = _tenant()
        else:
            judged = opened.get(name)
            tenant = callers.NOBODY.tenant if judged is None else judged.tenant
        bucket = None if fresh else self._cache.get(name)
        if bucket is None or (tenant != bucket.tenant and tenant is not None):
            bucket = await self._present(name, tenant)
        if judged is not None and bucket.more and bucket.is_closed and judged.rights_id is not None:
            raise BucketClosed  # the request was allowed in a former bucket of this name
        if (
            judged is not None
            and judged.rights_id != (id := rights_id(bucket))
            and judged.rights_id is not None
        ):
            await judged.judge_again()
            if judged.rights_id != id:
                raise BucketChanged(f"the rights in bucket {name!r} changed meanwhile; try again")
        if judged is not None and judged.confirm is not None:
            judged.confirm(bucket)
        return bucket

    async def _present(self, name: str, tenant: bytes | None) -> Bucket:
        """Read an active bucket of this tenant, or with None of any, from its register."""
        check_bucket_name(name)
        for _ in range(CHANGES_MOST):
            bucket = await self._read(name)
            if bucket is not None and tenant not in (None, bucket.tenant):
                bucket = None
            if bucket is not None and bucket.state == DELETING:
                bucket = await self._settle(bucket)
            if bucket is None:
                raise no_such_bucket(name)
            if not is_changing(bucket):
                return self._keep(bucket)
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
        """Create a bucket for the caller's tenant. Return it, and whether it was created. It gets an encryption key if
        the cluster's policy says so. `more`: the optional fields of its record.

        A bucket that the tenant has already is returned as it is. It counts as created if this `operation` (the
        request's id) created it before, through any peer. If the bucket that `operation` created was deleted since, a
        record is returned as created, but none is stored.

        Raises Invalid, Unavailable (also while a bucket of this name is being deleted), and Conflict
        (BucketAlreadyExists) if another tenant has the name."""
        check_bucket_name(name)
        if not 1 <= shards <= MAX_SHARDS:
            raise invalid_argument(f"a bucket has 1 to {MAX_SHARDS} shards, not {shards}")
        existing = await self._read(name)
        if existing is not None and existing.state == DELETING:
            existing = await self._settle(existing)
        if existing is not None:
            return self._own(existing), bool(operation) and await self._was_done(name, operation)
        tenant = CALLER.get().tenant
        bucket = Bucket(
            self._new_id(), name, self._env.wall_us(), shards, generation=1, tenant=tenant, more=more
        )
        if self._keys is not None and (number := await self._keys.number_for_new(bucket.id)):
            bucket = replace(bucket, key_number=number, gates=bucket.generation)
        return await self._add(bucket, operation)

    async def create_like(self, like: Bucket, *, encrypted: bool) -> Bucket:
        """Create a bucket with the tenant, creation time and settings of `like`, under a new id. Return the bucket that
        has the name then, which may be another one."""
        bucket = replace(like, id=self._new_id(), generation=1, gates=1, key_number=0)
        if self._keys is not None and encrypted:
            await self._keys.make(KeyId(bucket.id, 1))
            bucket = replace(bucket, key_number=1)
        return (await self._add(bucket, b""))[0]

    async def _add(self, bucket: Bucket, operation: bytes) -> tuple[Bucket, bool]:
        name = bucket.name
        await self._index(bucket)
        await self._set_gates(bucket, OPEN, bucket.generation)

        def judge(current: Current) -> Assign | type[Keep]:
            """Store the new bucket's record, unless the name has one."""
            return Keep if current.payload is not None else Assign(bucket.encode())

        stands = await self._registers.change(self._row(name), judge, operation=operation)
        if stands.payload is None:  # the operation was done before, and the bucket was deleted afterwards
            return bucket, True
        winner = Bucket.decode(stands.payload)
        if winner.state != ACTIVE:
            raise Unavailable(f"bucket {name!r} is being deleted; try again")
        return self._own(winner), stands.done

    def _own(self, bucket: Bucket) -> Bucket:
        """Cache and return the bucket. Raises Conflict instead if the bucket is another tenant's."""
        if _tenant() not in (None, bucket.tenant):
            raise Conflict(
                f"the bucket name {bucket.name!r} is taken; names are shared by all tenants, choose another one",
                code="BucketAlreadyExists",
                status=409,
            )
        return self._keep(bucket)

    async def _was_done(self, name: str, operation: bytes) -> bool:
        """Whether this operation is in the history of the name's register."""
        stands = await self._registers.change(self._row(name), lambda _: Keep, operation=operation)
        return stands.done

    async def delete(self, name: str) -> None:
        """Delete a bucket that has no versions, not even delete markers. Its encryption keys are removed, too.
        Unfinished uploads do not prevent the deletion. Raises NotFound, Conflict (BucketNotEmpty), Unavailable. After
        Unavailable the bucket may stay marked DELETING. Once the mark is STALE_DELETING_US old, a `find` or `create`
        finishes the deletion (`_settle`)."""
        bucket = await self.find(name, fresh=True)
        if await self._surely_holds(bucket):
            raise _not_empty(name)
        marked = replace(bucket, state=DELETING, deleting_us=self._env.wall_us())
        stands = await self._registers.change(
            self._row(name), judges.replace(bucket.encode(), marked.encode())
        )
        if stands.payload != marked.encode():
            raise Unavailable(f"bucket {name!r} changed meanwhile; try again")
        self._cache.pop(name, None)
        if await self._decide(marked) is not None:
            raise _not_empty(name)

    async def set_versioning(self, name: str, versioning: int) -> Bucket:
        """Make a bucket keep the versions that writes replace (ENABLED), or stop keeping them (SUSPENDED). When this
        returns, no peer writes by the old setting. Raises NotFound, Unavailable, Conflict for SUSPENDED in a bucket
        with object lock, and 501 below format level 2."""
        need(self._replica.epoch, VERSIONS_LEVEL)

        def changed(bucket: Bucket) -> Bucket:
            """Return the record with the new versioning state."""
            return replace(bucket, versioning=versioning)

        bucket = await self.find(name, fresh=True)
        if LOCK in (bucket.more or {}) and versioning != ENABLED:
            raise Conflict(
                "a bucket with object lock must keep its versions", code="InvalidBucketState", status=409
            )  # LOCK-2
        return bucket if bucket.versioning == versioning else await self.reconfigure(bucket, changed)

    async def set_tenant(self, name: str, tenant: bytes) -> Bucket:
        """Give a bucket to another tenant. The caller must be able to see the bucket. When
        this returns, the former one cannot reach its objects, even through a peer that has the old record cached.
        Raises NotFound, Unavailable, and 501 below format level 3."""
        need(self._replica.epoch, ACCOUNTS_LEVEL)
        bucket = await self.find(name, fresh=True)
        if bucket.tenant == tenant:
            return bucket
        moved = replace(bucket, tenant=tenant)
        await self._index(moved)
        changed = await self.reconfigure(bucket, lambda _: moved)
        await self._unindex(bucket)
        return changed

    async def encrypt(self, name: str) -> Bucket:
        """Encrypt what is written to a bucket from now on; `upkeep` encrypts what it holds already. When this returns,
        no peer stores plain bytes as an object of the bucket. Does nothing if it is encrypted already, or if this
        instance has no `keys`. Raises NotFound, MissingMaster (also if encryption is not set up), Unavailable, and 501
        below format level 3."""
        need(self._replica.epoch, ENCRYPTION_LEVEL)
        bucket = await self.find(name, fresh=True)
        if bucket.key_number or self._keys is None:
            return bucket
        await self._keys.make(KeyId(bucket.id, 1))
        return await self.reconfigure(bucket, lambda plain: replace(plain, key_number=1))

    async def set_more(self, bucket: Bucket, field: str, value: Any, *, obeyed: bool) -> Bucket:
        """Set an optional field of a bucket's record, and return the new record; None removes the field. Unless it must be
        `obeyed` (BUCKET-3), other peers may go on using the old record from their caches. Raises BucketChanged if the
        stored record is no longer `bucket`."""
        more = {**(bucket.more or {}), field: value}
        if value is None:
            del more[field]
        wanted = replace(bucket, more=more or None)
        if wanted == bucket:
            return bucket
        if obeyed:
            return await self.reconfigure(bucket, lambda _: wanted)
        await self._replace(bucket, wanted)
        return self._keep(wanted)

    async def reconfigure(self, bucket: Bucket, changed: Callable[[Bucket], Bucket]) -> Bucket:
        """Change a setting that every request must obey, and return the new record. `changed` returns `bucket` with the
        new setting. First the record changes, then all gates open at its new generation, so that owners refuse requests
        that act by the old setting (BUCKET-3). Raises BucketChanged if the stored record is no longer `bucket`,
        Unavailable, NotFound. After Unavailable the record may have changed; `find` then opens the gates when it reads
        it."""
        before = bucket.gates or bucket.generation  # so that an interrupted change shows (`is_changing`)
        wanted = replace(changed(bucket), generation=bucket.generation + 1, gates=before)
        await self._replace(bucket, wanted)
        return await self._open(wanted) or await self.find(bucket.name, fresh=True)

    async def _replace(self, bucket: Bucket, wanted: Bucket) -> None:
        stands = await self._registers.change(
            self._row(bucket.name), judges.replace(bucket.encode(), wanted.encode())
        )
        if stands.payload != wanted.encode():
            self.forget(bucket.name)
            raise BucketChanged(f"the settings of bucket {bucket.name!r} changed meanwhile; try again")

    async def _finish_change(self, bucket: Bucket) -> Bucket | None:
        """Complete a bucket's change of settings by opening its gates (`_open`, BUCKET-3). Return the bucket; None if
        its record has changed again. Concurrent requests share one task, so that task must never call this method: it
        would wait for itself."""
        changing = self._changing.get(bucket.name)
        if changing is None:
            changing = self._changing[bucket.name] = self._env.spawn(self._open(bucket), "bucket settings")
            changing.add_done_callback(lambda _: self._changing.pop(bucket.name, None))
        return await asyncio.shield(changing)

    async def _open(self, bucket: Bucket) -> Bucket | None:
        """Open all gates at the generation of the bucket's record, then note in the record that this is done. Cache and
        return the bucket; drop it from the cache and return None if its record has changed again meanwhile."""
        await self._set_gates(bucket, OPEN, bucket.generation)
        done = replace(bucket, gates=bucket.generation)
        stands = await self._registers.change(
            self._row(bucket.name), judges.replace(bucket.encode(), done.encode())
        )
        if stands.payload == done.encode():
            return self._keep(done)
        self.forget(bucket.name)
        return None

    async def list(
        self, after: str = "", limit: int = LIST_MOST, knows: Callable[[str], bool] = lambda name: True
    ) -> tuple[list[Bucket], str | None]:
        """Return the first `limit` active buckets after the name `after` that the caller may see and whose names
        `knows` accepts; and the `after` of the next page, None at the end. That is the name of the last bucket
        returned, so it reveals no hidden one. Raises Unavailable."""
        tenant = _tenant()
        found: list[Bucket] = []
        rest: str | None = after[:64]  # no name is as long, and a scan refuses a long start
        rows = limit + 1
        while rest is not None and len(found) <= limit:
            if tenant is None or tenant == OPERATORS:
                page, rest = await self.page(rest, rows)
            else:
                page, rest = await self.page_of(tenant, rest, rows, knows)
            seen = [bucket for bucket in page if tenant in (None, bucket.tenant)]
            found += [bucket for bucket in seen if bucket.state == ACTIVE and knows(bucket.name)]
            rows = min(4 * rows, LIST_MOST)  # so that few reads pass many hidden buckets
        return found[:limit], found[limit - 1].name if len(found) > limit else None

    async def ids_of(self, tenant: bytes, exact: bool) -> Sequence[bytes]:
        """Return the ids of a tenant's buckets, including those that are being deleted. Unless `exact`, they come from
        its index alone, and may include buckets that are gone or now belong to another tenant. The operators' tenant
        has no index, so its ids are always exact."""
        found: list[bytes] = []
        after: str | None = ""
        while after is not None:
            if tenant == OPERATORS:
                buckets, after = await self.page(after, LIST_MOST)
                found += [bucket.id for bucket in buckets if bucket.tenant == OPERATORS]
            elif exact:
                buckets, after = await self.page_of(tenant, after, LIST_MOST)
                found += [bucket.id for bucket in buckets]
            else:
                entries, after = await self._listed(tenant, after, LIST_MOST)
                found += [id for _, id in entries]
        return found

    async def page_of(
        self, tenant: bytes, after: str, limit: int, knows: Callable[[str], bool] = lambda name: True
    ) -> tuple[Sequence[Bucket], str | None]:
        """Return up to `limit` buckets of a tenant that follow the name `after`, including those that are being
        deleted; and the `after` of the next page, None at the end. A page may be empty although more follow. Not for
        the operators' tenant, which has no index. Buckets whose names `knows` refuses are left out, but the `after` of
        the next page may name one."""
        entries, rest = await self._listed(tenant, after, limit)
        names = [name for name, _ in entries if knows(name)]
        found: list[Bucket] = []
        for at in range(0, len(names), READS_AT_ONCE):
            reads = [self._env.spawn(self._read(name), "bucket") for name in names[at : at + READS_AT_ONCE]]
            found += [one for one in await asyncio.gather(*reads) if one is not None and one.tenant == tenant]
        return found, rest

    async def _listed(
        self, tenant: bytes, after: str, limit: int
    ) -> tuple[Sequence[tuple[str, bytes]], str | None]:
        """Return up to `limit` pairs (name, id) that follow the name `after` in the index of a tenant; and the `after`
        of the next page, None at the end."""
        space = self._tenants
        start = tenant + after.encode() + (b"\0" if after else b"")
        page = await self._replica.scans.page(
            space, start, prefix_end(tenant), limit, NO_GATE, shard=space.shard_of(tenant)
        )
        entries = [(column[len(tenant) :].decode(), id) for column, id in page.entries]
        return entries, None if page.bound is None else page.bound[len(tenant) :].decode()

    async def page(self, after: str, limit: int) -> tuple[Sequence[Bucket], str | None]:
        """Return up to `limit` buckets of all tenants that follow the name `after`, including those that are being
        deleted; and the `after` of the next page, None at the end. A page may be empty although more follow."""
        start = after.encode() + b"\0" if after else b""
        page = await self._replica.scans.page(bucket_names(self._power), start, b"", limit, -1)
        found = [Bucket.decode(payload) for _, payload in page.entries]
        return found, None if page.bound is None else page.bound.decode()

    async def heal_gates(self, bucket: Bucket) -> None:
        """Open the gates that are behind the generation of the bucket's record, at that generation (BUCKET-1), in case
        a peer died while it set them."""
        await self._set_gates(bucket, OPEN, bucket.generation)

    def forget(self, name: str) -> None:
        """Remove a bucket from this peer's cache."""
        self._cache.pop(name, None)

    # --- inside

    @property
    def _tenants(self) -> Space:
        """The key space of the index of buckets by tenant."""
        return Space(SYSTEM, TENANTS_ID, TENANT_SHARDS, self._power)

    def _index_row(self, bucket: Bucket) -> bytes:
        """The bucket's row key in the index of buckets by tenant."""
        space = self._tenants
        return space.prefix(space.shard_of(bucket.tenant)) + bucket.tenant + bucket.name.encode()

    async def _index(self, bucket: Bucket) -> None:
        """Add a bucket to the index of its tenant. The operators' tenant has none."""
        if bucket.tenant != OPERATORS:
            await self._registers.change(self._index_row(bucket), lambda _: Assign(bucket.id))

    async def _unindex(self, bucket: Bucket) -> None:
        """Remove a bucket from the index, unless the tenant has created another one of this name since. Unavailable is
        logged, not raised."""
        if bucket.tenant == OPERATORS:
            return

        try:
            await self._registers.change(self._index_row(bucket), judges.replace(bucket.id, None))
        except Unavailable as error:
            log.info("the index still names bucket %r, which does no harm: %s", bucket.name, error)

    async def _remove_keys(self, bucket: Bucket) -> None:
        """Remove the keys of a deleted bucket. If that fails, upkeep does it."""
        if self._keys is None:
            return
        try:
            await self._keys.remove(bucket)
        except AtollError as error:
            log.info("upkeep removes the key of the deleted bucket %r: %s", bucket.name, error)

    def _row(self, name: str) -> bytes:
        """The row key of the bucket's record."""
        return bucket_names(self._power).row_key(name.encode())

    async def _read(self, name: str) -> Bucket | None:
        """Read the bucket's record from its owners, whatever its state; None if there is none."""
        current = await self._registers.read(self._row(name))
        return None if current.payload is None else Bucket.decode(current.payload)

    async def _settle(self, bucket: Bucket) -> Bucket | None:
        """Finish the deletion of a bucket that is marked DELETING. Return the bucket if it stays because it is not
        empty, None if it is deleted. Raises Unavailable if the mark is younger than STALE_DELETING_US, as its
        coordinator may still be at work."""
        if self._env.wall_us() - bucket.deleting_us < STALE_DELETING_US:
            raise Unavailable(f"bucket {bucket.name!r} is being deleted; try again in a moment")
        return await self._decide(bucket)

    async def _decide(self, marked: Bucket) -> Bucket | None:
        """Finish the deletion of a bucket that is marked DELETING: close its gates, and look for versions. If it is
        empty, delete its record, index row and encryption keys, and return None. Otherwise reopen the gates and return
        the bucket, active again. If another peer has decided first, its decision holds. Raises Unavailable if another
        request has marked it again."""
        await self._set_gates(marked, CLOSED, marked.generation + 1)
        empty = await self._is_empty(marked, BEHIND - (marked.generation + 1))
        stays = replace(marked, state=ACTIVE, deleting_us=0, generation=marked.generation + 2)
        wanted = None if empty else stays.encode()
        stands = await self._registers.change(self._row(marked.name), judges.replace(marked.encode(), wanted))
        if stands.payload is None:
            await self._unindex(marked)
            await self._remove_keys(marked)
            return None
        decided = Bucket.decode(stands.payload)
        if decided.id != marked.id:
            return None
        if decided.state == DELETING:
            raise Unavailable(f"bucket {marked.name!r} is being deleted; try again in a moment")
        await self._set_gates(decided, OPEN, decided.generation)
        return decided

    async def _surely_holds(self, bucket: Bucket) -> bool:
        """Whether the bucket has a version of any object, checked with open gates. False is not final: clients can
        write meanwhile, and a gate that refuses the scan also gives False."""
        try:
            return not await self._is_empty(bucket, bucket.generation)
        except GateRefused:
            return False  # a peer died while it set the gates; the search with closed gates decides

    async def _is_empty(self, bucket: Bucket, gate: int) -> bool:
        """Whether a bucket has no version of any object. Delete markers count as versions. Interrupted removals that
        the scan meets are finished. `gate`: the bucket's generation if its gates are open, or BEHIND minus the
        generation at which they were closed. Raises GateRefused if a gate does not match it."""
        known = replace(bucket, generation=gate)
        for space in (bucket.objects(self._power), bucket.history(self._power)):
            start: bytes | None = b""
            while start is not None:
                page = await self._replica.scans.page(space, start, b"", LOOK_ROWS, gate)
                for key, payload in page.entries:
                    # An interrupted removal is finished first, as nothing may be left of the key afterwards.
                    unsettled = payload.startswith(REMOVING)
                    if not unsettled or await History(self._replica, known, key).current() is not None:
                        return False
                start = None if page.bound is None else page.bound + b"\0"
        return True

    async def _set_gates(self, bucket: Bucket, state: int, generation: int) -> None:
        """Bring all gates of a bucket to this state and generation, except those with this generation or a newer one."""
        payload = gate_payload(state, generation)

        def judge(current: Current) -> Assign | type[Keep]:
            """Store the gate's new value, unless the gate has this generation or a newer one."""
            if current.payload is not None and msgpack.unpackb(current.payload)[1] >= generation:
                return Keep
            return Assign(payload)

        keys = [shard_prefix(GATE, bucket.id, shard, self._power) for shard in range(bucket.shards)]
        for at in range(0, len(keys), GATES_AT_ONCE):
            batch = keys[at : at + GATES_AT_ONCE]
            tasks = [self._env.spawn(self._registers.change(key, judge), "gate") for key in batch]
            await asyncio.gather(*tasks)

    def _new_id(self) -> bytes:
        """A random bucket id: 8 bytes with the top bit set."""
        return (self._env.rng.getrandbits(63) | 1 << 63).to_bytes(8, "big")

    def _keep(self, bucket: Bucket) -> Bucket:
        """Put a bucket into this peer's cache, and return it."""
        return remember(self._cache, bucket.name, bucket, CACHED)


def rights_id(bucket: Bucket) -> str:
    """Return the id of the bucket's rights; "" if none are set."""
    return "" if bucket.more is None else bucket.more.get(RIGHTS, "")


def no_such_bucket(name: str) -> NotFound:
    return NotFound(f"bucket {name!r} does not exist; check its name, or create it", code="NoSuchBucket")


def _tenant() -> bytes | None:
    """The tenant whose buckets the caller finds; None for all."""
    caller = CALLER.get()
    return None if caller is callers.SYSTEM else caller.tenant


def is_changing(bucket: Bucket) -> bool:
    """Whether some gates may still lack the bucket's present settings."""
    was_set = bucket.gates != 0 or bucket.versioning != NEVER or bucket.key_number != 0
    return bucket.gates != bucket.generation and was_set


def _not_empty(name: str) -> Conflict:
    """Return the error (BucketNotEmpty) for the deletion of a bucket that still has versions."""
    return Conflict(
        f"bucket {name!r} is not empty; delete its objects first", code="BucketNotEmpty", status=409
    )
