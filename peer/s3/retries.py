"""Recognises requests that a client sends again because it got no answer.

The SDKs of AWS give each call of their user an id, in `amz-sdk-invocation-id`, and send the same id when they retry. From
it, Atoll computes the id under which it remembers the change. So a change that was made already, through any peer, is not
made again. For example, if the answer to a conditional put is lost, the retry succeeds, although it finds the object that
the first try has stored.

Other clients send no such id. Two equal requests from them may be one change or two, so both are carried out.
"""

from __future__ import annotations

from blake3 import blake3

from peer.objects.encryption.customer import CustomerKey
from peer.s3.context import S3Call

INVOCATION = "amz-sdk-invocation-id"
OPERATION_BYTES = 8
COVERED = (
    *("If-Match", "If-None-Match", "Content-Length", "Content-MD5", "x-amz-content-sha256"),
    *("x-amz-decoded-content-length", "x-amz-copy-source", "x-amz-copy-source-range"),
)
"""Headers that are the same when a request is repeated."""


def operation_id(call: S3Call, key: CustomerKey | None = None) -> bytes:
    """Return the id of the change that a request asks for; b"" if its client sends no id.

    The id also covers the access key, the method, the object, the query and the headers in COVERED. So if a client uses
    one invocation id for changes that differ in these, all of them are made. The body counts only through its length
    and its hashes in these headers. `key`: the client's key for the new object, which hides those hashes (SSEC-2).
    """
    invocation = call.headers.get(INVOCATION)
    if not invocation:
        return b""
    told = [invocation, call.signed.access_key or "", call.method, call.bucket, call.key.hex()]
    told += [f"{name}={value}" for name, value in sorted(call.query.items())]
    told += [f"{name}:{call.headers.get(name, '')}" for name in COVERED]
    text = "\n".join(told).encode("utf-8", "surrogateescape")
    return blake3(text if key is None else key.derive(b"once", text)).digest(OPERATION_BYTES)
