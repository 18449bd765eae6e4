"""Which requests a principal may send.

What a path names is checked here, before the handler runs. Requests that name more in their body (copies, bulk
deletion, forms) are checked by their handlers with `Principal.need`. Buckets of other tenants need no check: they are
not found (`peer.objects.callers`).
"""

from __future__ import annotations

from typing import Final

from peer.accounts.principal import READ, WRITE
from peer.api.context import Call

VIEW: Final = "x-atoll-view"
"""The header for a viewer's pass for the views, which is sent besides the credentials (PASS-3)."""
IN_BODY: Final = frozenset({"copy", "move", "delete", "upload"})
"""Parts of a bucket whose requests name keys in their body."""
LISTINGS: Final = frozenset({"objects", "versions", "uploads"})


def check_bucket(call: Call, bucket: str, part: str, key: bytes | None) -> None:
    """Raise Denied unless the grants of the sender's access key allow a request under /v1/buckets/{bucket}. A key with
    grants may create a bucket if it may write all of it, but never change or delete one. Any grant for a bucket allows
    a GET of the bucket itself.

    `part`: the path segment after the bucket, such as "objects"; "" for the bucket itself. `key`: the object's key,
    None if the path has none; a listing is then checked by its `prefix`. Nothing is checked for a sender without
    grants, or if `part` is in IN_BODY: those handlers check the keys in the body.
    """
    principal = call.principal
    if principal.grants is None or part in IN_BODY:
        return
    action = READ if call.method in ("GET", "HEAD") else WRITE
    if action == READ and key is None and part in LISTINGS:
        key = call.argument("prefix").encode("utf-8", "surrogateescape")
    if action == READ and not part and principal.knows(bucket):
        return
    if action == WRITE and key is None and (part or call.method != "PUT"):
        principal.need_whole(bucket)
    principal.need(action, bucket, key)
