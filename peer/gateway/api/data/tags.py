"""/v1/buckets/{bucket}/tags/{key}."""

from typing import Annotated, Final

from msgspec import Struct

from peer.base.shapes import about
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import VersionId
from peer.gateway.api.declare import route
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.objects.tags import check_tags

_PATH: Final = "/v1/buckets/{bucket}/tags/{key}"


class Tags(Struct):
    """All tags of an object."""

    tags: Annotated[dict[str, str], about(maxProperties=10)]


@route(f"GET {_PATH}", "head_object", Action.GetObjectTagging, errors=[405])
async def get_tags(call: Call, bucket: str, key: bytes, *, version: VersionId = None) -> Tags:
    """Show the tags of an object."""
    found = await call.objects.find(bucket, key, inline=False, version=version)
    return Tags(found.head.tags or {})


@route(f"PUT {_PATH}", "put_object", Action.PutObjectTagging, by_handler=True, errors=[405, 409])
async def set_tags(call: Call, bucket: str, key: bytes, body: Tags, *, version: VersionId = None) -> Tags:
    """Replace the tags of an object."""
    tags = check_tags(body.tags)
    permit = await call.need(Action.PutObjectTagging, bucket, key, version, Params(tags=tags or {}))
    head = await permit.objects.retag(bucket, key, tags, version)
    return Tags(head.tags or {})


@route(f"DELETE {_PATH}", "put_object", Action.DeleteObjectTagging, errors=[405, 409])
async def delete_tags(call: Call, bucket: str, key: bytes, *, version: VersionId = None) -> None:
    """Remove all tags of an object."""
    await call.objects.retag(bucket, key, None, version)
