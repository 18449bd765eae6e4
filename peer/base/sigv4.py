"""The arithmetic of AWS's signature version 4, for those who sign and those who check."""

import hashlib
import hmac
from collections.abc import Mapping
from functools import lru_cache

V4 = "AWS4-HMAC-SHA256"
UNSIGNED = "UNSIGNED-PAYLOAD"


@lru_cache(1024)
def signing_key(secret: str, day: str, region: str, service: str = "s3") -> hmac.HMAC:
    """An HMAC keyed with the signing key for a day, region and service. It is cached, so copy it before use."""
    key = ("AWS4" + secret).encode("utf-8", "surrogateescape")
    for part in (day, region, service, "aws4_request"):
        key = hmac.digest(key, part.encode("utf-8", "surrogateescape"), "sha256")
    return hmac.new(key, digestmod=hashlib.sha256)


def text_to_sign(date: str, scope: str, canonical_request: str) -> str:
    digest = hashlib.sha256(canonical_request.encode("utf-8", "surrogateescape")).hexdigest()
    return f"{V4}\n{date}\n{scope}\n{digest}"


def signature_of(key: hmac.HMAC, text: str) -> str:
    """The HMAC of a text in hex, with a key from `signing_key`."""
    digest = key.copy()
    digest.update(text.encode("utf-8", "surrogateescape"))
    return digest.hexdigest()


def authorization(access_key: str, secret: str, region: str, target: str, headers: Mapping[str, str]) -> str:
    """The Authorization header of a request to S3. `target` has three lines: the method, and the canonical path and query.
    `headers` are those to sign, in lower case, with x-amz-date and x-amz-content-sha256."""
    date, names = headers["x-amz-date"], sorted(headers)
    lines = "".join(f"{name}:{' '.join(headers[name].split())}\n" for name in names)
    scope, signed = f"{date[:8]}/{region}/s3/aws4_request", ";".join(names)
    text = text_to_sign(date, scope, f"{target}\n{lines}\n{signed}\n{headers['x-amz-content-sha256']}")
    signature = signature_of(signing_key(secret, date[:8], region), text)
    return f"{V4} Credential={access_key}/{scope}, SignedHeaders={signed}, Signature={signature}"
