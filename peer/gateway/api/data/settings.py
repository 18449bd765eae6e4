"""/v1/buckets/{bucket}/NAME for each setting of `peer.services.bucketsettings.table`: GET, PUT, and DELETE if it can be
removed."""

import inspect
from typing import Any, Final

from atoll.errors import NotFound, invalid_argument
from peer.gateway.api.arguments import read_json
from peer.gateway.api.context import Call
from peer.gateway.api.data import buckets
from peer.gateway.api.declare import JSON, Answer, Raw, route
from peer.gateway.api.headers import DIGESTS
from peer.gateway.api.operators.encryption import encrypt_bucket
from peer.services.bucketsettings.setting import Setting
from peer.services.bucketsettings.table import BLOCK, ENCRYPTION, LOCK, SETTINGS, VERSIONING

RETURNS_BUCKET: Final = (VERSIONING, LOCK, ENCRYPTION)
"""The settings whose PUT answers with the whole bucket, not with the setting."""


def _declare(setting: Setting[Any]) -> None:
    codec, missing = setting.json, setting.missing

    async def get(call: Call, bucket: str) -> Any:
        value = await setting.read(call.objects, bucket)
        if value is None:
            assert missing is not None
            raise NotFound(f"bucket {bucket!r} has no {missing.what}", code=missing.code)
        return codec.show(value) if codec else value

    async def put(call: Call, bucket: str, body: Any = None) -> Any:
        value = codec.parse(await read_json(call)) if codec else body
        is_empty = not (call.request.body_exists and call.request.content.total_bytes)  # also if chunked
        if setting is BLOCK and is_empty:  # it would turn every switch off
            raise invalid_argument("send the switches as JSON, or DELETE the block")
        if setting is ENCRYPTION and value.encrypted:
            call.audit("bucket.encrypt", bucket)
            await encrypt_bucket(call.context, call.objects, bucket, may_end_backup=call.principal.operator)
        else:
            await setting.change(call.objects, call.context, bucket, value)
        if setting in RETURNS_BUCKET:
            return await buckets.entry_of(call, await call.objects.buckets.find(bucket))
        return codec.show(value) if codec else value

    async def put_with_codec(call: Call, bucket: str) -> Any:
        return await put(call, bucket)

    async def delete(call: Call, bucket: str) -> None:
        await setting.change(call.objects, call.context, bucket, None)

    path, name = f"/v1/buckets/{{bucket}}/{setting.name}", setting.name.title().replace("-", "")
    about = inspect.getdoc(setting.type) or ""
    get.__doc__ = f"Show {about[:1].lower()}{about[1:]}"
    put.__doc__ = put_with_codec.__doc__ = f"Set {about[:1].lower()}{about[1:]}"
    unset = [(404, f"NoSuchBucket; {missing.code} if the bucket has no {missing.what}.")] if missing else []
    route(
        f"GET {path}", "get_bucket", setting.get, id=f"get{name}", returns=setting.type, errors=unset,
        in_tenant=True,
    )(get)  # fmt: skip
    route(
        f"PUT {path}", "put_bucket", setting.put, id="encryptBucket" if setting is ENCRYPTION else f"set{name}",
        headers=DIGESTS if codec else (),
        body=None if codec else setting.type, raw=Raw("The new setting.", {JSON: setting.type}) if codec else None,
        returns=buckets.Bucket if setting in RETURNS_BUCKET else setting.type,
        errors=[(409, setting.conflict)] if setting.conflict else [], in_tenant=True,
    )(put_with_codec if codec else put)  # fmt: skip
    if setting.delete is not None:
        assert missing is not None, "a setting that can be removed can be missing"
        route(
            f"DELETE {path}", "put_bucket", setting.delete, id=f"delete{name}",
            summary=f"Remove the bucket's {missing.what}.",
            answers=[Answer(204, f"The bucket has no {missing.what}.")], in_tenant=True,
        )(delete)  # fmt: skip


for _setting in SETTINGS:
    if _setting.type is not None:
        _declare(_setting)
