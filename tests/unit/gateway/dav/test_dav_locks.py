"""WebDAV locks and the If header (DAVLOCK-1 to DAVLOCK-4)."""

import asyncio
from contextlib import closing

import pytest

from atoll.errors import Corrupt, Full, UnknownOutcome
from peer.gateway.dav import locktable, placeholders
from peer.gateway.dav.locktable import BucketLocks, Lock, LockTable
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.records import UNNARROWED, Grant, Recipient, encode
from peer.identity.accounts.sweep import Sweep
from peer.objects.heads import ENABLED
from tests.support.dav.inside import InsideDav
from tests.support.dav.locks import lockinfo

FILE = "box/d/a"
DISCOVER = b'<propfind xmlns="DAV:"><prop><lockdiscovery/></prop></propfind>'


class Drive(InsideDav):
    def __init__(self, peers: int = 1) -> None:
        super().__init__(peers)
        self.table = LockTable(self.contexts[0].replica)
        self.run(self.objects.buckets.set_versioning("box", ENABLED))
        assert self.status("MKCOL", "box/d") == self.put() == 201

    def status(self, *request, **more) -> int:
        return self.ask(*request, **more).status

    def put(self, path: str = FILE, **more) -> int:
        return self.status("PUT", path, b"text", **more)

    def lock(self, path: str = FILE, scope: str = "exclusive", **more) -> str:
        answer = self.ask("LOCK", path, lockinfo(scope), **more)
        assert answer.status in (200, 201), answer
        return answer.headers["lock-token"]

    def recipient(self, name: str, key: bytes = b"d/", *, edit: bool = True) -> str:
        user, credentials = self.user(name)
        target = LinkTarget(self.box, key, key.endswith(b"/"))
        self.run(self.accounts.shares.create(self.ann.id, target, Recipient(user.id), edit, 0, UNNARROWED))
        return credentials

    def wait(self, seconds: float) -> None:
        for peer in self.world.peers:
            peer.env.skew_s += seconds

    def during_upload(self, *request, **more) -> None:
        """Send this request after the first checks of the next PUT."""

        async def write(*arguments):
            del self.objects.write
            assert (await self.request(*request, **more)).status < 300
            return await self.objects.write(*arguments)

        self.objects.write = write

    @property
    def row(self) -> BucketLocks | None:
        return self.run(self.table.get(self.box.id))


@pytest.fixture
def drive():
    with closing(Drive()) as drive:
        yield drive


@pytest.fixture
def three():
    with closing(Drive(3)) as drive:
        yield drive


def test_a_lock_binds_every_change_by_webdav_and_nothing_else(drive) -> None:
    token = drive.lock()
    assert drive.put("box/d/ab") == 201 and drive.put() == 423
    for path in (FILE, "box/d", "box/d/"):
        assert drive.status("DELETE", path) == drive.status("MOVE", path, destination="/dav/box/e") == 423
    for method in ("COPY", "MOVE"):
        assert drive.status(method, "box/d/ab", destination=f"/dav/{FILE}") == 423
    for header in (f"({token})", f"({token[1:-1]})", f"<https://proxy/dav/{FILE}> ({token})"):
        assert drive.put(if_=header) == 204
    assert drive.status("PUT", "/v1/buckets/box/objects/d/a", b"x") == drive.status("GET", FILE) == 200
    assert drive.put("box/d/ab", if_=f"({token})") == 412
    assert [drive.status("UNLOCK", path, lock_token=token[1:-1]) for path in ("box/d/ab", FILE, FILE)] == [
        409,
        204,
        409,
    ]
    assert drive.put() == 204 and drive.row is None


@pytest.mark.parametrize("method", ["COPY", "MOVE"])
@pytest.mark.parametrize("how", ["final slash", "twin file", "hidden folder"])
def test_a_lock_binds_however_the_destination_looks(drive, method, how) -> None:
    assert drive.status("MKCOL", "box/e") == drive.status("PUT", "box/e/a", b"other") == 201
    drive.lock()
    source, target, key = "box/e", "box/d", drive.key
    if how == "final slash":
        source, target = "box/e/a", f"{FILE}/"
    elif how == "twin file":
        assert drive.put("/v1/buckets/box/objects/d") == 200
    else:
        grants = [Grant("box", "e/", True, False), Grant("box", "", False, True)]
        key = drive.key_of(drive.ann, grants=grants)
    assert drive.status(method, source, destination=f"/dav/{target}", key=key) == 423
    assert drive.ask("GET", FILE).body == b"text"


@pytest.mark.parametrize(("depth", "overwriting"), [("0", 204), ("infinity", 423)])
def test_the_lock_of_a_folder(drive, depth, overwriting) -> None:
    token = drive.lock("box/d", depth=depth)
    assert drive.put() == overwriting and drive.put("box/dd") == 201
    assert drive.put("box/d/new") == drive.status("MKCOL", "box/d/new") == drive.status("DELETE", FILE) == 423
    assert drive.status("LOCK", "box/d/new", lockinfo()) == 423
    assert drive.status("DELETE", FILE, if_=f"</dav/box/d/> ({token})") == 204 and drive.row


@pytest.mark.parametrize("method", ["DELETE", "MOVE"])
@pytest.mark.parametrize("path", [FILE, "box/d"])
def test_locks_end_with_their_names(drive, method, path) -> None:
    header = f"</dav/{FILE}> ({drive.lock()})"
    drive.lock(path + "b")
    assert drive.status(method, path, destination="/dav/box/e", if_=header) in (201, 204)
    assert [f"box/{lock.key.decode()}" for lock in drive.row.locks] == [path + "b"]


@pytest.mark.parametrize(("first", "second"), [(FILE, "box/d"), ("box/d", FILE)])
def test_a_folder_and_its_file_conflict_in_either_order(drive, first, second) -> None:
    drive.lock(first)
    assert drive.status("LOCK", second, lockinfo("shared")) == 423


def test_one_of_the_shared_locks_is_enough(drive) -> None:
    for token in [drive.lock(scope="shared"), drive.lock("box/", "shared")]:
        assert drive.put(if_=f"({token})") == 204
    assert drive.put() == drive.status("LOCK", FILE, lockinfo()) == 423


@pytest.mark.parametrize("paths", [[FILE] * 3, [FILE, "box/d", "box"], ["box/new"] * 3])
def test_one_of_racing_locks_wins_and_outlives_its_peer(three, paths) -> None:
    async def race():
        return await asyncio.gather(
            *(three.request("LOCK", path, lockinfo(), at=at) for at, path in enumerate(paths))
        )

    statuses = [answer.status for answer in three.run(race())]
    assert min(statuses) < 300 and statuses.count(423) == 2
    winner = statuses.index(min(statuses))
    three.world.isolate(three.world.peers[winner])
    assert three.put(paths[0], at=winner - 1) == 423 and three.put(paths[0], at=winner) == 503


def test_a_lock_expires_unless_renewed_and_its_row_is_swept(drive) -> None:
    def swept():
        peer = drive.world.peers[0]
        sweep = Sweep(peer.replica, peer.rows, [drive.table.expiry])
        sweep.start()
        while drive.run(sweep.step()):
            pass
        return drive.row is None

    header = f"({drive.lock(timeout='Second-180')})"
    for wish in ("Infinite, Second-5", "Second-4100000000"):
        drive.wait(170)
        assert b"Second-3600" in drive.ask("LOCK", FILE, if_=header, timeout=wish).body
    drive.wait(3590)
    assert drive.put() == 423 and not swept()
    drive.wait(20)
    assert drive.put(if_=header) == drive.status("LOCK", FILE, if_=header) == 412
    assert drive.put() == 204 and swept()


@pytest.mark.parametrize("skew_s", [-86_400, 86_400])
def test_one_wrong_clock_ends_no_lock(three, skew_s) -> None:
    three.lock()
    env = three.world.peers[1].env
    right = env.clocks.offset(env.own_us())
    env.skew_s += skew_s
    env.clocks.begin(None)
    assert three.put(at=1) == 423
    assert three.status("LOCK", "box/b", lockinfo(), at=1) == 503
    env.clocks.compared([right, right], lone=False)
    env.call_later(1, lambda: setattr(env.clocks, "known", True))
    three.lock("box/b", at=1)
    assert three.put(at=1) == three.put() == three.put("box/b") == 423


def test_a_lock_from_the_far_future_is_void(drive) -> None:
    drive.wait(86_400)
    drive.lock()
    drive.wait(-86_400)
    assert drive.put() == 204


def test_locks_are_checked_again_after_the_upload(drive) -> None:
    token = drive.lock()
    drive.during_upload("UNLOCK", FILE, lock_token=token)
    assert drive.status("PUT", FILE, bytes(100_000), if_=f"({token})") == 412
    drive.during_upload("LOCK", "box/d", lockinfo())
    assert drive.status("PUT", FILE, bytes(100_000)) == 423 and drive.ask("GET", FILE).body == b"text"


def test_etags_are_judged_at_the_commit(drive) -> None:
    new, old = (drive.ask("PUT", FILE, body).headers["etag"] for body in (b"new", b"text"))
    assert drive.put(if_=f"([W/{old}])") == drive.put(if_=f"([{old}])", if_match=new) == 412
    for header, status in {
        f"([{old}])": 412,
        f"</dav/{FILE}> ([{old}])": 412,
        f"(Not [{new}])": 412,
        f"([{old}]) (<DAV:no-lock> [{new}])": 412,
        f"([{old}]) ([{new}])": 204,
        f"([{old}]) (Not <DAV:no-lock>)": 204,
    }.items():
        drive.put()
        drive.during_upload("PUT", FILE, b"new")
        assert drive.put(if_=header) == status, header


def test_the_header_does_not_tell_a_hidden_etag(drive) -> None:
    etag = drive.ask("HEAD", FILE).headers["etag"]
    key = drive.key_of(drive.ann, grants=[Grant("box", "", False, True)])
    for header in ("([{}])", "(Not [{}])"):
        assert (
            drive.put(key=key, if_=header.format(etag)) == drive.put(key=key, if_=header.format('"x"')) == 412
        )
    drive.lock("box/d/new", key=key)


def test_a_token_works_and_shows_only_for_its_user(drive) -> None:
    eve, token = drive.recipient("eve"), drive.lock()
    assert drive.put(key=eve, if_=f"({token}) (Not <DAV:no-lock>)") == 423
    assert drive.status("LOCK", FILE, key=eve, if_=f"({token})") == 412
    assert drive.status("UNLOCK", FILE, key=eve, lock_token=token) == 409
    for key in (drive.key, eve):
        text = drive.ask("PROPFIND", "box/d", DISCOVER, depth="1", key=key).body.decode()
        assert text.count("<D:activelock>") == 1
        assert (token[1:-1] in text) == ("Ann &amp; her" in text) == (key != eve)
    reading = drive.key_of(drive.ann, grants=[Grant("box", "", True, False)])
    assert drive.status("UNLOCK", FILE, key=reading, lock_token=token) == 403


def test_the_lock_of_a_reader_blocks_nobody(drive) -> None:
    key = drive.recipient("vic", edit=False)
    token = drive.lock(key=key)
    assert token[1:-1].encode() in drive.ask("LOCK", FILE, key=key, if_=f"({token})").body
    assert drive.row is None and drive.status("UNLOCK", FILE, key=key, lock_token=token) == 204
    assert drive.status("LOCK", "box/d/new", lockinfo(), key=key) == 403


def test_an_editor_locks_only_within_the_share(drive) -> None:
    eve, fay = drive.recipient("eve"), drive.recipient("fay", b"d/a")
    drive.lock("box/secret")
    for key, path in [(eve, ""), (eve, "box"), (eve, "box/secret"), (eve, "box/dd"), (fay, "box/d")]:
        assert drive.status("LOCK", path, lockinfo(), key=key) == 403
    assert drive.status("LOCK", FILE, lockinfo(), key=drive.user("sam")[1]) == 404
    drive.lock("box/d", "shared", key=eve)
    drive.lock(FILE, "shared", key=fay)
    assert len(drive.row.locks) == 3


def test_locks_are_bounded_for_each_user_and_bucket(drive, monkeypatch) -> None:
    monkeypatch.setattr(locktable, "MAX_USER_BYTES", 200)
    monkeypatch.setattr(locktable, "MAX_BUCKET_BYTES", 300)
    keys = [drive.key] * 3 + [drive.recipient("eve")] * 2
    assert [drive.status("LOCK", FILE, lockinfo("shared"), key=key) for key in keys] == [
        200,
        200,
        507,
        200,
        507,
    ]
    drive.wait(601)
    drive.lock()
    assert len(drive.row.locks) == 1


def test_a_refused_lock_changes_nothing(drive) -> None:
    rows = drive.s3.rows()
    for body in (b"", b"<", lockinfo("other"), lockinfo(owner="x" * 1025)):
        assert drive.status("LOCK", "box/new", body) == 400
    assert drive.status("LOCK", FILE, lockinfo(), depth="1") == drive.status("UNLOCK", FILE) == 400
    assert drive.status("LOCK", "box/" + "x/" * 600, lockinfo()) == 400
    assert drive.status("LOCK", "box/no/a", lockinfo()) == drive.status("LOCK", "box/no/", lockinfo()) == 409
    assert drive.status("UNLOCK", "", lock_token="<t>") in range(400, 500)
    assert drive.s3.rows() == rows and drive.put() == 204


def test_a_lock_that_fails_half_way_is_taken_back(drive, monkeypatch) -> None:
    async def full(*_):
        raise Full("no room")

    async def unanswered(*arguments, change=LockTable.change):
        await change(*arguments)
        raise UnknownOutcome("the answer was lost")

    monkeypatch.setattr(placeholders, "create", full)
    assert drive.status("LOCK", "box/new", lockinfo()) == 507 and drive.row is None
    monkeypatch.setattr(LockTable, "change", unanswered)
    assert drive.status("LOCK", FILE, lockinfo()) == 503 and drive.row is None


def test_the_stored_form(drive) -> None:
    row = BucketLocks([Lock(b"0123456789abcdef", b"the user", b"d/", True, False, "me", 7)])
    frozen = b"\x93\x01\x91\x97\xc4\x100123456789abcdef\xc4\x08the user\xc4\x02d/\xc3\xc2\xa2me\x07\xc0"
    assert encode(row) == frozen and drive.table.decode(frozen) == row
    with pytest.raises(Corrupt):
        drive.table.decode(b"\x93\x01\x91\x90\xc0")
