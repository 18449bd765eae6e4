"""Decodes a bucket's saved state, the JSON that a backup has of its configuration, and adapts it to where it is restored.

If the restored bucket has another name or tenant than the saved one, it is a private copy: it does not get the policy, ACL,
lifecycle rules and notifications, which were meant for the original.
"""

import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from atoll.errors import NotFound
from peer.base.times import SECOND_US
from peer.identity.access.rules import POLICY, PRINCIPALS, policy_in
from peer.identity.accounts.records import Limits, limits_of
from peer.identity.accounts.tenants import Tenants
from peer.objects import notifications
from peer.objects.buckets import MAX_SHARDS, RIGHTS
from peer.objects.callers import OPERATORS
from peer.objects.heads import ACL, ENABLED, NEVER, SUSPENDED, Bucket
from peer.objects.lifecycle import rules as lifecycle
from peer.objects.names import check_bucket_name
from peer.replication.replica import Replica
from peer.services.backup.catalog.buckets import CLUSTER, RESTORING
from peer.services.backup.catalog.common import (
    CatalogState,
    check_types,
    from_json,
    reject_malformed,
    without,
)
from peer.services.bucketsettings.places import InRecord, InRegister, InRights
from peer.services.bucketsettings.table import LIFECYCLE, SETTINGS, TITLE

WITHOUT_SETTINGS: Final = "without its policy, ACL, lifecycle rules and notifications"


class DesiredBucket(NamedTuple):
    """A bucket as the restore should leave it."""

    record: Bucket
    """Name, tenant and versioning. Its dictionary `more` has the small optional settings."""
    encrypted: bool
    rights: dict[str, str]
    settings: dict[str, bytes]
    """The remaining settings, each of which is stored in a database row of its own."""
    origin: list[str | int]
    """The name and creation time of the bucket in the backup."""
    warning: str = ""
    """Explains to the user how it differs from the backup."""
    is_orphan: bool = False
    """Whether its tenant no longer exists."""

    def is_being_restored_in(self, bucket: Bucket) -> bool:
        """Whether a restore has created `bucket` from this saved bucket, and has not finished it yet."""
        return (bucket.more or {}).get(RESTORING) == self.origin

    def as_private_copy(self, warning: str) -> DesiredBucket:
        return self._replace(
            record=replace(self.record, more=without(self.record.more, notifications.RULES) or None),
            rights=without(self.rights, POLICY, PRINCIPALS, CLUSTER, ACL, lifecycle.SETTING),
            settings=without(self.settings, lifecycle.SETTING),
            warning=warning,
        )


async def desired_bucket(
    replica: Replica, tenants: Tenants, name: str, state: CatalogState, *, into: str, tenant: str
) -> DesiredBucket:
    check_bucket_name(into or name)
    desired = decode_saved_bucket(name, state)
    record = desired.record
    if into and into != name:
        record = replace(_with_copy_title(record, replica), name=into, created_us=replica.env.wall_us())
        desired = desired._replace(record=record).as_private_copy(
            f"bucket {into!r} is made like {name!r}, {WITHOUT_SETTINGS}"
        )
    if tenant and (owner := await tenants.find(tenant)).id != record.tenant:
        record = replace(_with_copy_title(record, replica), tenant=owner.id)
        return desired._replace(record=record).as_private_copy(
            f"bucket {record.name!r} is made for tenant {owner.name} like the backup's {name!r}, {WITHOUT_SETTINGS}"
        )
    try:
        await tenants.check_open(record.tenant)
    except NotFound:  # the tenant was deleted, or is being deleted
        record = replace(desired.record, tenant=OPERATORS)
        desired = desired._replace(record=record, is_orphan=True).as_private_copy(
            f"the tenant of bucket {name!r} is gone, so {record.name!r} belongs to the operators, {WITHOUT_SETTINGS};"
            " `atoll bucket set --tenant` hands it on"
        )
    return desired


def _with_copy_title(record: Bucket, replica: Replica) -> Bucket:
    """A copy must not be mistaken for the original. The web UI recognizes this form of title, and lists it last."""
    if not record.more or TITLE.name not in record.more:
        return record
    today = datetime.fromtimestamp(replica.env.wall_us() / SECOND_US, UTC).astimezone()
    return replace(record, more=record.more | {TITLE.name: f"Restored {today.day} {today:%b}"})


def decode_saved_bucket(name: str, state: CatalogState) -> DesiredBucket:
    """Return the bucket as the backup has it. Raise if its state is malformed."""
    with reject_malformed(f"the bucket {name[:80]!r}"):
        fields = from_json(state)
        encrypted = check_types(fields.pop("encrypted"), bool)
        rights = check_types(fields.pop("rights"), dict[str, str])
        settings = check_types(fields.pop("settings"), dict[str, bytes])
        # The backup has no `id` and `generation`. These are placeholders until the bucket is created.
        fields |= {"id": b"", "name": name, "generation": 1, "tenant": bytes.fromhex(fields["tenant"])}
        Bucket(**fields)  # refuses unknown fields
        # RIGHTS (where the rights were stored) and RESTORING are internal notes of the old cluster.
        more = without(check_types(fields["more"], dict[str, Any]), RIGHTS, RESTORING)
        record = check_types(fields | {"more": more or None}, Bucket)
        if not 1 <= record.shards <= MAX_SHARDS or record.versioning not in (NEVER, ENABLED, SUSPENDED):
            raise ValueError
        _validate_settings(record, rights, settings)
    return DesiredBucket(record, encrypted, rights, settings, origin=[name, record.created_us])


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
