"""Makes writes idempotent for clients that retry after a lost response.

The AWS SDKs send the same `amz-sdk-invocation-id` with every attempt of a call. Atoll derives an operation id from it, and
records the change under that id, so that no peer applies it twice. For example, the retry of a conditional put succeeds
even though it finds the object that the first attempt stored.

Other clients send no such id. Two identical requests from them may be one change or two, so both are executed.
"""

from blake3 import blake3

from peer.gateway.s3.context import S3Call
from peer.objects.encryption.customer import CustomerKey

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
    and its hashes in these headers. An SSE-C `key` is mixed in, so that the stored id reveals no plaintext hash (SSEC-2).
    """
    invocation = call.headers.get(INVOCATION)
    if not invocation:
        return b""
    fields = [invocation, call.signed.access_key or "", call.method, call.bucket, call.key.hex()]
    fields += [f"{name}={value}" for name, value in sorted(call.query.items())]
    fields += [f"{name}:{call.headers.get(name, '')}" for name in COVERED]
    text = "\n".join(fields).encode("utf-8", "surrogateescape")
    return blake3(text if key is None else key.derive(b"once", text)).digest(OPERATION_BYTES)
