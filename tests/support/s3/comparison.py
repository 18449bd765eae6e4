"""Reads all that S3 shows of a bucket, to compare two stores. It shares no code with `atoll import`, nor uses boto3."""

import base64
import hashlib
import hmac
import http.client
import json
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, NamedTuple
from urllib.parse import quote, urlsplit
from xml.etree.ElementTree import Element, fromstring

HEADERS = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
)
ADDED = ("x-amz-meta-mtime", "x-amz-meta-imported-etag", "x-amz-meta-imported-tags")


class Reply(NamedTuple):
    status: int
    headers: dict[str, bytes]
    body: bytes

    @property
    def xml(self) -> Element:
        root = fromstring(self.body)
        for element in root.iter():
            element.tag = element.tag.rpartition("}")[2]
        return root


@dataclass(frozen=True)
class Account:
    """An access key at a store."""

    url: str
    access: str
    secret: str
    region: str = "us-east-1"
    tls: ssl.SSLContext | None = None
    timeout_s: float = 300

    def send(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: bytes = b"",
        headers: Mapping[str, str] | None = None, *, signed: bool = True,
    ) -> Reply:  # fmt: skip
        """Send a request. Headers are sent in UTF-8."""
        host, now = urlsplit(self.url).netloc, datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")
        path = quote(f"/{path}")
        listed = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted((query or {}).items()))
        sent = {"host": host, **(headers or {})}
        if body:
            sent["content-md5"] = base64.b64encode(hashlib.md5(body).digest()).decode()
        if signed:
            sent |= {"x-amz-date": now, "x-amz-content-sha256": "UNSIGNED-PAYLOAD"}
            names, scope = ";".join(sorted(sent)), f"{now[:8]}/{self.region}/s3/aws4_request"
            lines = "".join(f"{name}:{sent[name]}\n" for name in sorted(sent))
            request = f"{method}\n{path}\n{listed}\n{lines}\n{names}\nUNSIGNED-PAYLOAD"
            text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
            key = f"AWS4{self.secret}".encode()
            for part in (*scope.split("/"), text):
                key = hmac.digest(key, part.encode(), "sha256")
            claim = f"Credential={self.access}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
            sent["authorization"] = f"AWS4-HMAC-SHA256 {claim}"
        if self.tls:
            connection = http.client.HTTPSConnection(host, timeout=self.timeout_s, context=self.tls)
        else:
            connection = http.client.HTTPConnection(host, timeout=self.timeout_s)
        try:
            target = f"{path}?{listed}" if listed else path
            connection.request(method, target, body, {name: value.encode() for name, value in sent.items()})
            answer = connection.getresponse()
            told = {name.lower(): value.encode("latin-1") for name, value in answer.getheaders()}
            return Reply(answer.status, told, answer.read())
        finally:
            connection.close()

    def do(self, *arguments: Any, **options: Any) -> Reply:
        """Send a request that must succeed."""
        reply = self.send(*arguments, **options)
        assert reply.status < 300, reply
        return reply

    def put_in_parts(
        self, path: str, parts: Mapping[int, bytes], headers: Mapping[str, str] | None = None
    ) -> None:
        upload = {
            "uploadId": self.do("POST", path, {"uploads": ""}, headers=headers).xml.findtext("UploadId", "")
        }
        listed = ""
        for number, body in parts.items():
            etag = self.do("PUT", path, upload | {"partNumber": str(number)}, body).headers["etag"].decode()
            listed += f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
        self.do("POST", path, upload, f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode())

    def listed(self, bucket: str) -> dict[str, list[tuple[str, bool]]]:
        """Key -> (version id, whether it is a delete marker), newest first. The id is "" without versioning."""
        versioned = self.do("GET", bucket, {"versioning": ""}).xml.findtext("Status")
        query = {"versions": ""} if versioned else {}
        found: dict[str, list[tuple[str, bool]]] = {}
        while True:
            page = self.do("GET", bucket, query).xml
            for entry in page:
                if entry.tag in ("Contents", "Version", "DeleteMarker"):
                    one = entry.findtext("VersionId", ""), entry.tag == "DeleteMarker"
                    found.setdefault(entry.findtext("Key", ""), []).append(one)
            if page.findtext("IsTruncated") != "true":
                return found
            if versioned:
                query["key-marker"] = page.findtext("NextKeyMarker", "")
                query["version-id-marker"] = page.findtext("NextVersionIdMarker", "")
            else:
                query["marker"] = max(found)

    def objects(self, bucket: str) -> dict[str, list[Any]]:
        """Key -> all that each version shows, newest first; None for a delete marker."""
        return {
            key: [
                None if marker else self._version(f"{bucket}/{key}", version) for version, marker in versions
            ]
            for key, versions in self.listed(bucket).items()
        }

    def _version(self, path: str, version: str) -> dict[str, Any]:
        named = {"versionId": version} if version else {}
        got = self.do("GET", path, named)
        headers = {"content-type": b"binary/octet-stream"} | {
            name: value
            for name, value in got.headers.items()
            if name in HEADERS or (name.startswith("x-amz-meta-") and name not in ADDED)
        }
        until = self._texts(path, named | {"retention": ""}, "RetainUntilDate")
        return {
            "sha256": hashlib.sha256(got.body).hexdigest(),
            "etag": got.headers.get(ADDED[1], got.headers["etag"]).strip(b'"'),
            "headers": headers,
            "tags": self._tags(path, named),
            "mode": self._texts(path, named | {"retention": ""}, "Mode"),
            "until": [datetime.fromisoformat(text) for text in until],
            "held": self._texts(path, named | {"legal-hold": ""}, "Status") == ["ON"],
            "public": self.send("GET", path, signed=False).status == 200,
        }

    def settings(self, bucket: str) -> dict[str, Any]:
        policy = self.send("GET", bucket, {"policy": ""})
        tags = {
            name: value
            for name, value in self._tags(bucket, {}).items()
            if not name.startswith("atoll-import")
        }
        return {
            "versioning": self._texts(bucket, {"versioning": ""}, "Status"),
            "lock": self._texts(bucket, {"object-lock": ""}, "ObjectLockEnabled", "Mode", "Days"),
            "lifecycle": sorted(self._texts(bucket, {"lifecycle": ""}, "ID", "Status", "Prefix", "Days")),
            "cors": sorted(self._texts(bucket, {"cors": ""}, "AllowedOrigin", "AllowedMethod")),
            "statements": len(json.loads(policy.body)["Statement"]) if policy.status == 200 else 0,
            "tags": tags,
            "public": self.send("GET", bucket, signed=False).status == 200,
        }

    def _texts(self, path: str, query: Mapping[str, str], *names: str) -> list[str]:
        reply = self.send("GET", path, query)
        assert reply.status in (200, 400, 404, 501), reply
        elements = reply.xml.iter() if reply.status == 200 else ()
        return [element.text for element in elements if element.tag in names and element.text]

    def _tags(self, path: str, named: Mapping[str, str]) -> dict[str, str]:
        reply = self.send("GET", path, {**named, "tagging": ""})
        assert reply.status in (200, 404, 501), reply
        tags = reply.xml.iter("Tag") if reply.status == 200 else ()
        return {tag.findtext("Key", ""): tag.findtext("Value", "") for tag in tags}
