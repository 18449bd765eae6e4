"""What all writes of objects share: finding the bucket, the commit of a head, references, and cleaning up after failures.

Puts and deletions (`store`), `multipart` and `copies` each prepare a head, and pass it to `Writes.commit`.
"""

import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from atoll.errors import AtollError, Conflict, Corrupt, NotFound
from peer.objects import callers
from peer.objects.allowance import UNLIMITED, Allowance, Quotas
from peer.objects.buckets import MAX_CHANGES, Buckets
from peer.objects.commit import Commit, CommitResult, HeadChange, QuotaScope
from peer.objects.conditions import Conditions
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.encryption.ciphers import BucketCipher
from peer.objects.encryption.masters import MissingMaster
from peer.objects.encryption.rekeying import Rekeying
from peer.objects.events import Events
from peer.objects.heads import INLINE, LIMITS, NEVER, Bucket, Head
from peer.objects.layout import is_packed, named_in, names_in_manifest
from peer.objects.notifications import COPY
from peer.objects.versions.history import GarbageSink, History
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import split_names
from peer.replication.registers.shard_gates import ShardGateRefused
from peer.replication.replica import Replica

log = logging.getLogger(__name__)

GATE_TRIES = 4
MAX_TIDYING = 2048
"""The limit on background tidy tasks; upkeep handles the overflow. It exceeds the concurrency of `deletions`."""
TIDY_EVERY_S = 0.1
"""Delete markers move into history at multiples of this time, so that those of several requests share their commits."""


class Writes:
    def __init__(
        self, replica: Replica, chunks: Chunks, buckets: Buckets, rekeying: Rekeying, garbage: GarbageSink | None,
        quotas: Quotas | None,
    ) -> None:  # fmt: skip
        self.replica = replica
        self.rekeying = rekeying
        self.chunks = chunks
        self.buckets = buckets
        self.garbage = garbage
        self.events = Events(replica)
        self.quotas = quotas
        self.tidying = 0

    @property
    def power(self) -> int:
        return self.replica.epoch.partition_power

    # --- the bucket

    async def in_bucket[T](self, name: str, act: Callable[[Bucket], Awaitable[T]]) -> T:
        """Call `act` with the cached bucket record. If a gate refuses that, retry with a fresh one."""
        tries = 0
        while True:
            bucket = await self.buckets.find(name, cached=not tries)
            try:
                return await act(bucket)
            except ShardGateRefused as refused:
                tries += 1
                if tries >= (MAX_CHANGES if refused.state == "newer" else GATE_TRIES):
                    raise
                self.buckets.forget(name)
                if tries > 1 and refused.generation < bucket.generation:
                    await self.buckets.heal_gates(bucket)

    async def find_with_cipher(self, name: str) -> tuple[Bucket, BucketCipher | None]:
        """Return a bucket's record and the cipher of its new objects. The record may be outdated, as with `in_bucket`."""
        keys, known = self.rekeying.keys, await self.buckets.find(name, cached=True)
        try:
            return known, await keys.cipher(KeyId.of(known)) if known.key_number else None
        except NotFound, Corrupt, MissingMaster:
            # The record may be that of a deleted bucket, and no gate has had the chance to say so.
            known = await self.buckets.find(name)
            return known, await keys.cipher(KeyId.of(known))

    async def allowance(self, known: Bucket, user: bytes, gains: QuotaScope = "all") -> Allowance:
        if self.quotas is None or gains == "none":
            return UNLIMITED
        return (
            await self.quotas.of(known, user, only_bucket=gains == "bucket", rewinds=gains == "rewind")
            or UNLIMITED
        )

    # --- the head

    async def wake(self, known: Bucket, key: bytes) -> None:
        """Wait until the disks of a key spin (SPIN-1), before the write takes its time stamp, quota or turn."""
        if self.replica.spin_ups.idle:
            await self.replica.registers.wake(known.objects(self.power).row_key(key))

    def history(self, known: Bucket, key: bytes) -> History:
        return History(self.replica, known, key, self.garbage)

    async def commit(
        self, bucket: str, key: bytes, change: HeadChange, attempts: contextlib.ExitStack, referred: Bucket | None = None
    ) -> CommitResult:  # fmt: skip
        """Commit a change of a key's head. `referred`: the bucket record for which the bytes were stored. If the bucket
        has since got its first quota, it is charged; if its key or compression differs, the bytes are stored again.

        BUCKET-5  A head is accepted only if its bytes are encrypted with the key that the bucket's record names, at the
        record's generation. So once a bucket's encryption is on, no plain object is added (BUCKET-3).
        """
        commits = [Commit(self.replica, self.refer, self.garbage, self.events, key, change, referred)]
        rekeyed: list[tuple[Head, bytes]] = []
        charged = referred

        async def run(known: Bucket) -> tuple[Bucket, CommitResult]:
            nonlocal change, referred, charged
            await self.wake(known, key)
            head = change.head
            if head is not None and charged is not None and _has_new_limits(known, charged):
                allowance = attempts.enter_context(await self.allowance(known, callers.payer(), change.gains))
                await allowance.need(head.size, 1)
                charged = known
            if head is not None and referred is not None and self._is_outdated(change, head, referred, known):
                back = known.objects(self.power).row_key(key)
                change, head = await self._rekeyed(change, head, referred, known, back, attempts)
                rekeyed.append((head, back))
                referred = known
                commits.append(
                    Commit(self.replica, self.refer, self.garbage, self.events, key, change, referred)
                )
            return known, await commits[-1].run(known, attempts)

        accepted: Head | None = None
        try:
            known, done = await self.in_bucket(bucket, run)
            accepted = done.head if done.accepted else None
        finally:
            for commit in commits:
                commit.abandon(accepted)
            for head, back in rekeyed:
                if head.kind != INLINE and (accepted is None or accepted.attempt != head.attempt):
                    self.abandon(head.attempt, back, named_in(head))
        if known.versioning != NEVER and accepted is not None:
            self._tidy(known, key, accepted)
        return done

    def _is_outdated(self, change: HeadChange, head: Head, referred: Bucket, known: Bucket) -> bool:
        """Whether bytes that were stored for `referred` must be stored again for `known`. A peer may learn only at the
        commit of a put that compression was switched on or off. Copies and completions keep the chunks that they find."""
        if not _key_id(head, referred).matches(KeyId.of(known)):
            return True
        if (
            known.compresses == referred.compresses
            or head.kind == INLINE
            or head.upload
            or change.how == COPY
        ):
            return False
        return is_packed(head.kind) != self.rekeying.compresses(known, needs_key=head.needs_key)

    async def commit_first(
        self, known: Bucket, stored_for: bytes, keys: Sequence[bytes], change: HeadChange, attempts: contextlib.ExitStack
    ) -> CommitResult:  # fmt: skip
        """Commit a head at the first of `keys` that raises no Conflict. Its bytes were stored for the key `stored_for`."""
        for key in keys[:-1]:
            with contextlib.suppress(Conflict):
                return await self._commit_at(known, stored_for, key, change, attempts)
        return await self._commit_at(known, stored_for, keys[-1], change, attempts)

    async def _commit_at(
        self, known: Bucket, stored_for: bytes, key: bytes, change: HeadChange, attempts: contextlib.ExitStack
    ) -> CommitResult:  # fmt: skip
        assert change.head is not None
        if key == stored_for or change.head.kind == INLINE:
            return await self.commit(known.name, key, change, attempts, known)
        # References point back at one key, so another key needs its own.
        self.replica.attempts.need_open(change.head.attempt)
        head = change.head._replace(attempt=attempts.enter_context(self.replica.attempts.one()))
        back, accepted = known.objects(self.power).row_key(key), None
        try:
            await self.refer(head, head.attempt, back)
            done = await self.commit(known.name, key, replace(change, head=head), attempts, known)
            accepted = done.head if done.accepted else None
            return done
        finally:
            if accepted is None or accepted.attempt != head.attempt:
                self.abandon(head.attempt, back, named_in(head))

    async def _rekeyed(
        self, change: HeadChange, head: Head, referred: Bucket, known: Bucket, back: bytes, attempts: contextlib.ExitStack
    ) -> tuple[HeadChange, Head]:  # fmt: skip
        """Store the bytes again for `known`, because the bucket has changed or was recreated since `referred`."""
        if head.kind != INLINE:
            self.replica.attempts.need_open(head.attempt)
        attempt = attempts.enter_context(self.replica.attempts.one())
        old, new = _key_id(head, referred), KeyId.of(known)
        compress = self.rekeying.compresses(known, needs_key=head.needs_key)
        head, side = await self.rekeying.head(head, change.inline, old, new, attempt, back, compress=compress)
        return replace(change, head=head, inline=side), head

    async def delete_plain(self, known: Bucket, key: bytes, conditions: Conditions | None) -> CommitResult:
        """Delete from an unversioned bucket. Raises ShardGateRefused if it is versioned by now, and so needs a delete
        marker."""
        with contextlib.ExitStack() as attempts:
            commit = Commit(
                self.replica, self.refer, self.garbage, self.events, key, HeadChange(None, None, conditions)
            )
            return await commit.run(known, attempts)

    def _tidy(self, known: Bucket, key: bytes, head: Head) -> None:
        """Run `History.tidy` in the background. Upkeep does what is skipped or fails here."""
        if not (head.is_marker or head.is_null) or self.tidying >= MAX_TIDYING:
            return
        self.tidying += 1
        env = self.replica.env

        async def tidy() -> None:
            try:
                if head.is_marker:
                    await env.sleep(TIDY_EVERY_S - env.now() % TIDY_EVERY_S)
                await self.history(known, key).tidy(head)
            except AtollError as error:
                log.debug("the versions of an object are tidied later: %s", error)
            finally:
                self.tidying -= 1

        env.spawn(tidy(), "versions")

    # --- its chunks

    async def refer(self, head: Head, attempt: bytes, back: bytes) -> None:
        """Add references to all of a head's chunks and manifests. Bytes are sent only to owners that lack them. After
        an error, the references that were added stay."""
        for names, kind in named_in(head):
            for name in split_names(names) if kind else ():
                listed = names_in_manifest(kind, await self.chunks.load(name))
                await self.chunks.refer_all(split_names(listed), attempt, back)
            await self.chunks.refer_all(split_names(names), attempt, back)

    def abandon(self, attempt: bytes, back: bytes, named: Sequence[tuple[bytes, int]]) -> None:
        """Report an attempt's chunks as possible garbage. `named` has the form of `layout.named_in`."""
        for names, kind in named:
            if self.garbage is not None and names:
                self.garbage.failed(attempt, back, names, kind)


def _key_id(head: Head, stored_for: Bucket) -> KeyId:
    return KeyId(stored_for.id, head.key_number)


def _has_new_limits(known: Bucket, charged: Bucket) -> bool:
    """Whether `known` has limits to which a write was not charged when it went by the record `charged`."""
    was_charged = charged.id == known.id and LIMITS in (charged.more or {})
    return LIMITS in (known.more or {}) and not was_charged
