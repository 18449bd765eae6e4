"""A peer that returns after a loss replaces its database in place, survives a crash at any step, and gets its former
settings in the ring."""

import asyncio
import shutil
import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from peer.network.membership.addressbook import AddressBook
from peer.replication import meta
from peer.runtime import rejoin
from peer.runtime.cluster_file import known_peers, note_cluster
from peer.runtime.rejoin import MEMBER_KEY, Forgot, Return, check_database, come_back
from peer.runtime.settings import PEER_FILE, PeerConfig
from peer.storage.datadir import RETURN_FILE, DataDir
from peer.storage.sqlite import SqliteRows
from ring.epoch import Epoch
from ring.members import Member
from tests.support.replication.world import member, ring_of

FORMER, NEW = "f" * 16, "0" * 15 + "9"
RING = ring_of(member(1), member(2), member(9))


async def keep(place: Path, who: str) -> None:
    """Store a database with this member id, still in its log, as after SIGKILL."""
    place.parent.mkdir(parents=True, exist_ok=True)
    scratch = place.parent / "scratch"
    scratch.mkdir()
    rows = SqliteRows(scratch / place.name, asyncio.get_running_loop())
    try:
        done = asyncio.get_running_loop().create_future()
        rows.commit([meta.write(MEMBER_KEY, who.encode())], done.set_result)
        assert await done is None
        for file in scratch.iterdir():
            shutil.copy(file, place.parent / file.name)
    finally:
        rows.close()
    shutil.rmtree(scratch)


def who_is(place: Path, scratch: Path) -> str:
    """The member id in the database at `place`, read from a copy in `scratch`."""
    shutil.rmtree(scratch, ignore_errors=True)
    scratch.mkdir()
    for file in place.parent.glob(f"{place.name}*"):
        shutil.copy(file, scratch / file.name)
    with closing(sqlite3.connect(scratch / place.name)) as rows:
        found = rows.execute("select v from meta where k = ?", (MEMBER_KEY,)).fetchone()
    return FORMER if FORMER.encode() in bytes(found[0]) else NEW if NEW.encode() in bytes(found[0]) else ""


def exchange(directory: DataDir) -> None:
    asyncio.run(rejoin._exchange(directory, Return(NEW, FORMER), RING))


def settled(directory: DataDir, scratch: Path) -> None:
    """Check that the new database is in place, the former one is put aside, and no other file is left."""
    assert who_is(directory.rows_path, scratch) == NEW
    assert who_is(directory.lost_path / "rows" / directory.rows_path.name, scratch) == FORMER
    there = [path for path in directory.rows_path.parent.iterdir() if path.is_file() or any(path.iterdir())]
    assert {path.name for path in there} == {directory.rows_path.name, directory.lost_path.name}


def test_the_database_exchange_stays_on_the_disk_that_holds_the_rows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: if `rows` is a mount point or a link to another disk, it stays, and the databases are exchanged within it."""
    disk = tmp_path / "disk"
    (disk / "lost+found").mkdir(parents=True)
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "rows").symlink_to(disk)
    directory = DataDir.open(tmp_path / "data")
    asyncio.run(keep(directory.rows_path, FORMER))
    whole = Path.rename

    def rename(path: Path, target: Path) -> Path:
        assert path.resolve() != disk and disk in target.resolve().parents, f"{path} leaves its disk"
        return whole(path, target)

    monkeypatch.setattr(Path, "rename", rename)
    exchange(directory)
    assert (tmp_path / "data" / "rows").is_symlink() and (disk / "lost+found").is_dir()
    settled(directory, tmp_path / "scratch")
    directory.close()


class _Crash(Exception):
    pass


class Steps:
    """Counts changes of names, and raises _Crash after `last` of them."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, last: int) -> None:
        self.left = last
        for thing, name in ((Path, "rename"), (Path, "unlink"), (rejoin, "sync_directory")):
            monkeypatch.setattr(thing, name, self._counted(getattr(thing, name)))

    def _counted(self, change: Any) -> Any:
        """The same function, which raises _Crash once the allowed number of changes is used up."""

        def counted(*args: Any, **more: Any) -> Any:
            self.left -= 1
            if self.left < 0:
                raise _Crash
            return change(*args, **more)

        return counted


@pytest.mark.parametrize("earlier", [False, True])
def test_the_database_exchange_can_be_finished_after_a_crash_at_any_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, earlier: bool
) -> None:
    """Goal: after a crash at any step of the exchange, the next start finds the former database, the new one, or none, and a
    repeated exchange succeeds. `earlier`: a database put aside in an earlier loss is kept."""
    finished = False
    for last in range(40):
        directory = DataDir.open(tmp_path / str(last))
        directory.write_json(PEER_FILE, {"id": FORMER})
        if earlier:
            asyncio.run(keep(directory.lost_path / "rows" / directory.rows_path.name, FORMER))
        asyncio.run(keep(directory.rows_path, FORMER))
        with monkeypatch.context() as patched:
            Steps(patched, last)
            try:
                exchange(directory)
                finished = True
            except _Crash:
                pass
        if not finished:
            try:
                check_database(directory)
                assert who_is(directory.rows_path, tmp_path / "scratch") in (FORMER, NEW)
            except Forgot:
                assert not directory.rows_path.exists()
            if not directory.rows_path.exists() or who_is(directory.rows_path, tmp_path / "scratch") != NEW:
                exchange(directory)
        settled(directory, tmp_path / "scratch")
        directory.close()
        if finished:
            break
    assert finished and last > 5


def test_a_removed_peer_returns_with_the_zone_and_weight_it_had_in_the_ring(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a peer that was removed while it was away asks to return with the zone and capacity that it had in the ring,
    which its directory has kept."""
    directory = DataDir.open(tmp_path / "data")
    directory.write_json(PEER_FILE, {"id": FORMER})
    former = replace(member(3), id=FORMER, zone="attic", weight=123 << 30)
    note_cluster(directory, FORMER, ring_of(member(1), member(2), former))
    # The present ring, which does not have the peer.
    note_cluster(directory, "", ring_of(member(1), member(2)))
    asked: list[Member] = []

    async def join(config: PeerConfig, wanted: Member, peers: Any, former: str) -> Epoch:
        asked.append(wanted)
        return ring_of(member(1), member(2), wanted)

    monkeypatch.setattr(rejoin, "join", join)
    config = PeerConfig(data=directory.path, zone="cellar")
    asyncio.run(come_back(config, directory, [bytes(32)], Forgot("away")))
    assert [(one.zone, one.weight) for one in asked] == [("attic", 123 << 30)]
    directory.close()


@pytest.mark.parametrize("first_ended", [False, True])
@pytest.mark.parametrize("overrides", [(True, False), (True, True), (False, True), (False, False)])
def test_a_database_from_before_an_override_is_kept_through_later_rejoins(
    tmp_path: Path, overrides: tuple[bool, bool], first_ended: bool
) -> None:
    """REJOIN-2: a peer returns twice. Each database that it had before an override is still there afterwards."""
    directory = DataDir.open(tmp_path / "data")
    directory.rows_path.parent.mkdir(exist_ok=True)
    me = FORMER
    for number, override in enumerate(overrides):
        directory.write_json(PEER_FILE, {"id": me})
        directory.rows_path.write_text(str(number))
        me = rejoin._begin(directory, keep=override).id
        rejoin._put_aside(directory.rows_path, directory.lost_path)
        if number or first_ended:
            rejoin._finish(directory, me, ring_of(member(1), member(2), replace(member(3), id=me)))
    kept = {int(file.read_text()) for file in directory.path.rglob(directory.rows_path.name)}
    directory.close()
    assert kept >= {number for number, override in enumerate(overrides) if override}
    assert any(overrides) or not kept


def test_the_cluster_file_follows_the_ring_despite_a_damaged_return_file(tmp_path: Path) -> None:
    """Goal: DIR/cluster.json follows the ring although DIR/return.json cannot be read."""

    async def scenario(directory: DataDir) -> None:
        (directory.path / RETURN_FILE).write_text("{")
        book, rings = AddressBook(), [RING]
        noting = asyncio.create_task(rejoin.keep_ring(directory, member(1).id, lambda: rings[-1], book))
        await asyncio.wait([noting], timeout=0.5)
        rings.append(ring_of(member(1), member(2), member(3), member(9)))
        book.changed.set()
        async with asyncio.timeout(20):
            while len(known_peers(directory.path)) != 3:
                assert not noting.done()
                await asyncio.sleep(0.02)
        noting.cancel()

    with closing(DataDir.open(tmp_path / "data")) as directory:
        asyncio.run(scenario(directory))
