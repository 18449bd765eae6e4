"""A restore and `atoll backup check --from` against a real cluster's backup that has lost files (BACKUP-5)."""

import http.client
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pyrage
import pytest

from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.names import time_to_name
from peer.services.backup.target.store import TargetError
from tests import ROOT
from tests.support.backup.drills import Target, backed_up, claimed_at_target, site, succeed
from tests.support.cli.runner import Atoll, Ran
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import only
from tests.support.faults.wrong_clock import WrongClock
from tests.support.importing import other_stores
from tests.support.waiting import wait_until
from tools.restoring.formatting import datetime_to_us
from tools.restoring.offline.verifying import CheckCommand

LOST = [f"2026/{number:02}" for number in range(68)]
KEYS = 68 + 3 + 1 + 2
"""With three further objects, the bucket, and the records of accounts."""


@dataclass(frozen=True)
class Made:
    world: ClusterWorld
    target: Target
    then: str
    """Before `changed` was replaced and `gone` deleted."""

    def path(self, name: str) -> Path:
        return Path(self.target.address, name) if name.startswith(".") else self.target.path(name)

    def file(self, key: str, kind: str, at: int = -1) -> Path:
        return sorted(self.path(f"photos/{key}@").glob(f"*_{kind}_*"))[at]


def checking(target: Target) -> tuple[str, ...]:
    return ("backup", "check", *target.restore[2:])


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Made]:
    home = tmp_path_factory.mktemp("inventory")
    target = Target.folder(home)
    with site(home / "site") as world, world.client() as client:
        client.create_user("ann", password="correct horse", role="operator")
        client.create_bucket("photos", shards=1)
        for key in (*LOST, "stays", "changed", "gone"):
            client.put("photos", key, key.encode())
        succeed(world, *target.add)
        backed_up(world)
        assert any(Path(target.address, ".atoll/inventory").iterdir()), "it comes before the first claim"
        then = datetime.now(UTC).isoformat()
        client.put("photos", "changed", b"new")
        client.delete("photos", "gone")
        claimed_at_target(world, target)
        succeed(world, "backup", "check", "offsite")
        client.remove_backup("offsite")
        yield Made(world, target, then)


@pytest.fixture
def made(original: Made, tmp_path: Path) -> Made:
    shutil.copytree(original.target.address, tmp_path / "copy")
    return replace(original, target=replace(original.target, address=str(tmp_path / "copy")))


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    """It has no profile."""
    return Atoll(tmp_path, monkeypatch)


@pytest.fixture
def restore(made: Made, atoll: Atoll) -> Callable[..., Ran]:
    atoll.use_real(made.world, 0)
    return lambda *words: atoll(*made.target.restore, *words, "--into", "scratch", "--yes")


@pytest.fixture
def check(made: Made, atoll: Atoll) -> Callable[..., tuple[int, Any]]:
    def run(*words: str) -> tuple[int, Any]:
        ran = atoll(*checking(made.target), "-o", "json", *words)
        return ran.code, ran.json

    return run


def test_the_inventory_that_version_0_13_0_wrote_is_read(atoll: Atoll, tmp_path: Path) -> None:
    shutil.unpack_archive(ROOT / "tests/data/backup-1-inventory.tar.xz", tmp_path)
    check = checking(Target(str(tmp_path / "target"), tmp_path, ""))
    assert atoll(*check, "--all").code == 0
    shutil.rmtree(tmp_path / "target/photos/2026")
    ran = atoll(*check, "--all")
    assert ran.code == 10 and "photos/2026/ä b.jpg" in ran.out + ran.err


def test_a_restore_of_everything_says_what_is_missing(made: Made, atoll: Atoll, tmp_path: Path) -> None:
    for folder in (*(f"photos/{key}@" for key in LOST), ".accounts/1"):
        shutil.rmtree(made.path(folder))
    with site(tmp_path / "new") as new, new.client() as client:
        atoll.use_real(new, 0)
        assert atoll(*made.target.restore, "--dry-run").code == 7
        ran = atoll(*made.target.restore)
        assert ran.code == 7 and "68 in photos, 1 in accounts" in ran.err and "photos/2026/" in ran.err, (
            ran.err
        )
        assert [one.key for one in client.list("photos")] == ["changed", "stays"]
        assert atoll(*made.target.add, "--confirm", "--yes").code == 6


@pytest.mark.slow
def test_a_bucket_without_its_record_is_not_called_restored(made: Made, atoll: Atoll, tmp_path: Path) -> None:
    shutil.rmtree(made.path(".buckets"))
    with site(tmp_path / "new") as new, new.client() as client:
        atoll.use_real(new, 0)
        ran = atoll(*made.target.restore)
        assert ran.code == 7 and "the objects of photos are not restored" in ran.err, ran.err
        client.create_bucket("other")
        atoll(*made.target.restore, "photos", "--into", "other", "--yes")
        assert len(list(client.list("other"))) == len(LOST) + 2


def test_a_check_with_unreadable_inventories_does_not_say_nothing_wrong(made: Made, atoll: Atoll) -> None:
    for file in made.path(".atoll/inventory").iterdir():
        file.write_bytes(b"rot")
    ran = atoll(*checking(made.target))
    assert ran.code == 7 and "nothing wrong" not in ran.out


def test_a_part_is_judged_by_its_own_keys(made: Made, restore: Callable[..., Ran]) -> None:
    shutil.rmtree(made.path("photos/2026"))
    codes = {
        name: restore(f"photos/{name}").code
        for name in ("stays", "2026", "2026/", "2026/07", "202", "2026/0")
    }
    assert codes == {"stays": 0, "2026": 7, "2026/": 7, "2026/07": 7, "202": 3, "2026/0": 3}
    shutil.rmtree(made.path("photos"))
    shutil.rmtree(made.path(".buckets"))
    ran = restore("photos")
    assert ran.code == 7 and "70 in photos, 1 in the settings of buckets" in ran.err, ran.err


def test_a_time_is_judged_by_its_own_states(made: Made, restore: Callable[..., Ran]) -> None:
    for kind in ("record", "content"):
        made.file("changed", kind, 0).unlink()
    made.file("gone", "deleted").unlink()
    codes = [
        restore(f"photos/{key}", *at).code for key in ("changed", "gone") for at in ((), ("--at", made.then))
    ]
    assert codes == [0, 7, 7, 0]


def test_a_restore_says_since_when_it_cannot_tell(made: Made, restore: Callable[..., Ran]) -> None:
    assert "what was copied later cannot be noticed" in restore("photos/stays").err
    made.path(".atoll/pruned").mkdir(exist_ok=True)
    made.path(f".atoll/pruned/{time_to_name(datetime_to_us(datetime.now(UTC)))}").touch()
    assert "pruned since" in restore("photos/stays").err
    for file in made.path(".atoll/inventory").iterdir():
        file.write_bytes(b"rot")
    assert restore("photos/stays").code == 7
    shutil.rmtree(made.path(".atoll/inventory"))
    ran = restore("photos/stays")
    assert ran.code == 0 and "has no inventory" in ran.err, ran.err


def test_a_change_that_is_dated_in_the_future_is_not_passed_over_silently(
    made: Made, restore: Callable[..., Ran]
) -> None:
    removal = made.file("gone", "deleted")
    removal.rename(removal.with_name("2999" + removal.name[4:]))
    shutil.rmtree(made.path(".atoll/inventory"))
    ran = restore("photos/gone", "--at", datetime.now(UTC).isoformat())
    assert ran.code == 7 and "a wrong clock" in ran.err, ran.err


def test_a_whole_backup_is_proven_and_not_touched(made: Made, atoll: Atoll, check: Any) -> None:
    before = {path: path.stat().st_mtime_ns for path in made.path("").rglob("*")}
    for words, count in ((("--all",), KEYS), ((), KEYS), (("--share", "10%"), 8), (("--share", "0.1%"), 1)):
        code, told = check(*words)
        assert (code, told["keys"], told["read_keys"], told["found"]) == (0, KEYS, count, 0)
    assert "nothing wrong" in atoll(*checking(made.target)).out
    assert {path: path.stat().st_mtime_ns for path in made.path("").rglob("*")} == before


@pytest.mark.parametrize("at", [0, -1], ids=["earlier", "newest"])
@pytest.mark.parametrize("kind", only(["content"], ["record"]))
def test_a_changed_file_is_found_by_reading_and_a_lost_one_by_any_share(
    made: Made, check: Any, kind: str, at: int
) -> None:
    file = made.file("changed", kind, at)
    file.write_bytes(file.read_bytes()[::-1])
    code, told = check("--all")
    assert (code, told["found"]) == (10, 1) and told["findings"][0].startswith("photos/changed")
    file.unlink()
    code, told = check("--share", "0.1%")
    assert (code, told["found"]) == (10, 1) and told["findings"][0].startswith("photos/changed")


def test_all_losses_are_named(made: Made, atoll: Atoll) -> None:
    shutil.rmtree(made.path("photos/2026"))
    ran = atoll(*checking(made.target))
    assert ran.code == 10 and all(f"photos/{key}: " in ran.err for key in LOST)
    assert "verified" not in ran.out


def test_a_proof_says_if_the_inventories_begin_later_than_the_backup(made: Made, atoll: Atoll) -> None:
    first = min(made.path(".atoll/complete").iterdir())
    shutil.copy(first, first.with_name("2020" + first.name[4:]))
    assert "the inventories begin on" in atoll(*checking(made.target)).out


@pytest.mark.parametrize("folder", ["inventory", "complete"])
def test_a_backup_without_inventory_or_claim_is_not_proven(made: Made, check: Any, folder: str) -> None:
    shutil.rmtree(made.path(f".atoll/{folder}"))
    code, told = check("--all")
    assert (code, told["found"], len(told["doubts"])) == (7, 0, 1)


def test_archived_contents_count_as_not_read(check: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    get = FolderStore.get

    def archived(self: FolderStore, name: str) -> Any:
        if "_content_" in name:
            raise TargetError("it is in an archive class", "archived")
        return get(self, name)

    monkeypatch.setattr(FolderStore, "get", archived)
    code, told = check("--all")
    assert (code, told["found"], told["unread"]) == (7, 0, 71)


@pytest.mark.slow
@pytest.mark.parametrize("pruned", [True, False])
def test_what_goes_during_a_check_is_lost_unless_it_is_pruned(
    made: Made, check: Any, monkeypatch: pytest.MonkeyPatch, pruned: bool
) -> None:
    verify, gone = CheckCommand._verify, made.target.stored("photos/gone@") + "/"

    def late(self: CheckCommand, folder: Any, progress: Any) -> list[str]:
        if folder.name == gone:
            made.path(".atoll/pruned").mkdir(exist_ok=True)
            made.path(
                f".atoll/pruned/{made.file('gone', 'deleted').name[:27] if pruned else 'no mark'}"
            ).touch()
            shutil.rmtree(Path(made.target.address, folder.name))
        return verify(self, folder, progress)

    monkeypatch.setattr(CheckCommand, "_verify", late)
    assert check("--all")[0] == (0 if pruned else 10)


def test_a_content_that_arrives_behind_the_listing_is_not_lost(
    check: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    listing = FolderStore.list

    async def early(self: FolderStore, prefix: str, retry: object = None) -> Any:
        async for page in listing(self, prefix):
            yield [one for one in page if prefix != "photos/" or "_content_" not in one.name]

    monkeypatch.setattr(FolderStore, "list", early)
    assert check("--share", "1%")[0] == 0


def test_wrong_lines_and_keys_are_refused(made: Made, atoll: Atoll, tmp_path: Path) -> None:
    line = checking(made.target)
    for words in (
        ("--share", "10"),
        ("--share", "0%"),
        ("--share", "101%"),
        ("--all", "--share", "1%"),
        ("offsite",),
    ):
        assert atoll(*line, *words).code == 2, words
    assert [atoll(*words).code for words in (line[:2], line[:4], (*line[:3], str(tmp_path), *line[4:]))] == [
        2,
        2,
        3,
    ]
    assert atoll(*line[:-1], str(Target.folder(tmp_path / "other").home / "identity.txt")).code == 4


@pytest.mark.slow
@pytest.mark.parametrize("peers", [1, 2])
def test_the_last_file_and_a_restore_give_the_newest_bytes_after_a_clock_was_ahead(
    tmp_path: Path, peers: int
) -> None:
    """Goal: COPIER-6, where no majority of machines corrects the clock."""
    target, clock = Target.folder(tmp_path), WrongClock(tmp_path)
    identity = pyrage.x25519.Identity.from_str((tmp_path / "identity.txt").read_text().split()[-1])

    def under(index: int) -> list[str]:
        return [*(clock.command if index == 0 else ["/usr/bin/env"]), f"ATOLL_ZONE=nas-{index}"]

    with (
        ClusterWorld(tmp_path / "data", peers, replicas=peers, under=under) as world,
        world.client() as client,
    ):
        client.create_bucket("photos")
        succeed(world, *target.add)
        backed_up(world)
        for days, body in ((400, b"old"), (0, b"new")):
            clock.set(days=days)
            assert world.call("PUT", "/v1/buckets/photos/objects/a", body).status < 300
            wait_until(
                lambda count=1 + (body == b"new"): (
                    len(list(target.path("photos/a@").glob("*_record_*"))) == count
                ),
                "it is copied",
                120,
            )
        first, *_, last = sorted(target.path("photos/a@").glob("*_content_*"))
        assert int(first.name[:4]) > datetime.now(UTC).year, "the clock was ahead"
        assert pyrage.decrypt(last.read_bytes(), [identity]) == b"new"
        world.atoll(*target.restore, "photos/a", "--into", "back")
        assert client.get("back", "a").read() == b"new"


@contextmanager
def archiving(url: str, archived: threading.Event) -> Iterator[str]:
    """A relay to a store. While `archived` is set, it refuses contents as S3 does for an archive class."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def pass_on(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, headers, data = 403, {}, b"<Error><Code>InvalidObjectState</Code></Error>"
            if not (
                archived.is_set() and self.command == "GET" and "_content_" in self.path.partition("?")[0]
            ):
                with closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=60)) as store:
                    store.request(self.command, self.path, body, dict(self.headers))
                    answer = store.getresponse()
                    status, headers, data = answer.status, dict(answer.headers), answer.read()
            self.send_response_only(status)
            headers.pop("Transfer-Encoding", None)
            for name, value in (headers | {"Content-Length": str(len(data))}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(data)

        do_GET = do_PUT = do_POST = do_DELETE = pass_on  # noqa: N815

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@pytest.mark.outside
def test_minio_with_archived_contents_and_then_with_a_lost_key(tmp_path: Path, atoll: Atoll) -> None:
    archived = threading.Event()
    (tmp_path / "minio").mkdir()
    with (
        other_stores.minio(tmp_path / "minio") as account,
        archiving(account.url, archived) as url,
        site(tmp_path / "site") as world,
        world.client() as client,
    ):
        target = replace(Target.bucket(tmp_path, account), address=f"{url}/atoll-copy")
        atoll.use_real(world, 0)
        client.create_bucket("photos")
        for key in ("a", "b"):
            client.put("photos", key, b"data")
        succeed(world, *target.add)
        backed_up(world)
        assert atoll(*checking(target), "--all").code == 0

        archived.set()
        ran = atoll("backup", "check", "offsite", "--all", "-o", "json")
        assert (ran.code, ran.json["check"]["unread"], ran.json["check"]["found"]) == (7, 2, 0)
        assert "not read" in atoll("backup", "check", "offsite").out
        ran = atoll(*checking(target), "-o", "json")
        assert (ran.code, ran.json["unread"], atoll("backup", "status", "--wait").code) == (7, 2, 0)

        archived.clear()
        client.remove_backup("offsite")
        listed = account.send("GET", "atoll-copy").xml
        folder = target.stored("photos/a@")
        for name in [one.text for one in listed.iter() if (one.text or "").startswith(folder)]:
            account.do("DELETE", f"atoll-copy/{name}")
        assert [atoll(*checking(target)).code, atoll(*target.restore, "photos", "--into", "back").code] == [
            10,
            7,
        ]
