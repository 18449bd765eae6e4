"""Answers S3 clients that use the API's port. They get the address of the S3 port, in XML, because that is what they
show."""

from __future__ import annotations

from html import escape

from peer.api.context import Call, endpoints_for
from peer.errors import Invalid

SCHEMES = ("AWS4-", "AWS ")
"""How the Authorization headers of S3 clients begin."""
SIGNED = ("X-Amz-Signature=", "&Signature=")
"""What presigned addresses of S3 contain."""


class WrongPort(Invalid):
    """A request that belongs to the S3 port."""

    code = "WrongPort"


def is_of_s3(call: Call) -> bool:
    """Whether a request has an S3 signature, in its Authorization header or, without that header, in its URL. The
    signature is not verified."""
    given = call.request.headers.get("Authorization")
    if given is None:
        return any(part in call.request.raw_path for part in SIGNED)
    return given.startswith(SCHEMES)


def strayed(call: Call) -> WrongPort:
    """The error with the address of this peer's S3 port, unless the client has come through a proxy."""
    address = "the proxy's address for S3" if call.forwarded else endpoints_for(call)[0].s3_url
    return WrongPort(f"This is the port of Atoll's HTTP API. Give S3 clients {address}")


def as_xml(error: WrongPort, request_id: str) -> bytes:
    """The body of the answer for WrongPort, in S3's XML format for errors."""
    told = f"<Code>{error.code}</Code><Message>{escape(str(error))}</Message><RequestId>{escape(request_id)}</RequestId>"
    return f'<?xml version="1.0" encoding="UTF-8"?>\n<Error>{told}</Error>'.encode()
