"""Paths and keys: aliases, Unicode forms, Destination."""

import re
from unicodedata import normalize

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from peer.gateway.dav.names import alias_of, name_of, segment_of, start_of
from tests.support.dav.drives import FINDER, WINDOWS, api, keys, names_in, store, walk

PIECES = [*'a.~= :?*\\"\0\n\r\uffffé', "=3A", "nul", "~0123abcd~", "x" * 120, "海" * 90]
TEXTS = st.lists(st.sampled_from(PIECES), max_size=5).map(lambda pieces: "".join(pieces).encode())
SEGMENTS = st.recursive(TEXTS, lambda inner: inner.map(alias_of), max_leaves=3)
ODD = ["/top", "a", "a.txt", "a/b", "a//c", "./d", "../e", "f/.", "f/..", "full/", "n\0l", "Icon\r", "\uffff"]
ODD += ["<&>%41+#;", "w:?*", "dot./x", "aux.c", "l" * 300 + "1.txt", "l" * 300, "l" * 300 + "/x"]
ODD += [alias_of(b"a/").decode(), alias_of(b"l" * 300).decode()]


def nfd(text):
    return normalize("NFD", text)


@given(SEGMENTS, st.sampled_from([b"", b"/"]), st.booleans())
@example(alias_of(b"."), b"", False)
def test_every_segment_has_a_valid_name_that_leads_back(text, slash, windows):
    name = name_of(text + slash, windows=windows)
    assert name not in (b"", b".", b"..") and not re.search(rb"[/\0]", name) and len(name.decode()) <= 255
    assert not (windows and re.search(rb'[\0-\x1f:?*\\"]|[. ]\Z', name))
    if name != text and (start := start_of(name)):
        assert text.startswith(start) and name != name_of(text + b"x" + slash, windows=windows)
    else:
        assert segment_of(name) == (text if name == text else text + slash)


def test_aliases_stay_as_devices_have_stored_them():
    assert alias_of(b"") == b"~e3b0c442~"
    assert alias_of(b"a:b.txt") == b"~1f0f1e95~a=3Ab.txt"
    assert segment_of(b"~00000000~a") == b"~00000000~a"


@pytest.mark.parametrize("agent", ["rclone", WINDOWS])
def test_a_copy_of_a_drive_has_every_key(dav, agent):
    store(dav, *ODD)
    files = walk(dav, "/dav/box/", user_agent=agent)
    assert sorted(files.values()) == sorted(ODD)
    assert ("/dav/box/w:%3F*" in files) == (agent != WINDOWS)
    dav.bucket("copy")
    for href, key in files.items():
        target = href.replace("/box/", "/copy/")
        for slash in list(re.finditer("/", target))[3:]:
            dav.ask("MKCOL", target[: slash.start()])
        assert dav.ask("PUT", target, key.encode()).status in (201, 204), key
    assert {key for key in ODD if "lll" not in key} <= set(keys(dav, "copy"))


def test_deleting_by_a_listed_name_deletes_only_that_key(dav):
    left = {*ODD, "full/x"}
    store(dav, *left)
    for href, key in walk(dav, "/dav/box/").items():
        assert dav.ask("DELETE", href).status == 204, key
        left.remove(key)
        objects = api(dav, "GET", "buckets/box/objects")["objects"]
        assert {entry["key"] for entry in objects if entry["size"]} == left


def test_a_repeated_deletion_of_a_file_spares_its_twin(dav):
    store(dav, "a", "a/x")
    file, _ = names_in(dav, "box")
    assert [dav.ask("DELETE", f"box/{file}").status for _ in range(2)] == [204, 404]
    assert walk(dav, "/dav/box/") == {"/dav/box/a/x": "a/x"}


def test_a_file_and_a_folder_of_one_name_are_moved_apart(dav):
    store(dav, "a", "a/x", "/y")
    assert dav.ask("MOVE", f"box/{alias_of(b'a/').decode()}", destination="/dav/box/b").status == 201
    assert dav.ask("MOVE", f"box/{alias_of(b'/').decode()}", destination="/dav/box/c").status == 201
    assert walk(dav, "/dav/box/") == {"/dav/box/a": "a", "/dav/box/b/x": "a/x", "/dav/box/c/y": "/y"}


@pytest.mark.parametrize("path", ["..", "a/%2e%2e/b", "a%2Fb", "%00", "%ff", "%zz"])
def test_a_path_that_no_listing_has_is_refused(dav, path):
    assert dav.ask("PUT", f"/dav/box/{path}", b"x").status == 400
    assert keys(dav) == []


def test_either_unicode_form_finds_files_and_folders(dav):
    store(dav, "Büro/" + nfd("é/") + "ö")
    for path in ("box/Büro/é/ö", nfd("box/Büro/é/ö")):
        assert dav.ask("GET", path).status == 200
        assert list(dav.ask("PROPFIND", path, depth="0").entries) == [f"/dav/{path}"]
    assert dav.ask("MKCOL", nfd("box/Büro")).status == 405
    dav.ask("PUT", nfd("box/Büro/ä"), b"x")
    dav.ask("PUT", nfd("box/Büro/ü"), b"x", user_agent=FINDER)
    assert names_in(dav, "box/") == ["Büro/"]
    assert names_in(dav, "box/Büro") == [nfd("ä"), nfd("é/"), "ü"]


@pytest.mark.parametrize("name", ["é", "é" * 300], ids=["short", "long"])
def test_an_alias_works_after_finder_has_decomposed_it(dav, name):
    store(dav, name, f"{name}/x")
    assert names_in(dav, "box/" + nfd(alias_of(f"{name}/".encode()).decode())) == ["x"]


@pytest.mark.parametrize("key", ["é", "é/x"])
def test_rclone_renames_to_another_unicode_form(dav, key):
    """It only deletes the source if the destination seems to have an equal file."""
    store(dav, nfd(key))
    rclone = {"user_agent": "rclone/v1.60.1"}
    assert dav.ask("PROPFIND", f"box/{key}", depth="0", **rclone).status == 404
    assert dav.ask("MOVE", nfd("box/é"), destination="/dav/box/%C3%A9", **rclone).status == 201
    assert keys(dav) == [key]


def test_the_exact_form_comes_first(dav):
    twins = ["é", nfd("é"), "ü/x", nfd("ü/y")]
    store(dav, *twins)
    assert sorted(walk(dav, "/dav/box/").values()) == sorted(twins)
    assert dav.ask("GET", nfd("box/ü/x")).status == 404


@pytest.mark.parametrize("key", ["é", nfd("é")])
def test_finder_saves_under_the_form_that_has_the_history(dav, key):
    api(dav, "PUT", "buckets/box/versioning", versioning="enabled")
    store(dav, key)
    assert dav.ask("DELETE", nfd("box/é"), user_agent=FINDER).status == 204
    assert dav.ask("PUT", nfd("box/é"), b"x", user_agent=FINDER).status == 201
    assert keys(dav) == [key]


def test_a_destination_may_have_any_origin_but_no_other_root(dav):
    store(dav, "a")
    for number, origin in enumerate(["", "HTTPS://ann@files.test:8443", "http://[::1]"]):
        assert dav.ask("COPY", "box/a", destination=f"{origin}/dav/box/{number}%20+").status == 201
    for address in ("", "b", "/box/b", "/davbox/b", "/dav/box/../b", "/dav/box/b?c", "/dav/box/b#c"):
        assert dav.ask("COPY", "box/a", destination=address).status == 400, address
    assert keys(dav) == ["0 +", "1 +", "2 +", "a"]
