"""Signing in at /dav/, browsers, errors, and the limits of XML."""

import asyncio
from http.client import IncompleteRead

import pytest

from atoll.errors import Unavailable
from peer.gateway.dav import documents, server
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.records import DISABLED, Limits
from tests.support.dav.client import basic
from tests.support.dav.inside import HOST
from tests.support.s3.inside import Wire

FIREFOX = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"
PROPFIND = '<propfind xmlns="DAV:"><prop>{}</prop></propfind>'


def is_challenge(answer):
    return answer.status == 401 and answer.headers["www-authenticate"].startswith("Basic realm=")


def slowly(dav, *steps):
    """What the server writes while a client sends pieces, or awaits coroutines, some seconds apart."""

    async def send():
        connection = dav.ports[0]()
        connection.connection_made(wire := Wire(connection))
        for step in steps:
            connection.data_received(step) if isinstance(step, bytes) else await step
            await asyncio.sleep(TTL_S + 1)
        wire.close()
        return bytes(wire.sent)

    return dav.run(send())


def test_only_an_access_key_by_basic_signs_in(dav):
    token = dav.run(dav.accounts.sessions.begin(dav.ann)).token
    for key in (dav.key, f"HOME\\{dav.key}"):
        assert dav.ask("OPTIONS", "box/missing/", key=key).headers["dav"] == "1, 2"
    wrong = [basic(key) for key in (dav.key + "x", "ann:secret", token, f"{token}:", ":", "\\:", "ü\0:ü")]
    for header in (
        *wrong,
        "Bearer",
        f"Bearer {token}",
        f"Bearer {dav.key}",
        "Basic ü",
        "Basic /zr/",
        "NTLM x",
    ):
        assert is_challenge(dav.ask("OPTIONS", "box", authorization=header)), header
    for method in server.METHODS:
        assert is_challenge(dav.ask(method, "/dav", key=""))


def test_a_key_that_has_ended_is_challenged(dav):
    bob, disabled = dav.user("bob")
    expired = dav.key_of(dav.ann, until_us=dav.world.peers[0].env.wall_us() + 3_000_000)
    keys = dav.key, disabled, expired
    assert [dav.ask("OPTIONS", "", key=key).status for key in keys] == [200] * 3
    dav.run(dav.accounts.keys.revoke(dav.key.partition(":")[0]))
    dav.run(dav.accounts.users.set_state(bob.id, DISABLED))
    dav.run(asyncio.sleep(TTL_S))
    assert all(is_challenge(dav.ask("OPTIONS", "", key=key)) for key in keys)


def test_a_key_in_use_is_not_read_again_and_an_outage_is_no_wrong_password(dav, monkeypatch):
    async def down(_):
        raise Unavailable("2 of 3 peers are down")

    other = dav.key_of(dav.ann)
    dav.ask("OPTIONS", "")
    monkeypatch.setattr(dav.accounts.keys, "cached", down)
    assert dav.ask("OPTIONS", "").status == 200
    answer = dav.ask("OPTIONS", "", key=other)
    assert answer.status == 503 and "retry-after" in answer.headers


def test_slow_xml_does_not_outlive_its_key(dav):
    sent = dav.encoded(
        "PROPFIND", "box", PROPFIND.format("<getetag/>").encode(), depth="0", key=f"A\\{dav.key}"
    )
    assert slowly(dav, sent[:-1], sent[-1:]).startswith(b"HTTP/1.1 207")
    revoke = dav.accounts.keys.revoke(dav.key.partition(":")[0])
    assert slowly(dav, sent[:-1], revoke, sent[-1:]).startswith(b"HTTP/1.1 401")


def test_a_challenge_follows_the_body_unless_the_client_asks_first(dav):
    sent = dav.encoded("PUT", "box/a", b"xy", key="")
    assert slowly(dav, sent[:-1]) == b""
    both = slowly(dav, sent[:-1], sent[-1:], dav.encoded("PUT", "box/a", b"xy"))
    assert both.startswith(b"HTTP/1.1 401") and b"HTTP/1.1 201" in both
    assert slowly(dav, sent[:-1], asyncio.sleep(60)).startswith(b"HTTP/1.1 401")
    for key, line in (("", b"HTTP/1.1 401"), (dav.key, b"HTTP/1.1 100")):
        assert slowly(dav, dav.encoded("PUT", "box/a", b"x", key=key, expect="100-continue")[:-1]).startswith(
            line
        )
    assert dav.ask("PUT", "box/b", b"x", expect="more").status == 417
    assert dav.ask("PUT", "box/b", b"x", x_amz_server_side_encryption_customer_key="k").status == 400


def test_the_top_of_the_site_announces_webdav_and_is_no_folder(dav):
    assert dav.ask("OPTIONS", "/", key="").headers["ms-author-via"] == "DAV"
    for path in ("/", "/admin"):
        answer = dav.ask("PROPFIND", path, key="")
        assert answer.status == 405 and b"/dav/" in answer.body
    assert dav.ask("PROPFIND", "/david").status == 404
    assert "PROPFIND" in dav.ask("POST", "box/a").headers["allow"]


def test_browsers_are_never_challenged_but_apps_that_say_mozilla_are(dav):
    for key in ("", "wrong:key"):
        for method, headers in (
            ("GET", {"user_agent": FIREFOX}),
            ("HEAD", {"sec_fetch_dest": "empty"}),
            ("GET", {"upgrade_insecure_requests": "1"}),
            ("PROPFIND", {"origin": "null"}),
            ("OPTIONS", {"origin": f"http://{HOST}", "access_control_request_method": "PUT"}),
        ):
            answer = dav.ask(method, "box/a", key=key, **headers)
            assert answer.status == 403
            assert not {"www-authenticate", "access-control-allow-origin"} & set(answer.headers)
    assert is_challenge(dav.ask("OPTIONS", "box", key="", user_agent=FIREFOX, sec_fetch_dest="empty"))
    assert is_challenge(dav.ask("GET", "box/a", key="", user_agent="Mozilla/4.0 (compatible; ms-office)"))
    assert dav.ask("PUT", "box/a", b"x", user_agent=FIREFOX, origin="app://notes").status == 201


def test_the_json_api_refuses_basic_from_foreign_origins(dav):
    for status, headers in (
        (200, {}),
        (200, {"origin": f"http://{HOST}"}),
        (200, {"user_agent": FIREFOX, "sec_fetch_site": "same-origin"}),
        (200, {"origin": "http://other.test", "authorization": f"Bearer {dav.key}"}),
        (403, {"origin": "http://127.0.0.1:7400"}),
        (403, {"origin": "null", "authorization": basic(dav.key).replace("Basic", "bASIC")}),
        (403, {"sec_fetch_dest": "image", "sec_fetch_site": "same-site"}),
        (403, {"user_agent": FIREFOX}),
    ):
        assert dav.ask("GET", "/v1/buckets/box/objects", **headers).status == status, headers


@pytest.mark.parametrize("size", [1, 3 << 20])
def test_files_are_sandboxed_and_revalidated(dav, size):
    dav.ask("PUT", "/v1/buckets/box/objects/a", bytes(size), content_type="text/html", cache_control="public")
    answer = dav.ask("GET", "box/a")
    assert answer.status == 200 and answer.headers["content-security-policy"].startswith("sandbox;")
    assert answer.headers["cache-control"] == "private, no-cache"


def test_a_full_quota_is_507_with_a_sentence(dav):
    while dav.run(dav.accounts.counting.step()):
        pass
    dav.run(dav.accounts.tenants.change(dav.ann.tenant, lambda tenant: tenant._replace(limits=Limits(10))))
    answer = dav.ask("PUT", "box/a", bytes(100))
    assert answer.status == 507 and "delete something" in answer.xml.findtext("{urn:atoll}message")
    assert dav.contexts[0].requests.operations["dav_put"].codes == {507: 1}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_xml_has_limits_and_no_entities(dav, encoding):
    for status, xml in (
        (207, PROPFIND.format('<a xmlns="x:&amp;&quot;"/><b xmlns=""/><xml:c/>')),
        (400, '<!DOCTYPE a [<!ENTITY e "<a/>">]>' + PROPFIND.format("&e;")),
        (400, '<?xml version="1.0" encoding="none"?>' + PROPFIND),
        (400, PROPFIND.format("<a>" * 40 + "</a>" * 40)),
        (400, PROPFIND.format("<a/>" * 300)),
        (400, PROPFIND.format(f'<a xmlns="{"x" * 300}"/>')),
        (400, PROPFIND.format("<unbound:a/>")),
        (400, PROPFIND[:-1]),
        (400, "<propfind/>"),
        (413, PROPFIND.format(" " * 70_000)),
    ):
        answer = dav.ask("PROPFIND", "box", xml.encode(encoding), depth="0")
        assert answer.status == status and len(answer.xml), xml[:100]


def test_a_listing_that_fails_midway_does_not_look_complete(dav, monkeypatch):
    async def entries():
        yield " " * documents.PIECE_CHARACTERS
        raise Unavailable("2 of 3 peers are down")

    monkeypatch.setitem(
        server.HANDLERS, "PROPFIND", lambda call, _: documents.stream_multistatus(call, entries())
    )
    with pytest.raises(IncompleteRead):
        dav.ask("PROPFIND", "box")
