"""PROPFIND: properties, who sees what, costs, and long listings."""

import json
import tracemalloc
from http.client import IncompleteRead

import pytest

from atoll.errors import Unavailable
from peer.gateway.dav import visible
from peer.objects.listing import Listing
from tests.support.dav.drives import FINDER, ROOT_KEY, WINDOWS, api, names_in, store, walk
from tests.support.s3.inside import Wire

QUOTA = "<prop><quota-used-bytes/><quota-available-bytes/></prop>"


def properties(dav, path, xml="<allprop/>", status=200, **headers):
    body = f'<propfind xmlns="DAV:">{xml}</propfind>'.encode()
    (entry,) = dav.ask("PROPFIND", path, body, depth="0", **headers).entries.values()
    groups = [group for group in entry.iter("{DAV:}propstat") if f" {status} " in group[1].text]
    return {value.tag.removeprefix("{DAV:}"): value.text for group in groups for value in group[0]}


def new_key(dav, **fields):
    return "{access_key}:{secret_key}".format(**api(dav, "POST", "keys", **fields))


def key_for(dav, how, prefix):
    """A key that reads only this folder of `box`."""
    if how == "grant":
        return new_key(dav, grants=[{"bucket": "box", "prefix": prefix, "read": True, "write": False}])
    if how == "policy":
        reads = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::box/{prefix}*"}
        lists = {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box"}
        lists["Condition"] = {"StringLike": {"s3:prefix": f"{prefix}*"}}
        return new_key(dav, policy=json.dumps({"Version": "2012-10-17", "Statement": [reads, lists]}))
    _, key = dav.user("bob")
    if how == "group":
        api(dav, "PUT", "groups/staff?tenant=bob", ROOT_KEY, policies=["readwrite"])
        api(dav, "PATCH", "users/bob", ROOT_KEY, groups=["staff"])
    api(dav, "POST", "shares", bucket="box", prefix=prefix, **{how: "bob" if how == "user" else "bob/staff"})
    return key


def test_the_properties_of_a_file(dav):
    store(dav, "a (1).txt", x_atoll_meta_mtime="1000000000.5")
    path = "box/a (1).txt"
    values = properties(dav, path)
    assert values["getlastmodified"] == "Sun, 09 Sep 2001 01:46:40 GMT"
    assert (values["getcontentlength"], values["getcontenttype"]) == ("9", "text/plain")
    assert values["getetag"] == dav.ask("HEAD", path).headers["etag"]
    assert properties(dav, path, "<propname/>") == dict.fromkeys(values)
    named = '<prop><displayname/><color xmlns="urn:x"/></prop>'
    assert properties(dav, path, named) == {"displayname": "a (1).txt"}
    assert properties(dav, path, named, 404) == {"{urn:x}color": None}
    assert list(walk(dav, "/dav/")) == ["/dav/box/a%20(1).txt"]


def test_refusals(dav):
    store(dav, "ab/c")
    for path in ("box/a", "box/a/", "box/ab/c/d", "nobox", "nobox/a", ".DS_Store"):
        assert dav.ask("PROPFIND", path, depth="1").status == 404, path
    assert dav.ask("PROPFIND", "box/ab/c").status == 207
    assert dav.ask("PROPFIND", "box", depth="2").status == 400
    assert dav.ask("PROPFIND", "box", b'<propfind xmlns="DAV:"/>', depth="0").status == 400


@pytest.mark.parametrize("how", ["grant", "policy", "user", "group"])
def test_a_limited_sender_sees_only_the_way_to_its_folder(dav, how):
    store(dav, "way/Büro/x")
    key = key_for(dav, how, "way/Büro/")
    paths = ["other", "box", "box/way", "box/way/Büro", "box/hid", "box/hid/x", "box/way/e\u0301"]

    def answers():
        asked = [(method, path) for method in ("PROPFIND", "GET") for path in paths]
        return [dav.ask(*request, depth="1", key=key)[::2] for request in asked]

    before = answers()
    store(dav, "way", "way/", "way/Büro", "way/é", "way/Bu\u0308ro/x", "hid/x")
    dav.bucket("other")
    assert answers() == before
    assert names_in(dav, "", key=key) == ["box/"]
    assert list(walk(dav, "/dav/", key=key).values()) == ["way/Büro/x"]
    assert dav.ask("GET", "box/way/Bu\u0308ro/x", key=key).body.decode() == "way/Büro/x"
    assert dav.ask("PROPFIND", "box/.hidden", depth="0", key=key).status == 404


def test_shared_files_are_listed_until_they_are_revoked(dav):
    store(dav, "d/a", "d/a2", "d/a/x", "d/ab", "d/p1", "d/p2/x", "d/q")
    api(dav, "PATCH", "buckets/box", title="R&D")
    _, bob = dav.user("bob")
    shared = [{"key": "d/a"}, {"key": "d/ab"}, {"key": "d/p2/x"}, {"key": "d/p1"}, {"prefix": "d/p2/"}]
    shares = [api(dav, "POST", "shares", bucket="box", user="bob", **what) for what in shared]
    assert list(walk(dav, "/dav/", key=bob).values()) == ["d/a", "d/ab", "d/p1", "d/p2/x"]
    assert [properties(dav, "box", key=key)["displayname"] for key in (dav.key, bob)] == ["R&D", "box"]
    assert properties(dav, "box", user_agent=WINDOWS)["displayname"] == "box"
    assert properties(dav, "box", QUOTA, key=bob) == {}
    for share in shares:
        api(dav, "DELETE", f"shares/{share['id']}")
    assert names_in(dav, "", key=bob) == []
    assert dav.ask("PROPFIND", "box", depth="0", key=bob).status == 404


def test_a_grant_may_end_within_a_name(dav):
    store(dav, "d/a1", "d/a2/x", "d/b")
    assert names_in(dav, "box/d", key=key_for(dav, "grant", "d/a")) == ["a1", "a2/"]


def test_a_granted_folder_exists_before_its_first_file(dav):
    assert names_in(dav, "box/new/phone", key=key_for(dav, "grant", "new/phone/")) == []


def test_what_is_hidden_is_never_called_empty_or_missing(dav):
    store(dav, "in/x")
    key = new_key(dav, grants=[{"bucket": "box", "prefix": "in/", "read": False, "write": True}])
    assert names_in(dav, "box", key=key) == ["in/"]
    assert dav.ask("PROPFIND", "box/in", depth="0", key=key).status == 207
    for path in ("box/in", "box/in/x", "box/in/y"):
        assert dav.ask("PROPFIND", path, depth="1", key=key).status == 403, path


def test_quotas_are_reported_on_request_but_not_to_a_new_finder(dav):
    assert list(properties(dav, "box", QUOTA)) == ["quota-used-bytes"]
    api(dav, "PATCH", "buckets/box", ROOT_KEY, limits={"bytes": 9000})
    api(dav, "PATCH", "users/ann", ROOT_KEY, limits={"bytes": 5000})
    assert properties(dav, "box", QUOTA) == {"quota-used-bytes": "0", "quota-available-bytes": "5000"}
    assert properties(dav, "box", QUOTA, key=key_for(dav, "grant", ""))["quota-available-bytes"] == "9000"
    assert "quota-used-bytes" not in properties(dav, "box")
    assert properties(dav, "", QUOTA, user_agent=FINDER.replace("24.4", "24.3"))
    assert not properties(dav, "", QUOTA, user_agent=FINDER)


def test_files_and_finders_probes_cost_no_listing(dav, monkeypatch):
    store(dav, "d/a", "d/._a", "ü/é")
    assert names_in(dav, "box/d") == ["._a", "a"]
    monkeypatch.delattr(visible, "list_objects")
    for name, status in {
        "d/a": 207,
        "ü/é": 207,
        "d/._a": 207,
        "d/._b": 404,
        "d/._é": 404,
        ".DS_Store": 404,
    }.items():
        assert dav.ask("PROPFIND", f"box/{name}", depth="0", user_agent=FINDER).status == status, name


def test_twins_are_noticed_across_pages(dav, monkeypatch):
    store(dav, "a", "a.b", "a.b/x", "a.c", "a/x")
    monkeypatch.setattr("peer.objects.pages.MAX_LIMIT", 1)
    assert len(walk(dav, "/dav/box/")) == 5


def pretend_files(dav, monkeypatch, count, *, then_fail=False):
    store(dav, "a")
    head = dav.run(dav.objects.find("box", b"a")).head

    async def page(*_, after, limit, **__):
        first = int(after or 0) + 1
        if first > count and then_fail:
            raise Unavailable("2 of 3 peers are down")
        files = [(b"%06d" % number, head) for number in range(first, min(first + limit, count + 1))]
        return Listing(files, [], files[-1][0] if files else None)

    monkeypatch.setattr(visible, "list_objects", page)


def test_a_failure_never_looks_like_the_end_of_a_listing(dav, monkeypatch):
    pretend_files(dav, monkeypatch, 3, then_fail=True)
    assert dav.ask("PROPFIND", "box", depth="1").status == 503
    pretend_files(dav, monkeypatch, 500, then_fail=True)
    with pytest.raises(IncompleteRead) as cut:
        dav.ask("PROPFIND", "box", depth="1")
    assert b"</D:multistatus>" not in cut.value.partial


@pytest.mark.parametrize("count", [2000, pytest.param(50_000, marks=pytest.mark.slow)])
def test_a_large_folder_streams_in_bounded_memory(dav, monkeypatch, count):
    pretend_files(dav, monkeypatch, count)
    dav.ask("PROPFIND", "box", depth="0")
    entries = []

    def discard(wire, data):
        entries.append(bytes(data).count(b"<D:response>"))
        wire.sent[:] = b"HTTP/1.1 207 Multi-Status\r\n\r\n"

    monkeypatch.setattr(Wire, "write", discard)
    tracemalloc.start()
    try:
        dav.ask("PROPFIND", "box", depth="1")
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert sum(entries) == count + 1 and peak < 1_500_000
