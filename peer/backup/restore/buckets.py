"""Takes the states of `.buckets` back in, in two steps.

CATALOG-2  Until its objects are in, a bucket has only the settings that protect them, and its compression. None
    that grants access, removes or refuses an object, or tells a webhook. A bucket that no restore has made keeps its own
    settings.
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
from peer.backup.restore.readers import Side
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

LEVEL: Final = RESTORE_LEVEL  # released name
NOT_FOR_OTHERS: Final = "without its policy, ACL, lifecycle rules and notifications"
EXPIRES: Final = (
    "restored versions keep their age, so a lifecycle rule that covers them may delete them again soon"
)


class Wanted(NamedTuple):
    """A bucket as it is to be. `note`: how that differs from the backup."""

    record: Bucket
    encrypted: bool
    rights: dict[str, str]
    settings: dict[str, bytes]
    mark: list[str | int]
    """The value of RESTORING: name and creation time of the bucket in the backup."""
    note: str = ""
    is_orphan: bool = False

    def has_made(self, bucket: Bucket) -> bool:
        """Whether the bucket was made for this one, and is not finished."""
        return (bucket.more or {}).get(RESTORING) == self.mark

    def private(self, note: str) -> Wanted:
        """For another name or tenant: without what was meant for the former one."""
        return self._replace(
            record=replace(self.record, more=without(self.record.more, notifications.RULES) or None),
            rights=without(self.rights, POLICY, PRINCIPALS, CLUSTER, ACL, lifecycle.SETTING),
            settings=without(self.settings, lifecycle.SETTING),
            note=note,
        )


class BucketsRestore:
    """See `CatalogRestore`. `into`: the bucket that takes the objects, if it is not `name`."""

    def __init__(
        self, replica: Replica, objects: Objects, tenants: Tenants, need_masters: Callable[[], Awaitable[object]]
    ) -> None:  # fmt: skip
        self._replica = replica
        self._objects = objects
        self._buckets = objects.buckets
        self._tenants = tenants
        self._need_masters = need_masters

    async def need_masters(self, encrypted: Sequence[str]) -> None:
        """Refuse unless buckets can be encrypted, if any are named."""
        try:
            if encrypted:
                await self._need_masters()
        except MissingMaster:
            raise Conflict(
                f"the backup's bucket {encrypted[0][:80]!r} is encrypted, and is restored only as such; give all peers a"
                " master key with --encryption-key-file (it need not be the former one)",
                code="EncryptionKeyMissing", status=409,
            ) from None  # fmt: skip

    async def before(
        self,
        name: str,
        state: CatalogState,
        *,
        into: str,
        dry: bool,
        everything: bool,
        prefix: str = "",
        tenant: str = "",
        close: bool = False,
        claimed_us: int = 0,
    ) -> Outcome:
        """Make the bucket if it is missing. Refuse one that must not take these objects. The cluster's policy for
        encryption applies unless `everything` is restored."""
        wanted = await self._wanted(name, state, into, tenant)
        await self.need_masters([name] if wanted.encrypted else [])
        bucket = await self._find(wanted.record.name)
        is_new = bucket is None
        if bucket is None:
            need(self._replica.epoch, CLOSED_LEVEL if close else RESTORE_LEVEL)
            if policy := policy_in(wanted.rights, wanted.record.name):  # NAMES-2
                need(self._replica.epoch, policy.level)
                need_level(self._replica.epoch, wanted.rights[POLICY])
            if dry:
                return Outcome("missing", wanted.note)
            encrypted = wanted.encrypted or (not everything and await self._encrypts_new())
            is_reserved = close and everything and RESTORING not in state["more"]
            bucket = await self._create(wanted, encrypted, close, is_reserved)
        if claimed_us and (bucket.more or {}).get(RESTORED) == claimed_us:
            return Outcome("there", is_complete=True)
        await self._check_fit(bucket, wanted, name, tenant)
        if not wanted.has_made(bucket):
            why = EXPIRES if await self._expires(bucket, prefix.encode()) else ""
            return Outcome(
                "there", why, destination=destination_of(bucket), is_closed=bucket.is_closed or UNSET
            )
        if not dry:
            await self._set_rights(bucket, _restricting(wanted.rights))
        notes = [wanted.note] if wanted.note else []
        if not bucket.key_number and await self._encrypts_new():
            notes.append(
                f"bucket {bucket.name!r} is plain, as in the backup; see `atoll bucket set --encrypt`"
            )
        return Outcome(
            "restored" if is_new else "there",
            "; ".join(notes),
            destination=destination_of(bucket),
            is_closed=bucket.is_closed or UNSET,
        )

    async def after(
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
        as_everything: bool = False,
    ) -> Outcome:
        """Give a bucket that `before` has made the rest of its settings. Open it, unless only a `prefix` was restored.
        One that a restore of everything has made is finished only `as_everything` would (BACKUP-7)."""
        wanted = await self._wanted(name, state, into, tenant)
        if dry:
            bucket = await self._find(wanted.record.name)
            return Outcome("missing" if bucket is None or wanted.has_made(bucket) else "there")
        bucket = await self._buckets.find(wanted.record.name, fresh=True)
        if destination not in ("", destination_of(bucket)):
            raise destination_changed(bucket.name)
        is_reserved = RESTORED in (bucket.more or ()) and not as_everything
        if not wanted.has_made(bucket) or (prefix and (bucket.is_closed or is_reserved)):
            return Outcome("there", is_closed=bucket.is_closed or UNSET)
        if is_reserved:
            why = "the unfinished restore of everything may bring other files or rights; repeat it to finish this bucket"
            return Outcome("left", why, is_closed=bucket.is_closed or UNSET)
        if bucket.is_closed and RESTORING in state["more"]:
            return Outcome(
                "left",
                "this state of the backup is itself half restored; give an earlier --at",
                is_closed=True,
            )
        for setting, content in wanted.settings.items():
            await self._objects.settings.set(bucket.name, setting, content)
        await self._set_rights(bucket, wanted.rights)

        def finished(now: Bucket) -> Bucket:
            more = without(now.more, RESTORING, CLOSED_FOR_RESTORE) | (wanted.record.more or {})
            more |= {RESTORED: claimed_us} if claimed_us else {}
            suspends = wanted.record.versioning == SUSPENDED and LOCK not in more  # LOCK-2
            return replace(now, more=more or None, versioning=SUSPENDED if suspends else now.versioning)

        await self._buckets.reconfigure(await self._buckets.find(bucket.name, fresh=True), finished)
        return Outcome("restored")

    async def open(self, name: str, *, dry: bool) -> Outcome:
        """Open a closed bucket as it is. A restore can still complete it."""
        bucket = await self._buckets.find(name, fresh=True)
        if dry or not bucket.is_closed:
            return Outcome("missing" if bucket.is_closed else "there")
        await self._buckets.set_more(bucket, CLOSED_FOR_RESTORE, None, obeyed=True)
        return Outcome("restored")

    async def sides(self, name: str, state: CatalogState, note: Note) -> tuple[list[Side], Side]:
        """The sources and the destination, as `Readers` takes them. Refuses what `before` would."""
        source = Place(name, note.source, not note.source or note.source.endswith("/"))
        place = Place(note.into or name, note.prefix, source.is_folder)
        check_bucket_name(place.bucket)
        bucket = await self._find(place.bucket)
        if not state:  # the target has lost the bucket's record
            destination = await self._side(place)
            assert destination.bucket is not None
            await self._check_tenant(destination.bucket, note.tenant, fits=destination.tenant == OPERATORS)
            return [Side(source, None, {})], destination
        saved, wanted = _saved(name, state), await self._wanted(name, state, note.into, note.tenant)
        sources = [Side(source, saved.record.tenant, await self._translated(saved.rights))]
        present = await self._find(name)
        if present and present.created_us == saved.record.created_us:
            is_unfinished = saved.has_made(present)
            sources.append(sources[0]._replace(bucket=present) if is_unfinished else await self._side(source))
        if bucket is not None:
            await self._check_fit(bucket, wanted, name, note.tenant)
            if not wanted.has_made(bucket):
                return sources, await self._side(place)
        rights = {} if bucket is None else dict((await self._side(place)).rights)
        rights |= await self._translated(wanted.rights)
        return sources, Side(place, (bucket or wanted.record).tenant, rights, bucket)

    async def _side(self, place: Place) -> Side:
        bucket, rights = await self._objects.rights.judging(place.bucket, fresh=True)
        return Side(place, bucket.tenant, rights, bucket)

    async def _check_fit(self, bucket: Bucket, wanted: Wanted, name: str, tenant: str) -> None:
        if bucket.name == name:
            is_namesake = wanted.is_orphan and bucket.created_us != wanted.record.created_us
            fits = bucket.tenant == wanted.record.tenant and not is_namesake
        else:
            fits = bucket.tenant in (wanted.record.tenant, OPERATORS)
        await self._check_tenant(bucket, tenant, fits=fits)
        if wanted.encrypted and not bucket.key_number:
            raise Conflict(
                f"the backup's bucket {name!r} is encrypted, and {bucket.name!r} is not; encrypt it first, or restore with"
                " --into a new bucket",
                code="InvalidBucketState",
                status=409,
            )

    async def _check_tenant(self, bucket: Bucket, named: str, *, fits: bool) -> None:
        """CATALOG-3. `fits`: the bucket's tenant need not be named."""
        if (await self._tenants.find(named)).id == bucket.tenant if named else fits:
            return
        owner = await self._tenants.get(bucket.tenant)
        way = (
            f", or give --tenant {owner.name} to let the users of that tenant read the files" if owner else ""
        )
        raise Conflict(
            f"bucket {bucket.name!r} belongs to another tenant than {named or 'the one in the backup'};"
            f" restore with --into ANOTHER-BUCKET{way}",
            code="BucketAlreadyExists",
            status=409,
        )

    async def _expires(self, bucket: Bucket, prefix: bytes) -> bool:
        content = await self._objects.settings.of(bucket, lifecycle.SETTING)
        rules = () if content is None else lifecycle.Lifecycle.decode(content).rules
        near = (rule for rule in rules if rule.prefix.startswith(prefix) or prefix.startswith(rule.prefix))
        return any(rule.enabled and (rule.days or rule.date or rule.old_days) for rule in near)

    async def _wanted(self, name: str, state: CatalogState, into: str, tenant: str) -> Wanted:
        check_bucket_name(into or name)
        wanted = _saved(name, state)
        record = wanted.record
        if into and into != name:
            record = replace(self._retitled(record), name=into, created_us=self._replica.env.wall_us())
            wanted = wanted._replace(record=record).private(
                f"bucket {into!r} is made like {name!r}, {NOT_FOR_OTHERS}"
            )
        if tenant and (owner := await self._tenants.find(tenant)).id != record.tenant:
            return wanted._replace(record=replace(self._retitled(record), tenant=owner.id)).private(
                f"bucket {record.name!r} is made for tenant {owner.name} like the backup's {name!r}, {NOT_FOR_OTHERS}"
            )
        try:
            await self._tenants.check_open(record.tenant)
        except NotFound:
            wanted = wanted._replace(record=replace(wanted.record, tenant=OPERATORS), is_orphan=True).private(
                f"the tenant of bucket {name!r} is gone, so {record.name!r} belongs to the operators, {NOT_FOR_OTHERS};"
                " `atoll bucket set --tenant` hands it on"
            )
        return wanted

    def _retitled(self, record: Bucket) -> Bucket:
        """The copy of a drive must not pass for the drive. The page knows this form of title, and lists it last."""
        if not record.more or TITLE.name not in record.more:
            return record
        today = datetime.fromtimestamp(self._replica.env.wall_us() / SECOND_US, UTC).astimezone()
        return replace(record, more=record.more | {TITLE.name: f"Restored {today.day} {today:%b}"})

    async def _find(self, name: str) -> Bucket | None:
        try:
            return await self._buckets.find(name, fresh=True)
        except NotFound:
            return None

    async def _create(self, wanted: Wanted, encrypted: bool, close: bool, is_reserved: bool) -> Bucket:
        record = wanted.record
        more: dict[str, object] = {RESTORING: wanted.mark}
        more |= {LOCK: list(Default())} if LOCK in (record.more or {}) else {}
        more |= {TITLE.name: title} if (title := (record.more or {}).get(TITLE.name)) else {}
        more |= {COMPRESS: True} if record.compresses else {}
        more |= {CLOSED_FOR_RESTORE: True} if close else {}
        more |= {RESTORED: 0} if is_reserved else {}
        if encrypted:
            await self._objects.keys.set_up()
        first = replace(record, more=more, versioning=record.versioning and ENABLED)
        bucket = await self._buckets.create_like(first, encrypted=encrypted)
        try:
            await self._tenants.check_open(record.tenant)
        except NotFound:  # TENANT-1
            if wanted.has_made(bucket):
                await self._buckets.delete(bucket.name)
            raise
        return bucket

    async def _encrypts_new(self) -> bool:
        policy = await self._objects.keys.policy()
        return self._objects.keys.founding if policy is None else policy.new_buckets

    async def _set_rights(self, bucket: Bucket, rights: Mapping[str, str]) -> None:
        await self._objects.rights.change(bucket.name, await self._translated(rights))

    async def _translated(self, rights: Mapping[str, str]) -> dict[str, str]:
        """The rights with this cluster's ids of principals."""
        texts, here = without(rights, CLUSTER), self._replica.epoch.cluster_id
        if PRINCIPALS in texts and (cluster := rights.get(CLUSTER, here)) != here:
            former = texts[PRINCIPALS]
            ids = {name: await self._principal(name, id, cluster) for name, id in json.loads(former).items()}
            texts[PRINCIPALS] = json.dumps(ids)
            texts[FORMER] = json.dumps([texts[PRINCIPALS], cluster, former])
        return texts

    async def _principal(self, name: str, id: str, cluster: str) -> str:
        """This cluster's id for a principal of another one. That of a deleted tenant stays, and matches nobody."""
        owner, slash, user = id.partition("/")
        async with contextlib.aclosing(self._candidates(name)) as tenants:
            async for tenant in tenants:
                if owner_of(cluster, tenant) == owner:
                    return owner_of(self._replica.epoch.cluster_id, tenant) + slash + user
        return id

    async def _candidates(self, principal: str) -> AsyncGenerator[bytes, None]:
        """The ids of all tenants, the likely ones first."""
        yield OPERATORS
        with contextlib.suppress(NotFound):
            yield (await self._tenants.find(principal.removeprefix("arn:aws:iam::").partition(":")[0])).id
        start: bytes | None = b""
        while start is not None:
            page, start = await self._tenants.page(start)
            for tenant in page:
                yield tenant.id


def _saved(name: str, state: CatalogState) -> Wanted:
    with reject_malformed(f"the bucket {name[:80]!r}"):
        fields = from_json(state)
        encrypted = check_types(fields.pop("encrypted"), bool)
        rights = check_types(fields.pop("rights"), dict[str, str])
        settings = check_types(fields.pop("settings"), dict[str, bytes])
        fields |= {"id": b"", "name": name, "generation": 1, "tenant": bytes.fromhex(fields["tenant"])}
        Bucket(**fields)  # refuses unknown fields
        record = check_types(
            fields
            | {"more": without(check_types(fields["more"], dict[str, Any]), RIGHTS, RESTORING) or None},
            Bucket,
        )
        if not 1 <= record.shards <= MAX_SHARDS or record.versioning not in (NEVER, ENABLED, SUSPENDED):
            raise ValueError
        _try_reading(record, rights, settings)
    return Wanted(record, encrypted, rights, settings, [name, record.created_us])


def _try_reading(record: Bucket, rights: Mapping[str, str], settings: Mapping[str, bytes]) -> None:
    """Raise what requests would raise if these settings were stored."""
    check_types(json.loads(rights.get(PRINCIPALS, "{}")), dict[str, str])
    policy_in(rights, record.name)
    places: dict[type, Mapping[str, Any]] = {
        InRecord: record.more or {},
        InRights: rights,
        InRegister: settings,
    }
    for setting in SETTINGS:
        place = InRegister(lifecycle.SETTING) if setting is LIFECYCLE else setting.place
        if isinstance(place, InRecord | InRights | InRegister) and place.name in places[type(place)]:
            setting.load(places[type(place)][place.name])
    check_types(list(limits_of(record)), Limits)


def _restricting(rights: Mapping[str, str]) -> dict[str, str]:
    kept = {name: text for name, text in rights.items() if name in (BLOCK, OWNERSHIP)}
    if POLICY in rights and (denials := denials_of(rights[POLICY])):
        kept |= {name: text for name, text in rights.items() if name in (PRINCIPALS, CLUSTER)} | {
            POLICY: denials
        }
    return kept
