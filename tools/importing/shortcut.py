"""Gets and puts objects without boto3's machinery, which takes several times as long as a small object's request.

The shortcut knows only success. After any other outcome, the caller repeats the request through boto3, which has the
retries, redirects and errors. Batches cannot serve an import: they have no conditions, MD5 ETags or checksums.
"""

import re
import time
import zlib
from base64 import b64encode
from functools import cache
from hashlib import sha256
from typing import Any
from urllib.parse import quote, urlsplit
from uuid import uuid4

from botocore.awsrequest import AWSPreparedRequest
from botocore.exceptions import BotoCoreError
from botocore.response import StreamingBody

from peer.base.sigv4 import authorization

Json = dict[str, Any]
MAX_PUT_BYTES = 1 << 20
"""A larger body is not worth a copy in memory."""
PAUSE_S = 30.0
"""How long the shortcut is not tried after a failure, as a store that redirects would refuse each request."""
_OPERATIONS = {"get_object": ("GET", "GetObject"), "put_object": ("PUT", "PutObject")}
_KNOWN_ARGUMENT = re.compile(
    "Bucket|Key|VersionId|Body|Headers|Invocation|If(None)?Match|Checksum(Mode|[A-Z0-9]+)"
)


class Shortcut:
    def __init__(self, session: Any) -> None:
        self._session = session
        self._paused_until_s = 0.0

    def ask(self, client: Any, operation: str, arguments: Json) -> Json | None:
        """Return the text fields of boto3's response, with its `ContentLength`, `Body` and headers; or None.

        A put gets further `arguments`, by which Atoll recognizes boto3's request as a repeat (`peer.gateway.s3.retries`). A
        get does not verify its checksum; the put that passes it on does.
        """
        if operation not in _OPERATIONS or time.monotonic() < self._paused_until_s:
            return None
        method, name = _OPERATIONS[operation]
        asked, answered = _header_fields(client.meta.service_model.operation_model(name))
        body = b""
        if "Body" in arguments:
            arguments["Body"].seek(0)
            body = arguments["Body"].read(MAX_PUT_BYTES + 1)
        keys = self._session.get_credentials()
        if keys is None or len(body) > MAX_PUT_BYTES or not all(map(_KNOWN_ARGUMENT.fullmatch, arguments)):
            return None
        if method == "PUT":
            arguments.setdefault("Invocation", str(uuid4()))
            if not any(field.startswith("Checksum") for field in arguments):  # boto3 would add this one
                arguments["ChecksumCRC32"] = b64encode(zlib.crc32(body).to_bytes(4)).decode()
        headers = {asked[field]: value for field, value in arguments.items() if field in asked}
        request = _signed(client, keys.get_frozen_credentials(), method, arguments, headers, body)
        try:
            # This session has the client's proxies, authorities and connections. boto3 has no public way to it.
            answer = client._endpoint.http_session.send(request)
            if answer.status_code == 200:
                return _response(answer, answered)
            answer.raw.close()
        except BotoCoreError:
            pass
        self._paused_until_s = time.monotonic() + PAUSE_S
        return None


@cache
def _header_fields(model: Any) -> list[dict[str, str]]:
    """For the request and the response of an operation: boto3's text fields that are headers, with the header's name."""
    return [
        {
            field: member.serialization["name"].lower()
            for field, member in shape.members.items()
            if member.serialization.get("location") == "header" and member.type_name == "string"
        }
        for shape in (model.input_shape, model.output_shape)
    ]


def _signed(
    client: Any, keys: Any, method: str, arguments: Json, headers: dict[str, str], body: bytes
) -> Any:
    url = urlsplit(client.meta.endpoint_url)
    path = url.path.rstrip("/") + quote(f"/{arguments['Bucket']}/{arguments['Key']}")
    query = f"versionId={quote(arguments['VersionId'], safe='')}" if "VersionId" in arguments else ""
    headers = headers | arguments.get("Headers", {}) | {
        "host": url.netloc,
        "x-amz-content-sha256": sha256(body).hexdigest(),
        "x-amz-date": time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()),
    }  # fmt: skip
    if keys.token:
        headers["x-amz-security-token"] = keys.token
    headers["authorization"] = authorization(
        keys.access_key, keys.secret_key, client.meta.region_name, f"{method}\n{path}\n{query}", headers
    )
    headers["user-agent"] = client.meta.config.user_agent
    if method == "PUT":
        headers["amz-sdk-invocation-id"] = arguments["Invocation"]
    address = f"{url.scheme}://{url.netloc}{path}{query and '?'}{query}"
    sent = {name: value.encode() for name, value in headers.items()}
    return AWSPreparedRequest(method, address, sent, body or None, stream_output=method == "GET")


def _response(answer: Any, fields: dict[str, str]) -> Json:
    headers = {name.lower(): value for name, value in answer.headers.items()}
    response: Json = {field: headers[name] for field, name in fields.items() if name in headers}
    if (length := headers.get("content-length", "")).isdecimal():
        response["ContentLength"] = int(length)
    body = StreamingBody(answer.raw, response.get("ContentLength"))
    return response | {"Body": body, "ResponseMetadata": {"HTTPHeaders": headers}}
