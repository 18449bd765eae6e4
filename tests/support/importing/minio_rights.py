"""A MinIO with users of every kind, and the requests by which their rights are compared with those in Atoll."""

import json
import zipfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.importing.other_stores import minio_admin
from tests.support.s3.comparison import Account

BUCKETS = ("home", "data", "data-logs")
PLACES = ("home/ann/a", "home/ben/a", "data/a", "data/secret/a", "data-logs/a")
REFUSALS = (b"<Code>AccessDenied", b"<Code>InvalidAccessKeyId")
"""A deletion of many keys has them in an answer of status 200."""
TAGS = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
LIFECYCLE = (
    b"<LifecycleConfiguration><Rule><ID>a</ID><Status>Enabled</Status><Filter><Prefix>none</Prefix></Filter>"
    b"<Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>"
)
SETTINGS = (
    "location", "versioning", "policy", "policyStatus", "tagging", "lifecycle", "encryption", "object-lock",
    "notification", "acl", "cors", "uploads", "versions",
)  # fmt: skip


class Request(NamedTuple):
    name: str
    method: str
    path: str
    query: Mapping[str, str] | None = None
    body: bytes = b""
    headers: Mapping[str, str] | None = None

    def is_allowed(self, key: Account) -> bool:
        tries = (key.send(*self[1:]) for _ in range(9))
        reply = next(one for one in tries if one.status != 503)  # as SDKs do, when writers of one key meet
        assert reply.status < 500, (self, reply)
        return reply.status != 403 and not any(code in reply.body for code in REFUSALS)


def fill(root: Account) -> list[Request]:
    """Make the buckets and objects, and return requests whose answers do not depend on each other."""
    for bucket in BUCKETS:
        root.do("PUT", bucket, headers={"x-amz-bucket-object-lock-enabled": "true"})
    found = [Request("ListBuckets", "GET", "")]
    for bucket in BUCKETS:
        found += _of_bucket(bucket)
    for path in PLACES:
        found += _of_object(root, path)
    return found


def _of_bucket(bucket: str) -> Iterator[Request]:
    yield Request("HeadBucket", "HEAD", bucket)
    yield Request("CreateBucket", "PUT", bucket)
    yield Request("DeleteBucket", "DELETE", bucket)
    yield Request("list", "GET", bucket)
    for prefix in ("", "ann/", "secret/"):
        yield Request(
            f"list {prefix!r}", "GET", bucket, {"list-type": "2", "prefix": prefix, "delimiter": "/"}
        )
    yield Request("get versions 'ann/'", "GET", bucket, {"versions": "", "prefix": "ann/"})
    for name in SETTINGS:
        yield Request(f"get {name}", "GET", bucket, {name: ""})
    for name, body in (("tagging", TAGS), ("versioning", VERSIONED), ("lifecycle", LIFECYCLE)):
        yield Request(f"put {name}", "PUT", bucket, {name: ""}, body)
    yield Request("put acl", "PUT", bucket, {"acl": ""}, headers={"x-amz-acl": "private"})
    for name in ("tagging", "lifecycle", "policy"):
        yield Request(f"delete {name}", "DELETE", bucket, {name: ""})


def _of_object(root: Account, path: str) -> Iterator[Request]:
    bucket, _, key = path.partition("/")
    version = {"versionId": root.do("PUT", path, body=b"x").headers["x-amz-version-id"].decode()}
    gone = {"versionId": root.do("PUT", f"{path}-gone", body=b"x").headers["x-amz-version-id"].decode()}
    upload, ended = (
        {"uploadId": root.do("POST", f"{path}-up", {"uploads": ""}).xml.findtext("UploadId", "")}
        for _ in "12"
    )
    for which, named in (("", {}), (" version", version)):
        yield Request(f"get object{which}", "GET", path, named)
        yield Request(f"head object{which}", "HEAD", path, named)
        yield Request(
            f"attributes{which}",
            "GET",
            path,
            named | {"attributes": ""},
            b"",
            {"x-amz-object-attributes": "ETag"},
        )
        for name in ("tagging", "acl", "retention", "legal-hold"):
            yield Request(f"get object {name}{which}", "GET", path, named | {name: ""})
        yield Request(f"put object tagging{which}", "PUT", path, named | {"tagging": ""}, TAGS)
        yield Request(f"delete object tagging{which}", "DELETE", path, named | {"tagging": ""})
    yield Request("put object acl", "PUT", path, {"acl": ""}, headers={"x-amz-acl": "private"})
    yield Request(
        "lift hold", "PUT", path, {"legal-hold": ""}, b"<LegalHold><Status>OFF</Status></LegalHold>"
    )
    yield Request("put object", "PUT", f"{path}-new", body=b"x")
    yield Request("put private", "PUT", f"{path}-new", None, b"x", {"x-amz-acl": "private"})
    yield Request("put tagged", "PUT", f"{path}-new", None, b"x", {"x-amz-tagging": "a=b"})
    untagged = {
        "x-amz-tagging-directive": "REPLACE"
    }  # other requests tag the source, which then needs a further right
    yield Request("copy", "PUT", f"{path}-new", headers={"x-amz-copy-source": "data/a"} | untagged)
    yield Request("delete object", "DELETE", f"{path}-new")
    yield Request("delete version", "DELETE", f"{path}-gone", gone)
    for which, named_one in (("", ""), (" version", f"<VersionId>{gone['versionId']}</VersionId>")):
        listed = f"<Delete><Object><Key>{key}-gone</Key>{named_one}</Object></Delete>"
        yield Request(f"delete many{which} {key}", "POST", bucket, {"delete": ""}, listed.encode())
    yield Request("begin upload", "POST", f"{path}-up", {"uploads": ""})
    yield Request("put part", "PUT", f"{path}-up", upload | {"partNumber": "1"}, b"x")
    yield Request("list parts", "GET", f"{path}-up", upload)
    yield Request("abort upload", "DELETE", f"{path}-up", ended)


def statement(effect: str, actions: str, resources: str = "*", **more: Any) -> dict[str, Any]:
    return {
        "Effect": effect,
        "Action": [one if ":" in one else f"s3:{one}" for one in actions.split()],
        "Resource": [f"arn:aws:s3:::{one}" for one in resources.split()],
    } | more


def document(*statements: dict[str, Any]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


LOCAL, ELSEWHERE = ({"IpAddress": {"aws:SourceIp": one}} for one in ("127.0.0.0/8", "192.0.2.0/24"))
UNKNOWN = {"StringEquals": {"aws:principaltype": "User"}}
EVERYTHING = statement("Allow", "*")
POLICIES = {
    "homes": [
        statement("Allow", "ListBucket", "home", Condition={"StringLike": {"s3:prefix": "${aws:username}/*"}}),
        statement("Allow", "GetObject PutObject PutObjectTagging DeleteObject", "home/${aws:username}/*"),
    ],
    "inside": [statement("Allow", "*", "data/*")],
    "folder": [statement("Allow", "*", "data/secret/* home/ann/a")],
    "starred": [statement("Allow", "*", "data*")],
    "ending": [statement("Allow", "*", "*-logs hom?/*/a"), statement("Allow", "Get* List*", "*ata/*")],
    "no-secrets": [statement("Deny", "*", "data/secret/*")],
    "no-logs": [statement("Deny", "*", "data-logs/*")],
    "keeping": [EVERYTHING, statement("Deny", "DeleteObjectVersion GetObjectVersion PutBucketPolicy", "data*")],
    "no-deleting": [EVERYTHING, statement("Deny", "DeleteObject GetObject PutObject PutObjectTagging", "home/*")],
    "versions": [statement("Allow", "GetObjectVersion DeleteObjectVersion ListBucketVersions GetObjectVersionTagging")],
    "backup": [statement("Allow", "ListBucket GetObject GetObjectTagging GetBucketPolicy HeadBucket", "data data/*")],
    "uploads": [statement("Allow", "*Multipart* GetObjectAttributes ListAllMyBuckets")],
    "networks": [statement("Allow", "*", "home/*", Condition=LOCAL), statement("Allow", "*", Condition=ELSEWHERE)],
    "odd-allow": [statement("Allow", "*", "home/*"), statement("Allow", "*", "data/*", Condition=UNKNOWN)],
    "odd-deny": [EVERYTHING, statement("Deny", "*", "data/*", Condition={"StringEquals": {"s3:authType": "POST"}})],
    "odd-variable": [EVERYTHING, statement("Deny", "*", "home/${jwt:sub}/*")],
    "no-listing": [EVERYTHING, statement("Deny", "ListBucket", "data")],
}  # fmt: skip
HOLDERS = {f"u-{name}": name for name in POLICIES if name not in ("homes", "no-secrets", "no-logs")} | {
    "ann": "homes", "ben": "homes readonly", "writer": "writeonly", "admin": "consoleAdmin", "doctor": "diagnostics",
    "staff": "", "idle": "", "resting": "readonly", "gone": "readwrite", "eve@example.org": "readwrite",
    "mixed": "readwrite no-logs",
}  # fmt: skip
GROUPS = {"team": ("staff mixed", "readwrite no-secrets"), "closed": ("resting", "readwrite")}
"""Name -> members, policies."""
SERVICES = {
    "ann-all": ("ann", None), "staff-data": ("staff", [statement("Allow", "*", "data/*")]),
    "ben-home": ("ben", [statement("Allow", "*", "home/${aws:username}/*")]), "ann-off": ("ann", None),
    "ann-ends": ("ann", None), "gone-all": ("gone", None), "root-all": ("root", None),
    "root-logs": ("root", [statement("Allow", "Get* List*", "data-logs/* home/${aws:username}/*")]),
    "root-admin": ("root", [{"Effect": "Allow", "Action": ["admin:ServerInfo"]}]),
}  # fmt: skip
"""Access key -> parent, embedded policy."""


def secret_of(access_key: str) -> str:
    return f"secret-of-{access_key}"


def zipped(path: Path, files: Mapping[str, Any]) -> Path:
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in files.items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(content))
    return path


def export(root: Account, home: Path, ends: str) -> Path:
    """Make the policies, users, groups and service accounts, and return their export. `ends`: when `ann-ends` does."""

    def admin(*command: str) -> None:
        minio_admin(root, home, *command)

    services = {
        name: {
            "parent": parent, "accessKey": name, "secretKey": secret_of(name), "status": "on", "claims": {},
            "sessionPolicy": embedded and json.loads(document(*embedded)),
            "expiration": f"{ends}T00:00:00Z" if name == "ann-ends" else None,
        }
        for name, (parent, embedded) in SERVICES.items()
    }  # fmt: skip
    files = {
        "svcaccts": services,
        "policies": {name: json.loads(document(*statements)) for name, statements in POLICIES.items()},
        "users": {name: {"secretKey": secret_of(name), "status": "enabled"} for name in HOLDERS},
        "groups": {name: {"status": "enabled", "members": one[0].split()} for name, one in GROUPS.items()},
        "user_mappings": {name: {"policy": one.replace(" ", ",")} for name, one in HOLDERS.items() if one},
        "group_mappings": {name: {"policy": one[1].replace(" ", ",")} for name, one in GROUPS.items()},
    }
    admin(
        "cluster", "iam", "import", "old", str(zipped(home / "seed.zip", files))
    )  # one call instead of ninety
    admin("user", "svcacct", "disable", "old", "ann-off")
    admin("user", "disable", "old", "gone")
    admin("group", "disable", "old", "closed")
    admin("cluster", "iam", "export", "old", "--output", str(home / "iam.zip"))
    return home / "iam.zip"
