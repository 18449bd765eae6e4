"""Share links over HTTP: what a link opens, who may use it, and when it ends."""

import base64
import io
import json
import os
import re
import secrets
import zipfile
from typing import Any
from urllib.parse import quote, urljoin, urlsplit

import pytest

from tests.support.api.steps import Api, put
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.waiting import wait_until

SCRIPT = b"<script>alert(1)</script>"
PASSWORD = "correct horse"


def changed(url: str) -> str:
    """The link with another last character."""
    return url[:-1] + ("A" if url.endswith("_") else "_")


def share(cluster: ClusterWorld, bucket: str, **asked: Any) -> dict[str, Any]:
    """Create a link."""
    answer = cluster.call("POST", "/v1/shares", json.dumps({"bucket": bucket, **asked}).encode())
    assert answer.status == 201, answer
    made: dict[str, Any] = answer.json
    return made


def opened(cluster: ClusterWorld, address: str, peer: int = 1, method: str = "GET", **headers: str) -> Answer:
    """Send a request to a link without credentials."""
    parts = urlsplit(address)
    path = parts.path + (f"?{parts.query}" if parts.query else "")
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    return cluster.call(method, path, headers=sent, peer=peer, authorised=False)


@pytest.mark.parametrize("size", [1000, 300_000])
def test_a_link_to_an_object_serves_it_as_a_sandboxed_download(
    cluster: ClusterWorld, bucket: str, size: int
) -> None:
    """Goal: a link to an object returns it through every peer, with ranges and conditions. Its headers keep browsers from
    running a stored page, and do not show bucket or metadata."""
    body = os.urandom(size)
    secret = {"x_atoll_meta_by": "ann", "Cache_Control": "public, max-age=9", "Content_Encoding": "x"}
    put(cluster, bucket, "a/caf%C3%A9.html", body, Content_Type="text/html", **secret)
    link = share(cluster, bucket, key="a/café.html")
    assert link["expires"] > link["created"] and link["url"].startswith(cluster.api_url(0) + "/s/")
    for peer in range(3):
        answer = opened(cluster, link["url"], peer)
        assert (answer.status, answer.body) == (200, body)
    told = answer.headers
    assert (
        told["content-disposition"].startswith("attachment; ")
        and "caf%C3%A9.html" in told["content-disposition"]
    )
    assert (
        told["content-security-policy"].startswith("sandbox") and told["x-content-type-options"] == "nosniff"
    )
    assert (told["cache-control"], told["content-encoding"]) == ("private, no-cache", "x")
    assert not [name for name in told if name.startswith("x-atoll")] and bucket not in str(told)
    part = opened(cluster, link["url"], Range="bytes=10-19")
    assert (part.status, part.body) == (206, body[10:20])
    assert opened(cluster, link["url"], If_None_Match=told["etag"]).status == 304
    head = opened(cluster, link["url"], method="HEAD")
    assert (head.status, head.headers["content-length"], head.body) == (200, str(size), b"")
    assert opened(cluster, link["url"] + "/x").status == opened(cluster, changed(link["url"])).status == 404
    assert opened(cluster, link["url"], method="PUT").status == 405


def test_a_link_to_a_prefix_lists_and_serves_only_the_objects_below_it(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a link to a prefix lists its objects as JSON or as a page whose links work. Names are escaped in the page, and
    objects outside the prefix cannot be reached."""
    names = ("x/2026-a b.txt", "x/2026-<b>&\"'.txt", "x/2026-d/e%2Ff", "x/2026-d/g?.txt", "x/2025", "y")
    for name in names:
        put(cluster, bucket, quote(name), name.encode())
    link = share(cluster, bucket, prefix="x/2026-")
    told = opened(cluster, link["url"]).json
    assert [one["key"] for one in told["objects"]] == sorted(name[2:] for name in names[:2])
    assert (told["prefixes"], told["next"]) == (["2026-d/"], None)
    every = opened(cluster, link["url"] + "?delimiter=&limit=3").json
    assert len(every["objects"]) == 3 and every["next"]
    rest = opened(cluster, f"{link['url']}?delimiter=&after={quote(every['next'])}").json
    assert len(rest["objects"]) == 1 and rest["next"] is None
    found, pages = set(), [link["url"]]
    while pages:
        page = opened(cluster, pages[0], Accept="text/html,*/*")
        assert page.headers["content-type"].startswith("text/html") and b"<b>" not in page.body
        assert "default-src 'none'" in page.headers["content-security-policy"]
        for address in re.findall(r'<a [^>]*href="([^"]+)"', page.body.decode()):
            whole = urljoin(pages[0], address)
            if whole.endswith("/") and address != "../":
                pages.append(whole)
            elif address != "../":
                found.add(opened(cluster, whole).body.decode())
        pages.pop(0)
    assert found == set(names[:4])
    for outside in ("2025", "../y", "..%2Fy", "", "2026-none"):
        assert opened(cluster, f"{link['url']}/{outside}").status == (404 if outside else 200)


def test_a_download_limit_holds_across_all_peers(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: each whole download counts towards the limit. Continued downloads, HEAD and 304 do not. A used-up link answers
    410 through every peer."""
    body = os.urandom(300_000)
    put(cluster, bucket, "k", body)
    link = share(cluster, bucket, key="k", downloads=2)
    assert opened(cluster, link["url"], method="HEAD").status == 200
    etag = opened(cluster, link["url"], 0).headers["etag"]
    assert opened(cluster, link["url"], 1, Range="bytes=1000-").body == body[1000:]
    assert opened(cluster, link["url"], 2, If_None_Match=etag).status == 304
    assert opened(cluster, link["url"], 2).body == body
    for peer in range(3):
        over = opened(cluster, link["url"], peer)
        assert (over.status, over.json["error"]["code"]) == (410, "LinkUsedUp")
    folder = share(cluster, bucket, prefix="", downloads=1)["url"] + "?zip=true"
    assert opened(cluster, folder, method="HEAD").status == opened(cluster, folder).status == 200
    assert opened(cluster, folder, 1, method="HEAD").status == opened(cluster, folder, 2).status == 410
    (listed,) = [one for one in cluster.json_of("/v1/shares")["shares"] if one["id"] == link["id"]]
    assert (listed["used"], listed["downloads"], listed["url"]) == (2, 2, link["url"])


def test_a_link_needs_its_password_and_ends_when_revoked_or_its_bucket_is_deleted(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a link with a password answers 401 without it. A revoked link, and a link to a bucket that was deleted and
    created again, gets the same answer as an unknown one."""
    put(cluster, bucket, "k", SCRIPT)
    link = share(cluster, bucket, key="k", password=PASSWORD, forever=True)
    assert link["expires"] is None and link["password"] is True
    asked = opened(cluster, link["url"])
    assert asked.status == 401 and asked.headers["www-authenticate"].startswith("Basic ")
    right = "Basic " + base64.b64encode(f"any:{PASSWORD}".encode()).decode()
    for peer in range(3):
        assert opened(cluster, link["url"], peer, Authorization=right).body == SCRIPT
    assert opened(cluster, link["url"], Authorization=cluster.authorization).status == 401
    other = share(cluster, bucket, key="k")
    whole = share(cluster, bucket, prefix="")
    assert opened(cluster, other["url"]).body == SCRIPT and opened(cluster, whole["url"]).status == 200
    assert cluster.call("DELETE", f"/v1/shares/{link['id']}", peer=2).status == 204
    assert cluster.call("DELETE", f"/v1/shares/{link['id']}", peer=2).status == 404
    assert cluster.call("DELETE", f"/v1/buckets/{bucket}/objects/k").status == 204
    assert cluster.call("DELETE", f"/v1/buckets/{bucket}").status == 204
    assert cluster.call("PUT", f"/v1/buckets/{bucket}").status == 201
    put(cluster, bucket, "k", b"new")
    for address in (other["url"], whole["url"]):
        assert {opened(cluster, address, peer).json["error"]["code"] for peer in range(3)} == {"NoSuchLink"}
    wait_until(lambda: opened(cluster, link["url"], 0, Authorization=right).status == 404, "the link is gone")


def test_a_link_to_a_version_serves_it_after_the_object_is_replaced_or_deleted(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: a link to a version returns that version, also after the object is replaced or deleted."""
    enabled = cluster.call("PUT", f"/v1/buckets/{bucket}/versioning", b'{"versioning": "enabled"}')
    assert enabled.status == 200
    put(cluster, bucket, "k", b"old")
    version = cluster.call("HEAD", f"/v1/buckets/{bucket}/objects/k").headers["x-atoll-version"]
    old, newest = share(cluster, bucket, key="k", version=version), share(cluster, bucket, key="k")
    put(cluster, bucket, "k", b"new")
    assert (opened(cluster, old["url"]).body, opened(cluster, newest["url"]).body) == (b"old", b"new")
    assert cluster.call("DELETE", f"/v1/buckets/{bucket}/objects/k").status == 204
    assert opened(cluster, old["url"]).body == b"old"
    gone = opened(cluster, newest["url"])
    assert (gone.status, bucket in gone.body.decode()) == (410, False)


def test_a_link_ends_when_its_creator_loses_access_to_the_bucket(cluster: ClusterWorld) -> None:
    """Goal (GUEST-1): a link ends when its bucket moves to another tenant. Other users can neither list nor revoke it, and a
    key with grants cannot create links."""
    api = Api(cluster)
    (_, anns), (bob, bobs) = api.user(), api.user()
    name = f"lent-{secrets.token_hex(4)}"
    own = {"Authorization": f"Bearer {anns}"}
    assert cluster.call("PUT", f"/v1/buckets/{name}", b'{"shards": 2}', own).status == 201
    assert cluster.call("PUT", f"/v1/buckets/{name}/objects/k", b"x", own).status == 200
    link = api.made("/v1/shares", {"bucket": name, "key": "k"}, by=anns)
    grants = [{"bucket": name, "prefix": "", "read": True, "write": True}]
    narrow = api.made("/v1/keys", {"grants": grants}, by=anns)
    narrowed = f"{narrow['access_key']}:{narrow['secret_key']}"
    assert api.call("POST", "/v1/shares", {"bucket": name, "key": "k"}, by=narrowed).status == 403
    assert api.call("GET", "/v1/shares", by=bobs).json == {"shares": []}
    assert api.call("DELETE", "/v1/shares/{share}", one=link["id"], by=bobs).status == 404
    assert [opened(cluster, link["url"], peer).status for peer in range(3)] == [200] * 3
    assert api.call("PATCH", "/v1/buckets/{bucket}", {"tenant": bob}, one=name).status == 200
    assert [opened(cluster, link["url"], peer).status for peer in range(3)] == [404] * 3


@pytest.mark.parametrize(
    ("asked", "status"),
    [
        ({}, 400),
        ({"key": "k", "prefix": "k"}, 400),
        ({"prefix": "k", "version": "null"}, 400),
        ({"key": "none"}, 404),
        ({"key": "k", "version": "none"}, 404),
        ({"key": "k", "bucket": "no-such-bucket"}, 404),
        ({"key": "k", "expires": "2001-01-01T00:00:00Z"}, 400),
        ({"key": "k", "expires": "tomorrow"}, 400),
        ({"key": "k", "expires": "2901-01-01T00:00:00Z", "forever": True}, 400),
        ({"key": "k", "password": "short"}, 400),
        ({"key": "k", "password": ""}, 400),
        ({"key": "k", "downloads": 0}, 400),
        ({"key": "k", "downloads": 1_000_001}, 400),
        ({"key": "k", "colour": "red"}, 400),
    ],
)
def test_an_invalid_request_creates_no_link(
    cluster: ClusterWorld, bucket: str, asked: dict[str, Any], status: int
) -> None:
    """Goal: an invalid request creates no link."""
    put(cluster, bucket, "k", b"x")
    answer = cluster.call("POST", "/v1/shares", json.dumps({"bucket": bucket} | asked).encode())
    assert answer.status == status, answer
    assert bucket not in {one["bucket"] for one in cluster.json_of("/v1/shares")["shares"]}


PERSON = "text/html,application/xhtml+xml,*/*;q=0.8"


def page(cluster: ClusterWorld, address: str, peer: int = 1, **headers: str) -> Answer:
    """Open an address as a browser does. Fail unless the answer is a page that allows only its own scripts."""
    answer = opened(cluster, address, peer, Accept=PERSON, **headers)
    assert answer.headers["content-type"].startswith("text/html") and b"<script>" not in answer.body
    assert re.search(r"script-src( 'sha256-\S+')+;", answer.headers["content-security-policy"])
    return answer


def test_browsers_get_a_page_that_previews_a_file_only_if_that_is_safe(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: browsers get a page that shows a file if that is safe, and otherwise offers the download. Opening the page does
    not count as a download."""
    put(cluster, bucket, "f/a.svg", b"<svg/>", Content_Type="image/svg+xml")
    put(cluster, bucket, "f/b.html", SCRIPT, Content_Type="text/html")
    picture = share(cluster, bucket, key="f/a.svg")["url"]
    seen = page(cluster, picture)
    assert b'<img src="?show=true" alt="a.svg">' in seen.body and bucket.encode() not in seen.body
    shown, saved = (
        opened(cluster, picture + "?show=true"),
        opened(cluster, picture + "?download=true", Accept=PERSON),
    )
    assert shown.headers["content-disposition"].startswith("inline") and shown.body == saved.body == b"<svg/>"
    assert shown.headers["content-security-policy"].startswith("sandbox; default-src 'none'")
    assert saved.headers["content-disposition"].startswith("attachment")
    text = share(cluster, bucket, key="f/b.html", downloads=1)["url"]
    assert b"One download is left" in page(cluster, text).body and b"alert" not in page(cluster, text).body
    assert opened(cluster, text + "?show=true").headers["content-disposition"].startswith("attachment")
    used = opened(cluster, text + "?download=true", 2, Accept=PERSON)
    assert used.status == 410 and b"This link is used up" in used.body
    folder = share(cluster, bucket, prefix="f/")["url"]
    assert b"&lt;script&gt;alert" in page(cluster, folder + "/b.html").body
    with zipfile.ZipFile(io.BytesIO(opened(cluster, folder + "?zip=true").body)) as whole:
        assert {name: whole.read(name) for name in whole.namelist()} == {"a.svg": b"<svg/>", "b.html": SCRIPT}
    assert page(cluster, folder + "/none").status == page(cluster, changed(folder)).status == 404
    put(cluster, bucket, "f/fdp%E2%80%AEexe", b"x")
    assert b">fdp\\u202eexe<" in page(cluster, folder + "/").body, "its end is seen"


def test_the_password_page_sets_a_cookie_that_opens_only_its_link(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: browsers get a page that asks for the password. The cookie it sets opens this link through every peer, and no
    other link."""
    put(cluster, bucket, "k", b"x")
    link, other = (share(cluster, bucket, key="k", password=PASSWORD)["url"] for _ in range(2))
    asked = page(cluster, link)
    assert (
        asked.status == 401 and "www-authenticate" not in asked.headers and b'type="password"' in asked.body
    )
    path, form = urlsplit(link).path, {"Accept": PERSON, "Content-Type": "application/x-www-form-urlencoded"}
    wrong = cluster.call("POST", path, b"password=none", form, authorised=False)
    assert wrong.status == 401 and b"not the password" in wrong.body and "set-cookie" not in wrong.headers
    given = b"password=" + quote(PASSWORD).encode()
    behind_tls = cluster.call("POST", path, given, form | {"Origin": "https://files.test"}, authorised=False)
    assert "; Secure" in behind_tls.headers["set-cookie"]
    right = cluster.call("POST", path, given, form, authorised=False)
    assert "; Secure" not in right.headers["set-cookie"]
    cookie, _, rest = right.headers["set-cookie"].partition(";")
    assert right.status == 303 and f"Path={path}" in rest and "HttpOnly" in rest
    assert opened(cluster, link, 2, Cookie=cookie).body == b"x"
    stolen = f"atoll-link-{other[-8:]}={cookie.partition('=')[2]}"
    assert opened(cluster, other, Cookie=stolen).status == 401


@pytest.mark.parametrize("query", ["limit=many", "zip=1", "colour=red"])
def test_a_browser_gets_a_wrong_query_explained_as_a_page(
    cluster: ClusterWorld, bucket: str, query: str
) -> None:
    answer = opened(cluster, f"{share(cluster, bucket, prefix='')['url']}?{query}", Accept="text/html")
    assert answer.status == 400 and answer.headers["content-type"].startswith("text/html")
