"""Helpers for responses: XML bodies, times, URLs, and the names and continuation tokens of listings."""

import base64
import re
from collections.abc import Sequence
from urllib.parse import quote

from aiohttp import web

from peer.base.times import iso_millisecond
from peer.gateway.http.digests import from_base64
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import bad_argument
from peer.gateway.s3.xml import XML_TYPE, Xml, document, element, escaped

NO_CONTENT = 204
_PLAIN = re.compile(rb"[A-Za-z0-9_.~/*-]*")
"""Names that neither percent-encoding nor XML changes."""


def xml_answer(name: str, *content: str | int | bool | None) -> web.Response:
    """200 with an XML document whose root has this name."""
    return web.Response(body=document(name, *content), headers={"Content-Type": XML_TYPE})


time_of = iso_millisecond
"""Formats microseconds since 1970 as an S3 timestamp."""


def owner(call: S3Call, name: str = "Owner") -> Xml:
    """An element `name` with the canonical id `call.owner`."""
    return element(name, element("ID", call.owner))


def object_url(call: S3Call) -> str:
    """The URL of the request's object, with the scheme and host that the client used."""
    host = call.request.headers.get("Host", "")
    bucket = "" if call.context.bucket_at(host) else f"/{call.bucket}"
    dotted = not {b".", b".."}.isdisjoint(call.key.split(b"/"))  # clients resolve such segments
    return f"{call.request.scheme}://{host}{bucket}/{quote(call.key, safe='' if dotted else '/')}"


class NameEncoder:
    """Percent-encodes the keys, prefixes and markers of a listing on request, because XML cannot hold every character."""

    def __init__(self, call: S3Call) -> None:
        self.encoding = call.query.get("encoding-type", "").lower() or None
        if self.encoding not in (None, "url"):
            raise bad_argument(
                "encoding-type", self.encoding[:80], "Invalid Encoding Method specified in Request"
            )

    def __call__(self, name: bytes | str) -> str:
        """Encode one name. The result is not escaped for XML."""
        if self.encoding is not None:
            return quote(name, safe="/*")
        return name if isinstance(name, str) else name.decode("utf-8", "replace")

    def as_xml(self, keys: Sequence[bytes]) -> list[str]:
        """Encode the keys of a page, and escape them for XML."""
        if _PLAIN.fullmatch(b"".join(keys)):
            return list(map(bytes.decode, keys))
        return [escaped(self(key)) for key in keys]


def token_of(position: bytes) -> str:
    """Return the continuation token for the page after this position. Every peer accepts it."""
    return base64.urlsafe_b64encode(position).decode()


def position_of(token: str) -> bytes:
    """Return the position in a token from `token_of`. Raises S3Error if the token is empty or not base64."""
    position = from_base64(token, altchars=b"-_")
    if not position:
        raise bad_argument("continuation-token", token[:80], "The continuation token provided is incorrect")
    return position
