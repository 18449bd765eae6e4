"""Verifies AWS signatures of versions 4 and 2.

`authenticate` checks the signature in a request's Authorization header, or in the query of a presigned URL, and returns
how the request's body has to be checked. `authenticate_form` checks the signature in the fields of an HTML form,
and `authenticate_sts` that of a request to STS.

A signature covers the path as it was received, so nothing here joins slashes or resolves dots.
"""

import base64
import hashlib
import hmac
import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import lru_cache
from typing import Any, NamedTuple
from urllib.parse import quote, unquote, unquote_to_bytes

from aiohttp import hdrs
from multidict import CIMultiDict, CIMultiDictProxy, istr

from peer.base.sigv4 import UNSIGNED, V4, signature_of, signing_key, text_to_sign
from peer.gateway.http.context import Call
from peer.gateway.s3.errors import S3Error, bad_argument

SecretOf = Callable[[str], str | None]
"""Access key -> its secret key, None if there is no such key."""
Headers = CIMultiDict[str] | CIMultiDictProxy[str]
Arguments = list[tuple[str, str]]

V2 = "AWS"
UNKNOWN_SCHEME = "Unsupported Authorization Type"
MAX_SKEW_S = 15 * 60
MAX_EXPIRES_S = 7 * 24 * 3600
EMPTY_SHA256 = hashlib.sha256().hexdigest()
SIGNED_CHUNKS = ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER")
USUAL_HEADERS = frozenset(
    (
        *("accept", "accept-encoding", "amz-sdk-invocation-id", "amz-sdk-request", "authorization", "connection"),
        *("content-encoding", "content-length", "content-md5", "content-type", "expect", "if-match", "if-none-match"),
        *("range", "transfer-encoding", "user-agent"),
    )
)  # fmt: skip
"""Headers that clients often send, and that need no signature. The set only saves time: a request with other headers is
checked name by name."""
_REMOVED_BY_PROXIES = {
    "content-length": "0",
    "expect": "100-continue",
    "transfer-encoding": "chunked",
    "upgrade": "TLS/1.2",
}
"""Headers that proxies or `peer.gateway.http.protocol` remove, each with the only value that it can have had."""
# multidict finds names of this type without converting them to lower case.
_AMZ_DATE, _CONTENT_SHA256 = istr("x-amz-date"), istr("x-amz-content-sha256")
_DECODED_LENGTH, _TOKEN = istr("x-amz-decoded-content-length"), istr("x-amz-security-token")
_SSE_C = "x-amz-server-side-encryption-customer-"
_TOKEN_IN_QUERY = re.compile(r"(?:^|&)(?i:x-amz-security-token)=([^&]*)")


# --- results


class Seed(NamedTuple):
    """The inputs for chunk signatures: the signing key, and the request's date, scope and signature."""

    key: hmac.HMAC
    date: str
    scope: str
    signature: str

    def of_chunk(self, previous: str, sha256: str) -> str:
        """Sign a chunk with this hash. `previous` is the signature of the preceding chunk, or of the request."""
        return self._sign("PAYLOAD", f"{previous}\n{EMPTY_SHA256}\n{sha256}")

    def of_trailer(self, previous: str, sha256: str) -> str:
        """Sign the trailer with this hash. `previous` is the signature of the last chunk."""
        return self._sign("TRAILER", f"{previous}\n{sha256}")

    def _sign(self, kind: str, rest: str) -> str:
        return signature_of(self.key, f"{V4}-{kind}\n{self.date}\n{self.scope}\n{rest}")


class Payload(NamedTuple):
    """What the headers of a request say about its body."""

    sha256: str = ""
    """The SHA-256 of the body, in hex; "" if the client sent none."""
    chunked: bool = False
    """Whether the body consists of chunks, in the form that S3 calls aws-chunked. Its Content-Encoding need not say so."""
    trailer: bool = False
    """Whether headers may follow the last chunk."""
    seed: Seed | None = None
    """Set if chunks and trailer are signed."""


_PLAIN_PAYLOADS = {"": Payload(), UNSIGNED: Payload(), EMPTY_SHA256: Payload(EMPTY_SHA256)}
"""The most frequent values of x-amz-content-sha256 -> what they say about a body that is not in chunks."""


@dataclass(slots=True)
class Signed:
    """The sender of a request, and how its body has to be checked."""

    access_key: str | None
    """None: the request is not signed."""
    payload: Payload
    presigned: bool
    """Whether the signature is in the URL, which may have been passed on to anybody."""
    headers: Headers
    """The headers of the request, and those in the query of a presigned URL. Read headers here, not in the request."""
    version: str = V4
    """V4 or V2."""
    form: bool = False
    signed_s: float = -math.inf
    """When a URL or form was signed. Version 2 does not say, and counts as older than any limit."""


def authenticate(call: Call[Any], secret_of: SecretOf, now: float, host_bucket: str = "") -> Signed:
    """Check a request's signature; for an unsigned request, the result's `access_key` is None. The body is not read
    or checked. Raises S3Error.

    `now` is in seconds since 1970. `host_bucket` is the bucket in the Host header, if any.
    """
    request = call.request
    headers = request.headers
    authorization = headers.get(hdrs.AUTHORIZATION, "")
    path, _, query = request.raw_path.partition("?")
    signed = _SignedRequest(call.method, path, _arguments(query) if query else [], headers)
    if query and ("X-Amz-Algorithm" in (given := dict(signed.arguments)) or "Signature" in given):
        if authorization:
            raise _bad_authorization(
                "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature query string parameter"
                " or the Authorization header should be specified",
            )
        if "X-Amz-Algorithm" in given:
            return _verify_v4_url(signed, given, secret_of, now)
        return _verify_v2_url(signed, given, secret_of, now, host_bucket)
    if authorization[:4] == "AWS ":
        return _verify_v2_header(signed, authorization, secret_of, now, host_bucket)
    if authorization.strip():
        return _verify_v4_header(signed, authorization, secret_of, now)
    return Signed(None, _payload(headers, headers.get(_CONTENT_SHA256, "")), False, headers)


def authenticate_sts(call: Call[Any], secret_of: SecretOf, now: float, sha256: str) -> None:
    """Check the Authorization header of a request to STS. It must cover `sha256`, the hash of the received body."""
    path, _, query = call.request.raw_path.partition("?")
    signed = _SignedRequest(call.method, path, _arguments(query), call.request.headers)
    _verify_v4_header(signed, signed.headers.get(hdrs.AUTHORIZATION, ""), secret_of, now, "sts", sha256)


def session_token(call: Call[Any]) -> str:
    """The session token in a request's header, or else in its query; "" if there is none."""
    if token := call.request.headers.get(_TOKEN):
        return token
    match = _TOKEN_IN_QUERY.search(call.request.raw_path.partition("?")[2])
    return _unquoted(match[1]) if match else ""


# --- version 4


@dataclass(frozen=True, slots=True)
class _Claim:
    """The Credential and SignedHeaders fields of a version 4 signature."""

    access_key: str
    day: str
    region: str
    service: str
    signed_headers: str
    names: tuple[str, ...]
    """`signed_headers`, split."""
    scope: str
    accepted: frozenset[str]
    """The signed headers and USUAL_HEADERS."""

    @staticmethod
    def of(credential: str, signed_headers: str, expected_service: str = "s3") -> _Claim:
        """Raises ValueError for malformed fields. Callers append its text to S3's error message."""
        parts = credential.rsplit("/", 4)
        if len(parts) != 5 or not parts[0]:
            raise ValueError(
                'the Credential is mal-formed; expecting "<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request".'
            )
        access_key, day, region, service, end = parts
        if not re.fullmatch(r"[0-9]{8}", day):
            raise ValueError(
                f'incorrect date format "{day}". This date in the credential must be in the format "yyyyMMdd".'
            )
        if service != expected_service:
            raise ValueError(f'incorrect service "{service}". This endpoint belongs to "{expected_service}".')
        if end != "aws4_request":
            raise ValueError(f'incorrect terminal "{end}". This endpoint uses "aws4_request".')
        names = tuple(signed_headers.split(";"))
        if len(set(map(str.lower, names))) < len(names):  # each would be copied into the canonical request
            raise ValueError("SignedHeaders names a header twice.")
        scope = f"{day}/{region}/{service}/aws4_request"
        return _Claim(
            access_key, day, region, service, signed_headers, names, scope, USUAL_HEADERS.union(names)
        )


@dataclass(slots=True)
class _SignedRequest:
    """The parts of a request that its signature covers."""

    method: str
    path: str
    arguments: Arguments
    headers: Headers

    def check(self, claim: _Claim, signature: str, secret_of: SecretOf, date: str, payload: str) -> Payload:
        """Verify the signature, but not the age of `date`. Return how to check the body. Raises S3Error.

        `payload` is the value of x-amz-content-sha256. Host and the `x-amz-` headers must be signed.
        """
        if not claim.accepted.issuperset(map(str.lower, self.headers)):
            self._check_all_signed((*claim.names, *self._exempt_headers(claim, payload)))
        secret = secret_of(claim.access_key)
        if secret is None:
            raise S3Error("InvalidAccessKeyId", AWSAccessKeyId=claim.access_key)
        key = signing_key(secret, claim.day, claim.region, claim.service)
        text, canonical = self._texts(self.path, claim, date, payload)
        if not is_same_signature(signature_of(key, text), signature) and not any(
            is_same_signature(signature_of(key, other), signature)
            for other in self._alternative_texts(claim, date, payload)
        ):
            raise _mismatch(claim.access_key, signature, text, canonical)
        seed = Seed(key, date, claim.scope, signature) if payload in SIGNED_CHUNKS else None
        return _payload(self.headers, payload, seed)

    def _alternative_texts(self, claim: _Claim, date: str, payload: str) -> Iterator[str]:
        """Yield the strings to sign of equivalent requests: with the path re-encoded, or with headers a proxy removed."""
        # Some clients, such as curl, sign a path that is encoded further than the one they send.
        encoded = quote(unquote_to_bytes(_bytes(self.path)), safe="/")
        yield self._texts(encoded, claim, date, payload)[0]
        headers = CIMultiDict(self.headers)
        for name in _REMOVED_BY_PROXIES.keys() & claim.names:
            # A body in chunks may have any length, whatever was signed.
            if name != "content-length" or hdrs.TRANSFER_ENCODING not in self.headers:
                headers.setdefault(name, _REMOVED_BY_PROXIES[name])
        if len(headers) > len(self.headers):
            for path in {self.path, encoded}:
                yield replace(self, headers=headers)._texts(path, claim, date, payload)[0]

    def _texts(self, path: str, claim: _Claim, date: str, payload: str) -> tuple[str, str]:
        """Return the string to sign, and the canonical request whose hash it contains."""
        query = lines = ""
        if self.arguments:
            encoded = sorted(
                (_quoted(name), _quoted(value)) for name, value in self.arguments if name != "X-Amz-Signature"
            )
            query = "&".join([f"{name}={value}" for name, value in encoded])
        values_of = self.headers.getall
        for name in claim.names:
            value = ",".join(values_of(name, ()))
            if " " in value or "\t" in value:
                value = _canonical_value(values_of(name))
            lines += f"{name}:{value}\n"
        canonical = f"{self.method}\n{path}\n{query}\n{lines}\n{claim.signed_headers}\n{payload}"
        return text_to_sign(date, claim.scope, canonical), canonical

    def _exempt_headers(self, claim: _Claim, payload: str) -> Iterator[str]:
        """The `x-amz-` headers that SignedHeaders may leave out."""
        if claim.service == "sts":  # GDAL signs only Host. The date is in the string to sign anyway.
            yield "x-amz-date"
        if self.headers.getall(_CONTENT_SHA256, ()) == [payload]:  # the canonical request ends with it
            yield "x-amz-content-sha256"
        in_query = {name.lower() for name, _ in self.arguments}
        if not self.headers.get(hdrs.AUTHORIZATION) and f"{_SSE_C}algorithm" in (*claim.names, *in_query):
            # A URL that is signed for SSE-C may leave the key to its holder.
            yield from {f"{_SSE_C}key", f"{_SSE_C}key-md5"} - in_query

    def _check_all_signed(self, names: Sequence[str]) -> None:
        missing = [
            name
            for given in self.headers
            if (name := given.lower()) not in names and (name[:6] == "x-amz-" or name == "host")
        ]
        if missing:
            raise S3Error(
                "AccessDenied",
                "There were headers present in the request which were not signed",
                HeadersNotSigned=", ".join(missing),
            )


_SIGNATURE_FIELD = re.compile(r"(^\S+ +|,\s*)Signature=")
"""Finds the Signature field. A region or an access key may contain "Signature=", too."""


def _verify_v4_header(
    signed: _SignedRequest,
    authorization: str,
    secret_of: SecretOf,
    now: float,
    service: str = "s3",
    sha256: str = "",
) -> Signed:
    """Verify a version 4 Authorization header and its date. `sha256` overrides x-amz-content-sha256."""
    before, _, remainder = authorization.partition("Signature=")
    if not before.endswith((", ", ",")) and (field := _SIGNATURE_FIELD.search(authorization)):
        before, remainder = authorization[: field.end(1)], authorization[field.end() :]
    signature, _, after = remainder.partition(",")
    claim = _parse_authorization(before + after, service)
    if not signature:
        raise _missing_component("Signature")
    headers = signed.headers
    date, sent_s = _date_of(headers.get(_AMZ_DATE) or headers.get("Date") or "")
    if abs(now - sent_s) > MAX_SKEW_S:
        secret_of(claim.access_key)  # so that the access log names the key
        raise _skewed(date, sent_s, now)
    if date[:8] != claim.day:
        raise _day_mismatch(claim, date, "AuthorizationHeaderMalformed")
    payload = sha256 or headers.get(_CONTENT_SHA256)
    if payload is None:
        raise S3Error("InvalidRequest", "Missing required header for this request: x-amz-content-sha256")
    body = signed.check(claim, signature.strip(), secret_of, date, payload)
    return Signed(claim.access_key, body, False, headers)


@lru_cache(256)
def _parse_authorization(authorization: str, service: str) -> _Claim:
    """Parse an Authorization header without its signature. Cached, because many requests share that part."""
    scheme, _, rest = authorization.strip().partition(" ")
    if scheme != V4:
        if scheme.startswith("AWS4-"):
            raise S3Error(
                "InvalidRequest",
                f"The authorization mechanism you have provided is not supported. Please use {V4}.",
            )
        raise _bad_authorization(UNKNOWN_SCHEME)
    fields = {}
    for part in rest.split(","):
        name, _, value = part.strip().partition("=")
        fields[name] = value
    for name in ("Credential", "SignedHeaders"):
        if not fields.get(name):
            raise _missing_component(name)
    try:
        return _Claim.of(fields["Credential"], fields["SignedHeaders"], service)
    except ValueError as error:
        raise S3Error(
            "AuthorizationHeaderMalformed", f"The authorization header is malformed; {error}"
        ) from None


def _bad_authorization(message: str) -> S3Error:
    """Unlike Amazon's error, it does not repeat the header, which may hold a secret."""
    return S3Error("InvalidArgument", message, ArgumentName="Authorization")


def _missing_component(missing: str) -> S3Error:
    return S3Error(
        "AuthorizationHeaderMalformed",
        "The authorization header is malformed; the authorization header requires three components: Credential,"
        f" SignedHeaders, and Signature. {missing} is missing.",
    )


def _verify_v4_url(
    signed: _SignedRequest, query: Mapping[str, str], secret_of: SecretOf, now: float
) -> Signed:
    """Verify the signature and validity period of a version 4 presigned URL."""
    code = "AuthorizationQueryParametersError"
    needed = ("X-Amz-Credential", "X-Amz-Signature", "X-Amz-Date", "X-Amz-SignedHeaders", "X-Amz-Expires")
    if not all(query.get(name) for name in needed):
        raise S3Error(
            code,
            "Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, X-Amz-Signature,"
            " X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters.",
        )
    if query["X-Amz-Algorithm"] != V4:
        raise S3Error(code, f'X-Amz-Algorithm only supports "{V4}"')
    try:
        claim = _Claim.of(query["X-Amz-Credential"], query["X-Amz-SignedHeaders"])
    except ValueError as error:
        raise S3Error(code, f"Error parsing the X-Amz-Credential parameter; {error}") from None
    date, expires = query["X-Amz-Date"], query["X-Amz-Expires"]
    if not _DATE.fullmatch(date):
        raise S3Error(code, "X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\"")
    if not re.fullmatch(r"[0-9]{1,18}", expires):
        raise S3Error(code, "X-Amz-Expires should be a number of seconds, and not negative")
    if int(expires) > MAX_EXPIRES_S:
        raise S3Error(
            code,
            "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be less than"
            f" {MAX_EXPIRES_S} seconds",
        )
    if date[:8] != claim.day:
        raise _day_mismatch(claim, date, code)
    sent_s = _seconds(date)
    if now < sent_s - MAX_SKEW_S:
        raise S3Error("AccessDenied", "Request is not yet valid", ServerTime=_iso(now))
    if now > sent_s + int(expires):
        raise _expired(sent_s + int(expires), now)
    headers = signed.headers
    payload = query.get("X-Amz-Content-Sha256") or headers.get(_CONTENT_SHA256) or UNSIGNED
    body = signed.check(claim, query["X-Amz-Signature"], secret_of, date, payload)
    return Signed(claim.access_key, body, True, _with_query(headers, signed.arguments), signed_s=sent_s)


def _day_mismatch(claim: _Claim, date: str, code: str) -> S3Error:
    return S3Error(
        code, f'Invalid credential date "{claim.day}". This date is not the same as X-Amz-Date: "{date[:8]}".'
    )


def _payload(headers: Headers, declared: str, seed: Seed | None = None) -> Payload:
    """Return how to check a body, given its x-amz-content-sha256 or "". Signed chunks require a `seed`."""
    chunked = _DECODED_LENGTH in headers
    if declared in _PLAIN_PAYLOADS:
        return _PLAIN_PAYLOADS[declared]._replace(chunked=True) if chunked else _PLAIN_PAYLOADS[declared]
    if declared == "STREAMING-UNSIGNED-PAYLOAD-TRAILER":
        return Payload(chunked=True, trailer=True)
    if declared in SIGNED_CHUNKS:
        if seed is None:
            raise S3Error("AccessDenied", "Signed chunks need a request that is signed by the same key.")
        return Payload(chunked=True, trailer=declared.endswith("-TRAILER"), seed=seed)
    if _SHA256.fullmatch(declared):
        return Payload(declared.lower(), chunked)
    raise bad_argument(
        "x-amz-content-sha256",
        declared,
        "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER,"
        " STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER or a valid sha256 value.",
    )


# --- version 2


SUBRESOURCES = frozenset(
    (
        *("accelerate", "acl", "analytics", "cors", "defaultObjectAcl", "delete", "inventory", "lifecycle"),
        *(
            "location",
            "logging",
            "metrics",
            "notification",
            "object-lock",
            "partNumber",
            "policy",
            "replication",
        ),
        *(
            "requestPayment",
            "response-cache-control",
            "response-content-disposition",
            "response-content-encoding",
        ),
        *("response-content-language", "response-content-type", "response-expires", "restore", "select"),
        *(
            "select-type",
            "storageClass",
            "tagging",
            "torrent",
            "uploadId",
            "uploads",
            "versionId",
            "versioning",
        ),
        *("versions", "website"),
        *(
            "annotation",
            "annotationName",
            "attributes",
            "encryption",
            "intelligent-tiering",
            "legal-hold",
            "ownershipControls",
            "policyStatus",
        ),
        *("publicAccessBlock", "retention"),
    )
)
"""The query parameters that a signature of version 2 covers. Each that selects an operation must be among them. Otherwise
the holder of a link could append it, and do something else in the name of the signer."""


def _verify_v2_url(
    signed: _SignedRequest, query: Mapping[str, str], secret_of: SecretOf, now: float, host_bucket: str
) -> Signed:
    """Verify a version 2 presigned URL, which is boto3's default. MAX_EXPIRES_S does not apply.

    Of the query, the signature covers only Expires, SUBRESOURCES and some parameters that stand for headers.
    """
    access_key, expires = query.get("AWSAccessKeyId"), query.get("Expires")
    if not access_key or not expires:
        raise S3Error(
            "AccessDenied",
            "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters",
        )
    if not re.fullmatch(r"[0-9]{1,18}", expires):
        raise S3Error("AccessDenied", f"Invalid date (should be seconds since epoch): {expires}")
    if now > int(expires):
        raise _expired(int(expires), now)
    signed.headers = headers = _with_query(signed.headers, signed.arguments)
    _check_v2_signature(
        signed, access_key, query["Signature"].replace(" ", "+"), secret_of, expires, host_bucket
    )
    return Signed(access_key, _payload(headers, headers.get(_CONTENT_SHA256, "")), True, headers, V2)


def _verify_v2_header(
    signed: _SignedRequest, authorization: str, secret_of: SecretOf, now: float, host_bucket: str
) -> Signed:
    """Verify a version 2 Authorization header (`AWS KEY:SIGNATURE`) and its date."""
    access_key, _, signature = authorization[4:].strip().rpartition(":")
    if not access_key or not signature:
        raise _bad_authorization("AWS authorization header is invalid.  Expected AwsAccessKeyId:signature")
    headers = signed.headers
    plain_date = "" if _AMZ_DATE in headers else headers.get("Date", "")  # x-amz-date is signed as a header
    date, sent_s = _date_of(headers.get(_AMZ_DATE, plain_date))
    if sent_s < 0:
        raise _no_date()
    if abs(now - sent_s) > MAX_SKEW_S:
        secret_of(access_key)  # so that the access log names the key
        raise _skewed(date, sent_s, now)
    _check_v2_signature(signed, access_key, signature, secret_of, plain_date, host_bucket)
    return Signed(access_key, _payload(headers, headers.get(_CONTENT_SHA256, "")), False, headers, V2)


def _check_v2_signature(
    signed: _SignedRequest, access_key: str, signature: str, secret_of: SecretOf, time: str, host_bucket: str
) -> None:
    """Verify a version 2 signature. `time` is the date or expiry line of the string to sign."""
    secret = secret_of(access_key)
    if secret is None:
        raise S3Error("InvalidAccessKeyId", AWSAccessKeyId=access_key)
    headers = signed.headers
    covered = sorted({name.lower() for name in headers if name.lower().startswith("x-amz-")})
    lines = "".join(f"{name}:{','.join(map(str.strip, headers.getall(name)))}\n" for name in covered)
    fixed_lines = f"{headers.get('Content-MD5', '')}\n{headers.get('Content-Type', '')}\n{time}"
    path = f"/{host_bucket}{signed.path}" if host_bucket else signed.path
    texts = [
        f"{signed.method}\n{fixed_lines}\n{lines}{resource}{_subresources(signed.arguments)}"
        # A URL of a bucket is signed with a slash at its end, and sent without.
        for resource in ((path, path + "/") if path.count("/") == 1 else (path,))
    ]
    if not any(is_same_signature(_v2_signature(secret, text), signature) for text in texts):
        raise _mismatch(access_key, signature, texts[0])


def _subresources(arguments: Arguments) -> str:
    """Return the query as version 2 signs it: `?` and the sorted SUBRESOURCES in it; "" if there are none."""
    covered = sorted((name, value) for name, value in arguments if name in SUBRESOURCES)
    return "?" * bool(covered) + "&".join(f"{name}={value}" if value else name for name, value in covered)


def _v2_signature(secret: str, text: str) -> str:
    return base64.b64encode(hmac.digest(_bytes(secret), _bytes(text), "sha1")).decode()


# --- forms


def authenticate_form(fields: Mapping[str, str], secret_of: SecretOf) -> str | None:
    """Return the access key that signed the policy of a form; None if there is no policy. `fields` has lower-case
    keys. Whether the policy allows the upload, and has not expired, is not checked here. Raises S3Error."""
    policy = fields.get("policy")
    if policy is None:
        return None
    if "x-amz-signature" in fields:
        if fields.get("x-amz-algorithm") != V4:
            raise S3Error("InvalidArgument", f"X-Amz-Algorithm only supports {V4}")
        try:
            claim = _Claim.of(fields.get("x-amz-credential", ""), "")
        except ValueError as error:
            raise S3Error("InvalidArgument", f"Error parsing the X-Amz-Credential field; {error}") from None
        access_key, given = claim.access_key, fields["x-amz-signature"]
    else:
        missing = [name for name in ("AWSAccessKeyId", "signature") if name.lower() not in fields]
        if missing:
            raise S3Error(
                "InvalidArgument",
                f"Bucket POST must contain a field named '{missing[0]}'.  If it is specified, please check the order of the"
                " fields.",
            )
        claim, access_key, given = None, fields["awsaccesskeyid"], fields["signature"]
    secret = secret_of(access_key)
    if secret is None:
        raise S3Error("InvalidAccessKeyId", AWSAccessKeyId=access_key)
    if claim is not None:
        expected = signature_of(signing_key(secret, claim.day, claim.region), policy)
    else:
        expected = _v2_signature(secret, policy)
    if not is_same_signature(expected, given):
        raise _mismatch(access_key, given, policy)
    return access_key


def signed_form(fields: Mapping[str, str], access_key: str | None, headers: Headers) -> Signed:
    """Describe a form that has passed `authenticate_form`."""
    if "x-amz-signature" not in fields:
        return Signed(access_key, Payload(), False, headers, V2, form=True)
    date = fields.get("x-amz-date", "")
    signed_s = _seconds(date) if _DATE.fullmatch(date) else -math.inf
    return Signed(access_key, Payload(), False, headers, form=True, signed_s=signed_s)


# --- shared


HEADERS_IN_QUERY = frozenset(
    ("cache-control", "content-disposition", "content-encoding", "content-language", "content-md5", "content-type")
)  # fmt: skip
"""Headers that a presigned URL may have in its query, besides those that begin with `x-amz-`."""
SIGNATURE_PARAMETERS = frozenset(
    f"x-amz-{name}"
    for name in ("algorithm", "content-sha256", "credential", "date", "expires", "signature", "signedheaders")
)
"""Parameters of a presigned URL that belong to its signature, and do not stand for headers."""


def _with_query(headers: Headers, arguments: Arguments) -> Headers:
    """The headers, together with those in the query of a presigned URL, which take precedence.

    Checksums in the query are ignored: the JavaScript SDK puts an empty body's checksum into every upload URL.
    """
    from_query = [
        (lower, value)
        for name, value in arguments
        if (lower := name.lower()) in HEADERS_IN_QUERY
        or (
            lower.startswith("x-amz-")
            and lower not in SIGNATURE_PARAMETERS
            and not lower.startswith("x-amz-checksum-")
        )
    ]
    if not from_query:
        return headers
    merged = CIMultiDict(headers)
    for name in {name for name, _ in from_query}:
        merged.popall(name, None)
    merged.extend(from_query)
    return merged


def _arguments(query: str) -> Arguments:
    """The parameters of a query, decoded, in their order. Bytes that are not UTF-8 become surrogates."""
    pairs = (part.partition("=") for part in query.split("&") if part)
    return [(_unquoted(name), _unquoted(value)) for name, _, value in pairs]


def _unquoted(text: str) -> str:
    if "+" in text:
        text = text.replace("+", " ")
    return unquote(text, errors="surrogateescape") if "%" in text else text


def _quoted(text: str) -> str:
    return text if text.isalnum() and text.isascii() else quote(text, safe="", errors="surrogateescape")


def _canonical_value(lines: Sequence[str]) -> str:
    return _SPACES.sub(" ", ",".join([line.strip(" \t") for line in lines]))


_SPACES = re.compile(r"[ \t]+")
_DATE = re.compile(r"[0-9]{8}T[0-9]{6}Z")
_SHA256 = re.compile(r"[0-9a-fA-F]{64}")
_SIGNATURE = re.compile(r"[0-9a-f]{64}|[A-Za-z0-9+/]{27}=")


@lru_cache(256)
def _date_of(header: str) -> tuple[str, float]:
    """The date in an x-amz-date or Date header, in the format of version 4, and as seconds since 1970. Raises S3Error."""
    if _DATE.fullmatch(header):
        return header, _seconds(header)
    try:
        parsed = parsedate_to_datetime(header)
        parsed = parsed.astimezone(UTC) if parsed.tzinfo is not None else parsed
        date = parsed.strftime("%Y%m%dT%H%M%SZ")
    except ValueError, TypeError, OverflowError:
        raise _no_date() from None
    return date, _seconds(date)


@lru_cache(256)
def _seconds(date: str) -> float:
    """Seconds since 1970 of a date that `_DATE` matches. Raises S3Error if there is no such date."""
    try:
        return datetime.strptime(date, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC).timestamp()
    except ValueError:
        raise _no_date() from None


def _iso(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def _no_date() -> S3Error:
    return S3Error("AccessDenied", "AWS authentication requires a valid Date or x-amz-date header")


def _skewed(date: str, sent_s: float, now: float) -> S3Error:
    error = S3Error(
        "RequestTimeTooSkewed",
        RequestTime=date,
        ServerTime=_iso(now),
        MaxAllowedSkewMilliseconds=MAX_SKEW_S * 1000,
    )
    side = "ahead of" if sent_s > now else "behind"
    error.add_note(f"the client's clock is {abs(now - sent_s) / 60:,.0f} minutes {side} the cluster's")
    return error


def _expired(expired_at: float, now: float) -> S3Error:
    return S3Error("AccessDenied", "Request has expired", Expires=_iso(expired_at), ServerTime=_iso(now))


def is_same_signature(expected: str, given: str) -> bool:
    """Compare in constant time."""
    return given.isascii() and hmac.compare_digest(expected, given)


def _bytes(text: str) -> bytes:
    """The bytes that were received as this text."""
    return text.encode("utf-8", "surrogateescape")


def _mismatch(access_key: str, given: str, text: str, canonical: str = "") -> S3Error:
    """Return SignatureDoesNotMatch with the string to sign, for debugging clients, unless that holds an SSE-C key."""
    if "-customer-key" in (text + canonical).lower():
        text = canonical = ""
    if not _SIGNATURE.fullmatch(given):  # it may be the secret itself, as in `AWS ACCESS:SECRET`
        given = ""
    fields = {"StringToSign": text, "StringToSignBytes": _bytes(text).hex(" ")}
    if canonical:
        fields |= {"CanonicalRequest": canonical, "CanonicalRequestBytes": _bytes(canonical).hex(" ")}
    return S3Error("SignatureDoesNotMatch", AWSAccessKeyId=access_key, SignatureProvided=given, **fields)
