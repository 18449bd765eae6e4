"""No route of the API, S3 operation or WebDAV method reveals another tenant's buckets, objects or accounts, except that a
bucket name is taken.

TABLE has every route. Each is requested for data of tenant A, and for names that do not exist. A sender without access must
get the same answer to both, without any of A's data. At the end A's data are unchanged. The S3 operations come from their
own table, so that new ones are tested, too. The viewer and the editor of a shared folder try them all as well.
"""

import base64
import hashlib
import http.client
import json
import re
import secrets
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple
from urllib.parse import urlencode

import boto3
import msgpack
import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from peer.gateway.api.routes import ROUTES
from peer.gateway.dav.server import METHODS
from peer.gateway.s3.routes import BUCKET, OBJECT, SERVICE, Operation
from peer.identity.access.actions import Action
from peer.services.bucketsettings.table import SETTINGS
from tests.support.api.webhook_world import Hook
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.dav.client import headers_of
from tests.support.effort import only

PASSWORD = "correct horse"
OPEN, OPERATORS, OWN, CONTENTS = "open", "for operators", "one's own", "contents of a bucket"


class Try(NamedTuple):
    """A request to a route. <bucket>, <user> and so on stand for A's names or for unused ones, <own> for the sender's own
    bucket."""

    kind: str
    query: str = ""
    body: Any = None
    path: str = ""
    """The path to request instead of the route."""
    narrowed: int = 403
    """The status for a key of A that may only read below `open/` and write below `in/`."""


def contents(query: str = "", body: Any = None, path: str = "", narrowed: int = 403) -> Try:
    return Try(CONTENTS, query, body, path, narrowed)


FORM = '--B\r\nContent-Disposition: form-data; name="file"; filename="known"\r\n\r\nstolen\r\n--B--\r\n'
UPLOAD = "/v1/buckets/<bucket>/uploads/partly"
BATCH_GET, BATCH_PUT = "POST /v1/buckets/{bucket}/get", "POST /v1/buckets/{bucket}/put"
MOVES = ("POST /v1/moves", "POST /v1/moves/preview")


def moving(key: str, to_key: str, digit: str = "0") -> Try:
    return contents(body={"id": digit * 16, "bucket": "<bucket>", "steps": [{"key": key, "to_key": to_key}]})


TABLE: dict[str, tuple[Try, ...]] = {
    **dict.fromkeys(
        (
            *("GET /health", "HEAD /health", "GET /ready", "HEAD /ready", "GET /health/cluster", "HEAD /health/cluster"),
            *("GET /ca.pem", "HEAD /ca.pem"),
        ),
        (Try(OPEN),),
    ),
    "POST /v1/auth/register": (
        Try(OPEN, body={"user": "<new>", "email": "<email>", "password": PASSWORD}),
        Try(OPEN, body={"code": "000000"}),
    ),
    "POST /v1/auth/login": (
        Try(OPEN, body={"user": "<user>", "password": "wrong horse"}),
        Try(OPEN, body={"user": "<email>", "password": "wrong horse"}),
    ),
    "POST /v1/auth/link": (Try(OPEN, body={"link": "a" * 32}),),
    "GET /v1/auth/sso": (Try(OPEN, "?provider=<user>"),),
    "GET /v1/auth/sso/callback": (Try(OPEN, "?state=x&code=x"),),
    "POST /v1/auth/code": (Try(OPEN, body={"challenge": "x", "code": "000000"}),),
    "POST /v1/auth/reset": (Try(OPEN, body={"user": "<user>"}), Try(OPEN, body={"user": "<email>"})),
    "GET /s/{token}": (Try(OPEN, path="/s/<share>"),),
    "HEAD /s/{token}": (Try(OPEN, path="/s/<share>"),),
    "GET /s/{token}/{key}": (Try(OPEN, path="/s/<share>/known"),),
    "HEAD /s/{token}/{key}": (Try(OPEN, path="/s/<share>/known"),),
    "PUT /s/{token}": (Try(OPEN, path="/s/<share>", body="stolen"),),
    "PUT /s/{token}/{key}": (Try(OPEN, path="/s/<share>/known", body="stolen"),),
    "POST /s/{token}": (Try(OPEN, path="/s/<share>", body="password=x"),),
    "POST /s/{token}/{key}": (Try(OPEN, path="/s/<share>/known", body="password=x"),),
    **dict.fromkeys(
        (
            *("GET /metrics", "GET /v1/events", "GET /v1/cluster", "GET /v1/cluster/nodes"),
            *("GET /v1/cluster/nodes/{node}", "GET /v1/cluster/ring", "GET /v1/cluster/views", "GET /v1/cluster/log"),
            *("GET /v1/cluster/history", "POST /v1/trace"),
            *("GET /v1/cluster/encryption", "POST /v1/cluster/encryption", "POST /v1/cluster/encryption/rotate"),
            "POST /v1/cluster/key/rotate",
            *("GET /v1/cluster/epochs", "GET /v1/cluster/workers", "POST /v1/cluster/workers/{worker}/{verb}"),
            "GET /v1/cluster/damaged",
            *(f"POST /v1/cluster/nodes/{{node}}/{verb}" for verb in ("drain", "undrain", "remove", "set")),
            *(f"POST /v1/cluster/ring/{verb}" for verb in ("replicas", "code", "upgrade", "abort")),
            *("PUT /v1/root-key", "DELETE /v1/root-key"),
            *("GET /v1/users", "POST /v1/users", "GET /v1/tenants", "POST /v1/tenants"),
            *(f"{method} /v1/users/{{user}}" for method in ("GET", "PATCH", "DELETE")),
            *(f"{method} /v1/tenants/{{tenant}}" for method in ("GET", "PATCH", "DELETE")),
            *("PUT /v1/users/{user}/password", "POST /v1/users/{user}/link", "GET /v1/audit"),
            *("GET /v1/backups", "PUT /v1/backups/{backup}", "DELETE /v1/backups/{backup}"),
            "POST /v1/backups/{backup}/check",
            *("GET /v1/providers", "PUT /v1/providers/{provider}", "DELETE /v1/providers/{provider}"),
            *("GET /v1/dev", "POST /v1/dev/{verb}", "POST /v1/restore"),
            *("POST /v1/targets", "DELETE /v1/targets/{target}", "POST /v1/targets/{target}/test"),
        ),
        (Try(OPERATORS),),
    ),
    "GET /v1/cluster/ring/lookup": (Try(OPERATORS, "?bucket=<bucket>&key=known"),),
    "GET /openapi.json": (Try(OWN, narrowed=200),),
    "GET /v1/auth/me": (Try(OWN, narrowed=200),),
    "GET /v1/auth/sessions": (Try(OWN),),
    "DELETE /v1/auth/sessions": (Try(OWN),),
    "DELETE /v1/auth/sessions/{session}": (Try(OWN),),
    "POST /v1/auth/email": (Try(OWN, body={"email": "<email>", "password": "wrong horse"}),),
    "POST /v1/auth/password": (Try(OWN, body={"old": "wrong horse", "new": PASSWORD}),),
    "POST /v1/auth/factors/begin": (Try(OWN, body={"kind": "app", "password": "wrong horse"}),),
    "POST /v1/auth/factors/confirm": (Try(OWN, body={"kind": "app", "code": "000000"}),),
    "POST /v1/auth/factors/remove": (Try(OWN, body={"kind": "app", "password": "wrong horse"}),),
    "POST /v1/auth/logout": (Try(OWN, "?everywhere=true"),),
    "POST /v1/console": (Try(OPEN, body={}),),
    "POST /v1/sign": (Try(OWN, body={"bucket": "<bucket>", "objects": [{"key": "known"}]}),),
    "POST /v1/archives": (contents(body={"bucket": "<bucket>"}), contents(body={"bucket": "<bucket>", "names": ["known"]})),
    "GET /v1/archives/{archive}": (contents(path="/v1/archives/a.zip?bucket=<bucket>"),),
    "HEAD /v1/archives/{archive}": (contents(path="/v1/archives/a.zip?bucket=<bucket>"),),
    "GET /v1/usage": (Try(OWN, narrowed=200), Try(OWN, "?all=true")),
    "GET /v1/uploads": (Try(OWN, narrowed=200), Try(OWN, "?bucket=<bucket>", narrowed=200)),
    "GET /v1/targets": (Try(OWN, narrowed=200),),
    "GET /v1/policies": (Try(OWN), Try(OWN, "?tenant=<tenant>")),
    "GET /v1/groups": (Try(OPERATORS, "?tenant=<tenant>"),),
    "PUT /v1/policies/{policy}": (Try(OPERATORS, "?tenant=<tenant>", {"policy": "{}"}, "/v1/policies/p"),),
    "DELETE /v1/policies/{policy}": (Try(OPERATORS, "?tenant=<tenant>", path="/v1/policies/p"),),
    "PUT /v1/groups/{group}": (Try(OPERATORS, "?tenant=<tenant>", {}, "/v1/groups/g"),),
    "DELETE /v1/groups/{group}": (Try(OPERATORS, "?tenant=<tenant>", path="/v1/groups/g"),),
    "GET /v1/keys": (Try(OWN), Try(OWN, "?user=<user>"), Try(OWN, "?all=true")),
    "POST /v1/keys": (Try(OWN, body={"user": "<user>"}),),
    "GET /v1/keys/{key}": (Try(OWN, path="/v1/keys/<access>"),),
    "POST /v1/keys/{key}/check": (Try(OWN, body={"action": "s3:ListAllMyBuckets"}, path="/v1/keys/<access>/check"),),
    "DELETE /v1/keys/{key}": (Try(OWN, path="/v1/keys/<access>"),),
    "PUT /v1/keys/{key}": (Try(OPERATORS, body={"user": "<user>", "secret_key": "stolen words"}, path="/v1/keys/<access>"),),
    "POST /v1/applied": (Try(OPERATORS, body={"file": "", "entries": {}}),),
    "GET /v1/shares": (Try(OWN), contents("?bucket=<bucket>")),
    "PATCH /v1/shares/{share}": (Try(OWN, body={"expires": None}, path="/v1/shares/<link>"),),
    "POST /v1/shares/seen": (Try(OWN, body={"marks": ["<link>"]}),),
    **dict.fromkeys(MOVES, (moving("known", "stolen"), moving("a/", "in/"))),
    "GET /v1/moves": (Try(OWN, narrowed=200),),
    "DELETE /v1/moves/{move}": (Try(OWN, path="/v1/moves/0000000000000000", narrowed=204),),
    "POST /v1/shares/moves": (
        contents(body={"bucket": "<bucket>", "stage": "begin", "steps": [{"key": "known"}]}),
    ),
    "POST /v1/shares": (
        Try(OWN, body={"bucket": "<bucket>", "key": "known"}),
        Try(OWN, body={"bucket": "<bucket>", "prefix": ""}),
    ),
    "DELETE /v1/shares/{share}": (Try(OWN, path="/v1/shares/<link>"),),
    "GET /v1/buckets": (Try(OWN, narrowed=200), Try(OWN, "?tenant=<user>")),
    "PUT /v1/buckets/{bucket}": (contents(),),
    "POST /v1/buckets/{bucket}/keys": (contents(), Try(OPERATORS, "?tenant=<tenant>")),
    "GET /v1/buckets/{bucket}": (contents(narrowed=200),),
    "PATCH /v1/buckets/{bucket}": (Try(OPERATORS), contents(body={"title": "stolen"})),
    "DELETE /v1/buckets/{bucket}": (contents(),),
    "GET /v1/buckets/{bucket}/objects": (contents(), contents("?prefix=open/", narrowed=200)),
    "PUT /v1/buckets/{bucket}/objects/{key}": (contents(body="stolen"),),
    "GET /v1/buckets/{bucket}/objects/{key}": (contents(), contents("?version=null")),
    "HEAD /v1/buckets/{bucket}/objects/{key}": (contents(),),
    "DELETE /v1/buckets/{bucket}/objects/{key}": (contents(), contents("?version=null")),
    "GET /v1/buckets/{bucket}/versions": (contents(),),
    **{  # every setting of a bucket; the entries below give some of them a valid body
        f"{method} {path}": (contents(body={} if method == "PUT" else None),)
        for path in (f"/v1/buckets/{{bucket}}/{setting.name}" for setting in SETTINGS if setting.type)
        for method in ROUTES[path]
    },
    "PUT /v1/buckets/{bucket}/tagging": (contents(body={"tags": {"a": "stolen"}}),),
    "PUT /v1/buckets/{bucket}/encryption": (contents(body={"encrypted": True}),),
    "GET /v1/buckets/{bucket}/versioning": (contents(narrowed=200),),  # as the bucket itself shows it
    "PUT /v1/buckets/{bucket}/versioning": (contents(body={"versioning": "suspended"}),),
    "PUT /v1/buckets/{bucket}/lock": (contents(body={}),),
    "GET /v1/buckets/{bucket}/details/{key}": (contents(),),
    "GET /v1/buckets/{bucket}/tags/{key}": (contents(),),
    "PUT /v1/buckets/{bucket}/tags/{key}": (contents(body={"tags": {"a": "stolen"}}),),
    "DELETE /v1/buckets/{bucket}/tags/{key}": (contents(),),
    "PUT /v1/buckets/{bucket}/lifecycle": (contents(body={"rules": [{"expire": {"days": 1}}]}),),
    "PUT /v1/buckets/{bucket}/notifications": (contents(body={"rules": []}),),
    "GET /v1/buckets/{bucket}/uploads": (contents(),),
    "POST /v1/buckets/{bucket}/uploads/{key}": (contents(), contents("?upload=<upload>", path=UPLOAD)),
    "PUT /v1/buckets/{bucket}/uploads/{key}": (contents("?upload=<upload>&part=1", "stolen", UPLOAD),),
    "GET /v1/buckets/{bucket}/uploads/{key}": (contents("?upload=<upload>", path=UPLOAD),),
    "DELETE /v1/buckets/{bucket}/uploads/{key}": (contents("?upload=<upload>", path=UPLOAD),),
    "POST /v1/buckets/{bucket}/upload": (contents(body=FORM),),
    "POST /v1/buckets/{bucket}/copy": (
        contents(body={"key": "known", "to_key": "in/stolen"}),
        contents(body={"key": "known", "to_bucket": "<own>", "to_key": "stolen"}),
        contents(body={"key": "k", "to_bucket": "<bucket>", "to_key": "known"}, path="/v1/buckets/<own>/copy"),
    ),
    "POST /v1/buckets/{bucket}/move": (
        contents(body={"key": "known", "to_bucket": "<own>", "to_key": "stolen"}),
        contents(body={"key": "k", "to_bucket": "<bucket>", "to_key": "known"}, path="/v1/buckets/<own>/move"),
    ),
    "POST /v1/buckets/{bucket}/rewind": (
        contents(body={"prefix": "", "to": "2020-01-01T00:00:00Z"}),
        contents(body={"key": "known", "to": "2020-01-01T00:00:00Z", "as_of": "2025-01-01T00:00:00Z"}),
    ),
    "POST /v1/buckets/{bucket}/delete": (contents(body={"objects": [{"key": "known"}]}),),
    BATCH_GET: (contents(body={"objects": [{"key": "known"}, {"key": "known", "version": "null"}]}),),
    BATCH_PUT: (contents(body={"objects": [{"key": "known", "data": "stolen"}]}),),
}  # fmt: skip
for _route in (one for methods in ROUTES.values() for one in methods.values() if one.in_tenant):
    TABLE[_route.request] += (Try(OPERATORS, "?tenant=<tenant>"),)


@dataclass(slots=True)
class Sender:
    """The sender of a request. `key`: ACCESS:SECRET; "" without credentials."""

    key: str
    own: str = ""


@dataclass(slots=True)
class TenantData:
    """Tenant A with data of every kind, and the senders that try to see them."""

    cluster: ClusterWorld
    real: dict[str, str] = field(default_factory=dict)
    free: dict[str, str] = field(default_factory=dict)
    hidden: list[str] = field(default_factory=list)
    """Texts that only A may see."""
    owner: Sender = field(default_factory=lambda: Sender(""))
    others: dict[str, Sender] = field(default_factory=dict)

    def ask(self, method: str, path: str, body: Any = None, sender: Sender | None = None) -> Answer:
        """Send a request to a random peer, as `sender` or without credentials."""
        sent = body if isinstance(body, str | None) else json.dumps(body)
        headers = {"Content-Type": "multipart/form-data; boundary=B"} if sent == FORM else {}
        if sender is not None and sender.key:
            headers["Authorization"] = f"Bearer {sender.key}"
        data = None if sent is None else sent.encode()
        if path.partition("?")[0].endswith(("/get", "/put")):
            data = _as_batch(sent)
        return self.cluster.call(method, path, data, headers, peer=secrets.randbelow(3), authorised=False)

    def made(self, method: str, path: str, body: Any = None, sender: Sender | None = None) -> Any:
        """Send a request that must succeed, by default as the owner. Returns the answer if it is an object."""
        answer = self.ask(method, path, body, sender or self.owner)
        assert answer.status in (200, 201, 204), answer
        return answer.json if answer.body[:1] == b"{" else None

    def tried(
        self, method: str, route: str, one: Try, sender: Sender, names: Mapping[str, str], key: str = "known"
    ) -> tuple[int, str]:
        """Return status and body of the answer, without the names and the request's id. `key`: that in the route."""
        path = one.path or re.sub(r"{(\w+)}", lambda found: f"<{found[1]}>", route)
        known = {
            **names,
            "own": sender.own,
            "key": key,
            "node": "self",
            "worker": "hints",
            "verb": "start",
            "backup": "offsite",
            "provider": "company",
        }
        body = one.body if isinstance(one.body, str | None) else json.dumps(one.body)
        answer = self.ask(method, _filled(path + one.query, known), body and _filled(body, known), sender)
        text = answer.body.decode("utf-8", "replace")
        for name, value in names.items():
            text = text.replace(value, f"<{name}>")
        return answer.status, re.sub(r'"request_id": "[^"]*"|signed=[^"]*|\d+ min', "", text)

    def state(self) -> list[Any]:
        """All data of A, as A sees them."""
        bucket = self.real["bucket"]
        paths = [
            f"/v1/buckets/{bucket}{part}"
            for part in ("", "/versions", "/uploads", "/lifecycle", "/tagging", "/tags/known")
        ]
        paths += [
            "/v1/buckets",
            "/v1/keys",
            "/v1/policies",
            "/v1/shares",
            "/v1/auth/me",
            f"/v1/buckets/{bucket}/objects?metadata=true",
        ]
        found = [self.made("GET", path) for path in paths]
        for share in found[paths.index("/v1/shares")]["shares"]:
            share.pop("url")  # contains the address of the answering peer
        for key in found[paths.index("/v1/keys")]["keys"]:
            for name in ("last_used", "last_used_exact", "unused_since"):  # a refused request is a use, too
                key.pop(name, None)
        return found


def _as_batch(text: str | None) -> bytes:
    """The routes for batches take MessagePack, with the contents as bytes."""
    entries = json.loads(text)["objects"] if text else []
    return msgpack.packb(
        {"objects": [one | {"data": one["data"].encode()} if "data" in one else one for one in entries]}
    )


def _filled(text: str, names: Mapping[str, str]) -> str:
    return re.sub(r"<(\w+)>", lambda found: names[found[1]], text)


def _user(scene: TenantData, name: str, **more: Any) -> Sender:
    """Create a user with an access key."""
    root = Sender(":".join(scene.cluster.credentials))
    scene.made("POST", "/v1/users", {"name": name, **more}, root)
    key = scene.made("POST", "/v1/keys", {"user": name}, root)
    return Sender(f"{key['access_key']}:{key['secret_key']}")


@pytest.fixture(scope="module")
def scene(cluster: ClusterWorld) -> Iterator[TenantData]:
    mark, free = secrets.token_hex(5), secrets.token_hex(5)
    scene = TenantData(cluster)
    ann, email = f"ann-{mark}", f"ann-{mark}@example.org"
    scene.owner = _user(scene, ann, email=email, password=PASSWORD, phone="+43 1 7654321")
    bucket = f"/v1/buckets/box-{mark}"
    scene.made("PUT", bucket, {"shards": 2})
    scene.made("PUT", f"{bucket}/objects/known", "old zircon words")
    scene.made("PUT", f"{bucket}/versioning", {"versioning": "enabled"})
    scene.made("PUT", f"{bucket}/objects/known", "zircon words")
    scene.made("PUT", f"{bucket}/objects/zircon-key", "x")
    scene.made("PUT", f"{bucket}/objects/open/door", "x")
    scene.made("PUT", f"{bucket}/tags/known", {"tags": {"a": "zircon-tag"}})
    scene.made("PUT", f"{bucket}/lifecycle", {"rules": [{"id": "zircon-rule", "expire": {"days": 9}}]})
    scene.made("PUT", f"{bucket}/tagging", {"tags": {"a": "zircon-tag"}})
    upload = scene.made("POST", f"{bucket}/uploads/partly")["upload"]
    share = scene.made("POST", "/v1/shares", {"bucket": f"box-{mark}", "key": "known"})
    session = scene.made("POST", "/v1/auth/login", {"user": ann, "password": PASSWORD})["token"]
    sessions = scene.ask("GET", "/v1/auth/sessions", sender=Sender(session)).json["sessions"]
    access = scene.owner.key.partition(":")[0]
    target = {"name": f"hooks-{mark}", "url": "http://127.0.0.1:9/", "local": True, "tenant": ann}
    scene.made("POST", "/v1/targets", target, Sender(":".join(cluster.credentials)))
    rule = {"Sid": "zircon", "Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}
    policy = {"policy": json.dumps({"Statement": [rule]})}
    scene.made("PUT", f"/v1/policies/p?tenant={ann}", policy, Sender(":".join(cluster.credentials)))
    scene.real = {
        "bucket": f"box-{mark}", "email": email, "user": ann, "tenant": ann, "upload": upload, "access": access,
        "link": share["id"], "session": sessions[0]["id"], "share": "A" * 32, "new": f"new-{mark}",
        "target": f"hooks-{mark}",
    }  # fmt: skip
    scene.free = {name: value.replace(mark, free) for name, value in scene.real.items()}
    scene.free |= {"upload": _other(upload), "access": _other(access), "link": _other(share["id"])}
    scene.free |= {"session": _other(sessions[0]["id"]), "share": "B" * 32}
    etag = scene.ask("HEAD", f"{bucket}/objects/known", sender=scene.owner).headers["etag"].strip('"')
    scene.hidden = [
        *("zircon", "7654321", etag, share["url"][-32:], session, scene.owner.key.partition(":")[2]),
        *(scene.real[name] for name in ("email", "upload", "access", "link", "session")),
    ]
    bob = _user(scene, f"bob-{free}")
    bob.own = f"bobs-{free}"
    scene.made("PUT", f"/v1/buckets/{bob.own}", {"shards": 2}, bob)
    scene.made("PUT", f"/v1/buckets/{bob.own}/objects/k", "bob's", bob)
    vera = _user(scene, f"vera-{free}", role="viewer")
    vera.own = f"veras-{free}"
    scene.made("PUT", f"/v1/buckets/{vera.own}", {"shards": 2}, vera)
    scene.made("PUT", f"/v1/buckets/{vera.own}/objects/k", "vera's", vera)
    grants = [{"bucket": f"box-{mark}", "prefix": "open/", "read": True, "write": False}]
    grants += [{"bucket": f"box-{mark}", "prefix": "in/", "read": False, "write": True}]
    key = scene.made("POST", "/v1/keys", {"grants": grants})
    root = Sender(":".join(cluster.credentials), f"roots-{free}")
    scene.made("PUT", f"/v1/buckets/{root.own}", {"shards": 2}, root)
    scene.made("PUT", f"/v1/buckets/{root.own}/objects/k", "root's", root)
    scene.others = {
        "a stranger": Sender("", bob.own),
        "another tenant": bob,
        "a colleague": _user(scene, f"cid-{free}", tenant=ann),
        "a narrowed key": Sender(f"{key['access_key']}:{key['secret_key']}", f"box-{mark}"),
        "a viewer": vera,
        "an operator": root,
    }
    yield scene


def _other(text: str) -> str:
    """Another id of the same form."""
    return text[-2::-1] + text[-1]


def test_the_table_has_every_route() -> None:
    """Goal: TABLE lists every route, so that a new one needs an entry."""
    assert {f"{method} {route}" for route, methods in ROUTES.items() for method in methods} == TABLE.keys()


@pytest.mark.parametrize(
    "who", ["a stranger", "another tenant", "a colleague", "a narrowed key", "a viewer", "an operator"]
)
def test_no_route_reveals_or_changes_data_for_a_sender_without_access(scene: TenantData, who: str) -> None:
    """Goal: a sender without access gets the same answer for existing and missing data, and changes nothing."""
    sender, before = scene.others[who], scene.state()
    wrong: list[object] = []
    for name, tries in TABLE.items():
        method, _, route = name.partition(" ")
        for one in tries:
            if _may(who, one, name):
                continue
            status, text = answer = scene.tried(method, route, one, sender, scene.real)
            leaks = [hidden for hidden in scene.hidden if hidden in text]
            if who == "another tenant" and not _names_something(one, route):
                leaks += [name for name in scene.real if f"<{name}>" in text]
            expected = _expected(who, one, name)
            if leaks or (expected and status not in expected):
                wrong.append((name, one.query, status, expected, leaks, text[:200]))
            elif who != "a narrowed key" and _names_something(one, route) and name != CREATES:
                same = scene.tried(method, route, one, sender, scene.free)
                if same != answer:
                    wrong.append((name, one.query, "differs", answer, same))
    assert not wrong, "\n".join(map(str, wrong))
    assert scene.state() == before


VIEWS = {
    *(
        "GET /v1/events",
        "GET /v1/cluster",
        "GET /v1/cluster/nodes",
        "GET /v1/cluster/nodes/{node}",
        "GET /v1/cluster/ring",
    ),
    *("GET /v1/cluster/views", "GET /v1/cluster/log", "GET /v1/cluster/history", "GET /v1/cluster/epochs"),
    "GET /v1/cluster/workers",
}
"""The routes that viewers may use and other users may not."""
RESCUES = ("PUT /v1/buckets/{bucket}/policy", "DELETE /v1/buckets/{bucket}/policy")
"""The root key can replace the policy of any bucket (GATE-3)."""
CREATES = "PUT /v1/buckets/{bucket}"
"""The only route whose answer differs for a used name, as all tenants share the names of buckets."""


def _names_something(one: Try, route: str) -> bool:
    return "{" in (one.path or route) or "<" in f"{one.path}{one.query}{one.body}"


def _may(who: str, one: Try, name: str) -> bool:
    """Whether the sender has access, so that there is nothing to hide."""
    if one.kind == OPEN and who != "a stranger":
        return True  # open routes ignore credentials
    if who == "a colleague":  # has access to the tenant's buckets like A
        return one.kind == CONTENTS or name in ("POST /v1/shares", "GET /v1/policies")
    if who == "a viewer":  # has access to the views of the cluster
        return name in VIEWS
    if who == "an operator":  # manages accounts and buckets, without access to objects
        return one.kind in (OPERATORS, OWN) or name == "GET /v1/buckets/{bucket}" or name in RESCUES
    return False


def _expected(who: str, one: Try, name: str) -> tuple[int, ...]:
    """The allowed statuses; () for any."""
    if one.kind == OPEN:
        return ()
    if who == "a stranger":
        return (401,)
    if one.kind == OPERATORS:
        return (403,)
    if who == "a narrowed key":
        return (one.narrowed,)
    if one.kind == CONTENTS:
        return (409,) if name == CREATES else (404,)
    return ()


# --- cursors


@pytest.fixture(scope="module")
def paged(cluster: ClusterWorld) -> TenantData:
    """A tenant with the buckets `a` to `e`, and uploads of the keys `a` to `e` in three of them. The narrowed key may read
    the keys `b` and `d` in the buckets `b` and `d`."""
    mark, scene = secrets.token_hex(5), TenantData(cluster)
    scene.owner = _user(scene, f"pia-{mark}")
    scene.real = {letter: f"paged-{mark}-{letter}" for letter in "abcde"}
    for letter, bucket in scene.real.items():
        scene.made("PUT", f"/v1/buckets/{bucket}", {"shards": 1})
        for name in "abcde" if letter in "abd" else "":
            scene.made("POST", f"/v1/buckets/{bucket}/uploads/{name}", "")
    grants = [{"bucket": scene.real[one], "prefix": name, "read": True} for one in "bd" for name in "bd"]
    key = scene.made("POST", "/v1/keys", {"grants": grants})
    scene.others = {
        "a narrowed key": Sender(f"{key['access_key']}:{key['secret_key']}"),
        "an operator": Sender(":".join(cluster.credentials)),
    }
    return scene


def _pages(scene: TenantData, path: str, sender: Sender, **first: str) -> Iterator[Any]:
    """Yield the pages of a listing with the limit 1. `first`: the arguments of the first request."""
    following: Any = first
    while following is not None:
        query = following if isinstance(following, dict) else {"after": following}
        page = scene.made("GET", f"{path}?limit=1&{urlencode(query)}", sender=sender)
        yield page
        following = page["next"]


@pytest.mark.parametrize("path", ["/v1/buckets", "/v1/usage"])
def test_cursors_name_no_hidden_bucket(paged: TenantData, path: str) -> None:
    """Goal: `next` names no bucket outside of the sender's grants or tenant, and no page stands for such a bucket."""
    pages = _pages(paged, path, paged.others["a narrowed key"])
    b, d = paged.real["b"], paged.real["d"]
    told = [([one["name"] for one in page["buckets"]], page["next"]) for page in pages]
    assert told == [([b], b), ([d], None)]
    # The operators' tenant has no index, so its listing passes the buckets of all tenants.
    assert next(_pages(paged, path, paged.others["an operator"], after=b))["next"] not in paged.real.values()


def test_cursors_name_no_hidden_upload(paged: TenantData) -> None:
    """Goal: `next` names no bucket or key outside of the sender's grants, even if the request begins in such a bucket."""
    sender, known = paged.others["a narrowed key"], [paged.real["b"], paged.real["d"]]
    pages = list(_pages(paged, "/v1/uploads", sender))
    told = [[(one["bucket"], one["key"]) for one in page["uploads"]] for page in pages]
    assert told == [[(bucket, key)] for bucket in known for key in "bd"]
    for page in pages[:-1]:
        assert page["next"]["bucket"] in known and page["next"].get("after") in ("b", None)
    for more in ({}, {"after": "c", "after_upload": "malformed"}):
        assert list(_pages(paged, "/v1/uploads", sender, bucket=paged.real["a"], **more)) == pages


def test_cursors_name_no_hidden_target(paged: TenantData) -> None:
    """Goal: `next` names no target that serves only another tenant."""
    root = paged.others["an operator"]
    with Hook() as hook:
        for letter, name in paged.real.items():
            target = {"name": name, "url": hook.url, "local": True}
            paged.made(
                "POST", "/v1/targets", target | ({} if letter in "bd" else {"tenant": "operators"}), root
            )
        pages = list(_pages(paged, "/v1/targets", paged.owner))
        for name in paged.real.values():
            paged.made("DELETE", f"/v1/targets/{name}", sender=root)
    listed = [one["name"] for page in pages for one in page["targets"]]
    assert [name for name in listed if name in paged.real.values()] == [paged.real["b"], paged.real["d"]]
    assert {bytes.fromhex(page["next"]).decode().rstrip("\0") for page in pages[:-1]} <= set(listed)


# --- S3

ANY = {"uploadId": "<upload>", "partNumber": "1", "list-type": "2", "x-amz-copy-source": "<bucket>/known"}
"""The values of parameters that operations need; others are empty."""
DELETION = "<Delete><Object><Key>known</Key></Object></Delete>"


def s3_operations() -> list[tuple[str, Operation]]:
    """The path and table entry of each operation. Copies are tried into A's bucket and out of it."""
    paths = (("/", SERVICE), ("/<bucket>", BUCKET), ("/<bucket>/known", OBJECT))
    found = [(path, operation) for path, table in paths for operation in table]
    copies = [operation for operation in OBJECT if operation.needs == {"x-amz-copy-source"}]
    return found + [("/<own>/in/stolen", operation) for operation in copies]


def s3_ask(
    scene: TenantData, sender: Sender, method: str, path: str, headers: Mapping[str, str], body: str = ""
) -> tuple[int, str]:
    """Send a request signed by the sender's key; return status and body."""
    port = scene.cluster.place(secrets.randbelow(3)).port
    request = AWSRequest(method, f"http://127.0.0.1:{port}{path}", data=body.encode(), headers=dict(headers))
    if body:
        request.headers["Content-MD5"] = base64.b64encode(hashlib.md5(body.encode()).digest()).decode()
    if sender.key:
        access, _, secret = sender.key.partition(":")
        S3SigV4Auth(Credentials(access, secret), "s3", "us-east-1").add_auth(request)
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    connection.request(method, path, body=body.encode(), headers=dict(request.headers.items()))
    answer = connection.getresponse()
    text = answer.read().decode("utf-8", "replace")
    connection.close()
    return answer.status, re.sub(r"<RequestId>.*?</RequestId>|<HostId>.*?</HostId>", "", text)


@pytest.mark.parametrize("who", ["a stranger", "another tenant", "a narrowed key", "an operator"])
def test_no_s3_operation_reveals_or_changes_data_for_a_sender_without_access(
    scene: TenantData, who: str
) -> None:
    """Goal: each S3 operation is denied in the same way whether the object exists or not, and changes nothing."""
    sender, before = scene.others[who], scene.state()
    wrong: list[object] = []
    for path, operation in s3_operations():
        if path == "/" and sender.key:
            status, text = s3_ask(scene, sender, operation.method, "/", {})
            if who != "a narrowed key" and scene.real["bucket"] in text:
                wrong.append((operation.action, status, text))
            continue
        if who == "an operator" and operation.action in (Action.PutBucketPolicy, Action.DeleteBucketPolicy):
            continue  # the root key can replace every policy (GATE-3)
        given = {name: ANY.get(name, "") for name in operation.needs}
        headers = {name: value for name, value in given.items() if name.startswith("x-amz-")}
        query = "&".join(f"{name}={value}" for name, value in given.items() if name not in headers)
        body = DELETION if operation.action is None else ""
        answers = []
        for key, upload in (("known", scene.real["upload"]), ("none", scene.free["upload"])):
            names = {"bucket": scene.real["bucket"], "upload": upload, "own": sender.own}
            sent = {name: _filled(value, names).replace("known", key) for name, value in headers.items()}
            asked = _filled(path, names).replace("known", key) + (
                f"?{_filled(query, names)}" if query else ""
            )
            status, text = s3_ask(scene, sender, operation.method, asked, sent, body.replace("known", key))
            answers.append((status, text.replace(key, "known").replace(upload, "")))
        status, text = answers[0]
        told = any(hidden in text for hidden in scene.hidden)
        if told or len(set(answers)) > 1 or status not in _s3_expected(who, operation):
            wrong.append((operation.method, path, query, *answers))
    assert not wrong, "\n".join(map(str, wrong))
    assert scene.state() == before


def _s3_expected(who: str, operation: Operation) -> tuple[int, ...]:
    """The statuses with which an S3 request of this sender may be answered."""
    if operation.action is Action.CreateBucket and who in ("another tenant", "an operator"):
        return (409,)  # the name is in use
    if who == "a narrowed key" and operation.action in OF_KNOWN:
        return (200,)
    if operation.action:
        return (403,)
    return 200, 403, 412  # 200 with an error for each object to delete, or 412 as the body is not a form


OF_KNOWN = {Action.HeadBucket, Action.GetBucketLocation, Action.GetBucketVersioning}
"""The operations on a bucket that every key with any grant for it may use."""


# --- recipients of a share

FOLDER = "open/"
KNOWN = "/v1/buckets/<bucket>/objects/open/known"
WITHIN: dict[str, tuple[tuple[int, int, Try], ...]] = {
    "POST /v1/archives": (
        (200, 200, contents(body={"bucket": "<bucket>", "names": [FOLDER]})),
        (403, 403, contents(body={"bucket": "<bucket>", "names": [FOLDER, "known"]})),
        (403, 403, contents(body={"bucket": "<bucket>", "prefix": "open"})),
    ),
    **{
        f"{method} /v1/archives/{{archive}}": ((200, 200, contents(path="/v1/archives/a.zip?bucket=<bucket>&prefix=open/")),)
        for method in ("GET", "HEAD")
    },
    **{
        route: (
            (403, 200, moving(f"open/{at}/", f"open/to-{at}/", "1")),
            (403, 403, moving("open/known", "known")),
            (403, 403, moving("known", "open/stolen")),
            (403, 403, moving(FOLDER, "other/")),
        )
        for at, route in enumerate(MOVES)
    },
    "POST /v1/shares/moves": (
        (403, 200, contents(body={"bucket": "<bucket>", "stage": "plan", "steps": [{"key": "open/known"}]})),
    ),
    "POST /v1/shares": (
        (403, 403, contents(body={"bucket": "<bucket>", "key": "open/known"})),
        (403, 403, contents(body={"bucket": "<bucket>", "prefix": FOLDER})),
        (403, 403, contents(body={"bucket": "<bucket>", "prefix": FOLDER, "user": "<user>"})),
    ),
    "GET /v1/buckets/{bucket}/objects": (
        (200, 200, contents("?prefix=open/&metadata=true")),
        (200, 200, contents("?prefix=open/&delimiter=/&after=a&limit=1")),
        (403, 403, contents("?prefix=open")),
        (403, 403, contents("?prefix=open/&at=2020-01-01T00:00:00Z")),
    ),
    "PUT /v1/buckets/{bucket}/objects/{key}": ((403, 200, contents(body="edited")),),
    "GET /v1/buckets/{bucket}/objects/{key}": ((200, 200, contents()), (403, 403, contents("?version=null"))),
    "HEAD /v1/buckets/{bucket}/objects/{key}": ((200, 200, contents()), (404, 404, contents(path=f"{KNOWN}-not"))),
    "DELETE /v1/buckets/{bucket}/objects/{key}": ((403, 204, contents()), (403, 403, contents("?version=null"))),
    "GET /v1/buckets/{bucket}/versions": ((403, 403, contents("?prefix=open/")),),
    "GET /v1/buckets/{bucket}/details/{key}": ((200, 200, contents()), (403, 403, contents("?version=null"))),
    "GET /v1/buckets/{bucket}/tags/{key}": ((200, 200, contents()), (403, 403, contents("?version=null"))),
    "GET /v1/buckets/{bucket}/uploads": ((403, 200, contents("?prefix=open/")),),
    "POST /v1/buckets/{bucket}/uploads/{key}": (
        (403, 200, contents()), (403, 403, contents("?upload=<upload>", path=UPLOAD)),
    ),
    "POST /v1/buckets/{bucket}/upload": ((403, 200, contents("?prefix=open/", FORM)),),
    "POST /v1/buckets/{bucket}/copy": (
        (403, 200, contents(body={"key": "open/known", "to_key": "open/copy"})),
        (200, 200, contents(body={"key": "open/known", "to_bucket": "<own>"})),
        (403, 200, contents(body={"key": "k", "to_bucket": "<bucket>", "to_key": "open/k"}, path="/v1/buckets/<own>/copy")),
        (403, 403, contents(body={"key": "open/known", "to_key": "known"})),
        (403, 403, contents(body={"key": "known", "to_key": "open/stolen"})),
        (403, 403, contents(body={"key": "open/known", "version": "null", "to_key": "open/stolen"})),
    ),
    "POST /v1/buckets/{bucket}/move": (
        (403, 200, contents(body={"key": "open/known", "to_key": "open/moved"})),
        (403, 200, contents(body={"key": "open/known", "to_bucket": "<own>", "rename": True})),
        (403, 403, contents(body={"key": "open/known", "to_key": "known", "rename": True})),
        (403, 403, contents(body={"key": "known", "to_key": "open/stolen", "rename": True})),
    ),
    "POST /v1/buckets/{bucket}/rewind": ((403, 403, contents(body={"prefix": FOLDER, "to": "2020-01-01T00:00:00Z"})),),
    "POST /v1/buckets/{bucket}/delete": (
        (200, 200, contents(body={"objects": [{"key": "open/known"}, {"key": "open/known", "version": "null"}]})),
    ),
    BATCH_GET: ((200, 200, contents(body={"objects": [{"key": "open/known", "version": "null"}, {"key": "known"}]})),),
    BATCH_PUT: (
        (200, 200, contents(body={"objects": [{"key": "open/known", "data": "new"}, {"key": "known", "data": "stolen"}]})),
    ),
}  # fmt: skip
"""Requests within the shared folder, each with the status for a viewer and for an editor. For the other routes, those of
TABLE are sent for keys in the folder, and must be answered as outside."""
OUTSIDE = {
    "GET /v1/buckets/{bucket}": 200,
    "GET /v1/buckets/{bucket}/versioning": 200,
    "GET /v1/shares": 404,
    "POST /v1/buckets/{bucket}/keys": 404,
    # These have an error for each object.
    **dict.fromkeys(("POST /v1/buckets/{bucket}/delete", BATCH_GET, BATCH_PUT), 200),
    CREATES: 409,
}
"""The routes for a bucket's contents that answer a recipient with another status than 403."""
S3_VIEWS = {
    *(Action.GetObject, Action.GetObjectAttributes, Action.GetObjectTagging, Action.ListBucket),
    *(Action.GetObjectRetention, Action.GetObjectLegalHold, *OF_KNOWN),
}
S3_EDITS = {Action.PutObject, Action.DeleteObject, Action.ListBucketMultipartUploads}
"""The operations that an editor has besides, except on the uploads of others."""


@pytest.fixture(scope="module")
def shared(scene: TenantData) -> TenantData:
    """A has shared FOLDER with a viewer and an editor. In it are an old version and an upload that they must not see."""
    bucket, mark = scene.real["bucket"], secrets.token_hex(5)
    shared = replace(scene, others={})
    shared.real = scene.real | {
        "inner": scene.made("POST", f"/v1/buckets/{bucket}/uploads/open/partly")["upload"]
    }
    shared.hidden = [*scene.hidden, shared.real["inner"]]
    for versioning, words in (("suspended", "old zircon words"), ("enabled", "shown")):
        scene.made("PUT", f"/v1/buckets/{bucket}/versioning", {"versioning": versioning})
        scene.made("PUT", _filled(KNOWN, scene.real), words)
    scene.made("PUT", f"/v1/buckets/{bucket}/objects/open-zircon", "x")
    scene.made("PATCH", f"/v1/buckets/{bucket}", {"title": "zircon title"})
    for who in ("viewer", "editor"):
        sender = shared.others[who] = _user(scene, f"{who}-{mark}")
        sender.own = f"{who}-{mark}"
        scene.made("PUT", f"/v1/buckets/{sender.own}", {"shards": 1}, sender)
        scene.made("PUT", f"/v1/buckets/{sender.own}/objects/k", "mine", sender)
        scene.made(
            "POST",
            "/v1/shares",
            {"bucket": bucket, "prefix": FOLDER, "user": sender.own, "edit": who == "editor"},
        )
    return shared


def _leaks(scene: TenantData, text: str) -> list[str]:
    return [hidden for hidden in scene.hidden if hidden in text]


@pytest.mark.parametrize("who", [pytest.param("viewer", marks=pytest.mark.slow), "editor"])
def test_no_route_reveals_or_changes_anything_outside_a_share(shared: TenantData, who: str) -> None:
    """Goal: PEOPLE-5. Outside the folder a recipient is refused alike whether a key exists or not, and changes nothing."""
    sender, before = shared.others[who], shared.state()
    wrong: list[object] = []
    for name, tries in TABLE.items():
        method, _, route = name.partition(" ")
        for one in (one for one in tries if one.kind != OPEN and FOLDER not in one.query):
            status, text = shared.tried(method, route, one, sender, shared.real)
            expected = {OPERATORS: 403, CONTENTS: OUTSIDE.get(name, 403)}.get(one.kind, status)
            if _leaks(shared, text) or status != expected:
                wrong.append((name, one.query, status, text[:200]))
            elif one.kind == CONTENTS:
                other = shared.tried(method, route, one, sender, shared.real, key="none")
                if (other[0], other[1].replace("'none'", "'known'").replace('"none"', '"known"')) != (
                    status,
                    text,
                ):
                    wrong.append((name, one.query, "differs", text, other))
    assert not wrong, "\n".join(map(str, wrong))
    assert shared.state() == before


@pytest.mark.parametrize("who", ["viewer", "editor"])
def test_each_route_gives_a_recipient_what_is_shared_and_no_more(shared: TenantData, who: str) -> None:
    """Goal: PEOPLE-4. Within the folder a viewer changes nothing, and an editor only adds versions."""
    sender, names = shared.others[who], shared.real | {"upload": shared.real["inner"]}
    wrong: list[object] = []
    with _only_adding(shared, who) as restore:
        for name, tries in TABLE.items():
            method, _, route = name.partition(" ")
            refused = OUTSIDE.get(name, 403)
            rows = WITHIN.get(name) or [(refused, refused, one) for one in tries if one.kind == CONTENTS]
            for viewer, editor, one in rows:
                inner = one._replace(path=one.path.replace("/partly", "/open/partly"))
                status, text = shared.tried(method, route, inner, sender, names, key="open/known")
                if (
                    _leaks(shared, text)
                    or "<upload>" in text
                    or status != (viewer if who == "viewer" else editor)
                ):
                    wrong.append((name, one, status, text[:200]))
                if method in ("DELETE", "POST") and status < 300:
                    restore()
    assert not wrong, "\n".join(map(str, wrong))


@pytest.mark.parametrize("who", ["viewer", "editor"])
def test_each_s3_operation_gives_a_recipient_what_is_shared_and_no_more(shared: TenantData, who: str) -> None:
    """Goal: PEOPLE-4 and PEOPLE-5 at the S3 port, for keys within the folder and outside, and for an old version."""
    sender, wrong = shared.others[who], list[object]()
    allowed = S3_VIEWS | (S3_EDITS if who == "editor" else set())
    with _only_adding(shared, who) as restore:
        for path, operation in s3_operations():
            if operation.action in (None, Action.ListAllMyBuckets, Action.CreateBucket):
                continue
            is_allowed = (
                operation.action in allowed or "<own>" in path
            ) and "uploadId" not in operation.needs
            tries = [("known", "", operation.action in OF_KNOWN), ("open/known", "", is_allowed)]
            tries += [("open/known", "null", False)] if "versionId" in operation.takes else []
            for key, version, expected in tries:
                given = {name: ANY.get(name, "") for name in operation.needs}
                given |= {"prefix": key} if "prefix" in operation.takes else {}
                given |= {"versionId": version} if version else {}
                headers = {name: value for name, value in given.items() if name.startswith("x-amz-")}
                query = urlencode(
                    {name: value for name, value in given.items() if name not in headers}, safe="<>"
                )
                names = shared.real | {"own": sender.own}
                if "uploadId" in operation.needs and key != "known":
                    key, names["upload"] = "open/partly", names["inner"]
                asked = _filled(f"{path.replace('known', key)}?{query}", names).removesuffix("?")
                sent = {name: _filled(value, names).replace("known", key) for name, value in headers.items()}
                status, text = s3_ask(shared, sender, operation.method, asked, sent)
                if _leaks(shared, text) or (status != 403) != expected:
                    wrong.append((operation.method, asked, sent, status, text))
                if operation.method == "DELETE" and status < 300:
                    restore()
        objects = (
            "<Key>known</Key>",
            "<Key>open/known</Key><VersionId>null</VersionId>",
            "<Key>open/known</Key>",
        )
        body = f"<Delete>{''.join(f'<Object>{one}</Object>' for one in objects)}</Delete>"
        _, text = s3_ask(shared, sender, "POST", f"/{shared.real['bucket']}?delete=", {}, body)
        assert text.count("<Code>AccessDenied") == (3 if who == "viewer" else 2), text
        assert shared.real["bucket"] not in s3_ask(shared, sender, "GET", "/", {})[1]
        if who == "editor":
            restore()
    assert not wrong, "\n".join(map(str, wrong))


@pytest.mark.parametrize("who", ["viewer", "editor"])
def test_a_recipient_posts_forms_only_where_it_may_edit_and_cannot_take_the_bucket(
    shared: TenantData, who: str
) -> None:
    """Goal: PEOPLE-4 and PEOPLE-5 for the two S3 operations that the test above passes over."""
    sender, bucket = shared.others[who], shared.real["bucket"]
    access, _, secret = sender.key.partition(":")
    signer = boto3.client(
        "s3",
        "us-east-1",
        endpoint_url="http://127.0.0.1:1",
        aws_access_key_id=access,
        aws_secret_access_key=secret,
    )  # it only signs
    with _only_adding(shared, who):
        for key, stores in (("known", False), ("none", False), ("open/posted", who == "editor")):
            form = signer.generate_presigned_post(bucket, key)
            fields = "".join(
                f'--B\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'
                for name, value in form["fields"].items()
            )
            status, text = s3_ask(
                shared,
                replace(sender, key=""),
                "POST",
                f"/{bucket}",
                {"Content-Type": "multipart/form-data; boundary=B"},
                fields + FORM,
            )
            assert status == (204 if stores else 403) and not _leaks(shared, text), (key, text)
        status, text = s3_ask(shared, sender, "PUT", f"/{bucket}", {})
        assert status == 409 and "BucketAlreadyExists" in text


@contextmanager
def _only_adding(shared: TenantData, who: str) -> Iterator[Callable[[], None]]:
    """Assert that a viewer changes nothing, and that an editor loses no version or upload. Yields what stores the shared
    file again."""

    def kept() -> set[tuple[str, str]]:
        bucket = f"/v1/buckets/{shared.real['bucket']}"
        versions, uploads = (shared.made("GET", f"{bucket}/{part}")[part] for part in ("versions", "uploads"))
        return {(one["key"], one.get("version") or one["upload"]) for one in versions + uploads}

    def restore() -> None:
        if who == "editor":
            shared.made("PUT", _filled(KNOWN, shared.real), "shown")
            had.update(kept())

    before, first, had = shared.state(), kept(), kept()
    yield restore
    assert had <= (now := kept()) and all(key.startswith(FOLDER) for key, _ in now - first)
    assert who == "editor" or shared.state() == before


# --- WebDAV

DAV_READS = ("OPTIONS", "GET", "HEAD", "PROPFIND")
DAV_BODIES = {
    **dict.fromkeys((*DAV_READS, "MKCOL", "UNLOCK", "COPY", "MOVE", "DELETE"), ""),
    "PUT": "stolen",
    "PROPPATCH": """<propertyupdate xmlns="DAV:"><set><prop><Win32LastModifiedTime xmlns="urn:schemas-microsoft-com:"
        >Fri, 14 Jul 2017 02:40:00 GMT</Win32LastModifiedTime></prop></set></propertyupdate>""",
    "LOCK": """<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype>
        <owner>zircon owner</owner></lockinfo>""",
}
NO_TOKEN = "<urn:uuid:00000000-0000-4000-8000-000000000000>"


def dav_ask(scene: TenantData, sender: Sender, method: str, path: str, **headers: str) -> Answer:
    usual = {"PROPFIND": {"depth": "1"}, "UNLOCK": {"lock_token": NO_TOKEN}}.get(method, {})
    sent, body = headers_of(sender.key, usual | headers), DAV_BODIES[method].encode()
    return scene.cluster.call(method, path, body, sent, peer=secrets.randbelow(3), authorised=False)


def dav_answers(
    scene: TenantData, sender: Sender, bucket: str, name: str, own: str
) -> dict[str, tuple[int, str]]:
    """The answers to all requests that name a file or folder, without that name. The sender may read the file `own`."""
    path = f"/dav/{bucket}/{name}"
    answers = {
        method: dav_ask(scene, sender, method, path, destination=f"{own}-new") for method in DAV_BODIES
    }
    for method, overwrite in (("COPY", "F"), ("MOVE", "T")):
        answers[f"{method} to"] = dav_ask(scene, sender, method, own, destination=path, overwrite=overwrite)
    etag = dav_ask(scene, scene.owner, "HEAD", path).headers.get("etag", '"none"')
    answers["If"] = dav_ask(scene, sender, "PUT", own, if_=f"<{path}> ([{etag}])")
    del answers["OPTIONS"]
    names = f"{bucket}|vault|vacua|[0-9a-f]{{32}}"  # the lock of a folder is judged by a random name in it
    return {
        request: (answer.status, re.sub(names, "", answer.body.decode()))
        for request, answer in answers.items()
    }


@pytest.fixture
def vault(shared: TenantData) -> Iterator[str]:
    """The address of A's drive, which has a locked file in a folder that is not shared."""
    drive = f"/dav/{shared.real['bucket']}"
    for key in ("vault/locked", "vault/zircon", "vaults-%C3%A9"):
        shared.made("PUT", f"/v1/buckets/{shared.real['bucket']}/objects/{key}", "zircon words")
    token = dav_ask(shared, shared.owner, "LOCK", f"{drive}/vault/locked").headers["lock-token"]
    yield drive
    assert dav_ask(shared, shared.owner, "UNLOCK", f"{drive}/vault/locked", lock_token=token).status == 204
    assert b"activelock" not in dav_ask(shared, shared.owner, "PROPFIND", drive).body


def test_every_webdav_method_is_tried() -> None:
    assert DAV_BODIES.keys() == set(METHODS)


@pytest.mark.parametrize("who", only(["a stranger", "another tenant"], ["an operator", "a viewer"]))
def test_webdav_reveals_no_drive_of_another_tenant(scene: TenantData, vault: str, who: str) -> None:
    sender, before = scene.others[who], scene.state()
    for name in ("", "vault", "vault/locked"):
        real, free = (
            dav_answers(scene, sender, names["bucket"], name, f"/dav/{sender.own}/k")
            for names in (scene.real, scene.free)
        )
        assert real == free, name
        assert all(400 <= status < 500 for status, _ in real.values()), (name, real)
    assert vault.encode() not in dav_ask(scene, sender, "PROPFIND", "/dav/").body
    assert scene.state() == before


@pytest.mark.parametrize("who", only(["a narrowed key", "editor"], ["viewer"]))
def test_webdav_reveals_only_the_way_to_what_a_sender_may_see(
    scene: TenantData, shared: TenantData, vault: str, who: str
) -> None:
    """Goal: PEOPLE-5. Neither a file, a folder, a lock, an ETag nor another Unicode form changes an answer."""
    sender, before = (scene.others | shared.others)[who], scene.state()
    for rest in ("", "/", "/locked", "/new", "s-e%CC%81"):
        real, free = (
            dav_answers(scene, sender, scene.real["bucket"], stem + rest, f"{vault}/open/door")
            for stem in ("vault", "vacua")
        )
        assert real == free, rest
        assert all(400 <= status < 500 for status, _ in real.values()), (rest, real)
    drives, top = (dav_ask(scene, sender, "PROPFIND", path).body.decode() for path in ("/dav/", vault))
    folders = ["", "in/", FOLDER] if who == "a narrowed key" else ["", FOLDER]
    assert vault in drives and re.findall(f"href>{vault}/(.*?)<", top) == folders
    assert who == "a narrowed key" or not _leaks(shared, drives + top)
    assert dav_ask(scene, sender, "DELETE", vault).status == 403
    assert scene.state() == before


@pytest.mark.parametrize("who", only(["viewer"], ["editor"]))
def test_each_webdav_method_gives_a_recipient_what_is_shared_and_no_more(
    shared: TenantData, who: str
) -> None:
    """Goal: PEOPLE-4, for a file and for a folder. A viewer's lock is only pretended (DAVLOCK-4)."""
    sender, folder = shared.others[who], f"/dav/{shared.real['bucket']}/open"
    for method in sorted(DAV_BODIES.keys() - {"UNLOCK"}):
        for name in {"PUT": ["/file"], "MKCOL": ["/new"]}.get(method, ["/file", "/"]):
            shared.made("PUT", f"/v1/buckets/{shared.real['bucket']}/objects/open/{method}/file", "shown")
            path = f"{folder}/{method}{name}"
            renames = (who, method) == ("editor", "MOVE")
            with nullcontext() if renames else _only_adding(shared, who):
                answer = dav_ask(
                    shared, sender, method, path, destination=f"{folder}/to-{method}-{len(name)}"
                )
            if token := answer.headers.get("lock-token"):
                assert dav_ask(shared, sender, "UNLOCK", path, lock_token=token).status == 204
            else:
                assert not _leaks(shared, answer.body.decode()), answer
            is_allowed = who == "editor" or method in DAV_READS or (method, name) == ("LOCK", "/file")
            assert answer.status < 300 if is_allowed else answer.status == 403, (method, name, answer)
