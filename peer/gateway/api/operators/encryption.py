"""Encryption at rest: /v1/cluster/encryption, and how both ports switch it on for a bucket."""

from contextlib import suppress
from typing import Final

from msgspec import Struct

from atoll.errors import AtollError, Conflict, Unavailable
from peer.base.shapes import Count
from peer.gateway.api.arguments import Nothing
from peer.gateway.api.context import ApiContext, Call
from peer.gateway.api.declare import route
from peer.identity.access.actions import Action
from peer.objects.encryption.backfill import checked_mark
from peer.objects.encryption.masters import FIRST_KEY_STEPS, MissingMaster, missing_master
from peer.objects.lifecycle.upkeep import BUCKETS_PER_PAGE, Upkeep
from peer.objects.store import Objects
from peer.services.backup.records import BackupTable
from peer.services.bucketsettings.table import ENCRYPTION, Encrypted

MASTER_MISSING: Final = (
    409,
    "EncryptionKeyMissing: another peer lacks the newest master key, and could not serve what is encrypted next. Nothing"
    " changed.",
)


class NodeEncryption(Struct):
    """The master keys and the progress of encryption on one peer. A peer that does not answer has no keys and counts of
    0."""

    name: str
    masters: list[str]
    """Fingerprints of the master keys that this peer has, the newest first."""
    answered: bool
    problem: str
    """Why the peer's master keys cannot be read; empty if they can."""
    rewritten: Count
    """How many objects and versions from before their bucket was encrypted this peer has encrypted since its start."""
    left: Count
    """How many plain objects the peer is working on, or failed to encrypt at the last try. The peer may not have found all
    of them yet."""
    checked: bool
    """Whether the peer has examined its part of all encrypted buckets, and found no plain object left."""


class Encryption(Struct):
    """The cluster's settings for encryption."""

    new_buckets: bool
    """Whether buckets are encrypted from their creation on."""
    master: str | None
    """The fingerprint of the master key that encrypts the buckets' keys; null as long as nothing was encrypted."""
    nodes: list[NodeEncryption]


class EncryptionChange(Struct):
    new_buckets: bool


class Rotated(Struct):
    """How many bucket keys had been encrypted with another master key."""

    sealed: Count


@route("POST /v1/cluster/encryption", "change_cluster", Action.Operate, errors=[MASTER_MISSING])
async def set_encryption(call: Call, body: EncryptionChange) -> Encryption:
    """Set whether new buckets are encrypted from their creation on.

    The answering peer needs a master key, even to turn the setting off. The data disks stay sealed then, and need the master
    key or a plain copy of the cluster key to start.
    """
    call.audit("encryption.set", "new buckets" if body.new_buckets else "no new buckets")
    if body.new_buckets:
        await need_masters(call)
    await call.objects.keys.set_policy(body.new_buckets)
    return await encryption(call)


@route("POST /v1/cluster/encryption/rotate", "change_cluster", Action.Operate, errors=[MASTER_MISSING])
async def rotate_master(call: Call, body: Nothing) -> Rotated:
    """Encrypt the keys of all buckets with the newest master key, which this peer first reads again.

    No data is rewritten. After the answer, the older master keys are no longer needed.
    """
    call.audit("encryption.rotate")
    keys = call.objects.keys
    await keys.masters.renew()
    return Rotated(await keys.rotate(await need_masters(call)))


@route("GET /v1/cluster/encryption", "view_cluster", Action.Operate)
async def encryption(call: Call) -> Encryption:
    """Show whether new buckets are encrypted, and which peers have the master key."""
    policy = await call.objects.keys.policy()
    reports = await call.context.cluster.poll_reports()
    expected_mark = None if policy is None else await _expected_mark(call)
    nodes = []
    for member in call.context.replica.epoch.members:
        report = reports.get(member.id, {})
        state = report.get("encryption") or {}
        workers = report.get("healing", {}).get("workers", ())
        detail: dict[str, int] = next((w["detail"] for w in workers if w["name"] == Upkeep.name), {})
        nodes.append(
            NodeEncryption(
                name=member.name,
                masters=list(state.get("masters", ())),
                answered=member.id in reports,
                problem=str(state.get("problem", "")),
                rewritten=int(detail.get("encrypted", 0)),
                left=int(detail.get("plain", 0)),
                checked=state.get("checked", "") == expected_mark,
            )
        )
    return Encryption(
        new_buckets=policy is not None and policy.new_buckets,
        master=None if policy is None else policy.master.hex(),
        nodes=sorted(nodes, key=lambda node: node.name),
    )


async def _expected_mark(call: Call) -> str | None:
    """The mark that a peer reports once it has checked all encrypted buckets; None if they cannot be listed."""
    encrypted: list[bytes] = []
    after: str | None = ""
    while after is not None:
        try:
            buckets, after = await call.objects.buckets.page(after, BUCKETS_PER_PAGE)
        except Unavailable:
            return None
        encrypted += [bucket.id for bucket in buckets if bucket.key_number]
    return checked_mark(call.context.replica.tag, encrypted)


async def encrypt_bucket(
    context: ApiContext, objects: Objects, name: str, *, may_end_backup: bool = False
) -> None:
    """Switch a bucket's encryption on. Raises the errors of `need_masters`, and Conflict if only plain backups copy it."""
    # Find the bucket first, so that a sender without access learns nothing about master keys.
    bucket = await objects.buckets.find(name)
    await _shared_master(context, objects)
    if not bucket.key_number and not may_end_backup:
        await _check_backup_coverage(context, name)
    await objects.keys.set_up()
    await ENCRYPTION.change(objects, context, name, Encrypted(True))
    with suppress(AtollError):  # only saves time: upkeep also starts by itself (UPKEEP-5)
        await context.workers.command("start", Upkeep.name, None, 0.0)


async def _check_backup_coverage(context: ApiContext, name: str) -> None:
    backups = await BackupTable(context.replica).all()
    recipients = [backup.recipient for backup in backups if not backup.buckets or name in backup.buckets]
    if recipients and not any(recipients):
        raise Conflict(
            f"bucket {name!r} was not encrypted, because only a plain backup copies it, and that leaves out encrypted"
            " buckets. An operator first adds an encrypted backup: `age-keygen -o backup.key`, then `atoll backup add"
            " NAME --to TARGET --encrypt-to $(age-keygen -y backup.key)`",
            code="InvalidBucketState",
            status=409,
        )


async def need_masters(call: Call) -> bytes:
    """Return the fingerprint of this peer's newest master key. Raises MissingMaster if it has none.

    Raises Conflict if another peer that answers lacks that key, because it could not serve what is encrypted next.
    """
    return await _shared_master(call.context, call.objects)


async def _shared_master(context: ApiContext, objects: Objects) -> bytes:
    keys = objects.keys
    fingerprints = keys.masters.fingerprints
    if not fingerprints:
        await keys.check_master()
        raise missing_master(keys.lacking) if keys.knows_of_master else MissingMaster(FIRST_KEY_STEPS)
    newest = fingerprints[0].hex()
    reports = await context.cluster.poll_reports(force=True)
    lacking = [
        member.name
        for member in context.replica.epoch.members
        if member.id in reports
        and newest not in (reports[member.id].get("encryption") or {}).get("masters", ())
    ]
    if lacking:
        raise Conflict(
            f"the master key {newest} is missing on {', '.join(sorted(lacking))}; give it to all peers first, see"
            " --encryption-key-file",
            code="EncryptionKeyMissing",
            status=409,
        )
    return fingerprints[0]
