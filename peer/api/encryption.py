"""Encryption at rest: /v1/cluster/encryption, and the switch of a bucket."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from peer.api.arguments import read_json
from peer.api.buckets import entry_of
from peer.api.context import Call
from peer.errors import AtollError, Conflict, Invalid
from peer.objects.masters import missing_master
from peer.objects.upkeep import Upkeep


async def view(call: Call) -> web.StreamResponse:
    """Answer with the settings of encryption, and which peers have which master keys."""
    call.only()
    return web.json_response(await _settings(call))


async def change(call: Call) -> web.StreamResponse:
    """Set whether new buckets are encrypted from the beginning. Switching it on requires the newest master key on the
    peers (`need_masters`). Switching it off requires at least one master key on this peer."""
    call.only()
    wanted = _truth(await read_json(call), "new_buckets")
    call.audit("encryption.set", "new buckets" if wanted else "no new buckets")
    if wanted:
        await need_masters(call)
    await call.context.objects.keys.set_policy(wanted)
    return web.json_response(await _settings(call))


async def rotate(call: Call) -> web.StreamResponse:
    """Reload this peer's master keys, and reseal the keys of all buckets with the newest one, which the peers must have
    (`need_masters`). Answer with the number of keys resealed."""
    call.only()
    if await read_json(call):
        raise Invalid("rotate takes no body", code="InvalidArgument")
    call.audit("encryption.rotate")
    keys = call.context.objects.keys
    await keys.masters.renew()
    return web.json_response({"sealed": await keys.rotate(await need_masters(call))})


async def encrypt_bucket(call: Call, name: str) -> web.StreamResponse:
    """Switch a bucket to encryption, which cannot be undone. Objects that it holds already are encrypted in the
    background, after the answer. The peers must have the newest master key (`need_masters`)."""
    call.only()
    if not _truth(await read_json(call), "encrypted"):
        raise Invalid(
            "a bucket cannot be decrypted; copy its objects to another one that is not encrypted",
            code="InvalidArgument",
        )
    call.audit("bucket.encrypt", name)
    buckets = call.context.objects.buckets
    await buckets.find(name, fresh=True)  # first, so that others learn nothing about master keys
    await need_masters(call)
    await call.context.objects.keys.set_up()
    bucket = await buckets.encrypt(name)
    try:
        await call.context.workers.command("start", Upkeep.name, None, 0.0)
    except AtollError:
        pass  # upkeep begins by itself, within an hour
    return web.json_response(entry_of(bucket))


async def _settings(call: Call) -> dict[str, Any]:
    """The settings of encryption, and for each peer its master keys and how far it has encrypted older objects. A peer
    that does not answer is shown with no keys and counts of 0."""
    policy = await call.context.objects.keys.policy()
    infos = await call.context.cluster.infos()
    nodes = []
    for member in call.context.replica.epoch.members:
        info = infos.get(member.id, {})
        told = info.get("encryption") or {}
        workers = info.get("healing", {}).get("workers", ())
        done: dict[str, int] = next((one["detail"] for one in workers if one["name"] == Upkeep.name), {})
        nodes.append(
            {
                "name": member.name,
                "masters": list(told.get("masters", ())),
                "answered": member.id in infos,
                "problem": str(told.get("problem", "")),
                "rewritten": int(done.get("encrypted", 0)),
                "left": int(done.get("plain", 0)),
            }
        )
    return {
        "new_buckets": policy is not None and policy.new_buckets,
        "master": None if policy is None else policy.master.hex(),
        "nodes": sorted(nodes, key=lambda node: str(node["name"])),
    }


async def need_masters(call: Call) -> bytes:
    """Return the fingerprint of this peer's newest master key. Raises MissingMaster if this peer has none, and Conflict
    if another living peer lacks the newest one, because that peer could not serve what is encrypted next. The peers are
    asked anew; those that do not answer are not checked."""
    prints = call.context.objects.keys.masters.fingerprints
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


def _truth(body: dict[str, Any], name: str) -> bool:
    """Return the boolean `body[name]`. Raises Invalid if it is missing or no boolean, or if the body has other
    fields."""
    wanted = body.get(name)
    if set(body) != {name} or not isinstance(wanted, bool):
        raise Invalid(f'the body is {{"{name}": true}} or false', code="InvalidArgument")
    return wanted
