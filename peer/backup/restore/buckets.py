"""Restores a bucket from its saved state in a backup: `prepare` runs before its objects are restored, and `finish` after.

CATALOG-2  Until its objects are restored, a bucket has only its compression and the settings that protect objects. It has
    none that grants access, deletes or refuses an object, or calls a webhook. A bucket that was not created by a restore
    keeps its own settings.

A **full restore**, of the whole backup, first creates all buckets and then fills them. It **reserves** the buckets that it
creates, so that a restore of one bucket, from another backup or time, cannot finish them with other files or rights.
Three optional fields in the bucket's record (`Bucket.more`) track a restore:

- RESTORING names the saved bucket for which this one was created. `finish` removes it.
- CLOSED_FOR_RESTORE makes the bucket answer 503, so that clients do not take missing files for deleted. `finish` removes it.
- RESTORED is present, with the value 0, while the bucket is reserved. If all objects were restored, `finish` sets it to
  `claimed_us`, the time up to which the backup was complete. A repeated run with the same time then skips the bucket.

A bucket's **rights** are the texts of its policy, ACL, CORS rules and the like.

Each result is an `Outcome`: "restored", "there" (it existed), "missing" (a dry run has work left), or "left" (left out).
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from msgspec import UNSET

from peer.access.identity import need_level
from peer.access.places import Place
from peer.access.policy import denials_of
from peer.access.rules import BLOCK, OWNERSHIP, POLICY, PRINCIPALS, owner_of, policy_in
from peer.accounts.records import Limits, limits_of
from peer.accounts.tenants import Tenants
from peer.backup.catalog.buckets import CLUSTER, FORMER, RESTORED, RESTORING
from peer.backup.catalog.common import CatalogState, check_types, from_json, reject_malformed, without
from peer.backup.restore.readers import AccessView
from peer.backup.restore.steps import Note, Outcome
from peer.base.times import SECOND_US
from peer.bucketsettings.places import InRecord, InRegister, InRights
from peer.bucketsettings.table import LIFECYCLE, SETTINGS, TITLE
from peer.errors import Conflict, NotFound, destination_changed
from peer.objects import notifications
from peer.objects.buckets import MAX_SHARDS, RIGHTS
from peer.objects.callers import OPERATORS
from peer.objects.encryption.masters import MissingMaster
from peer.objects.heads import ACL, CLOSED_FOR_RESTORE, COMPRESS, ENABLED, NEVER, SUSPENDED, Bucket
from peer.objects.levels import need
from peer.objects.lifecycle import rules as lifecycle
from peer.objects.names import check_bucket_name
from peer.objects.store import Objects
from peer.objects.versions.from_backup import destination_of
from peer.objects.versions.locks import LOCK, Default
from peer.replication.replica import Replica
from ring.levels import CLOSED_LEVEL, RESTORE_LEVEL

LEVEL: Final = RESTORE_LEVEL  # unused here; an earlier release exported this name, so it stays importable
WITHOUT_SETTINGS: Final = "without its policy, ACL, lifecycle rules and notifications"
EXPIRY_WARNING: Final = (
    "restored versions keep their age, so a lifecycle rule that covers them may delete them again soon"
)


class DesiredBucket(NamedTuple):
    """A bucket as the restore should leave it."""

    record: Bucket
    encrypted: bool
    rights: dict[str, str]
    settings: dict[str, bytes]
    origin: list[str | int]
    """The value for RESTORING: the name and creation time of the bucket in the backup."""
    warning: str = ""
    """Explains to the user how it differs from the backup."""
    is_orphan: bool = False
    """Whether its tenant no longer exists."""

    def is_being_restored_in(self, bucket: Bucket) -> bool:
        return (bucket.more or {}).get(RESTORING) == self.origin

    def as_private_copy(self, warning: str) -> DesiredBucket:
        """Drop the settings that must not carry over to another name or tenant."""
        return self._replace(
            record=replace(self.record, more=without(self.record.more, notifications.RULES) or None),
            rights=without(self.rights, POLICY, PRINCIPALS, CLUSTER, ACL, lifecycle.SETTING),
            settings=without(self.settings, lifecycle.SETTING),
            warning=warning,
        )


class BucketsRestore:
    """In all methods, `name` is the bucket's name in the backup. `into` and `tenant` are empty unless the user has named
    another bucket or tenant. `prefix` is empty unless only the keys under it are restored."""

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

    async def check_can_encrypt(self, encrypted_buckets: Sequence[str]) -> None:
        try:
            if encrypted_buckets:
                await self._require_master_keys()
        except MissingMaster:
            raise Conflict(
                f"the backup's bucket {encrypted_buckets[0][:80]!r} is encrypted, and is restored only as such; give all"
                " peers a master key with --encryption-key-file (it need not be the former one)",
                code="EncryptionKeyMissing",
                status=409,
            ) from None

    async def prepare(
        self,
        name: str,
        state: CatalogState,
        *,
        into: str,
        dry: bool,
        is_full_restore: bool,
        prefix: str = "",
        tenant: str = "",
        close: bool = False,
        claimed_us: int = 0,
    ) -> Outcome:
        """Create the bucket if it is missing. Refuse an existing one that must not receive these objects.

        `close` creates it closed to clients. `claimed_us` is 0 if even a completed bucket must not be skipped."""
        desired = await self._desired_bucket(name, state, into, tenant)
        await self.check_can_encrypt([name] if desired.encrypted else [])
        bucket = await self._find(desired.record.name)
        is_new = bucket is None
        if bucket is None:
            self._require_format_level(desired, close)
            if dry:
                return Outcome("missing", desired.warning)
            # A full restore ignores the cluster's policy of encrypting new buckets.
            encrypted = desired.encrypted or (not is_full_restore and await self._encrypts_new_buckets())
            # Only closed buckets are created ahead of their objects. One that is half restored in the backup itself is not
            # reserved, because it takes a restore from an earlier time to finish it.
            reserve = close and is_full_restore and not _was_half_restored(state)
            bucket = await self._create(desired, encrypted=encrypted, close=close, reserve=reserve)
        if claimed_us and (bucket.more or {}).get(RESTORED) == claimed_us:
            return Outcome("there", is_complete=True)
        await self._check_destination(bucket, desired, name, tenant)
        if not desired.is_being_restored_in(bucket):  # it keeps its own settings
            warning = EXPIRY_WARNING if await self._has_expiry_rule(bucket, prefix.encode()) else ""
            return Outcome(
                "there", warning, destination=destination_of(bucket), is_closed=bucket.is_closed or UNSET
            )
        if not dry:
            await self._set_rights(bucket, _restrictions_only(desired.rights))
        return Outcome(
            "restored" if is_new else "there",
            await self._warnings(bucket, desired),
            destination=destination_of(bucket),
            is_closed=bucket.is_closed or UNSET,
        )

    def _require_format_level(self, desired: DesiredBucket, close: bool) -> None:
        """Raise unless the cluster's storage format is new enough for the bucket, and for its policy (NAMES-2)."""
        need(self._replica.epoch, CLOSED_LEVEL if close else RESTORE_LEVEL)
        if policy := policy_in(desired.rights, desired.record.name):
            need(self._replica.epoch, policy.level)
            # Some statements are valid at an older level too, but older peers interpret them differently.
            need_level(self._replica.epoch, desired.rights[POLICY])

    async def _warnings(self, bucket: Bucket, desired: DesiredBucket) -> str:
        warnings = [desired.warning] if desired.warning else []
        if not _is_encrypted(bucket) and await self._encrypts_new_buckets():
            warnings.append(
                f"bucket {bucket.name!r} is plain, as in the backup; see `atoll bucket set --encrypt`"
            )
        return "; ".join(warnings)

    async def finish(
        self,
        name: str,
        state: CatalogState,
        *,
        into: str,
        dry: bool,
        tenant: str = "",
        destination: str = "",
        prefix: str = "",
        claimed_us: int = 0,
        matches_full_restore: bool = False,
    ) -> Outcome:
        """Give a bucket that `prepare` has created its remaining settings, and open it.

        `destination` is the token from `prepare`, which changes if the bucket is replaced or given to another tenant.
        `claimed_us` is 0 if some objects could not be restored. `matches_full_restore` says that the caller is the full
        restore, or restores the same backup to the same time. Only then is a reserved bucket finished (BACKUP-7)."""
        desired = await self._desired_bucket(name, state, into, tenant)
        if dry:
            bucket = await self._find(desired.record.name)
            return Outcome("missing" if bucket is None or desired.is_being_restored_in(bucket) else "there")
        bucket = await self._buckets.find(desired.record.name, fresh=True)
        if destination not in ("", destination_of(bucket)):
            raise destination_changed(bucket.name)
        is_closed = bucket.is_closed or UNSET
        if not desired.is_being_restored_in(bucket):  # finished already, or not created by a restore
            return Outcome("there", is_closed=is_closed)
        # The bucket is unfinished, so RESTORED can only be a reservation.
        is_reserved_for_other = RESTORED in (bucket.more or ()) and not matches_full_restore
        if prefix and (bucket.is_closed or is_reserved_for_other):
            # This restore has brought only some keys, and the bucket waits for the rest.
            return Outcome("there", is_closed=is_closed)
        if is_reserved_for_other:
            reason = "the unfinished restore of everything may bring other files or rights; repeat it to finish this bucket"
            return Outcome("left", reason, is_closed=is_closed)
        if bucket.is_closed and _was_half_restored(state):
            return Outcome(
                "left",
                "this state of the backup is itself half restored; give an earlier --at",
                is_closed=True,
            )
        await self._apply_settings_and_open(bucket, desired, claimed_us)
        return Outcome("restored")

    async def _apply_settings_and_open(self, bucket: Bucket, desired: DesiredBucket, claimed_us: int) -> None:
        for setting, content in desired.settings.items():
            await self._objects.settings.set(bucket.name, setting, content)
        await self._set_rights(bucket, desired.rights)

        def finished(current: Bucket) -> Bucket:
            more = without(current.more, RESTORING, CLOSED_FOR_RESTORE) | (desired.record.more or {})
            if claimed_us:
                more[RESTORED] = claimed_us
            # A bucket with object locks must keep versioning enabled (LOCK-2).
            suspends = desired.record.versioning == SUSPENDED and LOCK not in more
            return replace(
                current, more=more or None, versioning=SUSPENDED if suspends else current.versioning
            )

        await self._buckets.reconfigure(await self._buckets.find(bucket.name, fresh=True), finished)

    async def open(self, name: str, *, dry: bool) -> Outcome:
        """Open a closed bucket as it is. A restore can still complete it."""
        bucket = await self._buckets.find(name, fresh=True)
        if dry or not bucket.is_closed:
            return Outcome("missing" if bucket.is_closed else "there")
        # None removes the field. With `obeyed`, no peer goes on using the old record from its cache.
        await self._buckets.set_more(bucket, CLOSED_FOR_RESTORE, None, obeyed=True)
        return Outcome("restored")

    async def access_views(
        self, name: str, state: CatalogState, request: Note
    ) -> tuple[list[AccessView], AccessView]:
        """Return the tenant and rights of the source and of the destination, from which the caller finds new readers.

        The source is the key or folder `request.source` of the saved bucket. It is restored as `request.prefix`. Like
        `prepare`, this raises if the destination must not receive the objects."""
        is_folder = not request.source or request.source.endswith("/")
        source = Place(bucket=name, name=request.source, is_folder=is_folder)
        destination = Place(bucket=request.into or name, name=request.prefix, is_folder=is_folder)
        check_bucket_name(destination.bucket)
        bucket = await self._find(destination.bucket)
        if not state:  # the backup has lost the bucket's record, so its tenant and rights are unknown
            current = await self._current_access(destination)
            assert current.bucket is not None
            await self._check_tenant(current.bucket, request.tenant, is_expected=current.tenant == OPERATORS)
            return [AccessView(source, tenant=None, rights={})], current
        saved = _decode_state(name, state)
        desired = await self._desired_bucket(name, state, request.into, request.tenant)
        sources = await self._source_views(source, saved)
        if bucket is not None:
            await self._check_destination(bucket, desired, name, request.tenant)
            if not desired.is_being_restored_in(bucket):  # it keeps its own rights
                return sources, await self._current_access(destination)
        # The destination will get the rights from the backup.
        rights = {} if bucket is None else dict((await self._current_access(destination)).rights)
        rights |= await self._translate_principals(desired.rights)
        return sources, AccessView(destination, (bucket or desired.record).tenant, rights, bucket)

    async def _source_views(self, source: Place, saved: DesiredBucket) -> list[AccessView]:
        """Return the source as it was saved and, if that bucket still exists, also as it is now."""
        as_saved = AccessView(source, saved.record.tenant, await self._translate_principals(saved.rights))
        original = await self._find(source.bucket)
        if original is None or original.created_us != saved.record.created_us:
            return [as_saved]
        if saved.is_being_restored_in(original):  # it has yet to get its saved rights
            return [as_saved, as_saved._replace(bucket=original)]
        return [as_saved, await self._current_access(source)]

    async def _current_access(self, place: Place) -> AccessView:
        """Read the bucket's record and rights, bypassing the cache. Raise NotFound if it does not exist."""
        bucket, rights = await self._objects.rights.judging(place.bucket, fresh=True)
        return AccessView(place, bucket.tenant, rights, bucket)

    async def _check_destination(
        self, bucket: Bucket, desired: DesiredBucket, name: str, tenant: str
    ) -> None:
        """Refuse a bucket that belongs to the wrong tenant, or would store encrypted objects unencrypted."""
        if bucket.name == name:
            # An orphan goes to the operators, but not into an unrelated bucket of theirs that has the same name.
            only_shares_name = desired.is_orphan and bucket.created_us != desired.record.created_us
            is_expected = bucket.tenant == desired.record.tenant and not only_shares_name
        else:
            is_expected = bucket.tenant in (desired.record.tenant, OPERATORS)
        await self._check_tenant(bucket, tenant, is_expected=is_expected)
        if desired.encrypted and not _is_encrypted(bucket):
            raise Conflict(
                f"the backup's bucket {name!r} is encrypted, and {bucket.name!r} is not; encrypt it first, or restore with"
                " --into a new bucket",
                code="InvalidBucketState",
                status=409,
            )

    async def _check_tenant(self, bucket: Bucket, named_tenant: str, *, is_expected: bool) -> None:
        """The bucket's tenant must be the one that the user named or, if none was named, an expected one (CATALOG-3)."""
        if named_tenant:
            is_expected = (await self._tenants.find(named_tenant)).id == bucket.tenant
        if is_expected:
            return
        owner = await self._tenants.get(bucket.tenant)
        alternative = (
            f", or give --tenant {owner.name} to let the users of that tenant read the files" if owner else ""
        )
        raise Conflict(
            f"bucket {bucket.name!r} belongs to another tenant than {named_tenant or 'the one in the backup'};"
            f" restore with --into ANOTHER-BUCKET{alternative}",
            code="BucketAlreadyExists",
            status=409,
        )

    async def _has_expiry_rule(self, bucket: Bucket, prefix: bytes) -> bool:
        content = await self._objects.settings.of(bucket, lifecycle.SETTING)
        rules = () if content is None else lifecycle.Lifecycle.decode(content).rules
        overlapping = (
            rule for rule in rules if rule.prefix.startswith(prefix) or prefix.startswith(rule.prefix)
        )
        return any(rule.enabled and (rule.days or rule.date or rule.old_days) for rule in overlapping)

    async def _desired_bucket(self, name: str, state: CatalogState, into: str, tenant: str) -> DesiredBucket:
        """Adapt the saved bucket to another name, another tenant, or a tenant that no longer exists."""
        check_bucket_name(into or name)
        desired = _decode_state(name, state)
        record = desired.record
        if into and into != name:
            record = replace(self._with_copy_title(record), name=into, created_us=self._replica.env.wall_us())
            desired = desired._replace(record=record).as_private_copy(
                f"bucket {into!r} is made like {name!r}, {WITHOUT_SETTINGS}"
            )
        if tenant and (owner := await self._tenants.find(tenant)).id != record.tenant:
            record = replace(self._with_copy_title(record), tenant=owner.id)
            return desired._replace(record=record).as_private_copy(
                f"bucket {record.name!r} is made for tenant {owner.name} like the backup's {name!r}, {WITHOUT_SETTINGS}"
            )
        try:
            await self._tenants.check_open(record.tenant)
        except NotFound:
            record = replace(desired.record, tenant=OPERATORS)
            desired = desired._replace(record=record, is_orphan=True).as_private_copy(
                f"the tenant of bucket {name!r} is gone, so {record.name!r} belongs to the operators, {WITHOUT_SETTINGS};"
                " `atoll bucket set --tenant` hands it on"
            )
        return desired

    def _with_copy_title(self, record: Bucket) -> Bucket:
        """A copy must not be mistaken for the original. The web UI recognizes this form of title, and lists it last."""
        if not record.more or TITLE.name not in record.more:
            return record
        today = datetime.fromtimestamp(self._replica.env.wall_us() / SECOND_US, UTC).astimezone()
        return replace(record, more=record.more | {TITLE.name: f"Restored {today.day} {today:%b}"})

    async def _find(self, name: str) -> Bucket | None:
        try:
            return await self._buckets.find(name, fresh=True)
        except NotFound:
            return None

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
            more[RESTORED] = 0
        if encrypted:
            await self._objects.keys.set_up()
        # Only a bucket with versioning enabled accepts old versions. If it was suspended, `finish` suspends it again.
        initial = replace(record, more=more, versioning=NEVER if record.versioning == NEVER else ENABLED)
        bucket = await self._buckets.create_like(initial, encrypted=encrypted)
        try:
            await self._tenants.check_open(record.tenant)
        except NotFound:  # the tenant was deleted concurrently (TENANT-1)
            if desired.is_being_restored_in(bucket):
                await self._buckets.delete(bucket.name)
            raise
        return bucket

    async def _encrypts_new_buckets(self) -> bool:
        policy = await self._objects.keys.policy()
        if policy is not None:
            return policy.new_buckets
        # Until a policy is stored, a cluster encrypts if it was created with master keys.
        return self._objects.keys.founding

    async def _set_rights(self, bucket: Bucket, rights: Mapping[str, str]) -> None:
        await self._objects.rights.change(bucket.name, await self._translate_principals(rights))

    async def _translate_principals(self, rights: Mapping[str, str]) -> dict[str, str]:
        """A policy's principal ids derive from the cluster's id. Convert those of another cluster to this one's."""
        texts, this_cluster = without(rights, CLUSTER), self._replica.epoch.cluster_id
        if PRINCIPALS in texts and (cluster := rights.get(CLUSTER, this_cluster)) != this_cluster:
            former = texts[PRINCIPALS]
            ids = {
                name: await self._local_principal_id(name, id, cluster)
                for name, id in json.loads(former).items()
            }
            texts[PRINCIPALS] = json.dumps(ids)
            # A later backup of this bucket saves the original ids instead, as long as the translated ones are unchanged.
            texts[FORMER] = json.dumps([texts[PRINCIPALS], cluster, former])
        return texts

    async def _local_principal_id(self, name: str, id: str, cluster: str) -> str:
        """Find the tenant that had this id in `cluster`. The id of a deleted tenant is kept, and matches nobody."""
        owner, slash, user = id.partition("/")
        async with contextlib.aclosing(self._candidate_tenants(name)) as tenants:
            async for tenant in tenants:
                if owner_of(cluster, tenant) == owner:
                    return owner_of(self._replica.epoch.cluster_id, tenant) + slash + user
        return id

    async def _candidate_tenants(self, principal: str) -> AsyncGenerator[bytes, None]:
        """Yield the ids of all tenants, the likely ones first."""
        yield OPERATORS
        with contextlib.suppress(NotFound):
            yield (await self._tenants.find(principal.removeprefix("arn:aws:iam::").partition(":")[0])).id
        start: bytes | None = b""
        while start is not None:
            page, start = await self._tenants.page(start)
            for tenant in page:
                yield tenant.id


def _is_encrypted(bucket: Bucket) -> bool:
    return bool(bucket.key_number)


def _was_half_restored(state: CatalogState) -> bool:
    """Whether the backup saved the bucket while an earlier restore was still filling it."""
    return RESTORING in state["more"]


def _decode_state(name: str, state: CatalogState) -> DesiredBucket:
    with reject_malformed(f"the bucket {name[:80]!r}"):
        fields = from_json(state)
        encrypted = check_types(fields.pop("encrypted"), bool)
        rights = check_types(fields.pop("rights"), dict[str, str])
        settings = check_types(fields.pop("settings"), dict[str, bytes])
        fields |= {"id": b"", "name": name, "generation": 1, "tenant": bytes.fromhex(fields["tenant"])}
        Bucket(**fields)  # refuses unknown fields
        more = without(check_types(fields["more"], dict[str, Any]), RIGHTS, RESTORING)
        record = check_types(fields | {"more": more or None}, Bucket)
        if not 1 <= record.shards <= MAX_SHARDS or record.versioning not in (NEVER, ENABLED, SUSPENDED):
            raise ValueError
        _validate_settings(record, rights, settings)
    return DesiredBucket(record, encrypted, rights, settings, [name, record.created_us])


def _validate_settings(record: Bucket, rights: Mapping[str, str], settings: Mapping[str, bytes]) -> None:
    """Parse every setting now, so that a malformed one fails the restore rather than later requests."""
    check_types(json.loads(rights.get(PRINCIPALS, "{}")), dict[str, str])
    policy_in(rights, record.name)
    # A setting is stored in the bucket's record, among its rights, or in a row of its own (a register).
    values_by_place: dict[type, Mapping[str, Any]] = {
        InRecord: record.more or {},
        InRights: rights,
        InRegister: settings,
    }
    for setting in SETTINGS:
        # Lifecycle rules have a special place in the cluster, but the backup saves them like any register.
        place = InRegister(lifecycle.SETTING) if setting is LIFECYCLE else setting.place
        if isinstance(place, InRecord | InRights | InRegister) and place.name in values_by_place[type(place)]:
            setting.load(values_by_place[type(place)][place.name])
    check_types(list(limits_of(record)), Limits)


def _restrictions_only(rights: Mapping[str, str]) -> dict[str, str]:
    """Keep the public access block, the object ownership, and the Deny statements of the policy."""
    kept = {name: text for name, text in rights.items() if name in (BLOCK, OWNERSHIP)}
    if POLICY in rights and (denials := denials_of(rights[POLICY])):
        kept |= {name: text for name, text in rights.items() if name in (PRINCIPALS, CLUSTER)}
        kept[POLICY] = denials
    return kept
