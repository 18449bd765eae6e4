"""GUEST-8 on virtual time: a link or share opens its own file or folder, and never the next one of that name."""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import closing
from contextvars import Context
from urllib.parse import urlsplit

import pytest

from atoll.errors import Full
from peer.base.times import iso_time
from peer.identity.access import shared_folders
from peer.identity.access.share_ids import ShareIds
from peer.identity.accounts.links import LinkTarget
from peer.identity.accounts.records import Limits
from peer.identity.accounts.sweep import Sweep
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.commit import Commit
from peer.objects.heads import ENABLED
from peer.objects.lifecycle.rules import Lifecycle
from peer.objects.versions.locks import Lock
from tests.support.dav.inside import InsideDav
from tests.support.objects.world import Body

ENDED = 410


class Box(InsideDav):
    def __init__(self, versions: bool) -> None:
        super().__init__()
        if versions:
            self.box = self.run(self.objects.buckets.set_versioning("box", ENABLED))

    def store(self, key: str, data: bytes):
        return self.objects.put("box", key.encode(), Body(data), size=len(data), content_type="a/b")

    def put(self, key: str, data: bytes = b"old") -> str:
        self.run(asyncio.sleep(0.01))
        return self.run(self.store(key, data)).version

    def delete(self, *keys: str, version: str | None = None) -> str | None:
        self.run(asyncio.sleep(0.01))
        deleted = [self.run(self.objects.delete("box", key.encode(), version=version)) for key in keys]
        return deleted[0].version

    def api(self, method: str, path: str, body: object = None, **more):
        sent = b"" if body is None else json.dumps(body).encode()
        return self.ask(method, path, sent, authorization=f"Bearer {more.pop('key', self.key)}", **more)

    def copy(self, key: str, to_key: str, verb: str = "copy", **more) -> None:
        answer = self.api("POST", f"/v1/buckets/box/{verb}", {"key": key, "to_key": to_key, **more})
        assert answer.status == 200, answer

    def share(self, name: str, **more) -> str:
        """Return the path of a link."""
        body = {"bucket": "box", "prefix" if name.endswith("/") else "key": name, **more}
        answer = self.api("POST", "/v1/shares", body)
        assert answer.status == 201, answer
        return urlsplit(json.loads(answer.body)["url"]).path

    def old_link(self, name: str) -> str:
        """A link without an id, as earlier versions and their backups have them."""
        target = LinkTarget(self.box, name.encode(), name.endswith("/"))
        return f"/s/{self.accounts.links.token_of(self.run(self.accounts.links.create(self.ann.id, target)))}"

    def opens(self, link: str, name: str = "") -> bytes | int:
        answer = self.ask("GET", f"{link}/{name}" if name else link, key="")
        return answer.body if answer.status == 200 else answer.status

    def names(self) -> list[str]:
        entries = self.run(self.objects.versions("box")).entries
        return [one.key.decode() for one in entries if one.latest and not one.head.is_marker]

    def sweep(self) -> None:
        peer, ids = self.world.peers[0], self.contexts[0].gate.share_ids

        async def one_pass() -> None:
            sweep = Sweep(peer.replica, peer.rows, [ids.sweep_rule(self.accounts)])
            while not sweep.detail["passes"]:
                sweep.start()
                await sweep.step()
            assert not sweep.last_error and not sweep.detail["removed"]

        self.run(one_pass())
        self.run(asyncio.sleep(10))  # until cached links expire


@pytest.fixture(params=[False, True], ids=["plain", "versions"])
def box(request):
    with closing(Box(request.param)) as cluster:
        yield cluster


@pytest.fixture
def versioned():
    with closing(Box(True)) as cluster:
        yield cluster


def test_a_link_opens_exactly_its_file_after_any_steps(box):
    """A model says which file has each name. The link is opened only now and then, since a use records its end."""
    rng, names = random.Random(1), ["a", "b"]
    files: dict[str, tuple[int, bytes]] = {}  # name -> (identity, content)
    links: list[tuple[str, str, int]] = []
    for step in range(120):
        name, other = rng.sample(names, 2)
        action, content = (
            rng.choice(["put", "put", "delete", "copy", "move", "rename", "share"]),
            b"%d" % step,
        )
        if action == "put":
            box.put(name, content)
            files[name] = files.get(name, (step,))[0], content
        elif name not in files:
            continue
        elif action == "share":
            links = [*links[-2:], (box.share(name), name, files[name][0])]
        elif action == "delete":
            box.delete(name)
            del files[name]
        else:
            how = {} if action == "copy" else {"verb": "move", "rename": action == "rename"}
            box.copy(name, other, **how)
            files[other] = (
                files.get(other, (step,))[0],
                (files[name] if action == "copy" else files.pop(name))[1],
            )
        for link, shared, identity in links if rng.random() < 0.3 else ():
            now = files.get(shared, (-1, b""))
            assert box.opens(link) == (now[1] if now[0] == identity else ENDED), step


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


@pytest.mark.parametrize("noticed_by", ["deletion", "use", "sweep"])
def test_a_folder_ends_although_a_program_leaves_the_marker_that_sharing_made(box, noticed_by):
    box.put("d/sub/a")
    link, inner = box.share("d/"), box.share("d/sub/")
    box.put("d/b")
    box.delete("d/sub/a")
    assert box.opens(link, "b") == b"old"
    if noticed_by != "deletion":  # its peer has died
        box.objects.report_shared_deletions(None)
    box.delete("d/b")
    if noticed_by == "use":
        assert box.opens(link) == box.opens(inner) == ENDED
    elif noticed_by == "sweep":
        box.sweep()
    assert box.names() == []
    box.put("d/sub/a", b"secret")
    assert box.opens(link, "sub/a") == box.opens(inner, "a") == ENDED
    assert box.opens(box.share("d/"), "sub/a") == b"secret" and box.opens(link, "sub/a") == ENDED


def test_the_marker_goes_with_the_last_file_in_any_order(box, monkeypatch):
    """Goal: GUEST-9, with several pages, and with deletions, moves and overwrites at the same time."""
    monkeypatch.setattr(shared_folders, "SAMPLE_SIZE", 3)
    rng = random.Random(2)

    async def remove(key: str) -> None:
        await asyncio.sleep(rng.random() / 100)
        how = rng.choice(["delete", "overwrite", "rename", "remove"])
        if how == "overwrite":
            await box.store(key, b"new")
        found = await box.objects.find("box", key.encode())
        if how == "rename":
            await box.objects.renames.rename(found, "box", b"out")
        else:
            version = found.head.version if how == "remove" else None
            await box.objects.delete("box", key.encode(), version=version)

    async def remove_all(keys: list[str]) -> None:
        await asyncio.gather(*map(remove, keys))

    for round in range(6):
        keys = [f"{round}/{name}" for name in ("a", "b", "c/1", "c/2", "d", "e", "f")]
        for key in keys:
            box.put(key)
        links = box.share(f"{round}/"), box.share(f"{round}/c/")
        rng.shuffle(keys)
        box.run(remove_all(keys[:-1]))
        assert f"{round}/" in box.names()
        box.run(remove_all(keys[-1:]))
        assert [key for key in box.names() if key != "out"] == []
        secret = box.put(f"{round}/c/1", b"secret")
        assert box.opens(links[0], "c/1") == box.opens(links[1], "1") == ENDED
        box.delete(f"{round}/c/1", version=secret)


def test_a_folder_stays_shared_if_a_sync_deletes_only_its_marker(box):
    box.put("d/a")
    link = box.share("d/")
    for content in (b"first", b"second"):
        box.put("d/a", content)
        box.delete("d/")
        assert box.opens(link, "a") == content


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


def test_a_folder_ends_with_an_earlier_file_that_was_restored_over_its_witness(versioned):
    box = versioned
    earlier = box.put("d/a")
    box.delete("d/a")
    box.put("d/a")
    link = box.share("d/")
    box.copy("d/a", "d/a", version=earlier)
    box.delete("d/a")
    box.put("d/a", b"secret")
    assert box.opens(link, "a") == ENDED


def test_a_restored_witness_does_not_open_the_next_folder_of_that_name(versioned):
    box = versioned
    witness = box.put("d/a")
    link = box.share("d/")
    box.delete("d/a")
    box.put("d/other", b"secret")
    box.copy("d/a", "d/a", version=witness)
    assert box.opens(link, "other") == ENDED


def test_a_folder_is_not_revived_with_files_that_came_and_went_while_it_was_deleted(versioned):
    box = versioned
    versions = {"d/a": box.put("d/a")}
    link = box.share("d/")
    versions = {"d/": box.run(box.objects.find("box", b"d/")).head.version} | versions
    box.delete("d/a")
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
    box.sweep()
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
            box.sweep()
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
    box.sweep()
    assert (box.opens(links["a"]), box.opens(links["d/"], "a")) == (b"old", b"old")
    links = {name: box.old_link(name) for name in links}
    box.sweep()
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
