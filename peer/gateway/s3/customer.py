"""Customer-provided encryption keys (SSE-C): their headers, and the connections on which they are accepted."""

from hashlib import md5

from aiohttp import hdrs

from atoll.base.addresses import is_loopback
from peer.gateway.http.digests import from_base64
from peer.gateway.http.proxies import PROXY_HEADERS
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.subresources import encryption
from peer.objects import fields
from peer.objects.encryption.blocking import refuse_if_blocked
from peer.objects.encryption.ciphers import KEY_BYTES
from peer.objects.encryption.customer import CustomerKey
from peer.objects.heads import Bucket, Head

_SUFFIXES = ("algorithm", "key", "key-MD5")
HEADERS = ALGORITHM, KEY, KEY_MD5 = tuple(f"{encryption.HEADER}-customer-{end}" for end in _SUFFIXES)
SOURCE_HEADERS = tuple(f"x-amz-copy-source-server-side-encryption-customer-{end}" for end in _SUFFIXES)


def key_of(call: S3Call, names: tuple[str, ...] = HEADERS) -> CustomerKey | None:
    """Return the SSE-C key in these headers; None if all are absent. Raises S3Error, which never quotes a value."""
    headers = call.headers
    algorithm, text, digest = given = [headers.get(name) for name in names]
    if given == [None] * 3:
        if call.query and not call.query.keys().isdisjoint(map(str.lower, names)):
            raise _refused(names[0], "must send the key in headers")
        return None
    if not _is_secure(call):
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


async def key_for_write(call: S3Call) -> CustomerKey | None:
    """Return the SSE-C key for a new object or upload. Raises unless the bucket allows the requested encryption."""
    key = key_of(call)
    await encryption.check_requested(call)
    if key is not None:
        refuse_if_blocked(await call.objects.buckets.find(call.bucket))
    return key


def _is_secure(call: S3Call) -> bool:
    """Whether the client uses TLS or is on loopback. A proxy on loopback does not count."""
    request = call.request
    proxy_headers = [name for name in PROXY_HEADERS if name in request.headers]
    is_client = not proxy_headers or (call.forwarded and hdrs.X_FORWARDED_FOR in proxy_headers)
    return request.secure or (is_client and is_loopback(request.remote or ""))


def _refused(name: str, problem: str) -> S3Error:
    message = (
        f"Requests specifying Server Side Encryption with Customer provided keys {problem} (see {name})."
    )
    return S3Error("InvalidArgument", message, ArgumentName=name)


def response_headers(call: S3Call, source: Head | Bucket) -> dict[str, str]:
    """The encryption headers for an object, or for a part in this bucket. Call `key_of` first, which validates them."""
    if KEY_MD5 in call.headers:
        return {ALGORITHM: encryption.ALGORITHM, KEY_MD5: call.headers[KEY_MD5]}
    if isinstance(source, Head) and source.needs_key:
        return {ALGORITHM: encryption.ALGORITHM}
    return encryption.header_for(source)


def with_sums(head: Head, key: CustomerKey | None) -> Head:
    """Add the envelope's checksums to a head, for a response. Never store it: they hash the plaintext (SSEC-2)."""
    return head if key is None else head._replace(more=fields.SUMS.into(head.more, key.sums(head.envelope)))
