"""PostObject: a browser uploads a file with an HTML form.

The fields of the form are used like headers, and contain the signature. It covers a policy, which says what the form may
upload and until when. The file is the last field, so everything else is checked before its first byte is read.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from aiohttp import web
from aiohttp.multipart import BodyPartReader, MultipartReader
from multidict import CIMultiDict

from peer.access.actions import Action
from peer.accounts.principal import ANONYMOUS
from peer.base.documents import BadDocument, parse_json
from peer.http.bodies import BODY_ERRORS, Body
from peer.http.dispositions import names_in
from peer.http.formparts import FormPart
from peer.objects import metadata
from peer.objects.tags import MAX_TAGS
from peer.s3 import classes, customer
from peer.s3.access import enter
from peer.s3.answers import NO_CONTENT, object_url
from peer.s3.auth.senders import known_sender
from peer.s3.auth.signature import HEADERS_IN_QUERY, authenticate_form, signed_form
from peer.s3.checksums import HEADER_PREFIX
from peer.s3.context import S3Call
from peer.s3.errors import S3Error
from peer.s3.harmless import STORES, WRITES
from peer.s3.headers import sift_headers
from peer.s3.objects import LARGEST_PUT, store
from peer.s3.payload import S3Body
from peer.s3.subresources import tagging
from peer.s3.subresources.acls import HEADER as ACL_HEADER
from peer.s3.subresources.encryption import HEADER as ENCRYPTION
from peer.s3.xml import XML_TYPE, document, element, read

FIELDS_BYTES = 64 << 10
"""The most bytes of all fields before the file."""
FIELDS_MOST = 100
FILE = "file"
FILENAME = "${filename}"
UNSIGNED = frozenset(("awsaccesskeyid", "signature", "policy", "x-amz-signature", FILE))
"""Fields that the policy need not mention."""
IGNORED = ("x-ignore-", HEADER_PREFIX)
"""The beginnings of further fields that the policy need not mention. One is the checksum of the file: it can only prevent
the upload."""
REDIRECT, OLD_REDIRECT, STATUS = "success_action_redirect", "redirect", "success_action_status"
SIGNING = frozenset(
    f"x-amz-{name}" for name in ("algorithm", "credential", "date", "signature", "security-token")
)
TRAITS = frozenset(map(str.lower, customer.HEADERS)).union(
    (WRITES, STORES, ACL_HEADER, classes.HEADER, metadata.REDIRECT, tagging.HEADER, ENCRYPTION)
)
"""As `Operation.traits`, for the headers that the fields stand for."""
_DATE = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,6})?Z")


class Sizes(NamedTuple):
    """How many bytes the file must have at least, and may have at most."""

    least: int = 0
    most: int = LARGEST_PUT


async def post(call: S3Call) -> web.StreamResponse:
    """PostObject: store the file of an HTML form. This handler checks the form's signature and the sender's rights
    itself. Raises S3Error or Invalid for a malformed form; then nothing is stored."""
    if not call.request.headers.get("Content-Type", "").lower().startswith("multipart/form-data"):
        raise S3Error("PreconditionFailed", "Bucket POST must be of the enclosure-type multipart/form-data")
    body = Body(call.request, call.context.transfers)
    body.send_continue()
    try:
        reader = MultipartReader(call.request.headers, call.request.content)
        fields, part, name = await _fields(reader, body)
        return await _store(call, fields, FormPart(part, body, call.request.content), name)
    except (ValueError, AssertionError, *BODY_ERRORS) as error:
        raise S3Error("MalformedPOSTRequest") from error
    finally:
        body.done()


async def _fields(reader: MultipartReader, body: Body) -> tuple[dict[str, str], BodyPartReader, str]:
    """Read a form up to its file. Return the fields before it, keyed by lower-case name; the unread file; and its file
    name. Raises S3Error if the file is missing or the fields exceed their limits, ValueError for a malformed form."""
    fields: dict[str, str] = {}
    left = FIELDS_BYTES
    for _ in range(FIELDS_MOST):
        body.begin_wait()
        part = await reader.next()
        body.end_wait()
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
    """Check the sender's rights, store the form's file, and answer as the form asks. If the form has a policy, first
    check it and its signature; otherwise the upload is anonymous. Sets the sender, the key and the headers of `call`
    from the fields."""
    if not fields.get("key"):
        raise S3Error(
            "InvalidArgument",
            "Bucket POST must contain a field named 'key'.  If it is specified, please check the order of the fields.",
            ArgumentName="key",
        )
    fields = expanded(fields, filename)
    call.key = fields["key"].encode()
    token = fields.get("x-amz-security-token", "")
    access_key = await known_sender(call, lambda secret_of: authenticate_form(fields, secret_of), token)
    sizes = Sizes()
    if access_key is not None:
        now_s = call.context.replica.env.wall_us() / 1e6
        sizes = check_policy(fields | {"bucket": call.bucket}, now_s)
    call.signed = signed_form(fields, access_key, _headers(fields))
    if refusal := sift_headers(call.signed, TRAITS):
        raise refusal
    if access_key is None:
        call.act_for(ANONYMOUS)  # also if the request's own headers are signed
    await enter(call, Action.PutObject)
    answer = await store(call, S3Body(call, call.signed, sizes.most, _File(part, sizes.least)))
    return _answer(call, fields, answer)


def expanded(fields: Mapping[str, str], filename: str) -> dict[str, str]:
    """The fields with `${filename}` replaced by the file's name, without its directories. The policy judges these."""
    name = re.split(r"[/\\]", filename)[-1]
    if sum(value.count(FILENAME) for value in fields.values()) * len(name) > FIELDS_BYTES:
        raise S3Error("MaxPostPreDataLengthExceeded")
    return {field: value.replace(FILENAME, name) for field, value in fields.items()}


def _headers(fields: Mapping[str, str]) -> CIMultiDict[str]:
    """Return the fields that stand for headers of a put, as headers; `acl` and `tagging` are converted. Raises S3Error
    for refused tags and for characters that no header may have, and Invalid for malformed XML in `tagging`."""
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
    """The answer that the form asks for: a redirect (303) if it names an http or https URL, or the status 200 or 201;
    by default 204. `stored`: the answer of PutObject."""
    etag = stored.headers["ETag"]
    target = fields.get(REDIRECT) or fields.get(OLD_REDIRECT)
    if target and target.isprintable() and target.startswith(("http://", "https://")):
        told = urlencode({"bucket": call.bucket, "key": call.key, "etag": etag}, quote_via=quote)
        joint = "&" if "?" in target else "?"
        return web.Response(status=303, headers={"Location": f"{target}{joint}{told}", "ETag": etag})
    location = object_url(call)
    status = fields.get(STATUS)
    if status == "201":
        described = (
            element("Location", location),
            element("Bucket", call.bucket),
            element("Key", call.key.decode()),
            element("ETag", etag),
        )
        answer = web.Response(
            status=201, body=document("PostResponse", *described, namespace=""), content_type=XML_TYPE
        )
    else:
        answer = web.Response(status=200 if status == "200" else NO_CONTENT)
    answer.headers.update(stored.headers)
    answer.headers["Location"] = location
    return answer


class _File:
    """The file of a form. Raises S3Error at its end if it is smaller than the policy demands."""

    def __init__(self, part: FormPart, least: int) -> None:
        """`least`: the smallest size that the policy allows, in bytes."""
        self._part = part
        self._due = self._least = least

    async def read(self, *, few: bool = False) -> bytes:
        """Return the next bytes, b"" at the end. Raises S3Error at the end if the file had fewer than `least` bytes."""
        piece = await self._part.read(few=few)
        self._due -= len(piece)
        if not piece and self._due > 0:
            raise S3Error("EntityTooSmall", ProposedSize=self._least - self._due, MinSizeAllowed=self._least)
        return piece

    def holds_buffer(self, yes: bool) -> None:
        """Tell the request's body whether the upload is filling a buffer from now on."""
        self._part.holds_buffer(yes)

    def done(self) -> None:
        """Do nothing: `post` ends the transfer."""


# --- policies


def check_policy(fields: Mapping[str, str], now_s: float) -> Sizes:
    """Check the policy of a form, and return how large the file may be. `fields`: keyed by lower-case name, including
    `policy` and `bucket`. Raises S3Error if the policy is malformed, has expired, or does not allow this form."""
    expiration, conditions = _policy(fields["policy"])
    if expiration < now_s:
        raise _refused("Policy expired.")
    covered: set[str] = set()
    sizes = Sizes()
    for condition in conditions:
        if isinstance(condition, dict) and len(condition) == 1:
            [(name, wanted)] = condition.items()
            operator = "eq"
        elif isinstance(condition, list) and len(condition) == 3 and isinstance(condition[0], str):
            operator, name, wanted = condition[0].lower(), condition[1], condition[2]
            if operator == "content-length-range":
                sizes = Sizes(max(sizes.least, _size(name)), min(sizes.most, _size(wanted)))
                continue
            if not isinstance(name, str) or not name.startswith("$"):
                raise _malformed()
            name = name[1:]
        else:
            raise _malformed()
        if operator not in ("eq", "starts-with") or not isinstance(wanted, str):
            raise _malformed()
        given = fields.get(name.lower(), "")
        if not (given == wanted if operator == "eq" else _starts_with(name, given, wanted)):
            shown = "..." if name.lower().startswith(customer.KEY) else wanted
            raise _refused(f"Policy Condition failed: {json.dumps([operator, f'${name}', shown])}")
        covered.add(name.lower())
    for name in fields:
        if name not in covered and name not in UNSIGNED and not name.startswith(IGNORED):
            raise _refused(f"Extra input fields: {name[:80]}")
    return sizes


def _starts_with(name: str, given: str, wanted: str) -> bool:
    """Whether the field `name` begins with `wanted`. Of a list of content types each one must, as browsers obey the last."""
    if name.lower() == "content-type":
        return all(one.lstrip(" ").startswith(wanted) for one in given.split(","))
    return given.startswith(wanted)


def _size(told: Any) -> int:
    """Return a bound of `content-length-range`: an integer from 0 on, or its digits as text. Raises S3Error."""
    if isinstance(told, str) and re.fullmatch("[0-9]{1,19}", told):
        return int(told)
    if type(told) is not int or told < 0:
        raise _malformed()
    return told


def _policy(text: str) -> tuple[float, list[Any]]:
    """Decode a policy from base64 JSON. Return its expiration, in seconds since 1970, and its unchecked conditions.
    Raises S3Error if it is malformed."""
    try:
        told = parse_json(base64.b64decode(text, validate=True), "the policy")
        if _DATE.fullmatch(told["expiration"]) and isinstance(told["conditions"], list):
            return datetime.fromisoformat(told["expiration"]).timestamp(), told["conditions"]
    except BadDocument as error:
        raise S3Error("InvalidPolicyDocument", f"Invalid Policy: {error}.") from None
    except (ValueError, KeyError, TypeError):
        pass
    raise _malformed()


def _malformed() -> S3Error:
    """The error (InvalidPolicyDocument) for a form's policy that is malformed."""
    return S3Error("InvalidPolicyDocument")


def _refused(why: str) -> S3Error:
    """The error (AccessDenied) for a form that its policy does not allow."""
    return S3Error("AccessDenied", f"Invalid according to Policy: {why}")
