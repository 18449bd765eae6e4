"""What Finder gets in place of the usual answers, and listings and conditions of other particular clients."""

import asyncio

import pytest

from atoll.errors import Conflict, Full, Unavailable
from peer.gateway.dav import properties, visible
from tests.support.dav.drives import FINDER, names_in, store, walk


@pytest.mark.parametrize(
    ("error", "usual", "finder"),
    [(Unavailable("x"), 503, 423), (Conflict("x", status=409), 409, 423), (Full("x"), 507, 507)],
)
def test_finder_never_takes_an_error_for_a_missing_file(dav, monkeypatch, error, usual, finder):
    async def fail(*_):
        raise error

    assert dav.ask("PUT", "box/no/a", user_agent=FINDER).status == 409
    assert dav.ask("PROPFIND", "box/a", user_agent=FINDER).status == 404
    monkeypatch.setattr(visible, "file_at", fail)
    for method in ("PROPFIND", "DELETE", "PUT"):
        assert [dav.ask(method, "box/a", user_agent=agent).status for agent in ("x", FINDER)] == [
            usual,
            finder,
        ]


def test_finder_empties_a_file_by_a_save_but_not_by_creating_it(dav):
    dav.ask("PUT", "box/a", b"kept")
    assert [dav.ask("PUT", f"box/{name}", user_agent=FINDER).status for name in "abb"] == [423, 201, 204]
    assert dav.ask("GET", "box/a").body == b"kept"
    assert dav.ask("PUT", "box/a", user_agent=FINDER, x_expected_entity_length="0").status == 204


def test_rclone_deletes_nothing_after_an_upload_that_failed_at_its_sign_in(dav, monkeypatch):
    async def fail(*_):
        raise Unavailable("x")

    store(dav, "intact")
    with monkeypatch.context() as patch:
        patch.setattr("peer.gateway.dav.server.sender", fail)
        assert dav.ask("PUT", "box/intact", b"new", user_agent="rclone/v1").status == 503
    assert dav.ask("DELETE", "box/intact", user_agent="rclone/v1").status == 409


def test_finder_gets_names_that_it_can_parse(dav):
    keys = ["Mum & Dad/B&B/a&b", "日" * 85, "日" * 86, "本" * 86 + "/a"]
    store(dav, *keys)
    files = walk(dav, "/dav/box/", user_agent=FINDER)
    assert sorted(files.values()) == keys and "&" not in "".join(files)
    assert b"%20&" not in dav.ask("PROPFIND", "/dav/box/Mum%20&%20Dad/", user_agent=FINDER).body
    assert max(len(name.encode()) for name in names_in(dav, "box/", user_agent=FINDER)) == 255
    assert keys[2] in names_in(dav, "box/") and "B&B" in "".join(walk(dav, "/dav/box/"))


def test_finder_reopens_and_resumes_only_the_same_content(dav):
    def get(**headers):
        return dav.ask("GET", "box/a", user_agent=FINDER, **headers)

    dav.ask("PUT", "box/a", b"old", x_oc_mtime="5")
    date = get().headers["last-modified"]
    assert get(if_modified_since=date).status == 304
    assert [get(if_range=date, range=f"bytes={at}-").body for at in (1, 3)] == [b"ld", b"old"]
    dav.ask("PUT", "box/a", b"new", x_oc_mtime="5")
    assert get(if_modified_since=date).body == get(if_range=date, range="bytes=1-").body == b"new"


@pytest.mark.parametrize("method", ["PUT", "DELETE", "MOVE", "COPY"])
def test_if_unmodified_since_goes_by_the_later_of_both_times(dav, method):
    store(dav, "same", "backdated", "folder/a")
    dav.ask("PUT", "box/postdated", x_oc_mtime="9999999999")
    date = dav.ask("GET", "box/folder/a").headers["last-modified"]
    dav.run(asyncio.sleep(2))
    dav.ask("PUT", "box/backdated", x_oc_mtime="5")
    sent = {"if_unmodified_since": date, "destination": "/dav/box/to"}
    for name in ("backdated", "postdated", "missing" if method == "PUT" else "folder"):
        assert dav.ask(method, f"box/{name}", **sent).status == 412, name
    assert dav.ask(method, "box/same", **sent).status in (201, 204)


@pytest.mark.parametrize("bound", ["MAX_TREE_ENTRIES", "MAX_TREE_FOLDERS"])
def test_a_tree_is_listed_completely_or_not_at_all(dav, monkeypatch, bound):
    store(dav, "a/b/c")
    tree = ["/dav/", "/dav/box/", "/dav/box/a/", "/dav/box/a/b/", "/dav/box/a/b/c"]
    monkeypatch.setattr(properties, bound, 3)
    for at, path in enumerate(tree):
        assert list(dav.ask("PROPFIND", path).entries) == tree[at:]
    monkeypatch.setattr(properties, bound, 2)
    answer = dav.ask("PROPFIND", "box")
    assert answer.status == 403 and answer.xml.find("{DAV:}propfind-finite-depth") is not None


def test_only_propfind_finds_a_file_with_a_slash(dav):
    store(dav, "a", "b", "b/1")
    assert [[*dav.ask("PROPFIND", f"box/{name}/", depth="0").entries] for name in "ab"] == [
        ["/dav/box/a"],
        ["/dav/box/b/"],
    ]
    assert dav.ask("GET", "box/a/").status == dav.ask("DELETE", "box/a/").status == 404


def test_the_if_header_ignores_apaches_suffix(dav):
    etag = dav.ask("PUT", "box/a", b"x").headers["etag"][:-1]
    tags = f'W/{etag}-gzip"', f'{etag}-zip"', f'{etag}-gzip"'
    assert [dav.ask("PUT", "box/a", if_=f"([{tag}])").status for tag in tags] == [412, 412, 204]
