"""/v1/cluster/key/rotate: replaces the cluster key."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct

from peer.access.actions import Action
from peer.api.context import Call
from peer.api.declare import route
from peer.api.operators.admin import noted
from peer.base.shapes import Count, about
from peer.clusterkey.stored import RESEALED, UNREADABLE
from peer.errors import invalid_argument

_REFUSED: Final = (
    "ClusterKeyNotReady: the peers' files have no new key, or differ. ChangeUnderWay: the ring is changing."
)


class KeyRotation(Struct):
    plan: bool = False
    """Only have the peers read their key files, and write the new authority of `--tls auto` to their `ca.pem`."""
    start: Annotated[str, about("The `next` of the answer before.")] = ""


class KeyRotated(Struct):
    key: str
    """The fingerprint of the key at the top of the peers' files; empty with `start`."""
    new: bool
    """Whether another key was in use before this request."""
    away: list[str]
    """The peers that do not answer. They cannot connect until they are given the key."""
    resealed: Count
    """Records whose secrets this request has sealed with the key."""
    unreadable: Count
    """Records whose secrets no key of this cluster opens. They stay as they are."""
    next: str | None
    """Send this as `start` to seal the remaining records; null if there are none."""


@route(
    "POST /v1/cluster/key/rotate", "change_cluster", Action.Operate,
    errors=[(409, _REFUSED)],
)  # fmt: skip
async def rotate_cluster_key(call: Call, body: KeyRotation) -> KeyRotated:
    """Put the first key of the peers' key files in use, and seal the stored secrets with it.

    The former key then admits no peer. Temporary keys end. The request can be repeated, and then completes what is left.
    """
    rotation = call.context.rotation
    if body.plan:
        plan = await rotation.plan()
        return KeyRotated(plan.key.hex(), plan.is_new, plan.away, 0, 0, None)
    try:
        start = bytes.fromhex(body.start)
    except ValueError:
        raise invalid_argument("`start` is not the `next` of an earlier answer") from None
    with noted(call, "rotate_key"):
        key, is_new, away = (b"", False, []) if start else await rotation.switch()
        counts, following = await rotation.reseal(start)
    return KeyRotated(
        key.hex(), is_new, away, counts[RESEALED], counts[UNREADABLE], following.hex() if following else None
    )
