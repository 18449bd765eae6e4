"""Fragments on one peer's real disk: what it takes, what it answers, and what it finds without rows."""

import asyncio
import os
import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from blake3 import blake3

from atoll.errors import Corrupt, ProtocolError
from peer.base.buffers import HEADER_BYTES, PAGE_BYTES
from peer.replication import messages
from peer.replication.env import durable
from peer.replication.fragments.holder import Holder
from peer.replication.fragments.names import fragment_name
from peer.replication.healing.adoption import is_adopting
from peer.replication.messages import FAILED, IS_FULL, MISSING, OK, STALE
from peer.storage.offline import OfflineRows, OfflineSegments
from peer.storage.records import Extent, pack_header, pack_trailer
from peer.storage.segments import MIB, Limits
from tests.support.replication.world import member
from tests.support.storage.real_store import ROOMY, TAG, Owner, owner_in

CHUNK = blake3(b"chunk").digest(40_000)
NAME, ATTEMPT, BACK, SENDER = blake3(CHUNK).digest(), b"a" * 20, b"\0" * 20, member(2).id
PART = CHUNK[:20_032]
PAYLOAD = PART + NAME + bytes([2, 0, 0x40, 0x9C, 0, 0])
SUM, FRAGMENT = blake3(PAYLOAD).digest(), b"\2\0" + NAME
PUT = {
    "tag": TAG,
    "k": 2,
    "index": 0,
    "name": NAME,
    "length": 40_000,
    "sum": SUM,
    "attempt": ATTEMPT,
    "back": BACK,
}

Story = Callable[[Owner], Awaitable[None]]


def play(directory: Path, story: Story, limits: Limits = ROOMY) -> None:
    async def played() -> None:
        async with owner_in(directory, limits) as owner:
            await story(owner)
            assert owner.pool.stats.lent == 0

    asyncio.run(played())


async def send(owner: Owner, data: bytes = PART, **changed: Any) -> tuple[Any, ...]:
    return await owner.transfer(["put-fragment", *(PUT | changed).values()], data)


async def send_other(owner: Owner, k: int, index: int, name: bytes = NAME, **changed: Any) -> tuple[Any, ...]:
    """Send PART as another fragment."""
    length = k * len(PART)
    hashed = blake3(PART + pack_trailer(name, k, index, length)).digest()
    return await send(owner, k=k, index=index, name=name, length=length, sum=hashed, **changed)


async def fetch(owner: Owner, *header: Any) -> tuple[tuple[Any, ...], bytes]:
    reply, lease = await asyncio.to_thread(owner.service.handle, SENDER, list(header), None)
    await asyncio.sleep(0)  # if the thread was quick, the loop has not yet run what it has scheduled
    if lease is None:
        return reply, b""
    with lease:
        return reply, bytes(lease.data)


async def confirm(owner: Owner, *references: tuple[int, int, bytes]) -> Any:
    """The answer to ADD_FRAGMENT_REFS for (k, index, attempt) of the chunk."""
    answer = owner.env.future()
    listed = tuple((k, index, NAME, attempt, BACK) for k, index, attempt in references)
    Holder(owner.store, located=lambda name: None).on_add_refs(
        messages.AddFragmentRefs(TAG, listed), answer.set_result
    )
    return await answer


def locate(owner: Owner, name: bytes) -> Any:
    answers: list[Any] = []
    Holder(owner.store, located=lambda name: None).on_locate(messages.Locate(TAG, name), answers.append)
    return answers[0][1]


def damage(directory: Path, extent: Extent, at: int) -> None:
    """Flip a bit of a record."""
    (path,) = (directory / "segments").glob(f"{extent.segment:08d}.*")
    with path.open("r+b", buffering=0) as file:
        (byte,) = os.pread(file.fileno(), 1, extent.offset + at)
        os.pwrite(file.fileno(), bytes([byte ^ 1]), extent.offset + at)


def test_a_fragment_is_stored_once_served_and_lent(tmp_path: Path) -> None:
    """Goal (FRAG-3, FRAG-8): also the record's bytes, which are a stored format."""

    async def story(owner: Owner) -> None:
        fragments = owner.store.fragments
        assert not fragments.holds_any and is_adopting(owner.rows)
        assert await send(owner) == (OK,) == await send(owner)
        assert fragments.holds_any and not owner.store.holds_any and not is_adopting(owner.rows)
        assert (fragments.held_bytes, owner.store.held_bytes, owner.abandoned) == (len(PAYLOAD), 0, 1)
        assert await fetch(owner, "get-fragment", TAG, 2, 0, NAME) == ((OK, 40_000, SUM), PART)
        for header in (
            ("get-fragment", TAG, 2, 1, NAME),
            ("get-fragment", TAG, 3, 0, NAME),
            ("get", TAG, NAME),
        ):
            assert await fetch(owner, *header) == ((MISSING,), b"")
        with owner.service.lend(SENDER, ["lend", TAG, 2, 0, NAME]) as (reply, part):
            assert part is not None and reply == (OK, 40_000, SUM)
            assert os.pread(part[0], part[2], part[1]) == PART
            head = b"ATOLLCHK\2\0\0\0\x66\x4e\0\0" + SUM + b"\1\0\0\0\0\0\0\0"
            assert (
                os.pread(part[0], HEADER_BYTES + len(PAYLOAD), 0) == head + blake3(head).digest(8) + PAYLOAD
            )
        await durable(owner.env, lambda done: fragments.drop([fragments.key_of(FRAGMENT) + ATTEMPT], done))
        removed = owner.env.future()
        fragments.remove(fragments.key_of(FRAGMENT), removed.set_result)
        assert await removed and not fragments.holds_any and fragments.held_bytes == 0

    play(tmp_path, story)


def test_a_wrong_fragment_changes_nothing(tmp_path: Path) -> None:
    async def story(owner: Owner) -> None:
        wrong: dict[str, Any]
        for wrong in ({"index": 1}, {"name": SUM}, {"length": 40_001}, {"data": PART[::-1]}):
            assert (await send(owner, **wrong))[:2] == (FAILED, Corrupt.code)
        for wrong in ({"k": 1}, {"index": 12}, {"data": PART[64:]}, {"length": 200_320, "k": 8}):
            assert (await send(owner, **wrong))[:2] == (FAILED, ProtocolError.code)
        assert (await send_other(owner, 8, 0))[:2] == (FAILED, ProtocolError.code), "longer than a chunk"
        assert await send(owner, tag=TAG - 1) == (STALE, TAG)
        owner.replica.epoch = replace(owner.replica.epoch, format_level=4)
        assert "format level 4" in (await send(owner))[2]
        assert not owner.store.fragments.holds_any and owner.rows.sequence == 0

    play(tmp_path, story)


def test_a_holder_answers_for_exactly_the_fragments_that_it_has(tmp_path: Path) -> None:
    """Goal (FRAG-3): and a reference that is durable costs no commit, unless it is being deleted."""

    async def story(owner: Owner) -> None:
        fragments, key = owner.store.fragments, owner.store.key_of(FRAGMENT)
        names = (blake3(b"%d" % number).digest() for number in range(10_000))
        neighbour = next(name for name in names if owner.store.key_of(name)[:2] == key[:2])
        assert [
            await send(owner),
            await send_other(owner, 3, 4),
            await send_other(owner, 2, 2, neighbour),
        ] == [(OK,)] * 3
        assert (locate(owner, NAME), locate(owner, neighbour)) == ([(2, 0), (3, 4)], [(2, 2)])
        await owner.receive(CHUNK)
        assert locate(owner, NAME) == [(1, 0), (2, 0), (3, 4)]

        before = owner.rows.sequence
        asked = (2, 0, ATTEMPT), (2, 1, ATTEMPT), (3, 0, ATTEMPT), (2, 2, ATTEMPT)
        assert await confirm(owner, *asked) == (OK, [True, False, False, False])
        assert owner.rows.sequence == before
        assert (
            await confirm(owner, (2, 0, b"new")) == (OK, [True]) and fragments.back_of(key + b"new") == BACK
        )

        dropped = owner.env.future()
        fragments.drop([key + ATTEMPT], dropped.set_result)
        assert await confirm(owner, (2, 0, ATTEMPT)) == (OK, [True])
        assert await dropped is None and fragments.back_of(key + ATTEMPT) == BACK

        await durable(
            owner.env, lambda done: owner.rows.commit([("fragment_refs", key + ATTEMPT, b"rotten")], done)
        )
        assert (
            await confirm(owner, (2, 0, ATTEMPT)) == (OK, [True]) and fragments.back_of(key + ATTEMPT) == BACK
        )

    play(tmp_path, story)


@pytest.mark.parametrize("at", [8, 100, HEADER_BYTES + len(PAYLOAD) - 5], ids=["format", "bytes", "index"])
def test_a_damaged_fragment_is_quarantined_and_replaced(tmp_path: Path, at: int) -> None:
    async def story(owner: Owner) -> None:
        fragments = owner.store.fragments
        await send(owner)
        damage(tmp_path, fragments.find(FRAGMENT) or pytest.fail("not stored"), at)
        assert (await fetch(owner, "get-fragment", TAG, 2, 0, NAME))[0][:2] == (FAILED, "Corrupt")
        assert await confirm(owner, (2, 0, ATTEMPT)) == (OK, [False])
        assert (locate(owner, NAME), fragments.damaged, owner.store.damaged) == ([], 1, 0)
        assert await send(owner) == (OK,) and (fragments.damaged, fragments.held_bytes) == (0, len(PAYLOAD))

    play(tmp_path, story)


@pytest.mark.parametrize("at", [8, 100, -6, -5, -2], ids=["format", "bytes", "k", "index", "length"])
def test_an_unverified_get_checks_all_but_the_fragments_bytes(tmp_path: Path, at: int) -> None:
    async def story(owner: Owner) -> None:
        await send(owner)
        extent = owner.store.fragments.find(FRAGMENT) or pytest.fail("not stored")
        damage(tmp_path, extent, at % (HEADER_BYTES + len(PAYLOAD)))
        reply, _ = await fetch(owner, "get-fragment", TAG, 2, 0, NAME, True)
        assert reply == (OK, 40_000, SUM) if at == 100 else reply[:2] == (FAILED, "Corrupt")

    play(tmp_path, story)


def test_a_chunk_that_looks_like_a_fragment_is_never_taken_for_one(tmp_path: Path) -> None:
    """Goal (FRAG-8): one chunk is a fragment's payload; another, which is damaged, contains a fragment's record."""
    other = bytes(64) + pack_trailer(NAME, 2, 1, 100)
    inner = (
        pack_header(fragment_name(2, 1, NAME) + blake3(other).digest(), len(other), Extent(1, 0, 0)) + other
    )
    outer = bytes(PAGE_BYTES - HEADER_BYTES) + inner

    async def story(owner: Owner) -> None:
        store = owner.store
        assert [await owner.receive(PAYLOAD), await send(owner), await owner.receive(outer)] == [(OK,)] * 3
        copy, fragment, torn = (
            store.find(SUM),
            store.fragments.find(FRAGMENT),
            store.find(blake3(outer).digest()),
        )
        assert copy and fragment and torn and copy != fragment
        damage(tmp_path, torn, 100)
        offline = OfflineSegments(tmp_path / "segments")
        assert list(offline.scan()) == [(SUM, copy), (FRAGMENT, fragment)]
        assert offline.read(fragment, FRAGMENT) == PAYLOAD == offline.read(copy, SUM)
        assert store.names(SUM, copy) and store.names(FRAGMENT, fragment)
        with await owner.pool.take(1) as lease:
            for name, extent in ((SUM, fragment), (FRAGMENT, copy), (fragment_name(2, 1, NAME), fragment)):
                assert not store.names(name, extent)
                with pytest.raises(Corrupt):
                    owner.files.read(extent, name, lease.buffer)
                with pytest.raises(Corrupt):
                    offline.read(extent, name)

    play(tmp_path, story)


def test_only_the_coder_passes_the_capacity_and_further_where_it_will_free_space(tmp_path: Path) -> None:
    """Goal (SEG-11): the chunk takes 44 KiB with its sums, a fragment 20 KiB, and the floor is four fragments."""

    async def story(owner: Owner) -> None:
        assert await owner.receive(CHUNK) == (OK,)
        assert await send(owner) == (IS_FULL,)
        answers = [await send_other(owner, 2, 0, bytes([n]) * 32, by_coder=True) for n in range(3)]
        assert answers == [(OK,), (OK,), (IS_FULL,)]
        assert [await send_other(owner, 2, index, by_coder=True) for index in (0, 1)] == [(OK,), (IS_FULL,)]

    play(tmp_path, story, Limits(floor=80 << 10, capacity=44 << 10, smallest=MIB, least=MIB))


def test_a_database_gets_the_tables_of_fragments_with_format_7(tmp_path: Path) -> None:
    """Goal (ROW-9): until then it is what earlier versions have written, and the tables read as empty."""

    def stored() -> tuple[int, int, int]:
        with closing(OfflineRows(tmp_path / "atoll.db", pytest.fail)) as rows:
            found = len(list(rows.scan("fragments", b"", b"\xff")))
            assert rows.get("fragment_refs", b"") is None
        with closing(sqlite3.connect(tmp_path / "atoll.db")) as db:
            tables = db.execute("select name from sqlite_master where name like 'fragment%'").fetchall()
            return db.execute("pragma user_version").fetchone()[0], len(tables), found

    async def story(owner: Owner) -> None:
        for least in (6, 7):
            await durable(owner.env, lambda done: owner.rows.commit([], done, least))  # noqa: B023
            assert locate(owner, NAME) == [] and stored() == (least, 2 * (least - 6), 0)
        assert await send(owner) == (OK,) and stored() == (7, 2, 1)

    play(tmp_path, story)


def test_a_reference_counts_however_many_fragments_without_one_lie_before_it(tmp_path: Path) -> None:
    """Goal: as after an adoption."""

    async def story(owner: Owner) -> None:
        fragments, chunks = owner.store.fragments, [bytes([number]) * 32 for number in range(9)]
        for chunk in chunks:
            await send_other(owner, 2, 0, chunk)
        keys = sorted(fragments.key_of(fragment_name(2, 0, chunk)) + ATTEMPT for chunk in chunks)
        await durable(owner.env, lambda done: fragments.drop(keys[1:-1], done))
        assert fragments.references(b"", b"\xff" * 3, 9) == [(keys[0], True), (keys[-1], True)]

    play(tmp_path, story)
