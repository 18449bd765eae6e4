"""The keys that clients send with their requests (SSE-C): their headers, and over which connections they may come."""

from __future__ import annotations

from hashlib import md5

from aiohttp import hdrs

from peer.base.addresses import is_loopback
from peer.http.digests import from_base64
from peer.http.proxies import PROXY_HEADERS
from peer.objects import fields
from peer.objects.encryption.blocking import refuse_if_blocked
from peer.objects.encryption.ciphers import KEY_BYTES
from peer.objects.encryption.customer import CustomerKey
from peer.objects.heads import Bucket, Head
from peer.s3.context import S3Call
from peer.s3.errors import S3Error
from peer.s3.subresources import encryption

_ENDS = ("algorithm", "key", "key-MD5")
HEADERS = ALGORITHM, KEY, KEY_MD5 = tuple(f"{encryption.HEADER}-customer-{end}" for end in _ENDS)
OF_SOURCE = tuple(f"x-amz-copy-source-server-side-encryption-customer-{end}" for end in _ENDS)


def key_of(call: S3Call, names: tuple[str, ...] = HEADERS) -> CustomerKey | None:
    """Return the key in these headers; None if there is none of them. Raises S3Error, which never quotes a value."""
    headers = call.headers
    algorithm, text, digest = given = [headers.get(name) for name in names]
    if given == [None] * 3:
        if call.query and not call.query.keys().isdisjoint(map(str.lower, names)):
            raise _refused(names[0], "must send the key in headers")
        return None
    if not _is_private(call):
        raise _refused(
            names[1],
            "must be made over a secure connection. Use https; a proxy must send X-Forwarded-Proto, and be named in"
            " --trusted-proxies",
        )
    if encryption.HEADER in headers and names is HEADERS:
        raise _refused(encryption.HEADER, "cannot name another encryption method, too")
    if algorithm is None:
        raise _refused(names[0], f"must provide a valid encryption algorithm beside {names[1]}")
    if algorithm != encryption.ALGORITHM:
        message = f"{names[0]} can only be {encryption.ALGORITHM}."
        raise S3Error("InvalidEncryptionAlgorithmError", message, ArgumentName=names[0])
    key = from_base64(text or "")
    if len(key) != KEY_BYTES:
        raise _refused(names[1], f"must provide an appropriate secret key: {KEY_BYTES} bytes in base64")
    if from_base64(digest or "") != md5(key, usedforsecurity=False).digest():
        raise _refused(names[2], "must provide an MD5 that matches the secret key")
    return CustomerKey(key)


async def key_of_new(call: S3Call) -> CustomerKey | None:
    """Return the key of a request that makes an object or begins an upload. Raises unless the bucket allows the
    encryption that the request asks for."""
    key = key_of(call)
    await encryption.confirm(call)
    if key is not None:
        refuse_if_blocked(await call.objects.buckets.find(call.bucket, fresh=True))
    return key


def _is_private(call: S3Call) -> bool:
    """Whether the client has used TLS, or is on loopback. A proxy's own address does not count as its client's."""
    request = call.request
    signs = [name for name in PROXY_HEADERS if name in request.headers]
    is_client = not signs or (call.forwarded and hdrs.X_FORWARDED_FOR in signs)
    return request.secure or (is_client and is_loopback(request.remote or ""))


def _refused(name: str, must: str) -> S3Error:
    message = f"Requests specifying Server Side Encryption with Customer provided keys {must} (see {name})."
    return S3Error("InvalidArgument", message, ArgumentName=name)


def told(call: S3Call, source: Head | Bucket) -> dict[str, str]:
    """The headers of an answer that say how an object is encrypted, or a part in this bucket. Call `key_of` first."""
    if KEY_MD5 in call.headers:
        return {ALGORITHM: encryption.ALGORITHM, KEY_MD5: call.headers[KEY_MD5]}
    if isinstance(source, Head) and source.needs_key:
        return {ALGORITHM: encryption.ALGORITHM}
    return encryption.header_for(source)


def with_sums(head: Head, key: CustomerKey | None) -> Head:
    """Return the head with the checksums from its envelope, for an answer. It must never be stored (SSEC-2)."""
    return head if key is None else head._replace(more=fields.SUMS.into(head.more, key.sums(head.envelope)))
