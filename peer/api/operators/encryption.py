"""Encryption at rest: /v1/cluster/encryption."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from peer.access.actions import Action
from peer.api.arguments import Nothing
from peer.api.context import Call
from peer.api.declare import route
from peer.base.shapes import Count
from peer.errors import Conflict, Unavailable
from peer.objects.encryption.backfill import checked_mark
from peer.objects.encryption.masters import missing_master
from peer.objects.lifecycle.upkeep import BUCKETS_A_PAGE, Upkeep

MASTER_MISSING: Final = (
    409,
    "EncryptionKeyMissing: another peer lacks the newest master key, and could not serve what is encrypted next. Nothing"
    " changed.",
)


class NodeEncryption(Struct):
    """A peer that does not answer is shown with no keys and counts of 0."""

    name: str
    masters: list[str]
    """Fingerprints of the master keys that this peer has, the newest first."""
    answered: bool
    problem: str
    """Why its master keys cannot be read; empty if they can."""
    rewritten: Count
    """Objects and versions from before their bucket was encrypted that this peer has encrypted since its start."""
    left: Count
    """Those that it is working on, or that failed when last tried. It may not have found all yet."""
    checked: bool
    """Whether it has examined its part of all encrypted buckets, and found no plain object left."""


class Encryption(Struct):
    """What the peers agreed on."""

    new_buckets: bool
    """Whether buckets are encrypted from their creation on."""
    master: str | None
    """The fingerprint of the master key that seals the buckets' keys; null as long as nothing was encrypted."""
    nodes: list[NodeEncryption]


class EncryptionChange(Struct):
    new_buckets: bool


class Rotated(Struct):
    """How many keys another master key had sealed."""

    sealed: Count


@route("POST /v1/cluster/encryption", "change_cluster", Action.Operate, errors=[MASTER_MISSING])
async def set_encryption(call: Call, body: EncryptionChange) -> Encryption:
    """Encrypt buckets from their creation on, or do so no longer. Either needs a master key on this peer."""
    call.audit("encryption.set", "new buckets" if body.new_buckets else "no new buckets")
    if body.new_buckets:
        await need_masters(call)
    await call.objects.keys.set_policy(body.new_buckets)
    return await encryption(call)


@route("POST /v1/cluster/encryption/rotate", "change_cluster", Action.Operate, errors=[MASTER_MISSING])
async def rotate_master(call: Call, body: Nothing) -> Rotated:
    """Seal the keys of all buckets with the newest master key, which this peer reads anew.

    No data is rewritten; after the answer the older master keys are not needed.
    """
    call.audit("encryption.rotate")
    keys = call.objects.keys
    await keys.masters.renew()
    return Rotated(await keys.rotate(await need_masters(call)))


@route("GET /v1/cluster/encryption", "view_cluster", Action.Operate)
async def encryption(call: Call) -> Encryption:
    """Whether new buckets are encrypted, and which peers have the master key."""
    policy = await call.objects.keys.policy()
    infos = await call.context.cluster.infos()
    due = None if policy is None else await _due_mark(call)
    nodes = []
    for member in call.context.replica.epoch.members:
        info = infos.get(member.id, {})
        told = info.get("encryption") or {}
        workers = info.get("healing", {}).get("workers", ())
        done: dict[str, int] = next((one["detail"] for one in workers if one["name"] == Upkeep.name), {})
        nodes.append(
            NodeEncryption(
                name=member.name,
                masters=list(told.get("masters", ())),
                answered=member.id in infos,
                problem=str(told.get("problem", "")),
                rewritten=int(done.get("encrypted", 0)),
                left=int(done.get("plain", 0)),
                checked=told.get("checked", "") == due,
            )
        )
    return Encryption(
        new_buckets=policy is not None and policy.new_buckets,
        master=None if policy is None else policy.master.hex(),
        nodes=sorted(nodes, key=lambda node: node.name),
    )


async def _due_mark(call: Call) -> str | None:
    """The mark of a peer that has checked all buckets that are encrypted now; None if they cannot be listed."""
    encrypted: list[bytes] = []
    after: str | None = ""
    while after is not None:
        try:
            buckets, after = await call.objects.buckets.page(after, BUCKETS_A_PAGE)
        except Unavailable:
            return None
        encrypted += [bucket.id for bucket in buckets if bucket.key_number]
    return checked_mark(call.context.replica.tag, encrypted)


async def need_masters(call: Call) -> bytes:
    """Return the fingerprint of this peer's newest master key. Raises MissingMaster if this peer has none, and Conflict
    if another living peer lacks the newest one, because that peer could not serve what is encrypted next. The peers are
    asked anew; those that do not answer are not checked."""
    prints = call.objects.keys.masters.fingerprints
    if not prints:
        raise missing_master()
    newest = prints[0].hex()
    infos = await call.context.cluster.infos(anew=True)
    lacking = [
        member.name
        for member in call.context.replica.epoch.members
        if member.id in infos and newest not in (infos[member.id].get("encryption") or {}).get("masters", ())
    ]
    if lacking:
        raise Conflict(
            f"the master key {newest} is missing on {', '.join(sorted(lacking))}; give it to all peers first, see"
            " --encryption-key-file",
            code="EncryptionKeyMissing",
            status=409,
        )
    return prints[0]
