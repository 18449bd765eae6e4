"""/v1/buckets/{bucket}/details/{key}: everything that is stored about an object, as JSON."""

from typing import Annotated

from msgspec import Struct

from peer.base.shapes import Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import Stored, VersionId
from peer.gateway.api.declare import route
from peer.identity.access.actions import Action
from peer.objects import fields
from peer.objects.metadata import split
from peer.objects.versions.locks import MODES, Lock


class Retained(Struct):
    """The retention of a version, which is reported even after it has ended."""

    mode: Annotated[str, about(enum=list(MODES))]
    until: Time


class Details(Stored):
    version: str
    """The id of the version; `null` for an object without a version id."""
    modified: Time
    content_type: str
    headers: dict[str, str]
    """Cache-Control, Content-Disposition, Content-Encoding, Content-Language, Expires and
    x-amz-website-redirect-location, if they are stored."""
    metadata: dict[str, str]
    tags: dict[str, str]
    checksums: dict[str, str]
    """Checksums by algorithm, in base64, as S3 reports them. A checksum that ends with -N is made from the checksums of N
    parts."""
    encrypted: bool
    needs_key: bool
    """Whether the object is encrypted with SSE-C. Its checksums are then left out, and its ETag is that of the encrypted
    bytes."""
    retention: Retained | None
    legal_hold: bool
    withheld: list[Annotated[str, about(enum=["tags", "retention", "legal_hold"])]]
    """The fields that the sender may not read. Those fields are empty in this answer."""


@route("GET /v1/buckets/{bucket}/details/{key}", "head_object", Action.GetObject, errors=[405])
async def get_details(call: Call, bucket: str, key: bytes, *, version: VersionId = None) -> Details:
    """Show an object's metadata, tags, checksums and lock."""
    head = (await call.objects.find(bucket, key, inline=False, version=version)).head
    actions = {
        "tags": Action.GetObjectTagging,
        "retention": Action.GetObjectRetention,
        "legal_hold": Action.GetObjectLegalHold,
    }
    withheld = [name for name, action in actions.items() if not await call.permit.allows(action, head=head)]
    headers, metadata = split(head.metadata)
    lock = Lock.of(head.more)
    retained = lock.mode and "retention" not in withheld
    return Details(
        key.decode(),
        head.size,
        head.etag,
        version=head.version,
        modified=iso_time(head.modified_us),
        content_type=head.content_type,
        headers=headers,
        metadata=metadata,
        tags={} if "tags" in withheld else head.tags or {},
        checksums=fields.SUMS.of(head.more) or {},
        encrypted=bool(head.key_number),
        needs_key=head.needs_key,
        retention=Retained(lock.mode, iso_time(lock.until_us)) if retained else None,
        legal_hold=lock.held and "legal_hold" not in withheld,
        withheld=withheld,
    )
