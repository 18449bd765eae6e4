"""What S3 handlers get: the parts of a peer (`S3Context`), and one request (`S3Call`)."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar

from multidict import CIMultiDict

from peer.base.sigv4 import UNSIGNED
from peer.gateway.http import context
from peer.gateway.http.urls import parse_query
from peer.gateway.s3.auth.signature import Headers, Signed
from peer.gateway.s3.checksums import HEADER_PREFIX
from peer.gateway.s3.errors import S3Error, bad_argument
from peer.gateway.s3.payload import S3Body
from peer.gateway.s3.xml import MAX_BYTES, Node, read
from peer.identity.access.facts import AGE_KEY, AUTH_KEY, PAYLOAD_KEY, SIGNATURE_KEY, SIGNED_BY_HEADER
from peer.identity.access.policy import COPY_SOURCE, LISTING_KEYS, REQUEST_TAG, TAG_KEYS, spelled
from peer.identity.access.rules import owner_of
from peer.objects.store import Objects
from peer.objects.versions.locks import Lock
from peer.services.notifications.targets import Targets

REGION = "us-east-1"
"""The region of every bucket. Requests may be signed for any."""


@dataclass(slots=True, kw_only=True)
class S3Context(context.Context):
    """The S3 port of one peer."""

    targets: Targets
    domain: str = ""
    """The domain for virtual-hosted requests (BUCKET.DOMAIN); "" allows only path style."""
    health: Callable[[str, bool], Awaitable[int]]
    """The status for one of MinIO's health checks (`peer.gateway.api.operators.health.minio_status`)."""
    encrypt: Callable[[Objects, str], Awaitable[None]]
    """Switches a bucket's encryption on (`peer.gateway.api.operators.encryption.encrypt_bucket`)."""
    api_port: int = 0
    """The port of the HTTP API, for clients that meant it."""
    verifying: int = 0
    """The number of STS requests that are waiting for a provider's token to be verified."""

    def bucket_at(self, host: str) -> str:
        """The bucket that a Host header names; "" if it names none. A host may end with a dot, as absolute names do."""
        if not self.domain:
            return ""
        name = host.lower().partition(":")[0].removesuffix(".")
        bucket, dot, rest = name.rpartition(f".{self.domain.lower().removesuffix('.')}")
        return bucket if dot and not rest else ""


@dataclass(slots=True)
class S3Call(context.Call[S3Context]):
    """One S3 request. The server sets these fields before it calls a handler; `bucket` and `key` may be empty."""

    signed: Signed = field(init=False)
    bucket: str = field(init=False)
    key: bytes = field(init=False)
    arrived_s: float = 0.0
    """The arrival time. The signature's age is checked against it, even if the request restarts."""

    is_s3: ClassVar[bool] = True

    def fact(self, key: str) -> str | tuple[str, ...] | None:
        """Extend `Call.fact` with the condition keys for S3's headers, parameters and signatures."""
        if key.startswith(REQUEST_TAG):
            return parse_query(self.headers.get("x-amz-tagging", "")).get(key.removeprefix(REQUEST_TAG))
        if key == TAG_KEYS:
            return tuple(parse_query(self.headers.get("x-amz-tagging", "")))
        if key in (AUTH_KEY, SIGNATURE_KEY, AGE_KEY):
            return self._signature_facts().get(key)
        name = key.removeprefix("s3:")
        if not name.startswith("x-amz-"):
            return self.query.get(name) if key in LISTING_KEYS else context.Call.fact(self, key)
        given = self.headers.get(name)
        if key == COPY_SOURCE:
            return given and spelled(given.replace("*", "%2A"))
        payload = self.signed.payload
        return UNSIGNED if given and key == PAYLOAD_KEY and not (payload.sha256 or payload.chunked) else given

    def _signature_facts(self) -> dict[str, str]:
        signed = self.signed
        if signed.access_key is None:
            return {}
        if not (signed.presigned or signed.form):
            return SIGNED_BY_HEADER | {SIGNATURE_KEY: signed.version}
        age_s = abs(self.context.replica.env.wall_us() / 1e6 - signed.signed_s)  # postdating gains nothing
        auth_type = "POST" if signed.form else "REST-QUERY-STRING"
        return {AUTH_KEY: auth_type, SIGNATURE_KEY: signed.version, AGE_KEY: str(age_s * 1000)}

    async def authorize_storing(
        self, *, tags: Mapping[str, str] | None = None, acl: str | None = None, lock: Lock | None = None
    ) -> None:
        """Authorize again with the tags, ACL or lock to be stored. Conditions apply to the actual effect (ACCESS-3)."""
        ask = self.permit.ask
        params = ask.params._replace(tags=tags, tags_later=False, acl=acl, lock=lock or ask.params.lock)
        self.permit = await self.need(ask.action, ask.bucket, ask.key, ask.version, params)

    @property
    def owner(self) -> str:
        """The canonical id of the bucket's tenant, or of the sender's tenant for ListBuckets and CreateBucket."""
        bucket = self.permit.bucket
        return self.id_of(self.principal.caller.tenant if bucket is None else bucket.tenant)

    def id_of(self, tenant: bytes) -> str:
        """The canonical id of a tenant."""
        return owner_of(self.context.replica.epoch.cluster_id, tenant)

    @property
    def headers(self) -> Headers:
        """The headers of the request, and those in the query of a presigned URL."""
        return self.signed.headers

    async def read_xml(self, root: str, *, checked: bool = True) -> Node:
        """Read and parse an XML body with this root. Raises S3Error or Invalid if it is malformed, too large or corrupt.

        `checked=False` ignores `x-amz-checksum-` headers that are not about the body. Other digests are still checked.
        """
        text = await self.read_once(lambda: self._read_body(MAX_BYTES, checked))
        if not text:
            raise S3Error("MalformedXML")
        return read(text, root)

    async def read_text(self, max_bytes: int) -> str:
        """Read a UTF-8 body. Raises S3Error if it is invalid or too long, and whatever `S3Body.read` raises."""
        try:
            return (await self.read_once(lambda: self._read_body(max_bytes, True))).decode()
        except UnicodeDecodeError:
            raise S3Error("InvalidRequest", "The body of the request is not UTF-8.") from None

    async def _read_body(self, max_bytes: int, checked: bool) -> bytes:
        signed = self.signed
        if not checked:
            others = [pair for pair in self.headers.items() if not pair[0].lower().startswith(HEADER_PREFIX)]
            signed = replace(signed, headers=CIMultiDict(others))
        body = S3Body(self, signed, collects_bytes=max_bytes)
        try:
            return await body.read_all(max_bytes)
        finally:
            body.done()

    def flag(self, name: str) -> bool:
        """Parse a query parameter or header as `true` or `false`; False if it is missing or empty. Raises S3Error."""
        value = self.query.get(name) or self.headers.get(name) or "false"
        if value.lower() not in ("true", "false"):
            raise S3Error("InvalidArgument", f"{name} is true or false", ArgumentName=name)
        return value.lower() == "true"

    def number(self, name: str, default: int | None, minimum: int, maximum: int) -> int:
        """Parse a query parameter or header as an integer in range, or raise S3Error. Without `default` it is required."""
        value = self.query.get(name) or self.headers.get(name) or ""
        if not value and default is not None:
            return default
        if not (
            value.isascii() and value.isdigit() and len(value) <= 18 and minimum <= int(value) <= maximum
        ):
            raise bad_argument(
                name, value[:80], f"Argument {name} must be an integer between {minimum} and {maximum}"
            )
        return int(value)
