"""Who may do what, in one table: sender, rule of the bucket, and way in (peer/identity/access)."""

import http.client
import json
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.auth import S3SigV4Auth, S3SigV4PostAuth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from atoll.client import Client
from peer.identity.accounts.builtin import BUILT_IN
from tests.support.cluster.world import ClusterWorld

BOX = "gated"
API = f"/v1/buckets/{BOX}"
ANN = {"AWS": "arn:aws:iam::gate-ann:user/gate-ann"}

TABLE = Path(__file__).with_name("gate_table.txt").read_text()
"""`ann` and `bob` are users of the bucket's tenant; `reader` and `writer` are keys of ann's with a grant for the folder
`d/`; `other` and `root` belong to other tenants. For the senders in LIMITED the rule is not the bucket's, but a policy
of the user, of its group, of its key or of a temporary key (`policy_of`).
A cell is `ok`, a status, or `-` if the sender cannot try."""


def rule(effect: str, who: Any, *actions: str, **conditions: dict[str, Any]) -> dict[str, Any]:
    return {
        "Effect": effect, "Principal": who, "Action": [f"s3:{one}" for one in actions], "Condition": conditions,
        "Resource": [f"arn:aws:s3:::{BOX}", f"arn:aws:s3:::{BOX}/*"],
    }  # fmt: skip


RULES: dict[str, dict[str, Any] | None] = {
    "none": None,
    "acl": None,  # the bucket is public-read-write, and its objects are private
    "allow": rule("Allow", "*", "*"),
    "-get": rule("Deny", ANN, "GetObject"),
    "-put": rule("Deny", ANN, "PutObject"),
    "-del": rule("Deny", ANN, "DeleteObject"),
    "-ver": rule("Deny", ANN, "GetObjectVersion", "DeleteObjectVersion", "ListBucketVersions"),
    "-list": rule("Deny", ANN, "ListBucket", StringLike={"s3:prefix": "d/*"}),
    "-tags": rule("Deny", ANN, "*ObjectTagging"),
    "-red": rule("Deny", ANN, "*", StringEquals={"s3:ExistingObjectTag/colour": "red"}),
    "+red": rule("Deny", ANN, "PutObject*", StringNotEquals={"s3:RequestObjectTag/colour": "red"}),
    "-here": rule("Deny", ANN, "*", IpAddress={"aws:SourceIp": "127.0.0.0/8"}),
    "-away": rule("Deny", ANN, "*", NotIpAddress={"aws:SourceIp": "127.0.0.0/8"}),
}
LIMITED = ("user", "group", "key", "temp")


def policy_of(name: str) -> str:
    """A built-in policy; `folder`, as a catalog would send it; or one that allows all but what this rule denies."""
    if name in BUILT_IN:
        return BUILT_IN[name]
    if name == "folder":
        objects = rule("Allow", "", "GetObject", "PutObject", "DeleteObject") | {
            "Resource": f"arn:aws:s3:::{BOX}/d/*"
        }
        statements = [objects, rule("Allow", "", "ListBucket", StringLike={"s3:prefix": "d/*"})]
    else:
        statements = [rule("Allow", "", "*"), RULES[name] or {}]
    return json.dumps(
        {"Statement": [{k: v for k, v in one.items() if k != "Principal"} for one in statements]}
    )


@dataclass
class Sender:
    """Sends requests through peer 1, while the rules are set through peer 0."""

    world: ClusterWorld
    key: tuple[str, ...] | None
    made: dict[str, str] = field(default_factory=dict)
    """Links and signed addresses that it has made before any rule was set."""
    peer: int = 1

    def s3(self, method: str, path: str, body: bytes = b"", **headers: str) -> int:
        url = self.world.place(self.peer).s3_url
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        request = AWSRequest(method, f"{url}/{BOX}{path}", named, body)
        if self.key is not None:
            S3SigV4Auth(Credentials(*self.key), "s3", "us-east-1").add_auth(request)
        with closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=60)) as connection:
            connection.request(method, f"/{BOX}{path}", body, dict(request.headers))
            answer = connection.getresponse()
            return 403 if b"<Code>AccessDenied" in answer.read() else answer.status

    def ask(self, method: str, path: str, body: Any = b"", **headers: str) -> Any:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        named.setdefault("Authorization", "Bearer {}:{}".format(*self.key) if self.key else "")
        sent = body if isinstance(body, bytes) else json.dumps(body).encode()
        return self.world.call(method, path, sent, headers=named, peer=self.peer)

    def api(self, method: str, path: str, body: Any = b"", **headers: str) -> int:
        answer = self.ask(method, path, body, **headers)
        return 403 if b'"AccessDenied"' in answer.body else int(answer.status)

    def opens(self, made: str, rest: str = "") -> int:
        return self.api("GET", self.made[made] + rest, Authorization="") if made in self.made else 0

    def prepare(self, session: dict[str, str]) -> None:
        """Make the links and signed addresses that it may, and begin an upload."""
        for made, what in (("object", {"key": "d/a"}), ("folder", {"prefix": "d/"})):
            if (link := self.ask("POST", "/v1/shares", {"bucket": BOX, **what})).status == 201:
                self.made[made] = urlsplit(link.json["url"]).path
        if session:
            objects = {"bucket": BOX, "objects": [{"key": "d/a"}]}
            (self.made["signed"],) = self.ask("POST", "/v1/sign", objects, **session).json["paths"]
            folder = {"bucket": BOX, "prefix": "d/"}
            self.made["zip"] = self.ask("POST", "/v1/archives", folder, **session).json["path"]
        self.api("POST", f"{API}/uploads/d/mine")

    def session_of(self, user: str) -> dict[str, str]:
        ticket = self.ask("POST", f"/v1/users/{user}/link").json["url"].rpartition("/")[2]
        return {
            "Authorization": f"Bearer {self.ask('POST', '/v1/auth/link', {'link': ticket}).json['token']}"
        }

    def s3_presigned(self) -> int:
        url = self.world.place(self.peer).s3_url
        request = AWSRequest("GET", f"{url}/{BOX}/d/a")
        if self.key is not None:
            S3SigV4QueryAuth(Credentials(*self.key), "s3", "us-east-1").add_auth(request)
        return Sender(self.world, None).s3("GET", request.url.removeprefix(f"{url}/{BOX}"))

    def s3_form(self) -> int:
        fields = {"key": "d/new"}
        if self.key is not None:
            request = AWSRequest()
            conditions = [{"bucket": BOX}, {"key": "d/new"}]
            request.context["s3-presign-post-fields"] = fields
            request.context["s3-presign-post-policy"] = {
                "expiration": "2100-01-01T00:00:00Z",
                "conditions": conditions,
            }
            S3SigV4PostAuth(Credentials(*self.key), "s3", "us-east-1").add_auth(request)
        return Sender(self.world, None).s3("POST", "", form(fields), Content_Type=FORM)


FORM = "multipart/form-data; boundary=cut"
DELETE = b"<Delete><Object><Key>d/gone</Key></Object></Delete>"
TAGGING = b"<Tagging><TagSet><Tag><Key>colour</Key><Value>red</Value></Tag></TagSet></Tagging>"


def form(fields: dict[str, str]) -> bytes:
    parts = [f'name="{name}"\r\n\r\n{value}' for name, value in fields.items()]
    parts.append('name="file"; filename="new"\r\n\r\nbytes')
    return "".join(
        [*(f"--cut\r\nContent-Disposition: form-data; {one}\r\n" for one in parts), "--cut--\r\n"]
    ).encode()


def ways(admin: Sender) -> dict[str, Callable[[Sender], int]]:
    """Each way in. `d/a` has the tag colour=red, and an upload of `d/big` with that tag is open."""

    def begin(key: str) -> str:
        return str(admin.ask("POST", f"{API}/uploads/{key}", x_atoll_tags="colour=red").json["upload"])

    def moves(s: Sender) -> int:
        admin.api("PUT", f"{API}/objects/d/old", b"old")
        return s.api("POST", f"{API}/move", {"key": "d/old", "to_key": "d/new"})

    def completes(s: Sender) -> int:
        path = f"{API}/uploads/d/whole?upload={begin('d/whole')}"
        admin.api("PUT", f"{path}&part=1", b"part")
        return s.api("POST", path)

    def shows_tags(s: Sender) -> int:
        answer = s.ask("HEAD", f"{API}/objects/d/a")
        return 403 if answer.status == 200 and "x-atoll-tags" not in answer.headers else int(answer.status)

    def shows_uploads(s: Sender) -> int:
        answer = s.ask("GET", "/v1/uploads")
        return 404 if answer.status == 200 and b"d/mine" not in answer.body else int(answer.status)

    upload = begin("d/big")
    return {
        "s3-get": lambda s: s.s3("GET", "/d/a"),
        "s3-presigned": Sender.s3_presigned,
        "get": lambda s: s.api("GET", f"{API}/objects/d/a"),
        "details": lambda s: s.api("GET", f"{API}/details/d/a"),
        "preview": lambda s: s.api("GET", f"{API}/objects/d/a?preview=256"),
        "head": lambda s: s.api("HEAD", f"{API}/objects/d/a"),
        "signed": lambda s: s.opens("signed"),
        "link": lambda s: s.opens("object"),
        "link-in-folder": lambda s: s.opens("folder", "/a"),
        "new-link": lambda s: s.api("POST", "/v1/shares", {"bucket": BOX, "key": "d/a"}),
        "s3-get-missing": lambda s: s.s3("GET", "/d/missing"),
        "get-missing": lambda s: s.api("GET", f"{API}/objects/d/missing"),
        "s3-get-outside": lambda s: s.s3("GET", "/outside"),
        "get-outside": lambda s: s.api("GET", f"{API}/objects/outside"),
        "s3-get-version": lambda s: s.s3("GET", "/d/a?versionId=null"),
        "get-version": lambda s: s.api("GET", f"{API}/objects/d/a?version=null"),
        "zip-plan": lambda s: s.api("POST", "/v1/archives", {"bucket": BOX, "prefix": "d/", "names": ["a"]}),
        "zip": lambda s: s.api("GET", f"/v1/archives/d.zip?bucket={BOX}&prefix=d/a"),
        "signed-zip": lambda s: s.opens("zip"),
        "link-zip": lambda s: s.opens("folder", "?zip=true"),
        "s3-list": lambda s: s.s3("GET", "?list-type=2&prefix=d%2F"),
        "list": lambda s: s.api("GET", f"{API}/objects?prefix=d/"),
        "link-list": lambda s: s.opens("folder"),
        "s3-list-all": lambda s: s.s3("GET", ""),
        "list-all": lambda s: s.api("GET", f"{API}/objects"),
        "s3-versions": lambda s: s.s3("GET", "?versions&prefix=d%2F"),
        "versions": lambda s: s.api("GET", f"{API}/versions?prefix=d/"),
        "list-then": lambda s: s.api("GET", f"{API}/objects?prefix=d/&at=2020-01-01T00:00:00Z"),
        "s3-put": lambda s: s.s3("PUT", "/d/new", b"new"),
        "put": lambda s: s.api("PUT", f"{API}/objects/d/new", b"new"),
        "s3-form": Sender.s3_form,
        "form": lambda s: s.api("POST", f"{API}/upload?prefix=d/", form({}), Content_Type=FORM),
        "s3-put-tagged": lambda s: s.s3("PUT", "/d/red", b"new", x_amz_tagging="colour=red"),
        "put-tagged": lambda s: s.api("PUT", f"{API}/objects/d/red", b"new", x_atoll_tags="colour=red"),
        "s3-copy": lambda s: s.s3("PUT", "/d/copy", x_amz_copy_source=f"{BOX}/d/a"),
        "copy": lambda s: s.api("POST", f"{API}/copy", {"key": "d/a", "to_key": "d/copy"}),
        "move": moves,
        "s3-begin": lambda s: s.s3("POST", "/d/begun?uploads"),
        "begin": lambda s: s.api("POST", f"{API}/uploads/d/begun"),
        "s3-part": lambda s: s.s3("PUT", f"/d/big?partNumber=1&uploadId={upload}", b"part"),
        "part": lambda s: s.api("PUT", f"{API}/uploads/d/big?upload={upload}&part=1", b"part"),
        "complete": completes,
        "s3-parts": lambda s: s.s3("GET", f"/d/big?uploadId={upload}"),
        "parts": lambda s: s.api("GET", f"{API}/uploads/d/big?upload={upload}"),
        "abort": lambda s: s.api("DELETE", f"{API}/uploads/d/none?upload={begin('d/none')}"),
        "uploads": lambda s: s.api("GET", f"{API}/uploads?prefix=d/"),
        "own-uploads": shows_uploads,
        "s3-delete": lambda s: s.s3("DELETE", "/d/gone"),
        "delete": lambda s: s.api("DELETE", f"{API}/objects/d/gone"),
        "s3-bulk": lambda s: s.s3("POST", "?delete", DELETE),
        "bulk": lambda s: s.api("POST", f"{API}/delete", {"objects": [{"key": "d/gone"}]}),
        "s3-remove": lambda s: s.s3("DELETE", "/d/gone?versionId=null"),
        "remove": lambda s: s.api("DELETE", f"{API}/objects/d/gone?version=null"),
        "bulk-remove": lambda s: s.api("POST", f"{API}/delete", {"objects": [{"key": "d/gone", "version": "null"}]}),
        "s3-tags": lambda s: s.s3("GET", "/d/a?tagging"),
        "tags": lambda s: s.api("GET", f"{API}/tags/d/a"),
        "tags-in-head": shows_tags,
        "s3-set-tags": lambda s: s.s3("PUT", "/d/a?tagging", TAGGING),
        "set-tags": lambda s: s.api("PUT", f"{API}/tags/d/a", {"tags": {"colour": "red"}}),
        "remove-tags": lambda s: s.api("DELETE", f"{API}/tags/d/plain"),
        "s3-head-bucket": lambda s: s.s3("HEAD", ""),
        "bucket": lambda s: s.api("GET", API),
        "title": lambda s: s.api("PATCH", API, {"title": "Gated"}),
        "s3-setting": lambda s: s.s3("GET", "?notification"),
        "setting": lambda s: s.api("GET", f"{API}/notifications"),
        "s3-change": lambda s: s.s3("DELETE", "?lifecycle"),
        "change": lambda s: s.api("DELETE", f"{API}/lifecycle"),
        "s3-delete-bucket": lambda s: s.s3("DELETE", ""),
        "delete-bucket": lambda s: s.api("DELETE", API),
        "s3-policy": lambda s: s.s3("GET", "?policy"),
    }  # fmt: skip


@dataclass
class Gated:
    senders: dict[str, Sender]
    admin: Sender
    ways: dict[str, Callable[[Sender], int]]

    def limited(self, by: str, name: str) -> Sender:
        """A new user of the bucket's tenant. Peer 1 first hears of it when it has its policy."""
        world, text = self.admin.world, policy_of(name)
        root, user = Sender(world, world.credentials, peer=0), f"gate-{by}-{CASES.index((by, name))}"
        policy = name if name in BUILT_IN else user
        if policy == user:
            assert root.api("PUT", f"/v1/policies/{user}?tenant=gate-ann", {"policy": text}) < 300
        assert root.api("POST", "/v1/users", {"name": user, "tenant": "gate-ann"}) == 201
        made = root.ask(
            "POST", "/v1/keys", {"user": user, **({"policies": [policy]} if by == "key" else {})}
        ).json
        sender = Sender(world, (made["access_key"], made["secret_key"]), peer=0)
        if by == "temp":
            sts = boto3.client(
                "sts", "us-east-1", endpoint_url=world.place(0).s3_url, aws_access_key_id=made["access_key"],
                aws_secret_access_key=made["secret_key"],
            )  # fmt: skip
            got = sts.assume_role(RoleArn="arn:aws:iam::0:role/any", RoleSessionName="gate", Policy=text)
            return Sender(
                world,
                tuple(got["Credentials"][one] for one in ("AccessKeyId", "SecretAccessKey", "SessionToken")),
            )
        sender.prepare({} if by == "key" else root.session_of(user))
        if by == "group":
            assert root.api("PUT", f"/v1/groups/{user}?tenant=gate-ann", {"policies": [policy]}) < 300
        if by != "key":
            change = {"groups": [user]} if by == "group" else {"policies": [policy]}
            assert root.api("PATCH", f"/v1/users/{user}", change) == 200
        return replace(sender, peer=1)

    def govern(self, name: str) -> None:
        statement = RULES[name]
        policy = json.dumps({"Statement": statement}).encode()
        assert (
            self.admin.s3("PUT", "?acl", x_amz_acl="public-read-write" if name == "acl" else "private") == 200
        )
        assert (
            self.admin.s3("PUT", "?policy", policy) if statement else self.admin.s3("DELETE", "?policy")
        ) == 204


@pytest.fixture(scope="module")
def gated(cluster: ClusterWorld) -> Gated:
    root = Sender(cluster, cluster.credentials)

    def key_of(user: str, **grant: bool) -> Sender:
        grants = {"grants": [{"bucket": BOX, "prefix": "d/", **grant}]} if grant else {}
        made = root.ask("POST", "/v1/keys", {"user": f"gate-{user}", **grants}).json
        return Sender(cluster, (made["access_key"], made["secret_key"]))

    for user, more in (("ann", {}), ("bob", {"tenant": "gate-ann"}), ("other", {})):
        assert root.api("POST", "/v1/users", {"name": f"gate-{user}", **more}) == 201
    senders = {user: key_of(user) for user in ("ann", "bob", "other")}
    senders |= {"reader": key_of("ann", read=True), "writer": key_of("ann", write=True)}
    senders |= {"root": root, "anon": Sender(cluster, None)}
    admin = Sender(cluster, senders["bob"].key, peer=0)
    assert admin.api("PUT", API, {"shards": 1}) == 201
    for key, tags in (("d/a", "colour=red"), ("d/plain", ""), ("outside", "")):
        assert admin.api("PUT", f"{API}/objects/{key}", b"bytes", x_atoll_tags=tags) == 200
    for user in ("ann", "bob"):
        senders[user].prepare(root.session_of(f"gate-{user}"))
    return Gated(senders, admin, ways(admin))


def column(gated: Gated, sender: str, name: str) -> dict[str, str]:
    """The answers that one sender gets under one rule, by way."""
    gated.govern("none" if sender in LIMITED else name)
    for key, tags in (
        ("d/new", ""),
        ("d/red", "colour=red"),
        ("d/whole", "colour=red"),
        ("d/copy", "colour=red"),
    ):  # peer 1 learns the rule
        assert gated.senders["bob"].api("PUT", f"{API}/objects/{key}", b"bytes", x_atoll_tags=tags) == 200
    who = gated.limited(sender, name) if sender in LIMITED else gated.senders[sender]
    statuses = {way: ask(who) for way, ask in gated.ways.items()}
    return {way: "ok" if 200 <= status < 300 else str(status or "-") for way, status in statuses.items()}


ROWS = {line.split()[0]: line.split()[1:] for line in TABLE.strip().splitlines()}
CASES = list(zip(ROWS.pop("sender"), ROWS.pop("rule"), strict=True))
RARE = (
    ("ann", "-away"),
    ("bob", "-here"),
    ("reader", "-get"),
    ("writer", "allow"),
    ("other", "none"),
    ("anon", "none"),
    *(case for case in CASES if case[0] in LIMITED and case not in (("user", "-get"), ("temp", "folder"))),
)


@pytest.mark.parametrize(
    ("sender", "name"), [pytest.param(*case, marks=[pytest.mark.slow] * (case in RARE)) for case in CASES]
)
def test_every_way_in_answers_as_the_table_says(gated: Gated, sender: str, name: str) -> None:
    at = CASES.index((sender, name))
    assert column(gated, sender, name) == {way: cells[at] for way, cells in ROWS.items()}


def test_buckets_are_listed_and_created_by_policies(gated: Gated) -> None:
    world = gated.admin.world
    root = Sender(world, world.credentials)
    creates = rule("Allow", "", "CreateBucket", "ListBucket") | {
        "Resource": "arn:aws:s3:::gated-*",
        "Sid": "Mine",
    }
    del creates["Principal"]
    made = root.ask(
        "POST", "/v1/keys", {"user": "gate-bob", "policy": json.dumps({"Statement": creates})}
    ).json
    sender, check = (
        Sender(world, (made["access_key"], made["secret_key"])),
        f"/v1/keys/{made['access_key']}/check",
    )
    assert sender.s3("PUT", "-new", x_amz_acl="public-read") == 403
    assert sender.s3("PUT", "-new", x_amz_bucket_object_lock_enabled="true") == 403
    assert sender.api("PUT", "/v1/buckets/ungated", {}) == 403
    assert sender.s3("PUT", "-new") == 200
    assert [one["name"] for one in sender.ask("GET", "/v1/buckets").json["buckets"]] == ["gated-new"]
    usage = sender.ask("GET", "/v1/usage").json
    assert ([one["name"] for one in usage["buckets"]], usage["tenants"]) == (["gated-new"], [])
    assert [sender.api("GET", path) for path in (API, f"{API}-new", "/v1/auth/sessions")] == [403, 200, 403]
    s3 = boto3.client(
        "s3", "us-east-1", endpoint_url=world.place(1).s3_url, aws_access_key_id=made["access_key"],
        aws_secret_access_key=made["secret_key"],
    )  # fmt: skip
    assert [one["Name"] for one in s3.list_buckets()["Buckets"]] == ["gated-new"]
    with pytest.raises(
        s3.exceptions.ClientError, match=r"no policy of the access key.* allows s3:DeleteBucket"
    ):
        s3.delete_bucket(Bucket="gated-new")
    (error,) = s3.delete_objects(Bucket="gated-new", Delete={"Objects": [{"Key": "a"}]})["Errors"]
    assert "allows s3:DeleteObject for 'a'" in error["Message"]
    with Client(world.api_url(1), access_key=made["access_key"], secret_key=made["secret_key"]) as client:
        told = client.check_access_key(made["access_key"], "s3:ListBucket", "gated-new")
    assert (told.allowed, [(one.of, one.statement, one.sid) for one in told.statements]) == (
        True,
        [("key", 1, "Mine")],
    )
    assert root.ask("POST", check, {"action": "ListBucket", "bucket": BOX}).json["allowed"] is False
    assert gated.senders["ann"].api("POST", check, {"action": "ListBucket", "bucket": BOX}) == 404


def test_a_sender_cannot_open_to_others_what_it_lacks(gated: Gated) -> None:
    gated.govern("none")
    root = Sender(gated.admin.world, gated.admin.world.credentials)
    made = root.ask("POST", "/v1/keys", {"user": "gate-bob", "policy": policy_of("-put")}).json
    sender = Sender(root.world, (made["access_key"], made["secret_key"]))
    writes, reads = (json.dumps({"Statement": rule("Allow", "*", one)}) for one in ("PutObject", "GetObject"))
    assert sender.s3("PUT", "?policy", writes.encode()) == 403
    assert sender.api("PUT", f"{API}/policy", {"policy": writes}) == 403
    assert sender.s3("PUT", "?acl", x_amz_acl="public-read-write") == 403
    assert sender.s3("PUT", "?acl", x_amz_acl="public-read") == 200
    assert sender.api("PUT", f"{API}/policy", {"policy": reads}) == 200
