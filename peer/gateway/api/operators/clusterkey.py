"""/v1/cluster/key/rotate: replaces the cluster key."""

from typing import Annotated, Final

from msgspec import Struct

from atoll.errors import invalid_argument
from peer.base.shapes import Count, about
from peer.gateway.api.context import Call
from peer.gateway.api.declare import route
from peer.gateway.api.operators.admin import noted
from peer.identity.access.actions import Action
from peer.services.clusterkey.stored import RESEALED, UNREADABLE

_REFUSED: Final = (
    "ClusterKeyNotReady: the key files have no new key, or differ. ChangeUnderWay: the ring is changing."
)


class KeyRotation(Struct):
    plan: bool = False
    """Only have the peers read their key files, and write the new authority of `--tls auto` to their `ca.pem`."""
    start: Annotated[str, about("The `next` of the previous answer.")] = ""


class KeyRotated(Struct):
    key: str
    """The fingerprint of the first cluster key in the peers' key files; empty if `start` was given."""
    new: bool
    """Whether another cluster key was in use before this request."""
    away: list[str]
    """The peers that do not answer. Those peers cannot connect until they are given the new cluster key."""
    resealed: Count
    """The number of records whose secrets this request has encrypted with the new cluster key."""
    unreadable: Count
    """The number of records whose secrets no key of this cluster can decrypt. Those records stay as they are."""
    next: str | None
    """Send this value as `start` to encrypt the remaining records; null if there are none."""


@route(
    "POST /v1/cluster/key/rotate", "change_cluster", Action.Operate,
    errors=[(409, _REFUSED)],
)  # fmt: skip
async def rotate_cluster_key(call: Call, body: KeyRotation) -> KeyRotated:
    """Rotate the cluster key: use the first key in the peers' key files, and encrypt the stored secrets with it.

    The former cluster key then admits no peer, and temporary keys end. Repeating the request completes what is left.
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
        counts, cursor = await rotation.reseal(start)
    return KeyRotated(
        key.hex(), is_new, away, counts[RESEALED], counts[UNREADABLE], cursor.hex() if cursor else None
    )
