"""A peer that rejoins keeps its former database whole, until the ring no longer needs it (REJOIN-2)."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from peer.runtime import rejoin
from peer.runtime.cluster_file import note_cluster
from peer.runtime.settings import PEER_FILE
from peer.storage.datadir import RETURN_FILE, DataDir
from peer.storage.durable import write_file
from ring.changes import joint_of
from tests.support.replication.world import member, ring_of
from tests.support.storage.durability import Durability

FORMER = member(3)
OLD = {"atoll.db": b"old", "atoll.db-wal": b"old log"}
NEW = {"atoll.db": b"new", "atoll.db-wal": b"new log"}


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[DataDir]:
    with closing(DataDir.open(tmp_path / "data")) as directory:
        directory.write_json(PEER_FILE, {"id": FORMER.id})
        store(directory.rows_path.parent, OLD)
        yield directory


def store(folder: Path, database: dict[str, bytes]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in database.items():
        write_file(folder / name, content)


def database_in(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.glob("atoll.db*")}


@pytest.mark.parametrize("is_second_loss", [False, True])
def test_a_power_cut_never_separates_a_database_from_its_log(directory, monkeypatch, is_second_loss) -> None:
    """A database without its log is an old copy. The exchange is repeated as a start would repeat it."""
    rows, lost = directory.rows_path.parent, directory.lost_path / "rows"

    async def write_ring(database: Path, *_) -> None:
        store(database.parent, NEW)

    def exchange() -> None:
        asyncio.run(rejoin._exchange(directory, rejoin.Return(member(9).id, FORMER.id), ring_of(member(9))))

    monkeypatch.setattr(rejoin, "write_ring", write_ring)
    if is_second_loss:
        store(lost, OLD)
    else:  # unlike the model, real file systems keep no rename into a folder whose creation they have lost
        store(rows / "lost.new/rows", {})
    durability = Durability(rows)
    with durability.recording():
        exchange()
    assert all(tree.get(directory.rows_path) == NEW["atoll.db"] for tree in durability.trees_now())
    for _ in durability.power_cuts():
        assert not directory.rows_path.exists() or database_in(rows) in (OLD, NEW)
        if database_in(rows) != NEW:
            exchange()
        assert (database_in(rows), database_in(lost)) == (NEW, OLD)


def test_it_is_durable_in_its_new_place(directory) -> None:
    durability = Durability(directory.rows_path.parent)
    with durability.recording():
        rejoin._put_aside(directory.rows_path, directory.lost_path)
    assert all(directory.lost_path / "rows/atoll.db" in tree for tree in durability.trees_now())


def test_it_is_deleted_only_when_the_ring_is_final_without_its_id(directory) -> None:
    me = replace(member(9), id=rejoin._begin(directory, keep=False).id)
    rejoin._put_aside(directory.rows_path, directory.lost_path)
    before, after = ring_of(member(1), member(2), FORMER), ring_of(member(1), member(2), me)
    for member_id, epoch in (
        (me.id, joint_of(before, after)),
        (me.id, ring_of(member(1), FORMER, me)),
        (member(1).id, after),
    ):
        rejoin._finish(directory, member_id, epoch)
        assert database_in(directory.lost_path / "rows") == OLD
    rejoin._finish(directory, me.id, after)
    assert not directory.lost_path.exists()


def begin_in(directory: DataDir, generation: int) -> str:
    """Begin an ordinary return from a ring of that generation, and put the database aside. Return the new id."""
    note_cluster(directory, FORMER.id, replace(ring_of(member(1), FORMER), generation=generation))
    back = rejoin._begin(directory, keep=False)
    rejoin._put_aside(directory.rows_path, directory.lost_path)
    return back.id


def finish_in(directory: DataDir, me: str, generation: int) -> None:
    rejoin._finish(
        directory, me, replace(ring_of(member(1), replace(member(9), id=me)), generation=generation)
    )


@pytest.mark.parametrize(("began_in", "is_kept"), [(0, True), (1, False), (None, True)])
def test_an_override_after_the_admission_keeps_it(directory, began_in, is_kept) -> None:
    """An override before the return does not, although the database is unreadable. None is a return of 0.33.1."""
    me = begin_in(directory, began_in or 0)
    if began_in is None:
        directory.write_json(RETURN_FILE, {"id": me, "former": FORMER.id, "keep": False})
    kept = [directory.lost_path] if is_kept else []
    assert rejoin.kept_databases(directory, me, 1) == kept, "status knows before the return ends"
    finish_in(directory, me, 1)
    assert directory.former_databases() == rejoin.kept_databases(directory, me, 1) == kept


def test_a_second_return_keeps_what_an_override_during_the_first_has_left(directory) -> None:
    directory.write_json(PEER_FILE, {"id": begin_in(directory, 0)})
    store(directory.rows_path.parent, NEW)
    me = begin_in(directory, 1)
    (kept,) = rejoin.kept_databases(directory, me, 1)
    finish_in(directory, me, 1)
    assert directory.former_databases() == [kept] and database_in(kept / "rows") == OLD


def test_a_restart_does_not_forget_that_it_is_to_be_kept(directory) -> None:
    rejoin._begin(directory, keep=True)
    assert rejoin._begin(directory, keep=False).keep


def test_an_earlier_one_is_renamed_durably_before_the_next_return_begins(directory) -> None:
    """Otherwise the next return would find it in its old place, and delete it at its end."""
    store(directory.lost_path / "rows", OLD)
    durability = Durability(directory.rows_path.parent)
    with durability.recording():
        rejoin._begin(directory, keep=False)
    assert not any(directory.lost_path in tree for tree in durability.trees_now())
