"""What a peer believes of X-Forwarded-For and X-Forwarded-Proto, and where that counts."""

import base64
import http.client
import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request
from multidict import CIMultiDict

from atoll.errors import Invalid, StartupError
from peer.gateway.http.proxies import MAX_HOPS, WARN_EVERY_S, Proxies
from peer.identity.accounts.links import MAX_GUESSES
from peer.runtime.preflight import refuse_options, warn_of_options
from peer.runtime.settings import PEER_FILE, PeerConfig, merged, parse_networks, remembered
from tests.support.api.webhook_world import Hook
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

FOR, PROTO = "X-Forwarded-For", "X-Forwarded-Proto"
PROXY, STRANGER = "127.0.0.1", "127.0.7.7"
ANN, BOB = "198.51.100.7", "203.0.113.9"
PASSWORD = "correct horse"
NETWORKS = parse_networks("10.0.0.0/24, fd00::/64 ::ffff:10.9.9.9")


def request_from(sender: str, *headers: tuple[str, str]) -> web.BaseRequest:
    return make_mocked_request("GET", "/", CIMultiDict(headers)).clone(remote=sender)


@pytest.mark.parametrize(
    ("sender", "lines", "client"),
    [
        ("10.0.0.1", [ANN], ANN),
        ("10.0.1.1", [ANN], "10.0.1.1"),
        ("10.0.1.1", [f"{ANN}, 10.0.0.1"], "10.0.1.1"),
        ("10.0.0.1", [f"{BOB}, {ANN}"], ANN),
        ("10.0.0.1", [f"10.0.0.3, {BOB},{ANN} ,\t10.0.0.2"], ANN),
        ("10.0.0.1", [BOB, ANN, "10.0.0.2"], ANN),
        ("10.0.0.1", [f"{ANN},,", ""], ANN),
        ("10.0.0.1", [f"{ANN}:4711, 10.0.0.2:80"], ANN),
        ("10.0.0.1", ["2001:DB8:0::1"], "2001:db8::1"),
        ("10.0.0.1", ["[2001:db8::1], [fd00::2]:443"], "2001:db8::1"),
        ("10.0.0.1", ["fe80::1%eth0"], "fe80::1"),
        ("::ffff:10.0.0.1", [f"::ffff:{ANN}, [::ffff:10.0.0.2]:1"], ANN),
        ("fd00::1", [f"{ANN}, 10.9.9.9"], ANN),
        ("10.0.0.1", ["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
        ("10.0.0.1", [""], "10.0.0.1"),
        ("10.0.0.1", [f"<b>, {ANN}"], ANN),
        *[
            ("10.0.0.1", [f"{ANN}, {garbage}"], "")
            for garbage in (
                "unknown",
                "unix:",
                "10.0.0.2/32",
                "010.0.0.2",
                "10.0.0.2:x",
                "[",
                "\udcff",
                "1" * 9000,
            )
        ],
        ("10.0.0.1", [ANN + ",10.0.0.2" * (MAX_HOPS - 1)], ANN),
        ("10.0.0.1", [ANN + ",10.0.0.2" * MAX_HOPS], ""),
    ],
    ids=lambda value: ascii(value)[:50],
)
def test_the_client_is_the_last_address_that_is_no_trusted_proxy(
    sender: str, lines: list[str], client: str
) -> None:
    request = request_from(sender, *((FOR, line.encode(errors="replace").decode()) for line in lines))
    assert Proxies(NETWORKS).seen_through(request).remote == client
    assert Proxies().seen_through(request).remote == sender


@pytest.mark.parametrize(
    ("sender", "addresses", "schemes", "secure"),
    [
        ("10.0.0.1", ANN, "HTTPS", True),
        ("10.0.0.1", "", "https", True),
        ("10.0.1.1", ANN, "https", False),
        ("10.0.0.1", ANN, "", False),
        ("10.0.0.1", ANN, "javascript", False),
        ("10.0.0.1", f"{BOB}, {ANN}", "https, http", False),
        ("10.0.0.1", f"{ANN}, 10.0.0.2", "https, http", True),
        ("10.0.0.1", f"{ANN}, 10.0.0.2", "https, http, https", False),
        ("10.0.0.1", f"{ANN}, 10.0.0.2", "https", True),
    ],
)
def test_the_scheme_is_what_the_clients_own_proxy_says(
    sender: str, addresses: str, schemes: str, secure: bool
) -> None:
    request = Proxies(NETWORKS).seen_through(request_from(sender, (FOR, addresses), (PROTO, schemes)))
    assert (request.scheme, request.secure) == ("https" if secure else "http", secure)


@pytest.mark.parametrize(
    ("sender", "key", "headers", "remedy"),
    [
        (ANN, "aws:SourceIp", {}, ""),
        (ANN, "aws:SourceIp", {FOR: BOB}, "--trusted-proxies"),
        (ANN, "aws:SourceIp", {"Forwarded": "for=x"}, "--trusted-proxies"),
        ("10.0.0.1", "aws:SourceIp", {FOR: f"{ANN}, 10.0.0.2"}, ""),
        ("10.0.0.1", "aws:SourceIp", {FOR: f"{ANN}, {BOB}, {ANN}"}, "--trusted-proxies"),
        ("10.0.0.1", "aws:SourceIp", {PROTO: "https"}, "send X-Forwarded-For"),
        ("10.0.0.1", "aws:SourceIp", {"X-Real-IP": ANN}, "send X-Forwarded-For"),
        ("10.0.0.1", "aws:SecureTransport", {PROTO: "https"}, ""),
        (ANN, "aws:SourceIp", {"Via": "1.1 proxy"}, "--trusted-proxies"),
        (ANN, "aws:SecureTransport", {FOR: BOB, PROTO: "http"}, ""),
        (ANN, "aws:SecureTransport", {PROTO: "https"}, "--trusted-proxies"),
    ],
)
def test_what_a_proxy_hides(sender: str, key: str, headers: dict[str, str], remedy: str) -> None:
    proxies, request = Proxies(NETWORKS), request_from(sender, *headers.items())
    seen = proxies.seen_through(request) if {FOR, PROTO} & set(headers) else request
    reason = proxies.why_hidden(seen, key, believed=seen is not request)
    assert remedy in reason and bool(reason) == bool(remedy)


def test_warnings_of_hidden_clients_are_bounded() -> None:
    warnings: list[str] = []
    clock = [0.0]
    proxies = Proxies(NETWORKS, warnings.append, lambda: clock[0])
    assert [proxies.refusal(reason).status for reason in "ab"] == [403, 403]
    clock[0] += WARN_EVERY_S
    proxies.refusal("c")
    assert warnings == ["a", "c"]


# --- options


@pytest.mark.parametrize(
    "text", ["proxy.example", "10.0.0.5/24", "10.0.0.1:80", "::1,off", "0.0.0.0/0", "::/0", "::ffff:0:0/96"]
)
def test_what_names_no_proxy_or_everybody_is_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(Invalid, match="--trusted-proxies"):
        PeerConfig(data=tmp_path, trusted_proxies=text)


def test_proxies_are_remembered_until_they_are_switched_off(tmp_path: Path) -> None:
    (tmp_path / PEER_FILE).write_text(json.dumps(PeerConfig(data=tmp_path, trusted_proxies="::1").to_json()))
    for given, count in (({}, 1), ({"trusted_proxies": "off"}, 0)):
        config = PeerConfig(data=tmp_path, **merged(given, remembered(tmp_path)))
        assert len(parse_networks(config.trusted_proxies)) == count


def test_a_public_url_with_a_path_is_refused_unless_the_peer_has_run_with_it(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    refuse_options(PeerConfig(data=tmp_path, public_url="https://files.example/"))
    config = PeerConfig(data=tmp_path, public_url="https://files.example/atoll")
    with pytest.raises(StartupError, match="below a path"):
        refuse_options(config)
    (tmp_path / PEER_FILE).write_text(json.dumps(config.to_json()))
    restarted = PeerConfig(data=tmp_path, **merged({}, remembered(tmp_path)))
    refuse_options(restarted)
    warn_of_options(restarted)
    assert "below a path" in caplog.text
    with pytest.raises(StartupError, match="below a path"):
        refuse_options(PeerConfig(data=tmp_path, public_url="https://files.example/other"))


# --- a live peer


@pytest.fixture(scope="module")
def peer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    options = ["--trusted-proxies", PROXY, "--sign-in-tries", "3"]
    with ClusterWorld(tmp_path_factory.mktemp("proxied"), 1, replicas=1, options=options) as world:
        yield world


def post(peer: ClusterWorld, path: str, body: Any, headers: dict[str, str], *, root: bool = True) -> Answer:
    return peer.call("POST", path, json.dumps(body).encode(), headers, authorised=root)


def unsigned(
    peer: ClusterWorld, sender: str, method: str, *requests: tuple[str, dict[str, str]]
) -> list[int]:
    """The statuses of requests to the S3 port, all on one connection from `sender`."""
    statuses = []
    with closing(http.client.HTTPConnection(PROXY, peer.place(0).port, 30, (sender, 0))) as connection:
        for path, headers in requests:
            connection.request(method, path, headers=headers)
            answer = connection.getresponse()
            answer.read()
            statuses.append(answer.status)
    return statuses


def opened(peer: ClusterWorld, bucket: str, condition: dict[str, Any]) -> None:
    """Make a bucket with the object `a`, in which everybody reads and writes who meets the condition."""
    s3 = boto(peer)
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="a", Body=b"hello")
    allow = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"]}
    statement = allow | {"Resource": f"arn:aws:s3:::{bucket}/*", "Condition": condition}
    s3.put_bucket_policy(
        Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    )


def test_policies_judge_the_client_and_warn_of_a_proxy_that_is_not_trusted(peer: ClusterWorld) -> None:
    def warnings() -> list[str]:
        events = peer.json_of("/v1/cluster/log")["events"]
        return [
            one["message"] for one in events if one["code"] == "client_hidden" and one["level"] == "warning"
        ]

    opened(peer, "near", {"IpAddress": {"aws:SourceIp": ["127.0.0.0/24", ANN]}})
    opened(peer, "tls", {"Bool": {"aws:SecureTransport": "true"}})
    clients = [("/near/a", {FOR: one}) for one in (ANN, BOB, "unknown")]
    assert unsigned(peer, PROXY, "GET", *clients, ("/near/a", {})) == [200, 403, 403, 200]
    schemes = [("/tls/a", {FOR: ANN, PROTO: one}) for one in ("https", "http")]
    assert unsigned(peer, PROXY, "GET", *schemes, ("/tls/a", {})) == [200, 403, 403]
    assert unsigned(peer, STRANGER, "GET", ("/near/a", {})) == [403] and not warnings()
    assert unsigned(peer, STRANGER, "GET", *clients, *schemes) == [403] * 5
    (warning,) = warnings()
    assert STRANGER in warning and "aws:SourceIp" in warning
    wait_until(lambda: warning in peer.place(0).log.read_text(), "it is logged")


def test_the_address_of_a_proxy_that_is_not_trusted_passes_no_policy(peer: ClusterWorld) -> None:
    opened(peer, "lan", {"IpAddress": {"aws:SourceIp": STRANGER}})
    assert unsigned(peer, STRANGER, "GET", ("/lan/a", {}), ("/lan/a", {FOR: BOB})) == [200, 403]
    chains = [("/lan/a", {FOR: chain}) for chain in (STRANGER, f"{BOB}, {STRANGER}")]
    assert unsigned(peer, PROXY, "GET", *chains) == [200, 403]


def test_nor_does_it_pass_in_the_api_in_webdav_in_links_or_in_moves(peer: ClusterWorld) -> None:
    """Goal: that holds for a bucket's policy and for a key's, and WebDAV does not take the refusal for a missing file."""
    hidden = {"X-Real-IP": BOB}
    s3 = boto(peer)
    s3.create_bucket(Bucket="office")
    s3.put_object(Bucket="office", Key="in/a", Body=b"hello")
    share = post(peer, "/v1/shares", {"bucket": "office", "key": "in/a"}, {}).json
    link = share["url"].removeprefix(peer.api_url())
    here = {"aws:SourceIp": PROXY}
    allow = {"Effect": "Allow", "Action": "s3:*", "Resource": "*", "Condition": {"IpAddress": here}}
    assert post(peer, "/v1/users", {"name": "cy", "tenant": "operators"}, {}).status == 201
    key = post(peer, "/v1/keys", {"user": "cy", "policy": json.dumps({"Statement": [allow]})}, {}).json
    limited = {"Authorization": f"Bearer {key['access_key']}:{key['secret_key']}"}

    def check(method: str, path: str, headers: dict[str, str]) -> None:
        assert peer.call(method, path, None, headers, authorised=not headers).status < 400
        assert peer.call(method, path, None, headers | hidden, authorised=not headers).status == 403

    check("GET", "/v1/buckets/office/objects/in/a", limited)
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Condition": {"NotIpAddress": here}}
    policy = {"Statement": [deny | {"Resource": "arn:aws:s3:::office/in/a"}]}
    s3.put_bucket_policy(Bucket="office", Policy=json.dumps(policy))
    check("GET", "/v1/buckets/office/objects/in/a", {})
    check("GET", link, {"Accept": "*/*"})
    dav = {"Authorization": "Basic " + base64.b64encode(":".join(peer.credentials).encode()).decode()}
    check("GET", "/dav/office/in/a", dav)

    def move(to: str, headers: dict[str, str]) -> int:
        """Move the folder, and return the status of its file under the old name."""
        peer.call("MOVE", "/dav/office/in/", None, headers | {"Destination": to}, authorised=False)
        return peer.call("GET", "/v1/buckets/office/objects/in/a").status

    assert [move("/dav/office/b/", dav | hidden), move("/dav/office/c/", dav)] == [200, 404]


def test_https_through_a_proxy_counts_as_the_oldest_version_of_tls(peer: ClusterWorld) -> None:
    opened(peer, "version", {"NumericEquals": {"s3:TlsVersion": 1.2}})
    schemes = [("/version/a", {FOR: ANN, PROTO: one}) for one in ("https", "http")]
    assert unsigned(peer, PROXY, "GET", *schemes) == [200, 403]


def test_events_name_the_client_of_each_request_on_a_proxys_connection(peer: ClusterWorld) -> None:
    opened(peer, "told", {"Bool": {"aws:SecureTransport": "false"}})
    with Hook() as hook:
        assert post(peer, "/v1/targets", {"name": "hook", "url": hook.url, "local": True}, {}).status == 201
        rule = {"QueueArn": "arn:atoll:sqs::hook:webhook", "Events": ["s3:ObjectCreated:*"]}
        boto(peer).put_bucket_notification_configuration(
            Bucket="told", NotificationConfiguration={"QueueConfigurations": [rule]}
        )
        puts = ("/told/ann", {FOR: ANN}), ("/told/own", {}), ("/told/bob", {FOR: BOB})
        assert unsigned(peer, PROXY, "PUT", *puts) == [200] * 3
        wait_until(lambda: all(map(hook.told, ("ann", "own", "bob"))), "all events")
    records = [got.record for got in hook.got if "Records" in got.body]
    senders = {one["s3"]["object"]["key"]: one["requestParameters"]["sourceIPAddress"] for one in records}
    assert senders == {"ann": ANN, "own": PROXY, "bob": BOB}


def test_sign_ins_are_limited_and_audited_by_the_clients_network(peer: ClusterWorld) -> None:
    def sign_in(client: str, password: str) -> Answer:
        return post(peer, "/v1/auth/login", {"user": "ann", "password": password}, {FOR: client}, root=False)

    assert post(peer, "/v1/users", {"name": "ann", "password": PASSWORD}, {FOR: ANN}).status == 201
    assert [sign_in(BOB, "wrong").status for _ in range(4)] == [403, 403, 403, 429]
    token = sign_in(ANN, PASSWORD).json["token"]
    rows = {(row["kind"], row["result"], row["network"]) for row in peer.json_of("/v1/audit")["events"]}
    assert {
        ("user.create", "ok", "198.51.100.0/24"),
        ("session.begin", "TooManyTries", "203.0.113.0/24"),
    } <= rows
    for scheme in ("http", "https"):
        page = post(peer, "/v1/console", {}, {"Authorization": f"Bearer {token}", PROTO: scheme})
        assert ("; Secure" in page.headers["set-cookie"]) == (scheme == "https")


def test_links_have_the_proxys_address_and_count_passwords_by_the_clients_network(peer: ClusterWorld) -> None:
    opened(peer, "shared", {"Bool": {"aws:SecureTransport": "true"}})
    asked = {"bucket": "shared", "key": "a", "password": PASSWORD}
    proxied = {"Host": "files.example:8443", FOR: ANN, PROTO: "https"}
    for odd in ({"Host": "files.example"}, proxied | {"Host": "files.example/<"}):
        assert post(peer, "/v1/shares", asked, odd).json["url"].startswith(peer.api_url() + "/s/")
    start, _, token = post(peer, "/v1/shares", asked, proxied).json["url"].partition("/s/")
    assert start == "https://files.example:8443"

    def typed(client: str, password: str) -> Answer:
        form = {"Content-Type": "application/x-www-form-urlencoded", FOR: client, PROTO: "https"}
        return peer.call("POST", f"/s/{token}", f"password={password}".encode(), form, authorised=False)

    assert [typed(BOB, "wrong").status for _ in range(MAX_GUESSES + 1)][-1] == 429
    assert "; Secure" in typed(ANN, PASSWORD).headers["set-cookie"]
    assert post(peer, "/v1/users", {"name": "bob", "password": PASSWORD}, {}).status == 201
    assert post(peer, "/v1/users/bob/link", {}, proxied).json["url"].startswith(f"{start}/#/~in/")
