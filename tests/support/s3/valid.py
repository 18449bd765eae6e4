"""A valid request for each operation of the S3 port, and a port on which all of them find what they need."""

import base64
import hmac
import json
import re
from typing import NamedTuple, Self
from urllib.parse import quote

from peer.gateway.s3.routes import BUCKET, OBJECT, SERVICE, Operation
from tests.support.s3.inside import ACCESS_KEY, Answer, SimS3, signing_key


class Request(NamedTuple):
    """A request before it is signed."""

    method: str
    path: str
    query: tuple[tuple[str, str], ...] = ()
    headers: tuple[tuple[str, str], ...] = ()
    body: bytes = b""

    @property
    def target(self) -> str:
        asked = "&".join(
            f"{name}={quote(value, safe='', errors='surrogateescape')}" for name, value in self.query
        )
        return f"{self.path}?{asked}" if asked else self.path


# --- one valid request for each operation

UPLOAD, PART_ETAG, OWNER, POLICY, PROOF = "{upload}", "{etag}", "{owner}", "{policy}", "{signature}"
"""Placeholders in valid requests, for values that are known only when a `S3Port` exists. `S3Port.real` replaces them."""
BODIES = {
    "accelerate": "<AccelerateConfiguration><Status>Suspended</Status></AccelerateConfiguration>",
    "logging": "<BucketLoggingStatus></BucketLoggingStatus>",
    "requestPayment": "<RequestPaymentConfiguration><Payer>BucketOwner</Payer></RequestPaymentConfiguration>",
    "versioning": "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    "tagging": "<Tagging><TagSet><Tag><Key>class</Key><Value>draft</Value></Tag></TagSet></Tagging>",
    "lifecycle": (
        "<LifecycleConfiguration><Rule><ID>1</ID><Filter><Prefix>tmp/</Prefix></Filter><Status>Enabled</Status><Expiration>"
        "<Days>3</Days></Expiration></Rule><Rule><ID>2</ID><Filter><Prefix>old/</Prefix></Filter><Status>Enabled</Status>"
        "<Expiration><Date>2030-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>"
    ),
    "acl": (
        f"<AccessControlPolicy><Owner><ID>{OWNER}</ID></Owner><AccessControlList><Grant><Grantee"
        f' xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser"><ID>{OWNER}</ID></Grantee>'
        "<Permission>FULL_CONTROL</Permission></Grant></AccessControlList></AccessControlPolicy>"
    ),
    "publicAccessBlock": (
        "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>"
    ),
    "object-lock": (
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>GOVERNANCE"
        "</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
    ),
    "cors": (
        "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod><MaxAgeSeconds>5"
        "</MaxAgeSeconds></CORSRule></CORSConfiguration>"
    ),
    "website": (
        "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument><Key>404.html</Key>"
        "</ErrorDocument><RoutingRules><RoutingRule><Condition><KeyPrefixEquals>a/</KeyPrefixEquals>"
        "<HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition><Redirect><Protocol>https</Protocol>"
        "<HostName>example.org</HostName><ReplaceKeyPrefixWith>b/</ReplaceKeyPrefixWith>"
        "<HttpRedirectCode>302</HttpRedirectCode></Redirect></RoutingRule></RoutingRules></WebsiteConfiguration>"
    ),
    "encryption": (
        "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>"
        "</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
    ),
    "ownershipControls": (
        "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>"
    ),
    "retention": (
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2030-01-01T00:00:00Z</RetainUntilDate></Retention>"
    ),
    "legal-hold": "<LegalHold><Status>ON</Status></LegalHold>",
    "delete": "<Delete><Object><Key>a</Key></Object><Object><Key>b</Key></Object></Delete>",
    "uploadId": (
        f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{PART_ETAG}</ETag></Part></CompleteMultipartUpload>"
    ),
    "notification": (
        "<NotificationConfiguration><QueueConfiguration><Id>1</Id><Queue>arn:atoll:sqs::hook:webhook</Queue><Event>"
        "s3:ObjectCreated:*</Event><Filter><S3Key><FilterRule><Name>prefix</Name><Value>in/</Value></FilterRule></S3Key>"
        "</Filter></QueueConfiguration></NotificationConfiguration>"
    ),
    "policy": json.dumps(
        {
            "Version": "2012-10-17",
            "Statement": [
                {
                    "Effect": "Allow",
                    "Principal": "*",
                    "Action": "s3:GetObject",
                    "Resource": "arn:aws:s3:::box/*",
                }
            ],
        }
    ),
}
"""Query parameter that an operation needs -> the body of its request."""
FORM = (
    ("key", "of a form"),
    ("Content-Type", "text/plain"),
    ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
    ("x-amz-credential", f"{ACCESS_KEY}/20260101/us-east-1/s3/aws4_request"),
    ("policy", POLICY),
    ("x-amz-signature", PROOF),
    ("file", "bytes"),
)
FORM_POLICY = {
    "expiration": "2030-01-01T00:00:00Z",
    "conditions": [
        {"bucket": "box"},
        *(["starts-with", f"${name}", ""] for name, _ in FORM[:4]),
        ["content-length-range", 1, 100],
    ],
}
VALUES = {
    "list-type": "2",
    "partNumber": "2",
    "uploadId": UPLOAD,
    "x-amz-copy-source": "/box/b",
}


def valid(operation: Operation) -> Request:
    """A valid request for this operation, with placeholders."""
    method, needs = operation.method, operation.needs
    in_bucket = operation in BUCKET
    path = "/" if operation in SERVICE else "/box" if in_bucket else "/box/a"
    if in_bucket and not needs and method in ("PUT", "DELETE"):
        path = "/new" if method == "PUT" else "/empty"
    query = tuple((name, VALUES.get(name, "")) for name in sorted(needs) if not name.startswith("x-amz-"))
    headers = tuple((name, VALUES[name]) for name in sorted(needs) if name.startswith("x-amz-"))
    if "attributes" in needs:
        headers = (("x-amz-object-attributes", "ETag,Checksum,ObjectParts"),)
    body = ""
    if method == "POST" and in_bucket and not needs:
        headers = (("Content-Type", "multipart/form-data; boundary=form"),)
        start = '--form\r\nContent-Disposition: form-data; name="'
        body = "".join(f'{start}{name}"\r\n\r\n{value}\r\n' for name, value in FORM) + "--form--\r\n"
    elif method in ("PUT", "POST") and "partNumber" not in needs:
        body = next((BODIES[name] for name in sorted(needs) if name in BODIES), "")
    if method == "PUT" and operation in OBJECT and not body and not headers:
        body = "bytes of an object"
    return Request(method, path, query, headers, body.encode())


class S3Port:
    """An S3 port with two buckets, in which the valid request of every operation finds what it needs."""

    def __init__(self) -> None:
        self.port = port = SimS3()
        for bucket in ("empty", "box"):
            port.run(port.objects.buckets.create(bucket, 4))
        port.run(port.allow_target("hook"))
        assert port.ask("PUT", "/box?versioning", body=BODIES["versioning"].encode()).status == 200
        assert port.ask("PUT", "/box?object-lock", body=BODIES["object-lock"].encode()).status == 200
        for key in "ab":
            assert port.ask("PUT", f"/box/{key}", {"x-amz-tagging": "a=b"}, b"bytes").status == 200
        before = port.rows()
        upload = _text_in(port.ask("POST", "/box/a?uploads"), "UploadId")
        self._of_upload = port.rows().keys() - before.keys()
        etag = port.ask("PUT", f"/box/a?partNumber=1&uploadId={upload}", body=b"part").headers["etag"]
        owner = _text_in(port.ask("GET", "/"), "ID")
        policy = base64.b64encode(json.dumps(FORM_POLICY).encode()).decode()
        proof = hmac.new(signing_key("20260101"), policy.encode(), "sha256").hexdigest()
        self._names = {UPLOAD: upload, PART_ETAG: etag, OWNER: owner, POLICY: policy, PROOF: proof}
        self.rows = self.stored()

    def stored(self) -> dict[bytes, bytes | None]:
        """All rows on the disk, by key. The value is None for the rows of the upload, because they record each attempt to
        complete it."""
        return {key: None if key in self._of_upload else row for key, row in self.port.rows().items()}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.port.close()

    def real(self, request: Request) -> Request:
        """The request with its placeholders replaced by the values of this place."""
        query = tuple((name, self._names.get(value, value)) for name, value in request.query)
        body = request.body
        for name, value in self._names.items():
            body = body.replace(name.encode(), value.encode())
        return request._replace(query=query, body=body)


def _text_in(answer: Answer, name: str) -> str:
    """The text of the first element of this name in an answer."""
    found = re.search(f"<{name}>([^<]+)</{name}>", answer.body.decode())
    assert found is not None, answer
    return found[1]


OPERATIONS = [*SERVICE, *BUCKET, *OBJECT]
