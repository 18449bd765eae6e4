"""PostObject: a browser uploads a file with an HTML form.

The fields of the form are used like headers, and contain the signature. It covers a policy, which says what the form may
upload and until when. The file is the last field, so everything else is checked before its first byte is read.
"""

import base64
import json
import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from aiohttp import web
from aiohttp.multipart import BodyPartReader
from multidict import CIMultiDict

from atoll.base.documents import BadDocument, parse_json
from peer.gateway.http.bodies import BODY_ERRORS, Body
from peer.gateway.http.dispositions import names_in
from peer.gateway.http.formparts import Form, FormPart
from peer.gateway.s3 import classes, customer
from peer.gateway.s3.access import authorize
from peer.gateway.s3.answers import NO_CONTENT, object_url
from peer.gateway.s3.auth.senders import identify_sender
from peer.gateway.s3.auth.signature import HEADERS_IN_QUERY, authenticate_form, signed_form
from peer.gateway.s3.checksums import HEADER_PREFIX
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.gateway.s3.harmless import STORES, WRITES
from peer.gateway.s3.headers import sift_headers
from peer.gateway.s3.objects import MAX_PUT_BYTES, store
from peer.gateway.s3.payload import S3Body
from peer.gateway.s3.subresources import tagging
from peer.gateway.s3.subresources.acls import HEADER as ACL_HEADER
from peer.gateway.s3.subresources.encryption import HEADER as ENCRYPTION
from peer.gateway.s3.xml import XML_TYPE, document, element, read
from peer.identity.access.actions import Action
from peer.identity.accounts.principal import ANONYMOUS
from peer.objects import metadata
from peer.objects.tags import MAX_TAGS

MAX_FIELDS_BYTES = 64 << 10
"""The limit on the total size of the fields before the file."""
MAX_FIELDS = 100
FILE = "file"
FILENAME = "${filename}"
UNSIGNED = frozenset(("awsaccesskeyid", "signature", "policy", "x-amz-signature", FILE))
"""Fields that the policy need not mention."""
IGNORED = ("x-ignore-", HEADER_PREFIX)
"""Prefixes of more fields that the policy need not mention. A checksum is safe, because it can only prevent the upload."""
REDIRECT, OLD_REDIRECT, STATUS = "success_action_redirect", "redirect", "success_action_status"
SIGNING = frozenset(
    f"x-amz-{name}" for name in ("algorithm", "credential", "date", "signature", "security-token")
)
TRAITS = frozenset(map(str.lower, customer.HEADERS)).union(
    (WRITES, STORES, ACL_HEADER, classes.HEADER, metadata.REDIRECT, tagging.HEADER, ENCRYPTION)
)
"""The `Operation.traits` of a form, for the headers that its fields stand for."""
_DATE = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,6})?Z")


class Sizes(NamedTuple):
    """The allowed size of the file, inclusive."""

    min_bytes: int = 0
    max_bytes: int = MAX_PUT_BYTES


async def post(call: S3Call) -> web.StreamResponse:
    """PostObject: store the file of an HTML form. This handler checks the form's signature and the sender's rights
    itself. Raises S3Error or Invalid for a malformed form; then nothing is stored."""
    if not call.request.headers.get("Content-Type", "").lower().startswith("multipart/form-data"):
        raise S3Error("PreconditionFailed", "Bucket POST must be of the enclosure-type multipart/form-data")
    body = Body(call.request, call.context.transfers)
    body.send_continue()
    try:
        fields, part, name = await _read_fields(Form(call.request, body), body)
        return await _store(call, fields, FormPart(part, body, call.request.content), name)
    except (ValueError, AssertionError, *BODY_ERRORS) as error:
        raise S3Error("MalformedPOSTRequest") from error
    finally:
        body.done()


async def _read_fields(form: Form, body: Body) -> tuple[dict[str, str], BodyPartReader, str]:
    """Read up to the file. Return the fields by lower-case name, the unread file part, and its file name."""
    fields: dict[str, str] = {}
    left = MAX_FIELDS_BYTES
    for _ in range(MAX_FIELDS):
        part = await form.next()
        if not isinstance(part, BodyPartReader):
            raise S3Error(
                "InvalidArgument", "POST requires exactly one file upload per request.", ArgumentName=FILE
            )
        name, filename = names_in(part.headers.get("Content-Disposition", ""))
        if name.lower() == FILE:
            return fields, part, filename
        value = b""
        body.begin_wait()  # for the whole field, which is short
        while piece := await part.read_chunk(8192):
            value += piece
            left -= len(piece)
            if left < 0:
                raise S3Error("MaxPostPreDataLengthExceeded")
        name, text = name.lower(), value.decode()
        if fields.setdefault(name, text) != text and not name.startswith("x-ignore-"):
            raise S3Error(
                "InvalidArgument", f"The form has the field {name[:80]!r} twice, with different values."
            )
    raise S3Error("MaxPostPreDataLengthExceeded")


async def _store(call: S3Call, fields: dict[str, str], part: FormPart, filename: str) -> web.StreamResponse:
    """Authenticate and authorize the form, and store its file. Without a policy the upload is anonymous."""
    if not fields.get("key"):
        raise S3Error(
            "InvalidArgument",
            "Bucket POST must contain a field named 'key'.  If it is specified, please check the order of the fields.",
            ArgumentName="key",
        )
    fields = expanded(fields, filename)
    call.key = fields["key"].encode()
    token = fields.get("x-amz-security-token", "")
    access_key = await identify_sender(call, lambda secret_of: authenticate_form(fields, secret_of), token)
    sizes = Sizes()
    if access_key is not None:
        now_s = call.context.replica.env.wall_us() / 1e6
        sizes = check_policy(fields | {"bucket": call.bucket}, now_s)
    call.signed = signed_form(fields, access_key, _headers(fields))
    if refusal := sift_headers(call.signed, TRAITS):
        raise refusal
    if access_key is None:
        call.act_for(ANONYMOUS)  # also if the request's own headers are signed
    await authorize(call, Action.PutObject)
    answer = await store(call, S3Body(call, call.signed, sizes.max_bytes, _File(part, sizes.min_bytes)))
    return _answer(call, fields, answer)


def expanded(fields: Mapping[str, str], filename: str) -> dict[str, str]:
    """Replace `${filename}` with the file's base name. The policy is checked against the result."""
    name = re.split(r"[/\\]", filename)[-1]
    if sum(value.count(FILENAME) for value in fields.values()) * len(name) > MAX_FIELDS_BYTES:
        raise S3Error("MaxPostPreDataLengthExceeded")
    return {field: value.replace(FILENAME, name) for field, value in fields.items()}


def _headers(fields: Mapping[str, str]) -> CIMultiDict[str]:
    """Convert the fields that stand for headers of a put. Raises S3Error or Invalid for bad tags or characters."""
    headers: CIMultiDict[str] = CIMultiDict()
    for name, value in fields.items():
        if name == "acl":
            name = ACL_HEADER
        elif name == "tagging":
            tags = tagging.tags_in(read(value.encode(), "Tagging"), MAX_TAGS) if value else None
            name, value = tagging.HEADER, urlencode(tags or {})
        elif name in SIGNING or (
            not name.startswith("x-amz-") and name not in HEADERS_IN_QUERY | {"expires"}
        ):
            continue
        if not value.isprintable() or not name.isascii():
            raise S3Error(
                "InvalidArgument",
                "A field has characters that no header may have",
                ArgumentName=name[:80],
            )
        headers[name] = value or headers.get(name, "")  # an ACL and tags have two fields each
    return headers


def _answer(call: S3Call, fields: Mapping[str, str], stored: web.Response) -> web.Response:
    """Turn PutObject's response into the one that the form asks for: a 303 redirect, 200, 201, or by default 204."""
    etag = stored.headers["ETag"]
    target = fields.get(REDIRECT) or fields.get(OLD_REDIRECT)
    if target and target.isprintable() and target.startswith(("http://", "https://")):
        query = urlencode({"bucket": call.bucket, "key": call.key, "etag": etag}, quote_via=quote)
        separator = "&" if "?" in target else "?"
        return web.Response(status=303, headers={"Location": f"{target}{separator}{query}", "ETag": etag})
    location = object_url(call)
    status = fields.get(STATUS)
    if status == "201":
        elements = (
            element("Location", location),
            element("Bucket", call.bucket),
            element("Key", call.key.decode()),
            element("ETag", etag),
        )
        answer = web.Response(
            status=201, body=document("PostResponse", *elements, namespace=""), content_type=XML_TYPE
        )
    else:
        answer = web.Response(status=200 if status == "200" else NO_CONTENT)
    answer.headers.update(stored.headers)
    answer.headers["Location"] = location
    return answer


class _File:
    """The file of a form. Raises S3Error at its end if it is smaller than the policy demands."""

    def __init__(self, part: FormPart, min_bytes: int) -> None:
        self._part = part
        self._missing_bytes = self._min_bytes = min_bytes

    async def read(self, *, few: bool = False) -> bytes:
        piece = await self._part.read(few=few)
        self._missing_bytes -= len(piece)
        if not piece and self._missing_bytes > 0:
            raise S3Error(
                "EntityTooSmall",
                ProposedSize=self._min_bytes - self._missing_bytes,
                MinSizeAllowed=self._min_bytes,
            )
        return piece

    def holds_buffer(self, yes: bool) -> None:
        self._part.holds_buffer(yes)

    def done(self) -> None:
        """Do nothing: `post` ends the transfer."""


# --- policies


def check_policy(fields: Mapping[str, str], now_s: float) -> Sizes:
    """Check the policy of a form, and return how large the file may be. `fields` has lower-case keys, including
    `policy` and `bucket`. Raises S3Error if the policy is malformed, has expired, or does not allow this form."""
    expiration, conditions = _decode_policy(fields["policy"])
    if expiration < now_s:
        raise _denied_by_policy("Policy expired.")
    covered: set[str] = set()
    sizes = Sizes()
    for condition in conditions:
        if isinstance(condition, dict) and len(condition) == 1:
            [(name, expected)] = condition.items()
            operator = "eq"
        elif isinstance(condition, list) and len(condition) == 3 and isinstance(condition[0], str):
            operator, name, expected = condition[0].lower(), condition[1], condition[2]
            if operator == "content-length-range":
                sizes = Sizes(
                    max(sizes.min_bytes, _parse_size_bound(name)),
                    min(sizes.max_bytes, _parse_size_bound(expected)),
                )
                continue
            if not isinstance(name, str) or not name.startswith("$"):
                raise _malformed_policy()
            name = name[1:]
        else:
            raise _malformed_policy()
        if operator not in ("eq", "starts-with") or not isinstance(expected, str):
            raise _malformed_policy()
        actual = fields.get(name.lower(), "")
        if not (actual == expected if operator == "eq" else _starts_with(name, actual, expected)):
            shown = "..." if name.lower().startswith(customer.KEY) else expected
            raise _denied_by_policy(f"Policy Condition failed: {json.dumps([operator, f'${name}', shown])}")
        covered.add(name.lower())
    for name in fields:
        if name not in covered and name not in UNSIGNED and not name.startswith(IGNORED):
            raise _denied_by_policy(f"Extra input fields: {name[:80]}")
    return sizes


def _starts_with(name: str, value: str, prefix: str) -> bool:
    """In a list of content types every entry must match, because browsers use the last one."""
    if name.lower() == "content-type":
        return all(item.lstrip(" ").startswith(prefix) for item in value.split(","))
    return value.startswith(prefix)


def _parse_size_bound(value: Any) -> int:
    if isinstance(value, str) and re.fullmatch("[0-9]{1,19}", value):
        return int(value)
    if type(value) is not int or value < 0:
        raise _malformed_policy()
    return value


def _decode_policy(text: str) -> tuple[float, list[Any]]:
    """Decode a policy. Return its expiration in seconds since 1970, and its conditions, not yet validated."""
    try:
        policy = parse_json(base64.b64decode(text, validate=True), "the policy")
        if _DATE.fullmatch(policy["expiration"]) and isinstance(policy["conditions"], list):
            return datetime.fromisoformat(policy["expiration"]).timestamp(), policy["conditions"]
    except BadDocument as error:
        raise S3Error("InvalidPolicyDocument", f"Invalid Policy: {error}.") from None
    except ValueError, KeyError, TypeError:
        pass
    raise _malformed_policy()


def _malformed_policy() -> S3Error:
    return S3Error("InvalidPolicyDocument")


def _denied_by_policy(reason: str) -> S3Error:
    return S3Error("AccessDenied", f"Invalid according to Policy: {reason}")
