"""Creates a bucket for a restore, and gives it its saved settings once its objects are there.

The restore command has the cluster run `prepare`, then sends the objects, and then has it run `finish`. Between the two, the
bucket is *unfinished*, and has the key RESTORING in `Bucket.more`. The command can also have it *closed*
(CLOSED_FOR_RESTORE): it then answers 503, so that clients do not take missing files for deleted.

CATALOG-2  An unfinished bucket has only its compression and the settings that protect objects from clients. It gets the
    other settings from `finish`, because they might grant access, delete or reject restored objects, or call a webhook.
    A bucket that was not created by a restore keeps its own settings.

A full restore tracks each bucket with FULL_RESTORE_MARK in `Bucket.more`, whose value is one of:

    0       The bucket is *reserved*: it waits for the full restore to send its objects. A restore from another backup or
            time must not finish it, because that would leave it with the wrong files or policy (BACKUP-7).
    a time  The bucket has all its objects, from a backup that was complete up to this time. The next run can skip it.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Final

from msgspec import UNSET

from atoll.errors import NotFound, destination_changed
from peer.identity.access.policy import denials_of
from peer.identity.access.rules import BLOCK, OWNERSHIP, POLICY, PRINCIPALS
from peer.identity.accounts.tenants import Tenants
from peer.objects.heads import CLOSED_FOR_RESTORE, COMPRESS, ENABLED, NEVER, SUSPENDED, Bucket
from peer.objects.lifecycle import rules as lifecycle
from peer.objects.store import Objects
from peer.objects.versions.from_backup import destination_of
from peer.objects.versions.locks import LOCK, Default
from peer.replication.replica import Replica
from peer.services.backup.catalog.buckets import CLUSTER, RESTORED, RESTORING
from peer.services.backup.catalog.common import CatalogState, without
from peer.services.backup.restore.desired_bucket import DesiredBucket, desired_bucket
from peer.services.backup.restore.destination import (
    check_can_encrypt,
    check_destination,
    find_bucket,
    is_encrypted,
)
from peer.services.backup.restore.principals import PrincipalTranslator
from peer.services.backup.restore.steps import Outcome
from peer.services.bucketsettings.table import TITLE

FULL_RESTORE_MARK: Final = RESTORED


class BucketsRestore:
    """In all methods, `prefix` is "" unless only one folder or key is restored."""

    def __init__(
        self,
        replica: Replica,
        objects: Objects,
        tenants: Tenants,
        require_master_keys: Callable[[], Awaitable[object]],
    ) -> None:
        self._replica = replica
        self._objects = objects
        self._buckets = objects.buckets
        self._tenants = tenants
        self._require_master_keys = require_master_keys
        self._principals = PrincipalTranslator(replica, tenants)

    async def prepare(
        self,
        name: str,
        state: CatalogState,
        *,
        into: str,
        dry: bool,
        is_full_restore: bool,
        prefix: str,
        tenant: str,
        close: bool,
        skip_if_complete_until_us: int | None,
    ) -> Outcome:
        """Create the bucket, closed if `close` is set. If it exists, check that it may receive these objects.

        If the bucket's FULL_RESTORE_MARK equals `skip_if_complete_until_us`, the outcome tells the command to skip it.
        Otherwise it has a token of the bucket's id and tenant, by which `finish` notices if either has changed."""
        desired = await desired_bucket(self._replica, self._tenants, name, state, into=into, tenant=tenant)
        await check_can_encrypt([name] if desired.encrypted else [], self._require_master_keys)
        bucket = await find_bucket(self._objects, desired.record.name)
        is_new = bucket is None
        if bucket is None:
            if dry:
                return Outcome("missing", desired.warning)
            # A full restore recreates the old cluster as it was, so a plain bucket stays plain, whatever the default.
            encrypted = desired.encrypted or (not is_full_restore and await self._encrypts_new_buckets())
            # With `close`, a full restore creates all buckets at its start, and reserves them for the long wait.
            # But a bucket that this state of the backup has only in part must stay free for a restore of an earlier state.
            reserve = close and is_full_restore and not _is_partial_in_backup(state)
            bucket = await self._create(desired, encrypted=encrypted, close=close, reserve=reserve)
        complete_until_us = (bucket.more or {}).get(FULL_RESTORE_MARK)
        if skip_if_complete_until_us and complete_until_us == skip_if_complete_until_us:
            return Outcome("there", is_complete=True)  # an earlier run has sent all these objects
        await check_destination(self._tenants, bucket, desired, saved_name=name, named_tenant=tenant)
        token, is_closed = destination_of(bucket), bucket.is_closed or UNSET  # UNSET: omitted in JSON
        if not desired.is_being_restored_in(bucket):  # an ordinary bucket, which keeps its own settings
            warning = _date_warning(await self._objects.settings.of(bucket, lifecycle.SETTING), prefix)
            return Outcome("there", warning, destination=token, is_closed=is_closed)
        if not dry:
            await self._set_rights(bucket, _restrictions_only(desired.rights))
        warning = await self._warnings(bucket, desired)
        return Outcome("restored" if is_new else "there", warning, destination=token, is_closed=is_closed)

    async def finish(
        self,
        name: str,
        state: CatalogState,
        *,
        into: str,
        dry: bool,
        tenant: str,
        destination_token: str,
        prefix: str,
        complete_until_us: int,
        may_finish_reserved: bool,
    ) -> Outcome:
        """Give an unfinished bucket its remaining settings, and open it.

        `complete_until_us` is the time for FULL_RESTORE_MARK, or 0 if some objects could not be restored.
        `may_finish_reserved` is true for the full restore itself, and for a restore from the same backup and time."""
        desired = await desired_bucket(self._replica, self._tenants, name, state, into=into, tenant=tenant)
        if dry:
            bucket = await find_bucket(self._objects, desired.record.name)
            return Outcome("missing" if bucket is None or desired.is_being_restored_in(bucket) else "there")
        bucket = await self._buckets.find(desired.record.name)
        if destination_token not in ("", destination_of(bucket)):
            raise destination_changed(bucket.name)
        is_closed = bucket.is_closed or UNSET
        if not desired.is_being_restored_in(bucket):  # finished already, or not created by a restore
            return Outcome("there", is_closed=is_closed)
        is_blocked_by_reservation = FULL_RESTORE_MARK in (bucket.more or ()) and not may_finish_reserved
        awaits_all_objects = bucket.is_closed or is_blocked_by_reservation
        if prefix and awaits_all_objects:
            # Another restore has begun on the whole bucket, and must finish it. This one has only fetched a folder early.
            return Outcome("there", is_closed=is_closed)
        if is_blocked_by_reservation:
            reason = "the unfinished restore of everything may bring other files or rights; repeat it to finish this bucket"
            return Outcome("left", reason, is_closed=is_closed)
        if bucket.is_closed and _is_partial_in_backup(state):
            # If it were opened, clients would take the objects that the backup lacks for deleted.
            reason = "this state of the backup is itself half restored; give an earlier --at"
            return Outcome("left", reason, is_closed=True)
        await self._apply_settings_and_open(bucket, desired, complete_until_us)
        return Outcome("restored")

    async def open(self, name: str, *, dry: bool) -> Outcome:
        """Let clients into a closed bucket. It stays unfinished, so a restore can still complete it."""
        bucket = await self._buckets.find(name)
        if not bucket.is_closed:
            return Outcome("there")
        if dry:
            return Outcome("missing")
        # None removes the field. `obeyed` makes all peers apply the change at once, despite their caches.
        await self._buckets.set_more(bucket, CLOSED_FOR_RESTORE, None, obeyed=True)
        return Outcome("restored")

    async def _create(self, desired: DesiredBucket, *, encrypted: bool, close: bool, reserve: bool) -> Bucket:
        """Create the bucket with only the settings that CATALOG-2 allows."""
        record = desired.record
        saved_more = record.more or {}
        more: dict[str, object] = {RESTORING: desired.origin}
        if LOCK in saved_more:
            more[LOCK] = list(Default())  # object locks are enabled, but without a default retention yet
        if title := saved_more.get(TITLE.name):
            more[TITLE.name] = title
        if record.compresses:
            more[COMPRESS] = True
        if close:
            more[CLOSED_FOR_RESTORE] = True
        if reserve:
            more[FULL_RESTORE_MARK] = 0
        if encrypted:
            await self._objects.keys.set_up()
        # Only a bucket with versioning enabled accepts old versions. If it was suspended, `finish` suspends it again.
        initial = replace(record, more=more, versioning=NEVER if record.versioning == NEVER else ENABLED)
        bucket = await self._buckets.create_like(initial, encrypted=encrypted)
        try:
            await self._tenants.check_open(record.tenant)
        except NotFound:  # the tenant was deleted concurrently, and must not leave a bucket behind (TENANT-1)
            if desired.is_being_restored_in(bucket):
                await self._buckets.delete(bucket.name)
            raise
        return bucket

    async def _apply_settings_and_open(
        self, bucket: Bucket, desired: DesiredBucket, complete_until_us: int
    ) -> None:
        for setting, content in desired.settings.items():
            await self._objects.settings.set(bucket.name, setting, content)
        await self._set_rights(bucket, desired.rights)

        def finished(current: Bucket) -> Bucket:
            more = without(current.more, RESTORING, CLOSED_FOR_RESTORE) | (desired.record.more or {})
            if complete_until_us:
                more[FULL_RESTORE_MARK] = complete_until_us
            # A bucket with object locks must keep versioning enabled (LOCK-2).
            suspends = desired.record.versioning == SUSPENDED and LOCK not in more
            return replace(
                current, more=more or None, versioning=SUSPENDED if suspends else current.versioning
            )

        await self._buckets.reconfigure(await self._buckets.find(bucket.name), finished)

    async def _warnings(self, bucket: Bucket, desired: DesiredBucket) -> str:
        warnings = [desired.warning, _date_warning(desired.settings.get(lifecycle.SETTING), "")]
        if not is_encrypted(bucket) and await self._encrypts_new_buckets():
            warnings.append(
                f"bucket {bucket.name!r} is plain, as in the backup; see `atoll bucket set --encrypt`"
            )
        return "; ".join(filter(None, warnings))

    async def _encrypts_new_buckets(self) -> bool:
        policy = await self._objects.keys.policy()
        if policy is not None:
            return policy.new_buckets
        return self._objects.keys.founding  # whether the cluster was created with master keys

    async def _set_rights(self, bucket: Bucket, rights: Mapping[str, str]) -> None:
        """Store rights from the backup, with the ids of the policy's users and tenants converted to this cluster's."""
        await self._objects.rights.change(bucket.name, await self._principals.translate(rights))


def _date_warning(content: bytes | None, prefix: str) -> str:
    """A restore starts the age of an object anew, but a rule with a date deletes at any age, as in S3."""
    below = prefix.encode()
    for rule in () if content is None else lifecycle.Lifecycle.decode(content).rules:
        if rule.enabled and rule.date and (rule.prefix.startswith(below) or below.startswith(rule.prefix)):
            return f"the lifecycle rule {rule.id!r} deletes objects from {rule.date} on, restored ones too"
    return ""


def _is_partial_in_backup(state: CatalogState) -> bool:
    """Whether the backup has only some of the bucket's objects.

    That happens if the cluster that made the backup was itself restoring the bucket at the time, and still had it closed.
    Only then does the saved state have RESTORING."""
    return RESTORING in state["more"]


def _restrictions_only(rights: Mapping[str, str]) -> dict[str, str]:
    """Keep the public access block, the object ownership, and the Deny statements of the policy."""
    kept = {name: text for name, text in rights.items() if name in (BLOCK, OWNERSHIP)}
    if POLICY in rights and (denials := denials_of(rights[POLICY])):
        # These two entries have the ids of the users and tenants that the policy names.
        kept |= {name: text for name, text in rights.items() if name in (PRINCIPALS, CLUSTER)}
        kept[POLICY] = denials
    return kept
