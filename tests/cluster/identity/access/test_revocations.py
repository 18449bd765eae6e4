"""A revocation reaches each of three real peers, whatever it has cached."""

import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import pytest

from tests.support.api.listening import Stream
from tests.support.api.steps import PASSWORD, Api, get, put
from tests.support.cluster.patched import patched
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.waiting import wait_until

PROMISED_S = 5.0
"""The manual's bound for links, access keys and sessions."""
REVOKING, BUSY, FROZEN = PEERS = range(3)
FILE = "/v1/buckets/photos/objects/a.jpg"
FILES_ARE_OLD = "from peer.gateway.api.sharing import guests; guests.SKEW_S = 0"
"""During a file's first minute, peers do not trust a cached link to it."""


class Access(NamedTuple):
    """A way to read the file."""

    path: str
    by: str
    """A bearer token, or "" for a guest."""
    revocation: str
    """The path that the owner deletes."""
    refusal: tuple[int, str]


@pytest.fixture
def world(tmp_path: Path) -> Iterator[ClusterWorld]:
    with ClusterWorld(tmp_path / "peers", len(PEERS), environment=patched(tmp_path, FILES_ARE_OLD)) as world:
        yield world


def grant(world: ClusterWorld, owner: str) -> dict[str, Access]:
    """Let Ann, who has the key `owner`, make one access of each kind."""
    api, file = Api(world), {"bucket": "photos", "key": "a.jpg"}
    name, recipient = api.user()
    link = api.made("/v1/shares", file, by=owner)
    share = api.made("/v1/shares", file | {"user": name}, by=owner)
    key = api.made("/v1/keys", {"user": "ann"})
    token = api.call("POST", "/v1/auth/login", {"user": "ann", "password": PASSWORD}).json["token"]
    session = get(world, "/v1/auth/me", token).json["session"]
    return {
        "link": Access(urlsplit(link["url"]).path, "", f"/v1/shares/{link['id']}", (404, "NoSuchLink")),
        "share": Access(FILE, recipient, f"/v1/shares/{share['id']}", (404, "NoSuchBucket")),
        "key": Access(
            FILE,
            f"{key['access_key']}:{key['secret_key']}",
            f"/v1/keys/{key['access_key']}",
            (403, "InvalidCredentials"),
        ),
        "session": Access(FILE, token, f"/v1/auth/sessions/{session}", (401, "SessionEnded")),
    }


def read(world: ClusterWorld, access: Access, peer: int) -> Answer:
    headers = {"Authorization": f"Bearer {access.by}"} if access.by else {}
    return world.call("GET", access.path, headers=headers, peer=peer, authorised=False)


def wait_until_refused(world: ClusterWorld, revoked: dict[str, Access], peer: int, due_s: float) -> None:
    """Keep using each access, which must not prolong it.

    Only the time at which a request is sent counts, so a slow machine cannot fail this.
    """

    def is_refused(kind: str, access: Access) -> bool:
        may_be_cached = time.monotonic() < due_s and kind != "share"  # PEOPLE-1
        answer = read(world, access, peer)
        if answer.status == 200:
            assert may_be_cached, f"peer {peer} still accepts the {kind}"
        elif answer.status != 503:
            assert (answer.status, answer.code) == access.refusal, kind
        return answer.status not in (200, 503)

    wait_until(lambda: sum(is_refused(*one) for one in revoked.items()) == len(revoked), "all are refused")


def test_a_revoked_link_share_key_and_session_end_at_every_peer(world: ClusterWorld) -> None:
    """Goal: FRESH-1 and FRESH-4, also at a peer that is frozen meanwhile. Open streams of events end, too."""
    _, owner = Api(world).user(name="ann", password=PASSWORD, role="operator")
    as_owner = {"Authorization": f"Bearer {owner}"}
    assert world.call("PUT", "/v1/buckets/photos", b'{"shards": 1}', as_owner).status == 201
    put(world, "photos", "a.jpg", b"a picture")
    revoked, kept = grant(world, owner), grant(world, owner)

    def assert_readable(*accesses: Access) -> None:
        assert {read(world, access, peer).body for access in accesses for peer in PEERS} == {b"a picture"}

    with ExitStack() as stack:
        streams = [
            stack.enter_context(closing(Stream(world, peer, "?types=epoch", revoked[kind].by)))
            for kind in ("key", "session")
            for peer in PEERS
        ]
        assert {stream.response.status for stream in streams} == {200}
        assert_readable(*kept.values(), *revoked.values())  # fills the caches

        world.signal(FROZEN, signal.SIGSTOP)
        try:
            for access in revoked.values():
                assert world.call("DELETE", access.revocation, headers=as_owner, peer=REVOKING).status == 204
            answered_s = time.monotonic()
            wait_until_refused(world, revoked, REVOKING, answered_s)
            wait_until_refused(world, revoked, BUSY, answered_s + PROMISED_S)
        finally:
            world.signal(FROZEN, signal.SIGCONT)
        wait_until_refused(world, revoked, FROZEN, answered_s + PROMISED_S)
        for stream in streams:
            list(stream)  # fails unless it ends

    world.wait_all_alive()
    assert_readable(*kept.values())
