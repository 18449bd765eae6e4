"""Websites: their setting, the redirects of objects, and what visitors get."""

import base64
import hashlib
import json
import re
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote, unquote_to_bytes

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from peer.objects.metadata import REDIRECT
from tests.support.bare_parts import bare_objects
from tests.support.s3.inside import SITES, Answer, SimS3, request_of

HOST = f"box.{SITES}"
INDEX = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>"
ERROR = "<ErrorDocument><Key>sorry.html</Key></ErrorDocument>"
TO_WWW = "<RedirectAllRequestsTo><HostName>www.test</HostName></RedirectAllRequestsTo>"
PUBLIC = {"x-amz-acl": "public-read"}


@pytest.fixture
def port() -> Iterator[SimS3]:
    with SimS3(domain="s3.test") as inside:
        begin(inside)
        yield inside


def begin(port: SimS3) -> None:
    """A public website whose objects hold their keys."""
    port.ask("PUT", "/box")
    assert configure(port, INDEX + ERROR).status == 200
    allow(port, statement("*"))
    for key in ("index.html", "sorry.html", "docs/index.html", "docs/a.css"):
        put(port, key)


def configure(port: SimS3, inner: str) -> Answer:
    return port.ask(
        "PUT", "/box?website", body=f"<WebsiteConfiguration>{inner}</WebsiteConfiguration>".encode()
    )


def rules(*each: tuple[dict[str, Any], dict[str, Any]]) -> str:
    def xml(name: str, fields: dict[str, Any]) -> str:
        return f"<{name}>{''.join(f'<{one}>{value}</{one}>' for one, value in fields.items())}</{name}>"

    listed = (
        f"<RoutingRule>{xml('Condition', when) * bool(when)}{xml('Redirect', to)}</RoutingRule>"
        for when, to in each
    )
    return f"{INDEX}<RoutingRules>{''.join(listed)}</RoutingRules>"


def statement(keys: str, effect: str = "Allow", **more: Any) -> dict[str, Any]:
    return {
        "Effect": effect,
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::box/{keys}",
        **more,
    }


def allow(port: SimS3, *statements: dict[str, Any]) -> None:
    assert port.ask("PUT", "/box?policy", body=json.dumps({"Statement": statements}).encode()).status == 204


def put(port: SimS3, key: str, headers: dict[str, str] | None = None) -> None:
    assert port.ask("PUT", f"/box/{quote(key)}", headers, key.encode()).status == 200


def visit(port: SimS3, target: str, method: str = "GET", **headers: str) -> Answer:
    sent = {"Host": HOST} | {name.replace("_", "-"): value for name, value in headers.items()}
    return port.send(request_of(method, target, sent, b""))


def led(answer: Answer) -> tuple[int, str | None]:
    return answer.status, answer.headers.get("location")


def seen(answer: Answer) -> Any:
    """All of an answer but its date and id."""
    headers = {
        name: value for name, value in answer.headers.items() if not re.search("date|request-id|length", name)
    }
    return answer.status, headers, answer.body.replace(answer.headers["x-request-id"].encode(), b"")


# --- pages


def test_folders_have_their_index_and_missing_pages_the_error_document(port: SimS3) -> None:
    assert visit(port, "/")[::2] == (200, b"index.html")
    assert visit(port, "/docs/?v=1&v=%zz")[::2] == (200, b"docs/index.html")
    assert visit(port, "/docs/a.css", Host=f"BOX.{SITES}.:8080")[::2] == (200, b"docs/a.css")
    assert led(visit(port, "/docs?q=%C3%BC")) == (302, "/docs/?q=%C3%BC")
    for target in ("/none", "/none/", "/%ff", "/" + "a" * 1020):
        answer = visit(port, target, Range="bytes=0-1", If_None_Match="*")
        assert answer[::2] == (404, b"sorry.html") and "etag" not in answer.headers
    head = visit(port, "/none", "HEAD")
    assert (head.status, head.headers["content-length"], head.body) == (404, "10", b"")


def test_conditions_and_ranges_work_for_small_and_large_objects(port: SimS3) -> None:
    large = bytes(range(256)) * 4096
    for key in ("docs/index.html", "sorry.html"):
        port.ask("PUT", f"/box/{key}", {"Cache-Control": "max-age=9"}, large)
    for target, body in (("/", b"index.html"), ("/docs/", large)):
        whole = visit(port, target)
        etag, date = whole.headers["etag"], whole.headers["last-modified"]
        assert whole.body == body
        assert whole.headers["cache-control"] == ("max-age=9" if body is large else "no-cache")
        assert visit(port, target, If_None_Match=etag)[::2] == (304, b"")
        assert visit(port, target, If_Modified_Since=date).status == 304
        assert visit(port, target, If_Match='"other"').status == 412
        assert visit(port, target, Range="bytes=2-5", If_Range=etag)[::2] == (206, body[2:6])
        assert visit(port, target, Range="bytes=2-5", If_Range='"other"')[::2] == (200, body)
        assert visit(port, target, Range="bytes=9999999-").headers["content-range"] == f"bytes */{len(body)}"
    missing = visit(port, "/none")
    assert missing[::2] == (404, large) and "cache-control" not in missing.headers


def test_the_cors_rules_of_the_bucket_apply(port: SimS3) -> None:
    rule = (
        "<CORSRule><AllowedOrigin>https://a.test</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>"
    )
    port.ask("PUT", "/box?cors", body=f"<CORSConfiguration>{rule}</CORSConfiguration>".encode())
    for origin, allowed in (("https://a.test", "https://a.test"), ("https://b.test", None)):
        asked = visit(port, "/", "OPTIONS", Origin=origin, Access_Control_Request_Method="GET")
        for answer in (asked, *(visit(port, target, Origin=origin) for target in ("/", "/docs", "/none"))):
            assert answer.headers.get("access-control-allow-origin") == allowed


def test_a_site_is_never_s3(port: SimS3) -> None:
    """Goal: SITE-1. Not even the root key's signature lists, writes or reads old versions there."""
    allow(port, statement("index.html"))
    for method in ("PUT", "POST", "DELETE"):
        assert port.ask(method, "/index.html", {"Host": HOST}).status == 405
    for target in ("/?list-type=2", "/?policy", "/index.html?versionId=1&response-content-type=a/b"):
        answer = port.ask("GET", target, {"Host": HOST})
        assert (answer.body, answer.headers["content-type"]) == (b"index.html", "binary/octet-stream")
    assert port.ask("GET", "/docs/a.css", {"Host": HOST}).status == 403
    assert port.ask("GET", "/box/index.html", {"Host": SITES}).status == 404


def test_a_proxy_cannot_serve_a_site_at_a_name_of_the_page_or_an_address(port: SimS3) -> None:
    """Goal: SITE-2."""
    assert visit(port, "/", X_Forwarded_Host="blog.test:8443").status == 200
    for asked in (
        "FILES.test.:8443",
        "s3.test",
        "box.s3.test",
        "192.0.2.1:80",
        "[::1]:80",
        "a.test, files.test",
    ):
        assert visit(port, "/", X_Forwarded_Host=asked).status == 403, asked


def test_errors_are_pages_in_which_the_visitors_text_stays_text(port: SimS3) -> None:
    answer = visit(port, "/", Range="<script>")
    assert answer.status == 400 and b"&lt;script&gt;" in answer.body and b"<script>" not in answer.body
    assert visit(port, "/", Host=f"other.{SITES}").headers["x-amz-error-code"] == "NoSuchBucket"
    port.ask("DELETE", "/box?website")
    assert visit(port, "/").headers["x-amz-error-code"] == "NoSuchWebsiteConfiguration"


# --- only what everybody may read

SECRET = {"x-amz-tagging": "kind=secret"}


@pytest.mark.parametrize(
    "statements",
    [
        [statement("docs/*")],
        [statement("*"), statement("s*", "Deny")],
        [statement("*", Condition={"StringNotEquals": {"s3:ExistingObjectTag/kind": "secret"}})],
    ],
)
def test_private_objects_look_like_missing_ones(port: SimS3, statements: list[dict[str, Any]]) -> None:
    """Goal: SITE-3, for a page, a folder's index, an object's redirect and the error document."""
    for key in ("secret", "secrets/index.html", "sorry.html"):
        put(port, key, SECRET)
    put(port, "secret-link", SECRET | {REDIRECT: "/hidden"})
    allow(port, *statements)
    missing = visit(port, "/something")
    assert missing.status == 403 and b"sorry" not in missing.body and visit(port, "/docs/").status == 200
    for target in ("/secret", "/secrets", "/secrets/", "/secret-link", "/docs/none"):
        assert seen(visit(port, target)) == seen(missing), target


def test_acls_open_single_objects_and_listing_tells_what_is_missing(port: SimS3) -> None:
    port.ask("DELETE", "/box?policy")
    put(port, "docs/index.html", PUBLIC)
    assert [visit(port, target).status for target in ("/docs/", "/docs", "/", "/none")] == [
        200,
        302,
        403,
        403,
    ]
    port.ask("PUT", "/box?acl", PUBLIC)
    assert [visit(port, target).status for target in ("/", "/none")] == [403, 404]


@pytest.mark.parametrize("switch", ["RestrictPublicBuckets", "IgnorePublicAcls"])
def test_the_public_access_block_closes_the_site(port: SimS3, switch: str) -> None:
    if switch == "IgnorePublicAcls":
        port.ask("DELETE", "/box?policy")
        put(port, "index.html", PUBLIC)
    assert visit(port, "/").status == 200
    block = f"<PublicAccessBlockConfiguration><{switch}>true</{switch}></PublicAccessBlockConfiguration>"
    port.ask("PUT", "/box?publicAccessBlock", body=block.encode())
    assert visit(port, "/").status == 403 and seen(visit(port, "/")) == seen(visit(port, "/none"))


def test_a_deleted_page_is_missing(port: SimS3) -> None:
    port.ask(
        "PUT",
        "/box?versioning",
        body=b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
    )
    assert port.ask("DELETE", "/box/docs/index.html").headers["x-amz-delete-marker"] == "true"
    for target in ("/docs/", "/docs", "/docs/index.html?versionId=null"):
        assert seen(visit(port, target)) == seen(visit(port, "/none"))


def test_an_object_under_a_clients_key_is_missing_even_for_its_key(port: SimS3) -> None:
    key, name = bytes(32), "x-amz-server-side-encryption-customer-"
    with_key = {
        f"{name}algorithm": "AES256",
        f"{name}key": base64.b64encode(key).decode(),
        f"{name}key-md5": base64.b64encode(hashlib.md5(key).digest()).decode(),
    }
    for one in ("docs/index.html", "sorry.html"):
        put(port, one, with_key)
    put(port, "moved", with_key | {REDIRECT: "/hidden"})
    missing = visit(port, "/none")
    assert missing.headers["x-amz-error-code"] == "NoSuchKey"
    for target in ("/docs/", "/docs", "/moved"):
        assert seen(visit(port, target, **with_key)) == seen(missing)


def test_a_change_through_another_peer_holds_at_once() -> None:
    """Goal: no answer comes from cached settings, not even a redirect, for which no object is read."""
    with SimS3(peers=3) as port:
        begin(port)
        other = bare_objects(port.world.peers[1].replica, port.stores[1].chunks, port.stores[1].pool)
        for site, target, expected in (
            ({"index": "a.css"}, "/", (404, None)),
            ({"redirect_all": {"host": "a.test"}}, "/docs/", (301, "http://a.test/docs/")),
            ({"redirect_all": {"host": "b.test"}}, "/docs/", (301, "http://b.test/docs/")),
            ({"index": "none"}, "/docs/", (404, None)),
            (None, "/index.html", (404, None)),
            ({"index": "index.html"}, "/", (200, None)),
        ):
            visit(port, target)
            port.run(other.rights.change("box", {"website": site and json.dumps(site)}))
            assert led(visit(port, target)) == expected, site
        port.run(other.rights.change("box", {"policy": None}))
        assert visit(port, "/").status == 403
        port.run(other.rights.change("box", {"website": json.dumps({"redirect_all": {"host": "c.test"}})}))
        assert led(visit(port, "/")) == (301, "http://c.test/")


# --- redirects


def test_routing_rules_redirect_in_their_order(port: SimS3) -> None:
    far = {"HostName": "far.test:8443", "Protocol": "https", "HttpRedirectCode": 307}
    each = rules(
        ({"KeyPrefixEquals": "old/", "HttpErrorCodeReturnedEquals": 404}, {"ReplaceKeyWith": "never"}),
        ({"KeyPrefixEquals": "old/ü"}, {"ReplaceKeyWith": "one ü.html"}),
        ({"KeyPrefixEquals": "old/"}, {"ReplaceKeyPrefixWith": "docs/"}),
        ({"KeyPrefixEquals": "safe/"}, {"Protocol": "https"}),
        ({"KeyPrefixEquals": "app/", "HttpErrorCodeReturnedEquals": 403}, {"ReplaceKeyPrefixWith": "#!/"}),
        ({"HttpErrorCodeReturnedEquals": 404}, far),
    )
    assert configure(port, each).status == 200
    expected = {
        "/old/%C3%BCber": (301, "/one%20%C3%BC.html"),
        "/old/a%3Fb?c=d": (301, "/docs/a%3Fb?c=d"),
        "/safe/a": (301, f"https://{HOST}/safe/a"),
        "/app/a?b": (301, "/#!/a?b"),
        "/none": (307, "https://far.test:8443/none"),
        "/docs": (302, "/docs/"),
        "/": (200, None),
    }
    assert {
        target: led(visit(port, target, X_Forwarded_Host="untrusted.test")) for target in expected
    } == expected
    configure(port, TO_WWW)
    assert led(visit(port, "/docs/a.css?a=b")) == (301, "http://www.test/docs/a.css?a=b")


def test_a_replacement_may_be_a_path_and_keeps_the_query(port: SimS3) -> None:
    for field, text, location in (
        ("ReplaceKeyPrefixWith", "/new/", "/new/ab?q"),
        ("ReplaceKeyPrefixWith", "9%", "/9%25ab?q"),
        ("ReplaceKeyWith", "/", "/?q"),
        ("ReplaceKeyWith", "a%20b#top", "/a%20b?q#top"),
    ):
        assert configure(port, rules(({"KeyPrefixEquals": "5%/"}, {field: text}))).status == 200
        assert led(visit(port, "/5%25/ab?q")) == (301, location)


def test_a_mistaken_rule_of_an_earlier_version_can_be_repeated(port: SimS3) -> None:
    site = {"index": "a", "rules": [{"if_prefix": "/a", "key": "b"}]}
    port.run(port.objects.rights.change("box", {"website": json.dumps(site)}))
    assert configure(port, rules(({"KeyPrefixEquals": "/a"}, {"ReplaceKeyWith": "b"}))).status == 200


def test_text_that_cannot_name_its_charset_is_utf_8(port: SimS3) -> None:
    for kind in ("text/plain", "text/plain; Charset=latin1", "text/html", "image/png"):
        put(port, "sorry.html", {"Content-Type": kind})
        sent = {visit(port, target).headers["content-type"] for target in ("/sorry.html", "/none")}
        assert sent == {"text/plain; charset=utf-8" if kind == "text/plain" else kind}
        assert port.ask("GET", "/box/sorry.html").headers["content-type"] == kind


def test_no_key_leads_a_redirect_to_another_host() -> None:
    """Goal: SITE-4. The redirect is a path to the expected key, and the answer has no further header."""
    with SimS3() as port:
        begin(port)
        configure(port, rules(({"KeyPrefixEquals": "old/"}, {"ReplaceKeyPrefixWith": ""})))

        @settings(max_examples=15, deadline=None)
        @given(
            st.lists(
                st.sampled_from([*"/\\\t\r\n@:?#% ü", "evil.test", "\r\nSet-Cookie: a"]), max_size=5
            ).map("".join)
        )
        @example("/evil.test")
        @example("\\evil.test")
        def holds(key: str) -> None:
            put(port, f"{key}x/index.html")
            for target, end in ((f"/{quote(key)}x", f"{key}x/"), (f"/old/{quote(key)}", key)):
                answer = visit(port, target)
                location = answer.headers["location"]
                assert re.fullmatch(r"/(?!/)[\w./%-]*", location) and "set-cookie" not in answer.headers
                assert unquote_to_bytes(location[1:]) == end.encode()

        holds()


def test_an_object_redirects_visitors_but_not_s3_clients(port: SimS3) -> None:
    for stored, location in (("/docs/ü?a#b", "/docs/%C3%BC?a#b"), ("https://a.test/b", "https://a.test/b")):
        put(port, "moved/index.html", {REDIRECT: stored})
        assert led(visit(port, "/moved/", If_None_Match="*")) == (301, location)
    direct = port.ask("GET", "/box/moved/index.html")
    assert (direct.status, direct.headers[REDIRECT]) == (200, "https://a.test/b")
    for bad, code in (
        ("docs", "InvalidRedirectLocation"),
        ("javascript:a", "InvalidRedirectLocation"),
        ("/" * 2049, "MetadataTooLarge"),
    ):
        assert port.ask("PUT", "/box/bad", {REDIRECT: bad}).code == code
    assert port.ask("HEAD", "/box/bad").status == 404


def test_a_copy_has_the_redirect_of_its_request_never_that_of_its_source(port: SimS3) -> None:
    put(port, "a", {REDIRECT: "/a", "x-amz-meta-b": "c", "Cache-Control": "no-cache"})
    for more, expected in (
        ({}, (None, "c", "no-cache")),
        ({REDIRECT: "/b"}, ("/b", "c", "no-cache")),
        ({REDIRECT: "/b", "x-amz-metadata-directive": "REPLACE"}, ("/b", None, None)),
    ):
        assert port.ask("PUT", "/box/b", {"x-amz-copy-source": "box/a"} | more).status == 200
        assert (
            tuple(map(port.ask("HEAD", "/box/b").headers.get, (REDIRECT, "x-amz-meta-b", "cache-control")))
            == expected
        )


def test_a_form_stores_a_redirect(port: SimS3) -> None:
    port.ask("PUT", "/box?acl", {"x-amz-acl": "public-read-write"})
    for value, status in (("/a\r\nSet-Cookie: a", 400), ("/docs/", 204)):
        fields = {"key": "form", REDIRECT: value, "file": ""}
        parts = (
            f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{one}\r\n'
            for name, one in fields.items()
        )
        body = ("".join(parts) + "--b--\r\n").encode()
        assert (
            port.ask("POST", "/box", {"Content-Type": "multipart/form-data; boundary=b"}, body).status
            == status
        )
    assert led(visit(port, "/form")) == (301, "/docs/")


# --- the setting

ANYWHERE = {"HostName": "a.test"}
WRONG = [
    ("", "InvalidArgument"),
    (INDEX.replace("index.html", ""), "InvalidArgument"),
    (INDEX.replace("index.html", "a/b"), "InvalidArgument"),
    (INDEX + ERROR.replace("sorry.html", ""), "InvalidArgument"),
    (INDEX + TO_WWW, "InvalidArgument"),
    ("<RedirectAllRequestsTo/>", "MalformedXML"),
    (TO_WWW.replace("www.test", "a&#13;&#10;b"), "InvalidRequest"),
    (INDEX + "<Other/>", "MalformedXML"),
    (rules(), "MalformedXML"),
    (rules(({}, {})), "InvalidRequest"),
    (rules(({}, {"Protocol": "ftp"})), "InvalidRequest"),
    (rules(({}, {"HttpRedirectCode": 300})), "InvalidRequest"),
    (rules(({}, {"HttpRedirectCode": "x"})), "InvalidRequest"),
    (rules(({}, {"ReplaceKeyWith": "a", "ReplaceKeyPrefixWith": "b"})), "InvalidRequest"),
    (rules(({"HttpErrorCodeReturnedEquals": 200}, ANYWHERE)), "InvalidRequest"),
    *(
        (rules(({"KeyPrefixEquals": url}, ANYWHERE)), "InvalidRequest")
        for url in ("/a", "http://a.test/", "a%20b")
    ),
    (rules(({}, {"ReplaceKeyWith": "https://a.test/"})), "InvalidRequest"),
    (rules(({}, {"ReplaceKeyPrefixWith": "//a.test/"})), "InvalidRequest"),
    (rules(*[({}, ANYWHERE)] * 51), "InvalidRequest"),
]


def test_a_wrong_website_changes_nothing(port: SimS3) -> None:
    assert configure(port, rules(*[({}, ANYWHERE)] * 50)).status == 200
    before = port.ask("GET", "/box?website").body
    assert [configure(port, inner).code for inner, _ in WRONG] == [code for _, code in WRONG]
    assert port.ask("GET", "/box?website").body == before
