"""Links that receive files (DROP-1 to DROP-3), over HTTP."""

import base64
import http.client
import json
import os
import re
import secrets
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import pytest

from peer.runtime.masterkeys import VARIABLE
from tests.support.api.openapi_check import check
from tests.support.api.steps import Api
from tests.support.cluster.ring_changes import wait_settled
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.waiting import wait_until

FOLDER = "private-inbox/"
LARGE = 200_000


@dataclass
class Inbox:
    """A user's bucket that keeps versions."""

    cluster: ClusterWorld
    user: str
    key: str
    bucket: str

    @classmethod
    def made(cls, cluster: ClusterWorld, **settings: Any) -> Inbox:
        made = cls(cluster, *Api(cluster).user(), f"inbox-{secrets.token_hex(4)}")
        made.call("PUT", "", {"shards": 1, **settings})
        made.call("PUT", "/versioning", {"versioning": "enabled"})
        return made

    def call(self, method: str, path: str, body: Any = None) -> Answer:
        sent = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        whole = path if path.startswith("/v1") else f"/v1/buckets/{self.bucket}{quote(path, safe='/?=')}"
        answer = self.cluster.call(method, whole, sent, {"Authorization": f"Bearer {self.key}"})
        assert answer.status < 300, answer
        return answer

    def ask(self, **asked: Any) -> Answer:
        return Api(self.cluster).call("POST", "/v1/shares", {"bucket": self.bucket, **asked}, by=self.key)

    def link(self, size: int = 10 * LARGE, **more: Any) -> str:
        return str(urlsplit(self.ask(prefix=FOLDER, receive=size, **more).json["url"]).path)

    def send(self, link: str, name: str, body: Any, **headers: str) -> Answer:
        answer = self.cluster.call("PUT", f"{link}/{quote(name)}", body, headers, peer=1, authorised=False)
        check(answer, "PUT", "/s/{token}/{key}")
        return answer

    def begin(self, link: str, name: str, size: int, peer: int = 2) -> http.client.HTTPConnection:
        """An upload whose body the peer waits for."""
        connection = self.cluster.connection(peer, 30)
        connection.request(
            "PUT", f"{link}/{name}", headers={"Content-Length": str(size), "Expect": "100-continue"}
        )
        assert connection.sock.recv(100).startswith(b"HTTP/1.1 100")
        return connection

    def files(self) -> dict[str, bytes]:
        keys = [one["key"] for one in self.call("GET", "/objects").json["objects"]]
        return {key: self.call("GET", f"/objects/{key}").body for key in keys if not key.endswith("/")}

    def received(self) -> int:
        return int(self.call("GET", "/v1/shares").json["shares"][0]["received"])

    def deny_puts(self) -> None:
        rule = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject"}
        policy = {
            "Version": "2012-10-17",
            "Statement": [rule | {"Resource": f"arn:aws:s3:::{self.bucket}/*"}],
        }
        self.call("PUT", "/policy", {"policy": json.dumps(policy)})

    def is_discreet(self, answer: Answer) -> bool:
        return not re.search(
            f"{self.bucket}|{FOLDER[:-1]}|secret", answer.body.decode() + str(answer.headers)
        )


def finish(connection: http.client.HTTPConnection, body: bytes) -> int:
    connection.send(body)
    status = connection.getresponse().status
    connection.close()
    return status


@pytest.fixture
def inbox(cluster: ClusterWorld) -> Inbox:
    return Inbox.made(cluster)


def test_a_link_that_receives_shows_nothing_and_takes_no_name_that_is_in_use(inbox: Inbox) -> None:
    taken = ("secret.txt", "cafe\u0301.txt", "folder/x", "deleted.txt")
    for name in taken:
        inbox.call("PUT", f"/objects/{FOLDER}{name}", b"own")
    inbox.call("DELETE", f"/objects/{FOLDER}deleted.txt")
    before, link = inbox.files(), inbox.link(1000)
    for path in ("", "/", "?zip=true", "/secret.txt", "/none", "/secret.txt?preview=small", "/folder/"):
        for accept in ("*/*", "text/html"):
            answer = inbox.cluster.call("GET", link + path, None, {"Accept": accept}, authorised=False)
            assert answer.status == 403 or b"Choose files" in answer.body
            assert inbox.is_discreet(answer)
    for number, name in enumerate(("new.html", "secret.txt", "café.txt", "folder", "deleted.txt"), 1):
        answer = inbox.send(link, name, b"guest", **{"Content-Type": "text/html"})
        assert (answer.status, answer.json) == (201, {"size": 5, "left": 1000 - 5 * number})
    after = inbox.files()
    assert before.items() <= after.items() and inbox.received() == 25
    assert {re.sub(r"\(\w+\)", "()", key[len(FOLDER) :]) for key in after.keys() - before.keys()} == {
        "new.html", "secret ().txt", "café ().txt", "folder ()", "deleted ().txt",
    }  # fmt: skip
    assert (
        inbox.call("GET", f"/objects/{FOLDER}new.html").headers["content-type"] == "application/octet-stream"
    )


def test_guests_at_once_replace_nothing_and_share_the_size(inbox: Inbox) -> None:
    link, bodies = inbox.link(3 * LARGE), [os.urandom(LARGE) for _ in range(3)]
    *uploads, cut = (inbox.begin(link, "a.bin", LARGE, peer) for peer in range(3))
    assert inbox.send(link, "b", b"x").code == "LinkBusy"
    cut.close()
    assert [finish(one, body) for one, body in zip(uploads, bodies, strict=False)] == [201, 201]
    again = {"X-Atoll-Operation": "0123456789abcdef"}
    wait_until(lambda: inbox.send(link, "a.bin", b"x", **again).status == 201, "the room is given back")
    assert inbox.send(link, "a.bin", b"x", **again).json["left"] == LARGE - 1
    assert inbox.send(link, "c", bodies[2]).code == "LinkFull"
    assert inbox.send(link, "c", iter([b"no length"])).status == 411
    assert sorted(inbox.files().values()) == sorted([*bodies[:2], b"x"])


def test_the_right_to_put_is_checked_and_a_refusal_names_nothing(inbox: Inbox) -> None:
    link = inbox.link(password="correct horse")
    basic = {"Authorization": "Basic " + base64.b64encode(b":correct horse").decode()}
    assert (inbox.send(link, "a", b"x").status, inbox.send(link, "a", b"x", **basic).status) == (401, 201)
    for wrong in ({"key": "k"}, {"prefix": "a"}, {"prefix": "", "downloads": 1}, {"prefix": "", "user": "x"}):
        assert inbox.ask(receive=1, **wrong).status == 400
    assert inbox.ask(receive=0, prefix="").status == inbox.ask(receive=2**64, prefix="").status == 400
    link = inbox.link()
    under_way = inbox.begin(link, "b", 1)
    inbox.deny_puts()
    refused = inbox.send(link, "c", b"x")
    assert finish(under_way, b"x") == refused.status == inbox.ask(prefix="", receive=1).status == 403
    assert inbox.is_discreet(refused) and inbox.received() == 0 and len(inbox.files()) == 1


def test_an_upload_follows_its_empty_folder_and_ends_with_it(inbox: Inbox) -> None:
    link, body = inbox.link(), os.urandom(LARGE)

    def announce(key: str, to: str | None) -> None:
        inbox.call(
            "POST",
            "/v1/shares/moves",
            {"bucket": inbox.bucket, "stage": "begin", "steps": [{"key": key, "to_key": to}]},
        )

    under_way = inbox.begin(link, "a", LARGE)
    announce(FOLDER, "new/")
    inbox.call("POST", "/move", {"key": FOLDER, "to_key": "new/", "rename": True})
    assert finish(under_way, body) == 201 and inbox.files() == {"new/a": body}
    under_way = inbox.begin(link, "b", 1)
    announce("new/", None)
    for key in ("new/", "new/a"):
        inbox.call("DELETE", f"/objects/{key}")
    assert finish(under_way, b"x") == inbox.send(link, "c", b"x").status == 410 and not inbox.files()


def test_a_link_ends_with_its_bucket(inbox: Inbox) -> None:
    link = urlsplit(inbox.ask(prefix="", receive=9).json["url"]).path
    under_way = inbox.begin(link, "a", 1)
    inbox.call("DELETE", "")
    inbox.call("PUT", "", {"shards": 1})
    page = inbox.cluster.call("GET", link, None, {"Accept": "text/html"}, authorised=False)
    assert finish(under_way, b"x") == page.status == 404 and not inbox.files()


@pytest.mark.slow
def test_what_guests_store_counts_for_the_quota_of_the_maker(inbox: Inbox) -> None:
    link = inbox.link()
    limited = Api(inbox.cluster).call(
        "PATCH", "/v1/users/{user}", {"limits": {"bytes": 1000}}, one=inbox.user
    )
    assert limited.status == 200, limited
    wait_until(lambda: inbox.send(link, "a", bytes(2000)).code == "QuotaExceeded", "the quota holds")
    assert not re.search(r"\d|user", inbox.send(link, "a", bytes(2000)).message)
    assert inbox.received() == 2000 * len(inbox.files())


@pytest.mark.slow
def test_files_of_one_name_arrive_in_an_encrypted_bucket_while_a_peer_dies(tmp_path: Path) -> None:
    master = {VARIABLE: secrets.token_hex(32)}
    with ClusterWorld(tmp_path, 3, options=["--chunk-size", "64KiB"], environment=master) as cluster:
        wait_settled(cluster, [0, 1, 2], 3)
        assert cluster.atoll("encryption", "on").returncode == 0
        inbox, body = Inbox.made(cluster), os.urandom(LARGE)
        assert inbox.call("GET", "").json["encrypted"]
        link = inbox.link(3 * LARGE)
        first, second, dying = (inbox.begin(link, "a", LARGE, peer) for peer in range(3))
        cluster.kill(2)
        dying.close()
        assert finish(first, body) == finish(second, body[::-1]) == 201
        assert sorted(inbox.files().values()) == sorted([body, body[::-1]]) and inbox.received() == 2 * LARGE
