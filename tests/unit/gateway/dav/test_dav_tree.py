"""MKCOL, DELETE, COPY and MOVE on virtual time, in a bucket with versions."""

import asyncio
import contextvars
import json
from contextlib import closing

import pytest

from peer.gateway.dav import failures, folders
from peer.gateway.dav.guard import Guard
from peer.gateway.http.headers import http_time
from peer.identity.access.gate import Permit
from peer.identity.access.rules import POLICY
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.records import ACTIVE, DISABLED, UNNARROWED, Limits
from peer.identity.accounts.users import NewUser
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.heads import ENABLED
from peer.objects.saves import sets_aside
from peer.objects.versions.locks import LOCK, Default, Lock
from peer.services.moves import runner
from tests.support.dav.inside import InsideDav
from tests.support.objects.world import Body
from tests.support.s3.inside import exchange

WISH = b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>'
TREE = ["a/1", "a/2", "a/3", "a/deep/4"]
MOVED = [f"b{key[1:]}" for key in TREE]


class Drive(InsideDav):
    def __init__(self, peers: int = 1) -> None:
        super().__init__(peers)
        self.box = self.run(self.objects.buckets.set_versioning("box", ENABLED))

    def store(self, key: str, data: bytes, **more):
        return self.objects.put("box", key.encode(), Body(data), size=len(data), content_type="a/b", **more)

    def fill(self, *keys: str) -> None:
        for key in keys:
            self.run(self.store(key, key.encode()))

    def send(self, line: str, **more):
        """`MOVE a b`; names are in box, unless they begin with a slash."""
        method, *names = line.split()
        paths = [f"/dav{name}" if name[0] == "/" else f"/dav/box/{name}" for name in names]
        return self.request(method, paths[0], **dict(zip(["destination"], paths[1:], strict=False)), **more)

    def do(self, line: str, **more) -> int:
        return self.run(self.send(line, **more)).status

    def versions(self, bucket: str = "box"):
        """Without the markers that sharing has stored."""
        entries = self.run(self.objects.versions(bucket)).entries
        return [one for one in entries if not fields.IMPLIED.of(one.head.more)]

    def files(self, bucket: str = "box") -> list[str]:
        return [one.key.decode() for one in self.versions(bucket) if one.latest and not one.head.is_marker]

    def sizes(self) -> list[tuple[str, int]]:
        return [(one.key.decode(), one.head.size) for one in self.versions() if not one.head.is_marker]

    def deny(self, action: str, keys: str):
        rule = {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::box/{keys}"}
        return self.objects.rights.change("box", {POLICY: json.dumps({"Statement": [rule]})})

    def share(self, key: str, name: str = "eve", edit: bool = True) -> str:
        """Returns the access key of the recipient, who has the bucket of that name."""
        (user, secret), shares = self.user(name), self.accounts.shares
        self.bucket(name, user)
        target, to = LinkTarget(self.box, key.encode(), key.endswith("/")), self.run(shares.user_called(name))
        self.run(shares.create(self.ann.id, target, to, edit, 0, UNNARROWED))
        return secret


@pytest.fixture
def drive(monkeypatch, request):
    monkeypatch.setattr(folders, "KEYS_A_PAGE", 3)
    monkeypatch.setattr(runner, "FILES_PER_BATCH", 2)
    with closing(Drive(getattr(request, "param", 1))) as cluster:
        yield cluster


def once(monkeypatch, owner, name, act, call=1) -> None:
    """Await `act` before this call of a method."""
    method, calls = getattr(owner, name), []

    async def patched(*arguments):
        calls.append(None)
        if len(calls) == call:
            await act()
        return await method(*arguments)

    monkeypatch.setattr(owner, name, patched)


def as_root(work):
    async def act():
        with as_system():
            await work()

    return act


def test_a_refused_request_changes_nothing(drive):
    drive.fill(*TREE, "f", "g", "other/x")
    drive.run(drive.deny(["s3:DeleteObject", "s3:GetObject"], "a/deep/4"))
    viewer = {"key": drive.share("other/", edit=False)}
    assert drive.do("GET other/x", **viewer) == 200  # the first use ties the share to its folder
    before = drive.versions()
    for status, lines, more in [
        (405, "MKCOL a, MKCOL f/, MKCOL /box", {}),
        (409, "MKCOL no/a, MOVE f no/f, COPY other no/a", {}),
        (415, "MKCOL new", {"body": b"x"}),
        (403, "MKCOL /new, DELETE /box, DELETE /, MOVE /box /new, MOVE other /box", {}),
        (403, "MOVE f f, COPY other other/in, MOVE other/x other", {}),
        (403, "DELETE a, MOVE a b, MOVE a f, COPY a b, MOVE f a, MOVE a/deep/4 other", {}),
        (403, "DELETE other, DELETE other/x, MOVE other/x /eve/x, COPY f /eve/x, DELETE no, MKCOL a", viewer),
        (404, "DELETE no, DELETE f/, DELETE oth, MOVE no f, COPY no other, MOVE f /eve/f", {}),
        (400, f"MOVE f, MOVE f ../x, MOVE other {'x' * 1023}", {}),
        (400, "DELETE other, MOVE other f, COPY other f", {"depth": "1"}),
        (400, "MOVE f g", {"overwrite": "no"}),
        (412, "MOVE f g, COPY f other, MOVE other a, COPY other f/", {"overwrite": "F"}),
        (412, "DELETE f, DELETE other, MOVE f other, COPY f g, MOVE other b, MKCOL b", {"if_match": '"x"'}),
    ]:
        for line in lines.split(", "):
            assert drive.do(line, **more) == status, line
    assert drive.versions() == before


def test_a_locked_file_keeps_its_whole_folder_in_place(drive):
    drive.fill(*TREE)
    drive.run(drive.objects.buckets.set_more(drive.box, LOCK, list(Default()), obeyed=True))
    drive.run(drive.store("a/z", b"x", lock=Lock(held=True)))
    assert drive.do("MOVE a b") == 403
    assert drive.files() == [*TREE, "a/z"]


def test_a_folder_is_copied_moved_and_deleted_without_its_neighbours(drive):
    drive.bucket("far")
    drive.fill(*TREE, "ab", "abc/1", "bb")
    assert [drive.do(line) for line in ("COPY a b", "MOVE a /far/a", "MKCOL c")] == [201] * 3
    assert (drive.files(), drive.files("far")) == (["ab", "abc/1", *MOVED, "bb", "c/"], TREE)
    assert drive.do("MOVE a /far/a") == 404
    assert (drive.do("COPY b d", depth="0"), drive.do("DELETE b")) == (201, 204)
    assert drive.files() == ["ab", "abc/1", "bb", "c/", "d/"]
    (batch,) = {fields.BATCH.of(one.head.more) for one in drive.versions()} - {None}
    assert batch.startswith("1.")
    assert drive.run(drive.contexts[0].mover.records.of(drive.ann.id)) == []


def test_folders_merge_and_other_kinds_are_replaced(drive):
    drive.fill("a/1", "b/1", "b/2", "f", "g")
    assert (drive.do("MOVE a b"), drive.do("MOVE b f")) == (204, 204)
    assert (drive.files(), drive.ask("GET", "box/f/1").body) == (["f/1", "f/2", "g"], b"a/1")
    assert [drive.do(line) for line in ("MOVE g f/", "COPY g f", "DELETE f/1", "DELETE f/2")] == [
        409,
        409,
        204,
        204,
    ]
    assert (drive.do("MOVE g f/"), drive.files()) == (204, ["f"])


def test_the_repeated_move_of_a_file_spares_a_folder_of_its_name(drive):
    drive.fill("a", "a/1")
    assert (drive.do("MOVE a b"), drive.do("MOVE a b"), drive.files()) == (201, 404, ["a/1", "b"])


def test_a_folder_outlives_its_last_file(drive):
    drive.fill("a/1", "b/1", "c/1", "c/2")
    assert [drive.do(line) for line in ("DELETE a/1", "MOVE b/1 1", "DELETE c/2")] == [204, 201, 204]
    assert drive.files() == ["1", "a/", "b/", "c/1"]


SAVES = {
    "Word": "PUT d/~WRD0.tmp, MOVE @ d/~WRL1.tmp, MOVE d/~WRD0.tmp @, DELETE d/~WRL1.tmp",
    "Excel": "PUT d/5A3F1000, MOVE @ d/9C0D22E1.tmp, MOVE d/5A3F1000 @, DELETE d/9C0D22E1.tmp",
    "KeePass": "PUT @.tmp, DELETE @, MOVE @.tmp @",
    "FolderSync": "PUT @.tacitpart, MOVE @.tacitpart @",
    "gedit": "PUT d/.goutputstream-X1, MOVE @ @~, MOVE d/.goutputstream-X1 @, DELETE @~",
    "vim": "MOVE @ @~, PUT @, DELETE @~",
}


@pytest.mark.parametrize("by_editor", [False, True])
def test_saving_keeps_history_and_shares_at_the_name_and_counts_once(drive, by_editor):
    drive.run(drive.store("d/a.txt", b"x"))
    viewer, key = drive.share("d/a.txt", "bob", edit=False), drive.share("d/") if by_editor else drive.key
    for size, (program, lines) in enumerate(SAVES.items(), 2):
        for line in lines.replace("@", "d/a.txt").split(", "):
            assert drive.do(line, key=key, body=b"x" * size * line.startswith("PUT")) in (201, 204), line
        assert drive.sizes() == [("d/a.txt", old) for old in range(size, 0, -1)], program
        assert drive.ask("GET", "box/d/a.txt", key=viewer).body == b"x" * size
        heads = [one.head for one in drive.versions() if one.key == b"d/a.txt"]
        assert heads[0].content_type == "text/plain"
        assert not any(head.has_moved for head in heads), "the page shows nothing behind such a marker"


def test_a_copy_that_was_set_aside_stays_if_it_is_the_last(drive):
    version = drive.run(drive.store("a", b"x")).version
    assert drive.do("MOVE a a~") == 201
    drive.run(drive.objects.delete("box", b"a", version=version))
    assert (drive.do("DELETE a~"), drive.sizes()) == (204, [("a~", 1)])


def test_a_copy_that_was_set_aside_stays_if_it_has_tags_that_the_original_lacks(drive):
    drive.run(drive.store("a", b"x"))
    assert drive.do("MOVE a a~") == 201
    drive.run(drive.objects.retag("box", b"a~", {"only": "here"}))
    assert (drive.do("DELETE a~"), drive.sizes()) == (204, [("a", 1), ("a~", 1)])


def test_which_moves_set_a_file_aside():
    for move in (b".rc .rc~", b"a.kdbx a.old.kdbx", b"a.py a.py___jb_old___", b"a .a.sb-12345678-abcdef/a"):
        assert sets_aside(*move.split()), move
    for move in (b"a.mp4 b.mp4", b"a ab", b"a a.txt", b"a.txt x/a.txt", b".rc.tmp .rc", b"a.part a"):
        assert not sets_aside(*move.split()), move


@pytest.mark.parametrize(
    ("line", "raced"), [("DELETE a", "a"), ("MOVE a b", "a"), ("MOVE a b", "b"), ("COPY a b", "b")]
)
def test_conditions_hold_against_a_write_in_between(drive, monkeypatch, line, raced):
    etag = drive.run(drive.store("a", b"old")).etag
    once(monkeypatch, Permit, "guarded", as_root(lambda: drive.store(raced, b"new")))
    assert drive.do(line, if_match=f'"{etag}"', overwrite="F") in (409, 412)
    assert (drive.ask("GET", f"box/{raced}").body, drive.files()) == (b"new", sorted({"a", raced}))


def test_a_share_follows_its_folder_and_ends_with_it(drive):
    drive.fill(*TREE)
    eve = drive.share("a/")
    assert (drive.do("MOVE a b"), drive.do("GET b/1", key=eve)) == (201, 200)
    assert drive.do("DELETE b") == 204
    drive.fill("b/1")
    assert drive.do("GET b/1", key=eve) == 404


def test_the_share_of_a_disabled_user_hinders_no_move_and_follows_later(drive):
    drive.fill(*TREE)
    eve, users = drive.share("a/"), drive.accounts.users
    bob = drive.key_of(drive.run(users.create(NewUser("bob", tenant=drive.ann.tenant))))
    drive.run(users.set_state(drive.ann.id, DISABLED))
    assert (drive.do("MOVE a b", key=bob), drive.do("GET b/1", key=eve)) == (201, 404)
    drive.run(users.set_state(drive.ann.id, ACTIVE))
    assert drive.do("GET b/1", key=eve) == 200


def test_an_editor_works_in_and_out_of_a_share_and_destroys_nothing(drive):
    drive.fill("a/in/1")
    eve = drive.share("a/")
    for line in ("MOVE a/in a/x", "MOVE a/x /eve/x", "COPY /eve/x a/y", "MOVE /eve/x/1 a/1", "DELETE a/y"):
        assert drive.do(line, key=eve) in (201, 204), line
    assert [key for key, size in drive.sizes() if size] == ["a/1", "a/x/1", "a/y/1"]
    assert {fields.USER.of(one.head.more) for one in drive.versions() if one.key in (b"a/", b"a/1")} == {
        drive.ann.id
    }


@pytest.mark.parametrize("pause_s", [0, 20])
def test_a_slow_move_is_no_success_and_its_repetition_joins_it(drive, monkeypatch, pause_s):
    drive.fill(*TREE)
    monkeypatch.setattr(folders, "DEADLINE_S", 10)
    once(monkeypatch, runner.Run, "_move_batch", lambda: asyncio.sleep(15), call=3)
    assert (drive.do("MOVE a b"), drive.files()) == (503, TREE[2:] + MOVED[:2])
    for line in ("DELETE a", "DELETE b", "COPY a c", "MOVE b c"):
        assert drive.do(line) == 409, line
    drive.run(asyncio.sleep(pause_s))
    assert (drive.do("MOVE a b"), drive.files()) == (201, MOVED)


@pytest.mark.parametrize("drive", [3], indirect=True)
@pytest.mark.parametrize("pause_s", [5, 30], ids=["while it runs", "after its end"])
def test_a_client_that_hung_up_gets_the_result_when_it_repeats_a_move(drive, monkeypatch, pause_s):
    drive.fill(*TREE)
    once(monkeypatch, runner.Run, "_move_batch", lambda: asyncio.sleep(8), call=3)

    async def hang_up_and_repeat():
        sent = drive.encoded("MOVE", "box/a", destination="/dav/box/b")
        first = asyncio.create_task(
            exchange(drive.ports[0], sent, within_s=60), context=contextvars.Context()
        )
        await asyncio.sleep(pause_s)
        answer = await drive.send("MOVE a b", at=1)
        await first
        return answer.status

    assert (drive.run(hang_up_and_repeat()), drive.files()) == (201, MOVED)
    assert drive.do("MOVE a b") == 404


@pytest.mark.parametrize("drive", [3], indirect=True)
def test_a_move_is_repeated_at_another_peer_after_the_first_has_died(drive, monkeypatch):
    drive.fill(*TREE)
    monkeypatch.setattr(folders, "DEADLINE_S", 20)
    once(monkeypatch, runner.Run, "_move_batch", asyncio.Event().wait, call=3)
    assert drive.do("MOVE a b", at=1) == 503
    drive.world.peers[1].crash()
    assert (drive.do("MOVE a b"), drive.files()) == (201, MOVED)


@pytest.mark.parametrize("rest", ["MOVE a b", "MOVE a/3 b/3"])
def test_a_move_that_leaves_a_file_fails_and_protects_both_folders(drive, monkeypatch, rest):
    drive.fill(*TREE)
    once(monkeypatch, runner.Run, "_move_batch", as_root(lambda: drive.store("a/3", b"new")))
    assert [drive.do(line) for line in ("MOVE a b", "DELETE a", "DELETE b")] == [409] * 3
    assert drive.do(rest) in (201, 204)
    assert drive.files()[-4:] == MOVED
    assert drive.do("DELETE b") == 204


@pytest.mark.parametrize(("line", "files"), [("DELETE a", []), ("COPY a b", TREE + MOVED)])
def test_work_beyond_the_deadline_fails_and_is_continued(drive, monkeypatch, line, files):
    drive.fill(*TREE)
    monkeypatch.setattr(folders, "DEADLINE_S", 5)
    once(monkeypatch, Guard, "recheck_locks", lambda: asyncio.sleep(6), call=2)
    assert (drive.do(line), drive.do(line), drive.files()) == (503, 204, files)
    assert len(drive.versions()) == 2 * len(TREE)


@pytest.mark.parametrize("line", ["DELETE a", "COPY a b", "MOVE a b"])
def test_keys_beyond_the_first_check_are_judged_too(drive, monkeypatch, line):
    drive.fill(*TREE)
    monkeypatch.setattr(folders, "MAX_CHECKED", 1)
    drive.run(drive.deny(["s3:DeleteObject", "s3:GetObject"], TREE[-1]))
    assert drive.do(line) == 403
    assert TREE[-1] in drive.files() and MOVED[-1] not in drive.files()


def test_a_deletion_stops_when_its_key_is_revoked(drive, monkeypatch):
    drive.fill(*TREE)
    once(monkeypatch, Guard, "recheck_locks", lambda: drive.accounts.keys.revoke(drive.key.partition(":")[0]))
    assert drive.do("DELETE a") in (401, 403)
    assert drive.files() == TREE[3:]


def test_at_a_full_quota_renames_work_and_copies_do_not(drive):
    drive.fill(*TREE, "f.part")
    while drive.run(drive.accounts.counting.step()):
        pass
    drive.run(
        drive.accounts.tenants.change(drive.ann.tenant, lambda tenant: tenant._replace(limits=Limits(1)))
    )
    drive.run(asyncio.sleep(60))
    lines = "MOVE f.part f", "MOVE a b", "COPY b f", "COPY f b/1", "MOVE f f~"
    assert [drive.do(line) for line in lines] == [201, 201, 507, 507, 507]
    assert drive.files() == [*MOVED, "f"]


def test_a_joined_move_ends_the_locks_of_its_source_and_keeps_the_parent(drive, monkeypatch):
    drive.fill("top/a/1")
    held = {"If": f"({drive.run(drive.send('LOCK top/a/', body=WISH)).headers['lock-token']})"}
    monkeypatch.setattr(folders, "DEADLINE_S", 10)
    once(monkeypatch, runner.Run, "_move_batch", lambda: asyncio.sleep(15))
    assert [drive.do("MOVE top/a b", **held) for _ in range(2)] == [503, 201]
    assert (drive.files(), drive.do("MKCOL top/a")) == (["b/1", "top/"], 201)


def test_a_file_that_arrives_in_a_folder_while_that_is_replaced_stays(drive, monkeypatch):
    drive.fill("f")
    drive.do("MKCOL a")
    once(monkeypatch, Guard, "recheck_locks", as_root(lambda: drive.store("a/1", b"new")))
    assert drive.do("COPY f a") == 409 and "a/1" in drive.files()


@pytest.mark.parametrize("removal", ["DELETE a", "MOVE a a.bak", "MOVE a b", "COPY d a, DELETE a/"])
@pytest.mark.parametrize("who", ["the same device later", "another device"])
def test_a_share_does_not_open_the_next_file_of_its_name(drive, removal, who):
    drive.fill("a", "d/1")
    eve = drive.share("a", edit=False)
    assert all(drive.do(line) < 300 for line in removal.split(", "))
    drive.run(asyncio.sleep(61 * ("later" in who)))
    assert drive.do("PUT a", key=drive.key if "later" in who else drive.key_of(drive.ann)) == 201
    assert drive.do("GET a", key=eve) in (403, 404)
    assert (drive.do("GET b", key=eve) == 200) == (removal == "MOVE a b")


@pytest.mark.parametrize(("shared", "moved"), [("a/1", "a/1"), ("a/1", "a"), ("a/", "a")])
def test_a_share_does_not_follow_into_a_desktops_trash(drive, shared, moved):
    drive.fill("a/1", ".Trash-1000/a/old")
    eve = drive.share(shared, edit=False)
    assert drive.do("DELETE .Trash-1000/a" + "/old" * (moved != "a")) == 204
    assert drive.do(f"MOVE {moved} .Trash-1000/{moved}") == 201
    assert drive.do("GET .Trash-1000/a/1", key=eve) in (403, 404)


def test_a_share_outlasts_a_refused_deletion_and_a_save_that_locks_first(drive):
    drive.fill("a")
    eve = drive.share("a")
    assert (drive.do("DELETE a", if_match='"x"'), drive.do("PUT a"), drive.do("GET a", key=eve)) == (
        412,
        204,
        200,
    )
    assert (drive.do("DELETE a"), drive.do("LOCK a", body=WISH), drive.do("GET a", key=eve)) == (
        204,
        201,
        200,
    )


@pytest.mark.parametrize("lines", ["PUT @", *SAVES.values()])
def test_saving_keeps_tags_and_the_metadata_that_still_holds(drive, lines):
    metadata = {"by": "me", "md5chksum": "x", "s3cmd-attrs": "mtime:5", "mc-attrs": "mtime:5"}
    drive.run(drive.store("d/a.txt", b"x", tags={"secret": "yes"}, metadata=metadata))
    for line in lines.replace("@", "d/a.txt").split(", "):
        assert drive.do(line, body=b"new" * line.startswith("PUT")) in (201, 204), line
    head = drive.run(drive.objects.find("box", b"d/a.txt")).head
    assert (head.size, head.tags, head.metadata.keys() - {"mtime"}) == (3, {"secret": "yes"}, {"by"})


@pytest.mark.parametrize("line", ["MOVE a /far/a", "MOVE a/1 /far/1"])
def test_versions_stay_when_files_move_to_a_bucket_without(drive, line):
    drive.bucket("far")
    drive.fill("a/1")
    assert drive.do(line) == 201 and ("a/1", 3) in drive.sizes() and "a/1" not in drive.files()
    assert not any(one.head.has_moved for one in drive.versions()), "the page shows it as deleted"
    assert "mtime" in drive.versions("far")[0].head.metadata


@pytest.mark.parametrize("line", ["PUT a", "MOVE b a", "COPY b a", "MOVE a a~", "DELETE a"])
def test_the_holder_of_a_lock_does_not_overwrite_a_change_from_elsewhere(drive, line):
    drive.fill("a", "b", "c")
    held = {"If": f"</dav/box/a> ({drive.run(drive.send('LOCK a', body=WISH)).headers['lock-token']})"}
    for own in ("PUT a", "COPY c a", "MOVE c a", "PUT a"):
        assert drive.do(own, body=b"x" * (own == "PUT a"), **held) == 204
    drive.run(drive.store("a", b"theirs"))
    assert (drive.do(line, **held), drive.ask("GET", "box/a").body) == (412, b"theirs")


@pytest.mark.parametrize("by", ["date", "lock"])
def test_a_date_and_a_lock_are_judged_at_the_commit(drive, monkeypatch, by):
    sent = {"if_unmodified_since": http_time(drive.run(drive.store("a", b"old")).modified_us)}
    if by == "lock":
        sent = {"If": f"({drive.run(drive.send('LOCK a', body=WISH)).headers['lock-token']})"}
    drive.run(asyncio.sleep(2))
    once(monkeypatch, Guard, "recheck_locks", as_root(lambda: drive.store("a", b"theirs")))
    assert (drive.do("PUT a", body=b"x", **sent), drive.ask("GET", "box/a").body) == (412, b"theirs")


@pytest.mark.parametrize("forgotten", ["in memory", "in the cluster"])
def test_rclone_cannot_delete_a_file_just_after_a_failed_upload(drive, monkeypatch, forgotten):
    drive.fill("a")
    if forgotten == "in memory":
        monkeypatch.setattr(failures, "remember", lambda *_: None)
    else:
        monkeypatch.setattr(failures.Spellings, "keep", lambda *_: asyncio.sleep(0))
    agent = {"user_agent": "rclone/v1"}
    assert (drive.do("PUT a", body=b"x", content_length="2", **agent), drive.do("DELETE a", **agent)) == (
        400,
        409,
    )
    drive.run(asyncio.sleep(61))
    assert drive.do("DELETE a", **agent) == 204
