"""GET, HEAD, PUT and PROPPATCH."""

import base64
import hashlib
import json

import pytest

from peer.gateway.dav import patches, placeholders
from peer.gateway.http.headers import http_time
from peer.identity.access.rules import POLICY
from peer.identity.access.shares import Share
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import Grant
from peer.objects import fields
from peer.objects.callers import Caller
from peer.objects.heads import ENABLED
from tests.support.accounts.gate_scene import rule

THEN, THEN_TEXT = "1000000000", "Sun, 09 Sep 2001 01:46:40 GMT"
TIME = f"<lastmodified>{THEN}</lastmodified>"
WINDOWS = f"<W:Win32LastModifiedTime>{THEN_TEXT}</W:Win32LastModifiedTime><W:Win32FileAttributes>20</W:Win32FileAttributes>"
CHUNKED = {"transfer_encoding": "chunked"}


def chunks(*pieces: bytes) -> bytes:
    return b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in pieces)


def put(dav, body=b"old", path="box/a", **more):
    answer = dav.ask("PUT", path, body, **more)
    assert answer.status in (200, 201, 204), answer
    return answer


def patch(dav, properties, path="box/a", step="set", **more):
    """The status of each property, or of the request."""
    spaces = 'xmlns="DAV:" xmlns:W="urn:schemas-microsoft-com:"'
    body = f"<propertyupdate {spaces}><{step}><prop>{properties}</prop></{step}></propertyupdate>"
    answer = dav.ask("PROPPATCH", path, body.encode(), **more)
    if answer.status != 207:
        return answer.status
    return [int(status.text.split()[1]) for status in answer.xml.iter("{DAV:}status")]


def head_of(dav):
    return dav.run(dav.objects.find("box", b"a", inline=False)).head


def sizes(dav):
    return [
        version["size"] for version in json.loads(dav.ask("GET", "/v1/buckets/box/versions").body)["versions"]
    ]


def deny(dav, action):
    dav.run(dav.objects.rights.change("box", {POLICY: json.dumps({"Statement": [rule("Deny", action)]})}))


def before(monkeypatch, owner, name, other):
    """Run `other` just before the next call of a method."""
    original = getattr(owner, name)

    async def late(*arguments):
        monkeypatch.setattr(owner, name, original)
        await other()
        return await original(*arguments)

    monkeypatch.setattr(owner, name, late)


@pytest.fixture
def drive(dav):
    dav.run(dav.objects.buckets.set_versioning("box", ENABLED))
    return dav


@pytest.fixture
def editor(drive):
    """Eve, who may edit all of the drive, and her key."""
    eve, key = drive.user("eve")
    share = Share(b"", True, True, Principal(Caller(drive.ann.tenant, drive.ann.id), "ann", operator=False))

    async def shares_of(sender, *_):
        return [share] * (sender.caller.user == eve.id)

    drive.contexts[0].gate._shares = shares_of
    return eve, key


def test_files_and_folders_are_read(dav):
    assert [put(dav, b"0123", "box/a.JPG", content_type="text/xml").status for _ in range(2)] == [201, 204]
    part = dav.ask("GET", "box/a.JPG", range="bytes=1-2")
    assert (part.status, part.body, part.headers["content-type"]) == (206, b"12", "image/jpeg")
    put(dav, b"zipped", "/v1/buckets/box/objects/d/x.pdf", content_encoding="gzip")
    headers = dav.ask("HEAD", "box/d/x.pdf").headers
    assert (headers["content-type"], headers["content-length"]) == ("application/pdf", "6")
    assert "content-encoding" not in headers
    for folder in ("", "box", "box/d", "box/d/"):
        assert [dav.ask(method, folder).status for method in ("HEAD", "GET", "PUT")] == [200, 200, 405]
    assert {dav.ask("GET", path).status for path in ("box/a", "box/a.JPG/", "none", "none/a")} == {404}
    assert {dav.ask("PUT", path).status for path in ("box/e/x", "box/a.JPG/x")} == {409}


@pytest.mark.parametrize("size", [5, 300_000])
def test_a_broken_upload_changes_nothing(drive, size):
    put(drive)
    data, length = b"n" * size, "x_expected_entity_length"
    finder = CHUNKED | {length: str(size)}
    for body, headers in [
        (data, {"content_length": str(size + 1)}),
        (chunks(data), CHUNKED),
        (chunks(data), finder),
        (chunks(data[1:], b""), finder),
        (chunks(data, b"more", b""), finder),
        (chunks(data, b""), CHUNKED | {length: "0"}),
        (chunks(data, b""), CHUNKED | {length: "-1"}),
        (chunks(data, b""), finder | {"oc_checksum": "SHA1:" + "0" * 40}),
        (b"", {length: str(size)}),
        (b"", {"oc_checksum": "MD5:" + "0" * 32}),
        (data, {"oc_checksum": "MD5:x"}),
        (data, {"content_md5": base64.b64encode(bytes(16)).decode()}),
        (data[:2], {"content_range": "bytes 0-1/3"}),
        (data[:2], {"content_encoding": "gzip"}),
        (data[:2], {"x_oc_mtime": "yesterday"}),
    ]:
        assert drive.ask("PUT", "box/a", body, **headers).status in (400, 415), headers
    assert sizes(drive) == [3]
    for headers in (CHUNKED, finder):
        put(
            drive,
            chunks(data[:2], data[2:], b""),
            oc_checksum=f"SHA1:{hashlib.sha1(data).hexdigest()}",
            **headers,
        )
        assert drive.ask("GET", "box/a").body == data


def test_conditions_are_judged_at_the_commit(dav, monkeypatch):
    assert dav.ask("PUT", "box/a", if_match="*").status == 412
    put(dav, if_none_match="JoplinIgnore-123")
    etag = put(dav, if_none_match="JoplinIgnore-456").headers["etag"]
    for failing in ({"if_none_match": "*"}, {"if_match": f"W/{etag}"}, {"if_match": '"other"'}):
        assert dav.ask("PUT", "box/a", **failing).status == patch(dav, TIME, **failing) == 412
    put(dav, if_match=etag)
    before(monkeypatch, dav.objects._writes, "commit", lambda: dav.request("PUT", "box/a", b"theirs"))
    assert dav.ask("PUT", "box/a", b"mine", if_match=etag).status == 412
    assert dav.ask("GET", "box/a").body == b"theirs"


@pytest.mark.parametrize("first", [1_000_000_000, 4_000_000_000])
@pytest.mark.parametrize("step", [0, -5])
def test_no_date_hides_new_content(dav, first, step):
    assert put(dav, x_oc_mtime=str(first)).headers["x-oc-mtime"] == "accepted"
    date = dav.ask("GET", "box/a").headers["last-modified"]
    assert date == http_time(first * 10**6)
    assert dav.ask("GET", "box/a", if_unmodified_since=date).status == 200
    etag = put(dav, b"new", x_oc_mtime=str(first + step)).headers["etag"]
    assert dav.ask("GET", "box/a", if_modified_since=date).body == b"new"
    assert dav.ask("GET", "box/a", if_range=date, range="bytes=1-").body == b"new"
    assert dav.ask("GET", "box/a", if_none_match=etag).status == 304


def test_an_editors_copy_from_windows_leaves_one_version(drive, editor):
    eve, key = editor
    for expected in ([3], [3, 3]):
        for body in (b"", b"", b"new"):
            put(drive, body, key=key)
            assert patch(drive, WINDOWS, key=key) == [200, 200]
        assert sizes(drive) == expected
    head = head_of(drive)
    assert (head.metadata, fields.AUTHOR.of(head.more), fields.USER.of(head.more)) == (
        {"mtime": THEN},
        eve.id,
        drive.ann.id,
    )


@pytest.mark.parametrize("why", ["api", "dated", "another's", "old", "tagged", "policy", "locked"])
def test_an_empty_file_that_is_no_placeholder_stays(drive, editor, monkeypatch, why):
    """Goal: PLACEHOLDER-1."""
    if why == "old":
        monkeypatch.setattr(placeholders, "NEW_S", -1)
    if why == "policy":
        deny(drive, "DeleteObjectVersion")
    if why == "locked":
        retain(drive)
    how = {"api": {"path": "/v1/buckets/box/objects/a"}, "dated": {"x_oc_mtime": THEN}}
    put(drive, b"", **how.get(why, {}))
    if why == "tagged":
        drive.run(drive.objects.retag("box", b"a", {"keep": "it"}))
    put(drive, key=editor[1] if why == "another's" else None)
    assert sizes(drive) == [3, 0]


def retain(dav):
    box = dav.run(dav.objects.buckets.find("box"))
    dav.run(dav.objects.buckets.set_more(box, "lock", ["compliance", 1, 0], obeyed=True))


def test_a_patch_is_atomic_and_honest(dav):
    assert patch(dav, TIME) == 404
    put(dav)
    assert patch(dav, TIME + "<W:color>red</W:color>") == [424, 403]
    assert patch(dav, WINDOWS + "<lastmodified>soon</lastmodified>") == [424, 424, 409]
    assert patch(dav, "<getetag/><W:color/>", step="remove") == [403, 424]
    assert patch(dav, "") == 400
    assert head_of(dav).metadata is None
    put(dav, path="/v1/buckets/box/objects/d/x", x_atoll_meta_full="x" * 2040)
    assert patch(dav, TIME, "box/d/x") == patch(dav, TIME, "box/d") == [403]
    assert patch(dav, WINDOWS, "box/d") == [200, 200]


def test_a_patch_changes_only_the_time_and_needs_the_right_to_destroy(drive, editor, monkeypatch):
    """Goal: DAVTIME-1."""
    put(drive, path="/v1/buckets/box/objects/a", x_atoll_meta_by="me", x_atoll_tags="a=b")
    old = head_of(drive)
    assert patch(drive, TIME, key=editor[1]) == [403]
    patch(drive, WINDOWS, key=editor[1])
    assert head_of(drive) == old
    monkeypatch.setattr(patches, "JUST_STORED_S", -1)
    assert patch(drive, TIME) == [200]
    assert head_of(drive) == old._replace(metadata={"by": "me", "mtime": THEN})
    deny(drive, "DeleteObjectVersion")
    assert patch(drive, "<lastmodified>5</lastmodified>") == [403]


def test_a_locked_version_gets_its_time_once(drive):
    retain(drive)
    put(drive)
    assert patch(drive, TIME) == [200]
    assert patch(drive, "<lastmodified>5</lastmodified>") == [403]
    assert head_of(drive).metadata == {"mtime": THEN} and fields.LOCK.of(head_of(drive).more)


def test_a_patch_leaves_a_concurrent_write_alone(dav, monkeypatch):
    put(dav)
    before(monkeypatch, dav.objects, "set_metadata", lambda: dav.request("PUT", "box/a", b"theirs"))
    assert patch(dav, TIME) == 412
    assert (dav.ask("GET", "box/a").body, head_of(dav).metadata) == (b"theirs", None)


def test_policies_and_grants_bind(dav):
    key = dav.key_of(dav.ann, grants=[Grant("box", "", False, True)])
    assert [put(dav, path="box/d/a", key=key).status for _ in range(2)] == [201, 201]
    assert (
        dav.ask("GET", "box/d/a", key=key).status
        == dav.ask("PUT", "box/d/a", key=key, if_match='"x"').status
        == 403
    )
    deny(dav, "PutObject")
    assert dav.ask("PUT", "box/d/a").status == patch(dav, TIME, "box/d/a") == 403
    deny(dav, "GetObject")
    assert dav.ask("GET", "box/d/a").status == dav.ask("HEAD", "box/d/a").status == 403


def test_a_lock_taken_during_an_upload_stops_it_and_its_empty_file_leaves_no_version(
    drive, editor, monkeypatch
):
    info = (
        b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>'
    )
    tokens = []

    async def lock():
        tokens.append((await drive.request("LOCK", "box/a", info)).headers["lock-token"])

    before(monkeypatch, drive.objects, "write", lock)
    assert drive.ask("PUT", "box/a", b"late", key=editor[1]).status == 423
    put(drive, if_=f"({tokens[0]})")
    assert patch(drive, WINDOWS, key=editor[1]) == patch(drive, TIME) == 423
    assert patch(drive, WINDOWS) == [200, 200]  # as Office sends it, without the token
    assert sizes(drive) == [3]


def test_mkcol_takes_a_chunked_body_only_if_it_is_empty(dav):
    assert dav.ask("MKCOL", "box/d", chunks(b"x", b""), **CHUNKED).status == 415
    assert dav.ask("MKCOL", "box/d", chunks(b""), **CHUNKED).status == 201


def test_a_new_file_in_a_folder_costs_one_listing_and_five_reads(dav):
    """Goal: it reads the locks twice, the file, the folder's marker and the note of a save, but no bucket record."""
    assert dav.ask("MKCOL", "box/folder").status == 201
    put(dav, path="box/folder/first")
    replica = dav.contexts[0].replica
    pages, reads = replica.scans.counts["pages"], replica.registers.counts["reads"]
    put(dav, path="box/folder/second")
    assert (replica.scans.counts["pages"] - pages, replica.registers.counts["reads"] - reads) == (1, 5)
