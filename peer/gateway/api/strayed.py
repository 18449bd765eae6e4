"""Tells S3 clients that use the API's port where the S3 port is. The error is XML, because they display only that."""

from html import escape

from atoll.errors import Invalid
from peer.gateway.api.context import Call, endpoints_for

SCHEMES = ("AWS4-", "AWS ")
"""Prefixes of the Authorization headers of S3 clients."""
SIGNED = ("X-Amz-Signature=", "&Signature=")
"""Substrings of presigned S3 URLs."""


class WrongPort(Invalid):
    """A request that belongs to the S3 port."""

    code = "WrongPort"


def is_s3_request(call: Call) -> bool:
    """Whether the Authorization header or, without one, the URL has an S3 signature. The signature is not verified."""
    authorization = call.request.headers.get("Authorization")
    if authorization is None:
        return any(part in call.request.raw_path for part in SIGNED)
    return authorization.startswith(SCHEMES)


def wrong_port_error(call: Call) -> WrongPort:
    address = "the proxy's address for S3" if call.forwarded else endpoints_for(call)[0].s3_url
    return WrongPort(f"This is the port of Atoll's HTTP API. Give S3 clients {address}")


def as_xml(error: WrongPort, request_id: str) -> bytes:
    elements = f"<Code>{error.code}</Code><Message>{escape(str(error))}</Message><RequestId>{escape(request_id)}</RequestId>"
    return f'<?xml version="1.0" encoding="UTF-8"?>\n<Error>{elements}</Error>'.encode()
