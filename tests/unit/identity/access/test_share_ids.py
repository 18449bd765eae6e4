"""GUEST-8 on virtual time: a link or share opens its own file or folder, and never the next one of that name."""

import asyncio
import json
from contextlib import closing
from contextvars import Context
from urllib.parse import urlsplit

import pytest

from atoll.errors import Full
from peer.base.times import iso_time
from peer.identity.access import shared_folders
from peer.identity.access.share_ids import ShareIds
from peer.identity.accounts.records import Limits
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.commit import Commit
from peer.objects.heads import ENABLED, NEVER, SUSPENDED, Head
from peer.objects.lifecycle.rules import Lifecycle
from peer.objects.versions.locks import Lock
from tests.support.accounts.links import ENDED, Box


@pytest.fixture(params=[False, True], ids=["plain", "versions"])
def box(request):
    with closing(Box(request.param)) as cluster:
        yield cluster


@pytest.fixture
def versioned():
    with closing(Box(True)) as cluster:
        yield cluster


def give_id_of_0_36(
    box: Box, key: str = "a", share_id: bytes = b"8 bytes!", version: str | None = None
) -> None:
    """A link that is then made to the file is as 0.36 has left it, until its first use."""
    box.run(box.objects.set_share_id("box", key.encode(), version, share_id))


def test_a_link_to_the_null_version_ends_with_it():
    with closing(Box(False)) as box:
        box.put("a")
        link = box.share("a", version="null")
        box.delete("a")
        box.put("a", b"secret")
        assert box.opens(link) == ENDED


def test_shares_with_people_and_upload_links_end_too(box):
    _, bob = box.user("bob")
    for key in ("a", "d/a"):
        box.put(key)
    for name in ("a", "d/"):
        box.share(name, user="bob")
    inbox = box.share("d/", receive=100)

    def answers() -> list[int]:
        reads = [box.api("GET", f"/v1/buckets/box/objects/{key}", key=bob).status for key in ("a", "d/a")]
        return [*reads, box.ask("PUT", f"{inbox}/sent", b"x", key="").status]

    assert answers() == [200, 200, 201]
    box.delete(*box.names())
    for key in ("a", "d/a"):
        box.put(key, b"secret")
    assert answers() == [404, 404, ENDED]
    listed = json.loads(box.api("GET", "/v1/shares?people=true").body)["shares"]
    assert [share["files_gone"] for share in listed] == [True] * 3


def test_sharing_adds_no_version_and_needs_no_quota(versioned):
    box = versioned
    versions = [box.put(key) for key in ("a", "d/a")]
    box.run(box.accounts.users.change(box.ann.id, lambda user: user._replace(limits=Limits(1, 1))))
    box.run(asyncio.sleep(60))
    assert box.api("PUT", "/v1/buckets/box/objects/x", "x").status == 403
    assert box.opens(box.share("a")) == box.opens(box.share("d/"), "a") == b"old"
    entries = box.run(box.objects.versions("box")).entries
    assert [one.head.version for one in entries if one.key != b"d/"] == versions
    assert not Lock.of(box.run(box.objects.find("box", b"d/")).head.more).mode


def test_an_ended_link_gets_no_file_when_the_rest_of_its_shared_folder_is_deleted(box):
    for key in ("family/other", "family/scan.pdf"):
        box.put(key)
    folder, link = box.share("family/"), box.share("family/scan.pdf")
    box.delete("family/scan.pdf")
    box.put("family/scan.pdf", b"secret")
    box.delete("family/other")
    box.wait(20)
    assert (box.opens(link), box.opens(folder, "scan.pdf")) == (ENDED, b"secret")


@pytest.mark.parametrize("back_by", ["save", "restore", "namesake"])
def test_a_stored_file_with_the_id_of_its_folder_revives_only_its_own_links(versioned, back_by):
    """0.36.0 gives a folder's id to one of its files, also while it runs beside this version."""
    box = versioned

    def give_id_of_folder() -> None:
        share_id = box.run(box.objects.find("box", b"d/")).head.share_id
        assert box.run(box.objects.set_share_id("box", b"d/e/a", None, share_id)).share_id == share_id

    version = box.put("d/e/a")
    folder = box.share("d/")
    give_id_of_folder()
    link = box.share("d/e/a")
    box.put("d/e/a", b"new")
    assert box.opens(link) == b"new"
    assert box.ask("DELETE", "/dav/box/d/e/a").status == 204
    if back_by == "save":
        assert box.ask("PUT", "/dav/box/d/e/a", b"saved").status == 201
        box.put("d/e/a")
    elif back_by == "restore":
        box.copy("d/e/a", "d/e/a", version=version)
    else:
        box.put("d/e/a", b"secret")
        give_id_of_folder()
    box.wait(20)
    assert box.opens(link) == (ENDED if back_by == "namesake" else b"old")
    assert box.opens(folder, "e/a") != ENDED


@pytest.mark.parametrize("is_swept", [False, True])
@pytest.mark.parametrize("history", ["unchanged", "overwritten", "namesake"])
@pytest.mark.parametrize("has_folder_id", [False, True])
def test_a_link_of_0_36_opens_only_a_file_that_is_surely_its_own(
    box, has_folder_id, history, is_swept, monkeypatch
):
    """0.36.0 gave a folder's id to a file in it, and then to the next one. It recorded neither an age nor an end."""

    def store(content: bytes) -> None:
        box.put("d/e/a", content)
        if has_folder_id:
            share_id = box.run(box.objects.find("box", b"d/")).head.share_id
            give_id_of_0_36(box, "d/e/a", share_id)
        elif not link:
            give_id_of_0_36(box, "d/e/a")

    link = ""
    folder = box.share("d/")
    with monkeypatch.context() as release:
        release.setattr(Head, "overwriting", lambda new, old: new)
        store(b"own")
        link = box.share("d/e/a")
        if history == "namesake":
            box.delete("d/e/a")
        if history != "unchanged":
            store(b"own" if history == "overwritten" else b"secret")
    box.wait(62 if is_swept else 0.5)
    is_unprovable = history == "overwritten" and box.box.versioning == NEVER
    if history == "namesake" or is_unprovable:
        if not is_swept:  # otherwise the sweep alone must have checked it
            assert box.opens(link) == ENDED
        box.delete("d/")
        assert box.opens(link) == ENDED
    else:
        if not is_swept:  # otherwise the sweep alone must have checked it
            assert box.opens(link) == b"own"
        for method, name, body in [("PUT", "a", b"new"), ("DELETE", "a", b""), ("PUT", "a", b"saved")]:
            assert box.ask(method, f"/dav/box/d/e/{name}", body).status < 300
        assert box.opens(link) == box.opens(folder, "e/a") == b"saved"


@pytest.mark.parametrize("folder_is", ["still shared", "unshared", "shared anew"])
@pytest.mark.parametrize("shared", ["d/", "d/a"], ids=["folder", "partial prefix"])
@pytest.mark.parametrize("is_end_recorded", [False, True])
def test_a_link_of_0_36_stays_ended_although_its_folder_has_lost_its_marker(
    box, is_end_recorded, shared, folder_is
):
    def store(content: bytes) -> None:
        box.put("d/a", content)
        box.run(box.objects.set_share_id("box", b"d/a", None, folder_id))

    box.put("d/a")
    folder = urlsplit(
        json.loads(box.api("POST", "/v1/shares", {"bucket": "box", "prefix": shared}).body)["url"]
    ).path
    folder_id = box.run(box.objects.find("box", b"d/")).head.share_id
    store(b"own")
    link = box.share("d/a")
    box.delete("d/a")
    assert not is_end_recorded or box.opens(link) == ENDED
    store(b"secret")
    if folder_is != "still shared":
        box.run(box.accounts.links.revoke(box.ann.id, folder.rpartition("/")[2]))
    box.delete("d/")
    if folder_is == "shared anew":
        box.share("d/")
    assert box.opens(link) == ENDED
    box.wait(62)
    assert box.opens(link) == ENDED


@pytest.mark.parametrize("is_copied", [False, True])
def test_a_link_of_0_36_ends_if_a_null_version_may_hide_a_deletion(versioned, is_copied):
    box = versioned
    box.put("d/a")
    give_id_of_0_36(box, "d/a")
    link = box.share("d/a")
    box.run(box.objects.buckets.set_versioning("box", SUSPENDED))
    box.delete("d/a")
    box.put("d/a", b"secret")
    give_id_of_0_36(box, "d/a")
    if is_copied:
        box.copy("d/a", "d/a", version="null")
    assert box.opens(link) == ENDED


@pytest.mark.parametrize("made_by", ["this version", "0.36"])
@pytest.mark.parametrize("steps", ["restore", "restore put", "unmark put", "restore delete restore"])
def test_a_link_comes_back_although_its_restored_file_changes_before_the_next_use(versioned, steps, made_by):
    box = versioned
    version = box.put("a")
    if made_by == "0.36":
        give_id_of_0_36(box)
    link = box.share("a")
    marker = box.delete("a")
    assert box.opens(link) == ENDED
    for step in steps.split():
        if step == "restore":
            box.copy("a", "a", version=version)
            version = box.run(box.objects.find("box", b"a")).head.version
        elif step == "put":
            box.put("a")
        else:
            box.delete("a", version=marker if step == "unmark" else None)
    assert box.opens(link) == b"old"


def test_a_link_of_0_36_to_a_null_version_lives_below_an_older_delete_marker():
    with closing(Box(False)) as box:
        box.put("a")
        box.run(box.objects.buckets.set_versioning("box", ENABLED))
        box.delete("a")
        give_id_of_0_36(box, version="null")
        link = box.share("a", version="null")
        assert box.opens(link) == b"old"


def test_a_link_comes_back_with_a_file_from_a_backup_that_is_then_overwritten():
    with closing(Box(False)) as box:
        box.put("a")
        link = box.share("a")
        saved_id = box.run(box.objects.find("box", b"a")).head.share_id
        box.delete("a")
        assert box.opens(link) == ENDED
        box.put("a")
        box.run(box.objects.set_share_id("box", b"a", None, saved_id))
        box.put("a", b"new")
        assert box.opens(link) == b"new"


@pytest.mark.parametrize("is_used", [False, True])
@pytest.mark.parametrize("way", ["restore", "delete and restore", "remove what is newer"])
def test_a_link_of_0_36_gets_no_earlier_file_with_the_same_id(versioned, way, is_used):
    box = versioned
    secret = box.put("a", b"secret")
    give_id_of_0_36(box)
    newer = [box.delete("a"), box.put("a")]
    give_id_of_0_36(box)
    link = box.share("a")
    if is_used or way == "remove what is newer":  # that leaves no trace, so only an earlier check helps
        assert box.opens(link) == b"old"
    if way == "remove what is newer":
        for version in newer:
            box.delete("a", version=version)
    else:
        if way == "delete and restore":
            box.delete("a")
        box.copy("a", "a", version=secret)
    assert box.opens(link) == ENDED


def test_all_links_of_0_36_to_a_file_keep_it_and_its_earlier_versions(versioned):
    box = versioned
    box.put("a", b"first")
    give_id_of_0_36(box)
    links = [box.share("a") for _ in range(3)]
    second = box.put("a", b"second")
    assert box.opens(links[0]) == box.opens(links[1]) == b"second"
    box.delete("a", version=second)
    assert [box.opens(link) for link in links] == [b"first"] * 3


@pytest.mark.parametrize("is_namesake", [False, True])
def test_a_link_of_0_36_is_checked_before_it_follows_a_rename(box, is_namesake):
    box.put("a")
    give_id_of_0_36(box)
    link = box.share("a")
    if is_namesake:
        box.delete("a")
        box.put("a", b"secret")
        give_id_of_0_36(box)
    assert box.ask("MOVE", "/dav/box/a", destination="/dav/box/b").status == 201
    assert box.opens(link) == (ENDED if is_namesake else b"old")


def test_a_link_of_0_36_survives_an_overwrite_during_its_check(box, monkeypatch):
    async def overwrite_first(*args, **more):
        monkeypatch.undo()
        await box.store("a", b"new")
        return await box.objects.set_share_id(*args, **more)

    box.put("a")
    give_id_of_0_36(box)
    link = box.share("a")
    monkeypatch.setattr(box.objects, "set_share_id", overwrite_first)
    assert box.opens(link) == box.opens(link) == b"new"


def test_a_link_of_0_36_works_on_full_disks(box, monkeypatch):
    async def full(*_, **__):
        raise Full("no room")

    box.put("a")
    give_id_of_0_36(box)
    link = box.share("a")
    monkeypatch.setattr(box.objects, "set_share_id", full)
    assert box.opens(link) == b"old"


def test_an_ended_link_gets_no_overwritten_namesake_to_which_0_36_gives_its_id(box):
    box.put("a")
    give_id_of_0_36(box)
    link = box.share("a")
    box.delete("a")
    for _ in range(2):
        box.put("a", b"secret")
    assert box.opens(link) == ENDED
    give_id_of_0_36(box)
    assert box.opens(link) == ENDED


@pytest.mark.parametrize("is_used", [False, True])
def test_an_emptied_folder_stays_shared_for_a_quarter_of_an_hour(box, is_used):
    box.put("d/sub/a")
    link, inner = box.share("d/"), box.share("d/sub/")
    for _ in range(2):
        box.delete("d/sub/a")
        box.wait(14.9)
        assert not is_used or box.opens(link, "sub/a") == box.opens(inner, "a") == 404
        box.put("d/sub/a", b"mirrored")
    assert box.opens(link, "sub/a") == box.opens(inner, "a") == b"mirrored"
    box.delete("d/sub/a")
    box.wait(18)
    assert box.names() == []
    box.put("d/sub/a", b"secret")
    assert box.opens(link, "sub/a") == box.opens(inner, "a") == ENDED
    assert box.opens(box.share("d/"), "sub/a") == b"secret" and box.opens(link, "sub/a") == ENDED


@pytest.mark.parametrize("why", ["restart", "too many"])
def test_an_emptied_folder_ends_although_its_deletion_was_not_noted(box, why, monkeypatch):
    box.put("d/a")
    link = box.share("d/")
    box.wait(3)
    if why == "restart":
        box.sweeps[0]._urgent = None
    else:
        monkeypatch.setattr(shared_folders, "MAX_NOTED", 0)
    box.delete("d/a")
    if why == "restart":
        box.run(box.start_sweep(0))
    box.wait(18)
    assert box.opens(link) == ENDED


def test_the_sweep_reads_no_objects_once_nothing_changes(box, monkeypatch):
    for key in ("d/a", "d/b", "e/a"):
        box.put(key)
    links = box.share("d/"), box.share("e/")
    box.delete("d/b", "e/a")
    box.wait(20)
    reads = []
    monkeypatch.setattr(box.objects, "in_bucket", lambda *asked: reads.append(asked))
    box.wait(150)
    monkeypatch.undo()
    assert not reads and box.sweeps[0].detail["passes"] >= 3
    assert [box.opens(link, "a") for link in links] == [b"old", ENDED]


def test_the_marker_that_sharing_made_goes_without_a_link_and_leaves_no_version(box):
    version = box.put("d/a")
    box.share("d/")
    box.run(box.accounts.links.revoke_all(box.ann.id))
    box.wait(20)
    assert box.names() == ["d/", "d/a"]
    box.delete("d/a", version=version)
    box.wait(18)
    assert not box.run(box.objects.versions("box")).entries


def test_the_marker_that_sharing_made_does_not_keep_its_bucket(box):
    version = box.put("d/a")
    link = box.share("d/")
    assert box.api("DELETE", "/v1/buckets/box").status == 409
    box.delete("d/a", version=version)
    assert box.api("DELETE", "/v1/buckets/box").status == 204
    box.bucket("box")
    box.put("d/a", b"secret")
    box.wait(20)
    assert box.names() == ["d/a"] and box.opens(link, "a") == 404


def test_a_folder_stays_shared_if_a_sync_deletes_only_its_marker(box):
    box.put("d/a")
    link = box.share("d/")
    box.put("d/b", b"later")
    box.delete("d/")
    assert box.opens(link, "b") == b"later"
    box.wait(4)
    box.delete("d/a")
    assert box.opens(link, "b") == b"later"


def test_a_folder_stays_shared_if_each_sync_deletes_its_marker_and_overwrites_every_file(box):
    box.put("d/a")
    link = box.share("d/")
    for night in (b"first", b"second", b"third"):
        box.delete("d/")
        box.put("d/a", night)
        assert box.opens(link, "a") == night
        box.wait(4)
    box.delete("d/", "d/a")
    for _ in range(2):
        box.put("d/a", b"secret")
    assert box.opens(link, "a") == ENDED


@pytest.mark.parametrize("by", ["mirror", "rename", "0.36"])
def test_a_folder_whose_files_are_all_newer_than_its_link_outlives_its_marker(box, by, monkeypatch):
    box.put("d/a")
    link, folder = box.share("d/"), "d/"
    if by == "mirror":
        box.delete("d/a")
        box.put("d/a")
    elif by == "rename":
        folder = "e/"
        assert box.ask("MOVE", "/dav/box/d/", destination="/dav/box/e/").status == 201
    else:
        box.wait(3)
        with monkeypatch.context() as release:
            release.setattr(Head, "overwriting", lambda new, old: new)
            box.put("d/a")
        box.sweeps[0]._urgent = None
        box.run(box.start_sweep(0))
    box.wait(3)
    box.delete(folder)
    box.put(f"{folder}a", b"new")
    assert box.opens(link, "a") == b"new"


def test_a_marker_that_sharing_made_gives_no_age_to_the_next_folder(box):
    box.put("d/sub/a")
    box.share("d/sub/")
    link = box.share("d/")
    box.delete("d/", "d/sub/a")
    box.put("d/sub/", b"")
    box.put("d/secret", b"secret")
    assert box.opens(link, "secret") == ENDED


@pytest.mark.parametrize("has_own_marker", [False, True])
def test_a_folder_outlives_its_marker_by_a_newer_file_that_the_sweep_has_seen(box, has_own_marker):
    for key in ("d/", "d/a") if has_own_marker else ("d/a",):
        box.put(key, b"")
    link = box.share("d/")
    box.put("d/b", b"newer")
    box.put("d/c")
    box.delete("d/c")
    box.wait(3)
    box.delete("d/a", "d/")
    assert box.opens(link, "b") == b"newer"


def test_a_use_during_the_deletion_of_a_folder_does_not_keep_it_shared(box):
    keys = [f"d/{number}" for number in range(10)]
    for key in keys:
        box.put(key)
    link = box.share("d/")
    for key in ("d/", *keys):
        assert box.opens(link, "9") == b"old"
        box.delete(key)
        box.wait(0.4)
    box.put("d/9", b"secret")
    assert box.opens(link, "9") == ENDED


SAVES = {
    "delete and rename": ["PUT a.tmp", "DELETE a", "MOVE a.tmp a"],
    "delete and put": ["DELETE a", "PUT a"],
    "set aside": ["PUT a.tmp", "MOVE a a~", "MOVE a.tmp a", "DELETE a~"],
    "placeholder": ["DELETE a", "EMPTY a", "PUT a"],
}


@pytest.mark.parametrize("save", SAVES)
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_link_shows_a_restored_version_from_before_saves_and_the_sharing(versioned, save, is_deleted):
    box = versioned
    secret = box.put("a", b"secret")
    box.delete("a")
    first = box.put("a", b"first")
    for method, name, *to in map(str.split, SAVES[save] * 2):
        headers = {"destination": f"/dav/box/{to[0]}"} if to else {}
        body = b"saved" if method == "PUT" else b""
        assert box.ask(method.replace("EMPTY", "PUT"), f"/dav/box/{name}", body, **headers).status < 300
    link = box.share("a")
    if is_deleted:
        box.delete("a")
    box.copy("a", "a", version=first)
    assert box.opens(link) == b"first"
    box.copy("a", "a", version=secret)
    assert box.opens(link) == ENDED


@pytest.mark.parametrize("first", ["saved", "deleted"])
def test_a_save_takes_no_links_of_a_file_that_had_its_name_a_moment_ago(box, first):
    box.put("a")
    link = box.share("a")
    assert box.ask("DELETE", "/dav/box/a").status == 204
    if first == "saved":
        assert box.ask("PUT", "/dav/box/a", b"saved").status == 201
        box.delete("a")
    else:
        box.put("a", b"secret")
        assert box.ask("DELETE", "/dav/box/a").status == 204
    assert box.ask("PUT", "/dav/box/a", b"secret").status == 201
    assert box.opens(link) == ENDED


def test_a_peer_that_has_seen_a_link_end_follows_its_restored_file():
    with closing(Box(True, peers=2)) as box:
        version = box.put("a")
        link = box.share("a")
        box.delete("a")
        assert [box.ask("GET", link, key="", at=1).status for _ in range(2)] == [ENDED, ENDED]
        box.copy("a", "a", version=version)
        assert box.ask("MOVE", "/dav/box/a", destination="/dav/box/b").status == 201
        assert box.ask("GET", link, key="", at=1).body == b"old"


def test_a_link_shows_a_version_from_before_the_sharing_when_the_newer_one_is_removed(versioned):
    box = versioned
    box.put("a", b"first")
    second = box.put("a", b"second")
    link = box.share("a")
    box.delete("a", version=second)
    assert box.opens(link) == b"first"


def test_the_restore_of_an_earlier_file_does_not_take_over_the_link_of_a_later_one(versioned):
    box = versioned
    secret = box.put("a", b"secret")
    box.delete("a")
    first = box.put("a", b"first")
    box.put("a", b"second")
    link = box.share("a")
    box.copy("a", "a", version=first)
    assert box.opens(link) == b"first"
    box.copy("a", "a", version=secret)
    assert box.opens(link) == ENDED


def test_a_restored_file_does_not_open_the_next_folder_of_that_name(versioned):
    box = versioned
    version = box.put("d/a")
    link = box.share("d/")
    box.delete("d/", "d/a")
    box.put("d/other", b"secret")
    box.copy("d/a", "d/a", version=version)
    assert box.opens(link, "other") == ENDED


def test_a_folder_is_not_revived_with_files_that_came_and_went_while_it_was_deleted(versioned):
    box = versioned
    versions = {"d/a": box.put("d/a")}
    link = box.share("d/")
    versions = {"d/": box.run(box.objects.find("box", b"d/")).head.version} | versions
    box.delete("d/", "d/a")
    versions["d/other"] = box.put("d/other", b"secret")
    box.delete("d/other")
    assert box.opens(link) == ENDED
    for key, version in versions.items():
        box.copy(key, key, version=version)
    assert box.opens(link, "other") == ENDED


def test_a_folder_that_a_client_made_or_keeps_stays_shared_while_it_is_empty(box):
    for key in ("made/", "made/a", "mounted/a"):
        box.put(key, b"")
    links = {name: box.share(name) for name in ("made/", "mounted/", "new/")}
    box.delete("made/a")
    assert box.ask("DELETE", "/dav/box/mounted/a").status == 204
    box.wait(20)
    for name, link in links.items():
        box.put(f"{name}later", b"later")
        assert box.opens(link, "later") == b"later"


def test_who_may_only_read_cannot_create_a_folder_by_sharing_it(box):
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::box/*"}
    box.put("d/a")
    box.run(box.objects.rights.change("box", {"policy": json.dumps({"Statement": deny})}))
    refused = box.api("POST", "/v1/shares", {"bucket": "box", "prefix": "missing/"})
    assert refused.status == 404 and box.names() == ["d/a"]
    assert box.run(box.accounts.links.of(box.ann.id)) == []
    assert box.opens(box.share("d/"), "a") == b"old"


@pytest.mark.parametrize("by", ["copy", "removal"])
def test_a_restore_revives_a_link_but_not_for_the_files_of_another_folder(versioned, by):
    box = versioned
    for key in ("a", "d/a"):
        box.put(key)
    file, folder = box.share("a"), box.share("d/")
    versions = {one.key.decode(): one.head.version for one in box.run(box.objects.versions("box")).entries}

    def delete_and_restore(*meanwhile: str) -> None:
        markers = {key: box.delete(key) for key in versions}
        for key in meanwhile:
            box.put(key, b"secret")
        assert box.opens(file) == box.opens(folder) == ENDED
        for key, version in versions.items():
            box.copy(key, key, version=version) if by == "copy" else box.delete(key, version=markers[key])
        if by == "removal":
            box.wait(2)
        box.put("d/later", b"later")
        box.run(asyncio.sleep(10))

    delete_and_restore()
    assert [box.opens(file), box.opens(folder, "a"), box.opens(folder, "later")] == [b"old", b"old", b"later"]
    box.delete("d/later")
    delete_and_restore("d/other")
    assert [box.opens(file), box.opens(folder, "other")] == [b"old", ENDED]


def test_a_rewind_and_lifecycle_rules_leave_the_marker_of_a_shared_folder(versioned):
    box = versioned
    box.put("d/a")
    box.run(asyncio.sleep(5))
    then = box.run(box.objects.find("box", b"d/a")).head.modified_us + 2_000_000
    link = box.share("d/")
    box.put("d/a", b"new")
    asked = {"to": iso_time(then), "prefix": ""}
    asked["as_of"] = json.loads(box.api("POST", "/v1/buckets/box/rewind", asked).body)["as_of"]
    while after := json.loads(box.api("POST", "/v1/buckets/box/rewind", asked).body)["next"]:
        asked["after"] = after
    assert box.opens(link, "a") == b"old"
    rules = Lifecycle.parse({"rules": [{"expire": {"days": 1}}]})
    expiring = [
        key for key in (b"d/", b"d/a") if rules.expiry(key, box.run(box.objects.find("box", key)).head)
    ]
    assert expiring == [b"d/a"]


def test_the_sweep_ties_old_links_to_their_files_or_ends_them(box):
    for key in ("a", "d/a"):
        box.put(key)
    links = {name: box.old_link(name) for name in ("a", "d/", "vacant", "empty/")}
    box.wait(62)
    assert (box.opens(links["a"]), box.opens(links["d/"], "a")) == (b"old", b"old")
    links = {name: box.old_link(name) for name in links}
    box.wait(62)
    box.delete(*box.names())
    for key in ("a", "d/a", "vacant", "empty/a"):
        box.put(key, b"secret")
    assert [box.opens(link, "a" * name.endswith("/")) for name, link in links.items()] == [ENDED] * 4


def test_a_put_does_not_undo_a_deletion_that_comes_between_its_tries(box, monkeypatch):
    box.put("a")
    link, change, calls = box.share("a"), Commit._change, []

    async def change_after_deletion(self, versions, known, head, *rest):
        if head is not None and fields.SHARE_ID.of(head.more) and not calls:
            calls.append(await box.objects.delete("box", b"a"))
        return await change(self, versions, known, head, *rest)

    monkeypatch.setattr(Commit, "_change", change_after_deletion)
    box.put("a", b"secret")
    assert calls and box.opens(link) == ENDED


@pytest.mark.parametrize("name", ["d/a", "d/"])
def test_a_guest_gets_no_file_that_takes_the_name_after_the_check(box, name, monkeypatch):
    box.put("d/a")
    link, checked, calls = box.share(name), ShareIds.checked, []

    async def check_then_replace(self, link):
        result = await checked(self, link)
        if not calls:
            calls.append(asyncio.create_task(replace(), context=context))
            await calls[0]
        return result

    async def replace() -> None:
        with as_system():
            for key in (b"d/", b"d/a"):
                await box.objects.delete("box", key)
            await box.store("d/a", b"secret")

    context = Context()
    monkeypatch.setattr(ShareIds, "checked", check_then_replace)
    assert box.opens(link, "a" * name.endswith("/")) == ENDED


def test_on_full_disks_links_work_and_end_without_a_record(box, monkeypatch):
    for key in ("a", "b"):
        box.put(key)
    link, old = box.share("a"), box.old_link("b")
    box.delete("a")
    box.put("a", b"secret")

    async def full(*_):
        raise Full("the disks are full")

    monkeypatch.setattr(box.accounts.links, "relocate", full)
    monkeypatch.setattr(box.objects, "set_share_id", full)
    assert (box.opens(link), box.opens(old)) == (ENDED, b"old")


def test_a_move_merges_two_shared_folders(versioned):
    box = versioned
    for key in ("d/a", "e/b"):
        box.put(key)
    box.put("f/", b"")
    source, target = box.share("d/"), box.share("e/")
    assert box.ask("MOVE", "/dav/box/d/", destination="/dav/box/e/").status == 204
    assert (box.opens(source), box.opens(target, "a")) == (ENDED, b"old")
    steps = [{"key": "e/", "to_key": "f/"}]
    assert box.api("POST", "/v1/moves", {"id": "1" * 16, "bucket": "box", "steps": steps}).status < 300
    box.run(asyncio.sleep(10))
    assert box.names() == ["f/", "f/a", "f/b"]
