"""Checks that a bucket may receive the objects of a restore.

`desired` is the bucket that the restore would create if there were none. Two things must not happen. Objects must not reach
the users of another tenant unasked (CATALOG-3), and encrypted objects must not be stored unencrypted.
"""

from collections.abc import Awaitable, Callable, Sequence

from atoll.errors import Conflict, NotFound
from peer.identity.accounts.tenants import Tenants
from peer.objects.callers import OPERATORS
from peer.objects.encryption.masters import MissingMaster
from peer.objects.heads import Bucket
from peer.objects.store import Objects
from peer.services.backup.restore.desired_bucket import DesiredBucket


async def find_bucket(objects: Objects, name: str) -> Bucket | None:
    """Read the bucket's record, bypassing the cache."""
    try:
        return await objects.buckets.find(name)
    except NotFound:
        return None


def is_encrypted(bucket: Bucket) -> bool:
    return bool(bucket.key_number)


async def check_can_encrypt(
    encrypted_buckets: Sequence[str], require_master_keys: Callable[[], Awaitable[object]]
) -> None:
    """Raise if there are encrypted buckets to restore, but a peer has no master key."""
    try:
        if encrypted_buckets:
            await require_master_keys()
    except MissingMaster:
        raise Conflict(
            f"the backup's bucket {encrypted_buckets[0][:80]!r} is encrypted, and is restored only as such; give all"
            " peers a master key with --encryption-key-file (it need not be the former one)",
            code="EncryptionKeyMissing",
            status=409,
        ) from None


async def check_destination(
    tenants: Tenants, bucket: Bucket, desired: DesiredBucket, *, saved_name: str, named_tenant: str
) -> None:
    """Refuse an existing `bucket` that has the wrong tenant, or lacks encryption.

    `saved_name` is the bucket's name in the backup. `named_tenant` is the value of `--tenant`, or ""."""
    if bucket.name == saved_name:
        # A bucket whose tenant was deleted (an orphan) is restored for the operators' tenant. But the operators may have
        # created a bucket of that name for another purpose, and that one must not receive the objects.
        only_shares_name = desired.is_orphan and bucket.created_us != desired.record.created_us
        is_expected = bucket.tenant == desired.record.tenant and not only_shares_name
    else:  # the user has chosen this bucket with `--into`
        is_expected = bucket.tenant in (desired.record.tenant, OPERATORS)
    await check_tenant(tenants, bucket, named_tenant, is_expected=is_expected)
    if desired.encrypted and not is_encrypted(bucket):
        raise Conflict(
            f"the backup's bucket {saved_name!r} is encrypted, and {bucket.name!r} is not; encrypt it first, or restore with"
            " --into a new bucket",
            code="InvalidBucketState",
            status=409,
        )


async def check_tenant(tenants: Tenants, bucket: Bucket, named_tenant: str, *, is_expected: bool) -> None:
    """Raise unless the bucket belongs to `named_tenant`. If the user has named no tenant, raise unless `is_expected`."""
    if named_tenant:
        is_expected = (await tenants.find(named_tenant)).id == bucket.tenant
    if is_expected:
        return
    owner = await tenants.get(bucket.tenant)
    alternative = (
        f", or with --tenant {owner.name} to let the users of that tenant read the files" if owner else ""
    )
    raise Conflict(
        f"bucket {bucket.name!r} belongs to another tenant than {named_tenant or 'the one in the backup'};"
        f" restore this bucket alone, with --into ANOTHER-BUCKET{alternative}",
        code="BucketAlreadyExists",
        status=409,
    )
