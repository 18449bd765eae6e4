"""Draws requests from botocore's model, and varies them as programs do. A `{word}` stands for a value of the store."""

import re
import zlib
from collections.abc import Iterator
from typing import Any, NamedTuple
from xml.etree.ElementTree import fromstring, tostring

from peer.gateway.s3.xml import NAMESPACE
from tests.support.s3 import valid
from tests.support.s3.members import MODEL
from tests.support.s3.operations import by_state

OPERATIONS = sorted(by_state()["yes"] + by_state()["unset"])
PAST, FUTURE = "Sat, 01 Jan 2000 00:00:00 GMT", "Thu, 01 Jan 2099 00:00:00 GMT"
RANGES = "0-0 0- 9- 10- 0-9 0-10 5-2 -0 -1 -11 0-1,3-4 - 0-99999999999"
VALUES = {
    "uploadId": ["{upload}"],
    "partNumber": ["1", "0", "2", "10000", "10001"],
    "versionId": ["null"],
    "x-amz-copy-source": [
        "/shared/a/1", "shared/a/1", "shared%2Fa%2F1", "/shared/empty", "/shared/none", "/shared/a/1?versionId=null",
        "/shared/a/1?versionId=", "/shared/c%20d%2B%C3%A9", "/{bucket}/{key}",
    ],
    ".*range": [*(f"bytes={span}" for span in RANGES.split()), "Bytes=0-1", "0-1"],
    ".*-match": ['"{etag}"', "{etag}", 'W/"{etag}"', '"other", "{etag}"', '"other"', "*"],
    ".*-since": [PAST, FUTURE, "2000-01-01T00:00:00Z"],
    ".*expires": [FUTURE, "0"],
    "prefix|marker|start-after|key-marker": ["a/", "a", "a/1", "a/2", "/", "c d+", "zz"],
    "delimiter": ["/", "1", "a/"],
    ".*max-.*": ["1", "0", "-1", "5", "1001"],
    ".*part-number-marker": ["0", "-1", "5"],  # the number of the last part crashes MinIO
    "x-amz-tagging": ["a=b", "a", "a=", "a=b&", "a=b+c", "a=b&a=c"],
    "x-amz-acl": ["private", "bucket-owner-full-control"],
    "x-amz-storage-class": ["STANDARD", "REDUCED_REDUNDANCY"],
    "x-amz-object-attributes": ["ETag", "ObjectSize,StorageClass", "ETag, ObjectSize", "ObjectParts"],
    "x-amz-meta-.*": ["Blue"],
    ".*content-type": ["text/plain", "Text/Plain; charset=UTF-8"],
    ".*content-encoding": ["gzip", "identity"],
    ".*content-language": ["en"],
    ".*content-disposition": ['attachment; filename="a b"'],
    ".*cache-control": ["no-cache"],
    "id": ["first"],
}  # fmt: skip
"""Pattern of a header or parameter -> a usual value, then those at the edges. The model gives the values of the others."""
BODIES = valid.BODIES | {
    "delete": "<Delete><Object><Key>{key}</Key></Object><Quiet>false</Quiet></Delete>",
    "notification": "<NotificationConfiguration></NotificationConfiguration>",
    "policy": valid.BODIES["policy"].replace("box", "{bucket}"),
    "retention": valid.BODIES["retention"].replace("2030", "2099"),
    "requestPayment": "<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>",
    "accelerate": "<AccelerateConfiguration><Status>Suspended</Status></AccelerateConfiguration>",
    "logging": "<BucketLoggingStatus></BucketLoggingStatus>",
    "": "<CreateBucketConfiguration><LocationConstraint>us-east-1</LocationConstraint></CreateBucketConfiguration>",
}
"""Sub-resource -> its document."""
CONTENT = "0123456789"
COMMON = ("GetObject", "PutObject", "DeleteObject", "ListObjectsV2", "UploadPart", "CompleteMultipartUpload")
"""These get every member of other operations; the rest gets one in eight."""


class Member(NamedTuple):
    name: str
    """A `header` or a `?parameter`."""
    values: tuple[str, ...]
    required: bool


class Request(NamedTuple):
    operation: str
    method: str
    path: str
    subresource: str
    members: dict[str, str]
    body: str = ""
    stored: str | None = CONTENT
    """The content of the object before the request; None if there is none."""

    def having(self, name: str, value: str) -> Request:
        return self._replace(members=self.members | {name: value})


def _input(operation: str) -> dict[str, Any]:
    return MODEL["shapes"][MODEL["operations"][operation]["input"]["shape"]]


def _members(operation: str) -> Iterator[Member]:
    for title, member in _input(operation)["members"].items():
        name, shape = member.get("locationName", ""), MODEL["shapes"][member["shape"]]
        place = member.get("location")
        if place not in ("header", "headers", "querystring") or name in ("Content-Length", "Content-MD5"):
            continue
        name += "color" if place == "headers" else ""
        modelled = ["false", "true"] if shape["type"] == "boolean" else shape.get("enum", [])[:2]
        values = next((VALUES[key] for key in VALUES if re.fullmatch(key, name, re.IGNORECASE)), modelled)
        name = f"?{name}" if place == "querystring" else name.lower()
        yield Member(name, tuple(values), title in _input(operation).get("required", ()))


USUAL = {member.name: member.values[0] for name in OPERATIONS for member in _members(name) if member.values}


def plain(operation: str) -> Request:
    """The smallest valid request."""
    http = MODEL["operations"][operation]["http"]
    path, _, query = http["requestUri"].partition("?")
    subresource, _, value = query.partition("=")
    members = {f"?{subresource}": value} if subresource else {}
    members |= {member.name: member.values[0] for member in _members(operation) if member.required}
    subresource = "uploadId" if "?uploadId" in members else subresource
    payload = _input(operation).get("payload")
    body = "new bytes" if payload == "Body" else BODIES[subresource] if payload else ""
    return Request(operation, http["method"], path[1:].lower().replace("+", ""), subresource, members, body)


def variations(operation: str) -> dict[str, Request]:
    """What was varied -> the request."""
    request = plain(operation)
    kinds = (_own_members, _foreign_members, _resources, _documents)
    return {"plain": request} | {name: varied for kind in kinds for name, varied in kind(request)}


def _own_members(request: Request) -> Iterator[tuple[str, Request]]:
    for name, values, _ in _members(request.operation):
        other_case = [value.swapcase() for value in values[:1] if value.isalpha()]
        for value in ("", *values, *other_case):
            varied = request.having(name, value)
            yield f"{name}={value}", varied
            if name in ("range", "?partNumber") and request.method != "PUT":
                yield f"{name}={value} of an empty object", varied._replace(stored="")
            if name.startswith("if-"):
                yield f"{name}={value} of no object", varied._replace(stored=None)
            if re.search("Objects|Versions", request.operation) and re.search(
                "prefix|marker|after|max", name
            ):
                yield f"{name}={value} in folders", varied.having("?delimiter", "/")


def _foreign_members(request: Request) -> Iterator[tuple[str, Request]]:
    own = {member.name for member in _members(request.operation)}
    for name, value in USUAL.items():
        drawn = request.operation in COMMON or zlib.crc32(f"{request.operation}{name}".encode()) % 8 == 0
        if drawn and name not in own | {"?uploadId", "x-amz-copy-source"}:  # these make it another operation
            yield f"foreign {name}", request.having(name, value)
    yield "?x-id", request.having("?x-id", request.operation)


def _resources(request: Request) -> Iterator[tuple[str, Request]]:
    if request.path and request.operation != "CreateBucket":
        yield "no bucket", request._replace(path=request.path.replace("{bucket}", "{missing}"))
    if request.path == "{bucket}":
        yield "trailing slash", request._replace(path="{bucket}/")
    if "{key}" in request.path + request.body:
        if request.subresource not in ("retention", "legal-hold"):  # SeaweedFS would search for half a minute
            yield "no object", request._replace(stored=None)
        yield "empty object", request._replace(stored="")
    if request.body:
        yield "empty body", request._replace(body="")


def _documents(request: Request) -> Iterator[tuple[str, Request]]:
    if not (body := request.body).startswith("<"):
        return
    backwards = fromstring(body)
    for element in list(backwards.iter()):
        element[:] = reversed(element)
    documents = {
        "namespace": body.replace(">", f' xmlns="{NAMESPACE}">', 1),
        "prefixes": re.sub("(</?)", r"\1s3:", body).replace(">", f' xmlns:s3="{NAMESPACE}">', 1),
        "indented": '<?xml version="1.0" encoding="utf-8"?>\n' + body.replace("><", ">\n  <") + "\n",
        "byte order mark": "\ufeff" + body,
        "backwards": tostring(backwards, "unicode"),
    }
    for leaf in re.finditer(r"<(\w+)>([^<]+)</\1>", body):
        name, text = leaf.groups()
        documents[f"without {name}"] = body.replace(leaf[0], "")
        documents[f"empty {name}"] = body.replace(leaf[0], f"<{name}/>")
        documents[f"padded {name}"] = body.replace(leaf[0], f"<{name}> {text} </{name}>")
        if text.isalpha():
            other_case = text.title() if text.islower() else text.lower()
            documents[f"case of {name}"] = body.replace(leaf[0], f"<{name}>{other_case}</{name}>")
    shape = _input(request.operation)
    for parent, name in _elements(backwards.tag, shape["members"][shape["payload"]]["shape"]):
        if f"</{parent}>" in body and f"<{name}" not in body:
            documents[f"empty {parent}/{name}"] = body.replace(f"</{parent}>", f"<{name}/></{parent}>", 1)
    for name, document in documents.items():
        yield f"XML {name}", request._replace(body=document)


def _elements(parent: str, shape_name: str) -> Iterator[tuple[str, str]]:
    """Each element that the model allows in a document, after its parent."""
    shape = MODEL["shapes"][shape_name]
    if shape["type"] == "list":
        yield from _elements(shape["member"].get("locationName", parent), shape["member"]["shape"])
    for title, member in shape.get("members", {}).items():
        if not member.get("xmlAttribute"):
            yield parent, (name := member.get("locationName", title))
            yield from _elements(name, member["shape"])
