"""Goal: with --endpoint, stored credentials go only to the cluster of their profile."""

import json
import secrets
import socket
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from atoll.client.profile import load_profile
from atoll.client.protocol.wire import SILENCE_S
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY, fake_cluster
from tests.support.api.steps import PASSWORD, post
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.ports import free_port
from tools.clikit.common_options import Settings
from tools.clikit.profiles import set_token, write_profile
from tools.clikit.session import resolve


class Listener(ThreadingHTTPServer):
    """A peer that names `members` (id -> address) to anyone, refuses everything else, and records all credentials."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", free_port()), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.members = {secrets.token_hex(8): self.url}
        self.credentials: list[str] = []


class _Handler(BaseHTTPRequestHandler):
    server: Listener

    def do_GET(self) -> None:
        self._answer(401, {"error": {"code": "AccessDenied", "message": "no or wrong credentials"}})

    def do_POST(self) -> None:
        members = [{"id": one, "url": url, "alive": True} for one, url in self.server.members.items()]
        self._answer(200, {"members": members})

    def _answer(self, status: int, document: object) -> None:
        self.server.credentials += self.headers.get_all("Authorization", [])
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def _listening() -> Iterator[Listener]:
    with Listener() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def one() -> Iterator[Listener]:
    yield from _listening()


@pytest.fixture
def other() -> Iterator[Listener]:
    yield from _listening()


def profile_for(url: str) -> str:
    """The name of the profile that `--endpoint url` uses; "" for none."""
    return resolve(Settings(endpoint=url)).name


@pytest.mark.parametrize("token", [None, "a-session"])
def test_another_cluster_gets_no_credentials_unless_the_profile_is_named(
    atoll: Atoll, one: Listener, other: Listener, token: str | None
) -> None:
    """Goal: another cluster on the same host gets neither key nor session, unless --profile says so."""
    write_profile("one", [one.url], ACCESS_KEY, SECRET_KEY, True)
    set_token("one", token)
    refused = atoll("ls", "--endpoint", other.url)
    assert other.credentials == []
    assert refused.code == 4 and "--profile" in refused.err
    atoll("ls", "--endpoint", other.url, "--profile", "one")
    assert other.credentials == [f"Bearer {token or f'{ACCESS_KEY}:{SECRET_KEY}'}"]


def test_another_cluster_on_the_port_of_a_dead_member_gets_no_profile(
    atoll: Atoll, one: Listener, other: Listener
) -> None:
    """Goal: if both sides answer, their members decide, although one still lists the other's address."""
    one.members["dead"], other.members["gone"] = other.url, one.url
    write_profile("one", [one.url], ACCESS_KEY, SECRET_KEY, True)
    assert profile_for(other.url) == ""


def test_a_proxy_gets_the_profile_of_the_cluster_behind_it(
    atoll: Atoll, one: Listener, other: Listener, dead: str
) -> None:
    """Goal: a proxy, which is no member, gets the keys of the cluster behind it, even if that is not the default."""
    write_profile("default", [dead], "other", "keys", True)
    write_profile("one", [one.url], ACCESS_KEY, SECRET_KEY)
    other.members = one.members
    assert profile_for(other.url) == "one"


def test_if_endpoint_or_profile_is_unreachable_the_other_must_list_it_as_a_member(
    atoll: Atoll, one: Listener, dead: str
) -> None:
    """Goal: if the endpoint or the profile's peer is down, the other one must list it as a member."""
    for stored, given in ((dead, one.url), (one.url, dead)):
        write_profile("one", [stored], ACCESS_KEY, SECRET_KEY, True)
        one.members = {"one": one.url}
        assert profile_for(given) == ""
        one.members["dead"] = dead
        assert profile_for(given) == "one"


def test_a_profile_matches_although_its_first_endpoint_is_down(
    atoll: Atoll, one: Listener, other: Listener, dead: str
) -> None:
    """Goal: every endpoint of the profile is tried."""
    write_profile("one", [dead, one.url], ACCESS_KEY, SECRET_KEY, True)
    other.members = one.members
    assert {profile_for(other.url) for _ in range(12)} == {"one"}  # the client shuffles its endpoints


def test_a_profile_matches_other_peers_of_its_cluster(atoll: Atoll) -> None:
    with fake_cluster() as ours, fake_cluster() as theirs:
        write_profile("ours", ours.urls[:1], ACCESS_KEY, SECRET_KEY, True)
        assert atoll("ls", "--endpoint", ours.urls[1]).code == 0
        assert atoll("ls", "--endpoint", theirs.urls[1]).code == 4


def test_login_does_not_store_a_session_in_the_profile_of_another_cluster(
    atoll: Atoll, cluster: ClusterWorld, other: Listener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `login` does not store a session in the profile of another cluster, and the session works at every peer."""
    write_profile("other", [other.url], ACCESS_KEY, SECRET_KEY, True)
    name = f"ann-{secrets.token_hex(4)}"
    assert post(cluster, "/v1/auth/register", {"user": name, "password": PASSWORD}).status == 201
    monkeypatch.setenv("ATOLL_PASSWORD", PASSWORD)
    assert atoll("login", name, "--endpoint", cluster.api_url(0)).code == 0
    assert load_profile("other").token is None
    assert atoll("ls", "--endpoint", cluster.api_url(1)).code == 0


@pytest.mark.alone
def test_a_frozen_peer_of_the_profile_delays_a_command_only_briefly(atoll: Atoll, one: Listener) -> None:
    """Goal: with --endpoint at another member, the full deadline of a request is not spent on the profile's peer."""
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        url = one.members["frozen"] = f"http://127.0.0.1:{frozen.getsockname()[1]}"
        write_profile("one", [url], ACCESS_KEY, SECRET_KEY, True)
        began_s = time.monotonic()
        assert profile_for(one.url) == "one"
        assert time.monotonic() - began_s < SILENCE_S


def test_an_endpoint_without_a_scheme_gets_no_secret_in_clear(cluster: ClusterWorld) -> None:
    """Goal: the command tries TLS, and its advice works. `127.1` reaches the peer, but does not count as loopback."""
    address = cluster.api_url().replace("http://127.0.0.1", "127.1")
    refused = cluster.atoll("ls", "--endpoint", address, "--patience", "0")
    assert refused.returncode != 0 and "begin the address with http://" in " ".join(refused.stderr.split())
    assert cluster.atoll("ls", "--endpoint", f"http://{address}").returncode == 0
