"""The coder in simulated clusters: every change of form, and each race and fault, one at a time."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import pytest

from peer.replication.agreement.proposals import renumbered
from peer.replication.chunks.rows import BOTH
from peer.replication.chunks.unsynced import MAX_WAIT_S
from peer.replication.fragments.names import COPY
from peer.replication.healing.coder import misplaced, worker
from peer.replication.healing.coder.forms import form_of
from peer.replication.messages import ADD_FRAGMENT_REFS, CODED, LOCATE
from peer.replication.selection import SILENT_S
from ring.changes import drained, removed
from ring.epoch import Epoch
from tests.support.effort import only
from tests.support.replication.coder_world import LEAST_BYTES, Coding, coding
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.machine.bulk import BULK_PUT
from tools.lab.sim.objects.clients import CHUNK_BYTES

Scenario = Callable[[Coding], Awaitable[None]]


def guarded_by(safeguard: str, scenario: Scenario, peers: int = 3) -> None:
    """The scenario passes, and fails without the safeguard."""
    coding(scenario, peers)
    with pytest.raises(AssertionError, match="FRAG-"):
        coding(scenario, peers, safeguard)


async def one_copy(c: Coding, code: str = "2+1") -> tuple[bytes, SimPeer]:
    """A chunk in copies under a code, with all coders paused, and one of its owners."""
    (name,) = await c.fill(1)
    await c.pause()
    await c.set_code(code)
    return name, c.owners(name)[0]


async def coded(c: Coding, code: str, chunks: int) -> list[bytes]:
    await c.set_code(code)
    names = await c.fill(chunks)
    await c.in_form()
    return names


def rotated(base: Epoch, by: int, number: int) -> Epoch:
    """The epoch after `number`, in which every seat has another holder."""
    assert base.seats is not None
    seats = replace(base.seats, rows=tuple(row[by:] + row[:by] for row in base.seats.rows))
    return replace(renumbered(base), seats=seats, unsettled=True) if base.number == number else base


async def rotate(c: Coding, by: int = 1) -> None:
    await c.change(partial(rotated, by=by, number=c.epoch.number))


def references(peer: SimPeer) -> list[int]:
    """The rows of references to copies, and to fragments."""
    return [len(peer.disk.tables[tables.refs]) for tables in BOTH]


def rows_read(c: Coding, monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """From now on the list gets the keys that the coders read."""
    keys: list[bytes] = []
    length = misplaced.Misplaced._length
    monkeypatch.setattr(
        misplaced.Misplaced, "_length", lambda it, key, row: keys.append(key) or length(it, key, row)
    )  # type: ignore[func-returns-value]
    return keys


# --- changes of form


def test_chunks_follow_the_code_and_each_is_encoded_once() -> None:
    async def scenario(c: Coding) -> None:
        await c.fill(20)
        await c.put(LEAST_BYTES)
        assert not any("coding" in c.store(peer).healing.info() for peer in c.peers)
        assert not c.sent.keys() & {ADD_FRAGMENT_REFS, LOCATE, CODED}
        await c.set_code("2+2")
        await c.in_form(5.0)
        assert (c.count("encoded"), c.count("decoded"), c.count("sent_bytes")) == (20, 0, 40 * CHUNK_BYTES)
        await c.set_code("3+2")
        await c.in_form()
        assert (c.count("encoded"), c.count("decoded")) == (40, 20)
        await c.set_code("off")
        await c.in_form()
        assert c.count("copied") == 20
        assert not any("coding" in c.store(peer).healing.info() for peer in c.peers)

    coding(scenario, 5)


@pytest.mark.parametrize("change", only(["drain"], ["2+1", "grow", "leave", "2+3"]))
def test_moved_seats_are_forwarded_and_nothing_is_decoded(change: str) -> None:
    async def scenario(c: Coding) -> None:
        await coded(c, "3+2" if change == "2+3" else "2+2", 20)
        if change == "drain":
            await c.pause(worker="anti-entropy")
        if change == "grow":
            await c.grow()
        elif "+" in change:
            await c.set_code("3+3" if change == "2+3" else change)
        else:
            await c.change(lambda base: drained(base, c.peers[-1].id, leave=change == "leave"))
        if change == "drain":
            await c.until(lambda: c.cluster.whole and c.held() == c.wanted())
            assert c.count("forwarded") > 0
            await c.resume(worker="anti-entropy")
        await c.in_form()
        await c.until(lambda: change != "leave" or len(c.peers) == 4)
        assert c.count("encoded") == 0

    coding(scenario, 6 if change == "2+3" else 5)


async def seats_moved_unnoticed(c: Coding, chunks: int) -> list[bytes]:
    names = await coded(c, "2+1", chunks)
    await c.pause()
    await c.pause(worker="anti-entropy")
    await rotate(c)
    return names


def test_what_repair_fetches_during_a_step_is_not_forwarded() -> None:
    async def scenario(c: Coding) -> None:
        await seats_moved_unnoticed(c, 20)
        with c.meddling(lambda sender, target, kind: 1.0 if kind == BULK_PUT else None):
            await c.resume()
            await c.until(lambda: c.count("forwarded"))
            await c.resume(worker="anti-entropy")
            await c.in_form()
        twice = sum(c.store(peer).chunks.store.fragments.counts["duplicates"] for peer in c.peers)
        assert twice <= worker.AT_ONCE * len(c.peers)  # those on their way

    coding(scenario)


def test_a_fragment_that_is_searched_all_the_time_is_forwarded_all_the_same() -> None:
    async def scenario(c: Coding) -> None:
        (name,) = await seats_moved_unnoticed(c, 1)
        await c.resume()
        for _ in range(60):
            await c.on(c.peers[0], lambda store: store.chunks.fragments.locate(name))
            await asyncio.sleep(1.0)
        assert c.held() == c.wanted() and c.count("forwarded") == 3

    coding(scenario)


def test_copies_that_puts_left_on_owners_and_fallbacks_are_coded_when_the_holder_returns() -> None:
    async def scenario(c: Coding) -> None:
        await c.set_code("3+1")
        c.dies(gone := c.peers[-1])
        await c.fill(8)
        await asyncio.sleep(60)
        assert {form for _, _, form in c.held()} == {COPY}
        assert any(c.cluster.by_id(who) not in c.owners(name) for who, name, _ in c.held())
        report = c.coder(c.peers[0]).report()
        assert report is not None and report["copy_bytes"] == 8 * CHUNK_BYTES
        assert f"waits for {gone.name}, which is down" in c.coder(c.peers[0]).last_error
        assert c.coder(c.peers[0]).report()["waits"]
        await c.delete(next(iter(c.objects)))
        await c.until(lambda: c.coder(c.peers[0]).queue() == 7, 5.0)
        await c.returns(gone)
        await c.in_form()
        await c.until(lambda: not any(c.store(peer).chunks.hints.total for peer in c.peers))

    coding(scenario, 4)


def test_a_paused_coder_only_counts_and_a_limited_one_keeps_its_pace() -> None:
    async def scenario(c: Coding) -> None:
        await c.fill(70)
        await c.pause()
        await c.set_code("2+1")
        await asyncio.sleep(40)
        coder = c.coder(first := c.peers[0])
        counted = {
            "looked": True,
            "copy_bytes": 70 * CHUNK_BYTES,
            "moving_bytes": 0,
            "misplaced": 0,
            "data_bytes": 0,
            "held_bytes": 0,
            "waits": False,
        }
        assert coder.report() == counted and c.count("encoded") == 0
        c.replica(first).throttle.bytes_per_s = 5 * CHUNK_BYTES
        await c.resume(first)
        await asyncio.sleep(3.0)
        assert 5 < c.count("encoded") <= 10  # two seconds, after BEGIN_S
        await c.until(lambda: not coder.queue())
        assert (coder.done, coder.bytes) == (70, 70 * CHUNK_BYTES)
        assert [c.coder(peer).queue() for peer in c.peers] == [0, 70, 70]
        await c.resume()
        await c.in_form()
        assert c.count("encoded") == 70
        await c.pause()
        await c.set_code("off")
        await asyncio.sleep(40)
        told = [report for peer in c.peers if (report := c.coder(peer).report())]
        assert 3 * sum(one["data_bytes"] for one in told) == 2 * sum(one["moving_bytes"] for one in told) > 0

    coding(scenario)


def test_fragments_of_a_code_that_was_switched_off_are_read_without_waiting_for_a_hung_owner() -> None:
    async def scenario(c: Coding) -> None:
        await c.set_code("2+1")
        name = await c.put()
        await c.in_form()
        await c.pause()
        await c.set_code("off")
        reader, hung, _ = c.peers
        hung.pause()
        async with asyncio.timeout(SILENT_S / 2):
            await c.on(reader, lambda store: store.chunks.load(name, CHUNK_BYTES))

    with patch("peer.replication.chunks.coordinator.LEAST_BYTES", LEAST_BYTES):
        coding(scenario)


# --- races


def test_a_reference_that_arrives_after_the_confirmation_keeps_the_copy() -> None:
    async def scenario(c: Coding) -> None:
        name, owner = await one_copy(c)
        store = c.store(owner).chunks.store

        def late(sender: str, target: str, kind: int) -> float | None:
            if kind == BULK_PUT:
                store.refer(name, b"late" * 5, b"back", lambda _: None)
                return 0.5
            return None

        with c.meddling(late):
            await c.resume(owner)
            await c.until(lambda: COPY not in c.forms(owner, name))
        assert [references(peer)[1] for peer in c.peers] == [2, 2, 2], "FRAG-4"

    guarded_by("coder_any_reference", scenario)


@pytest.mark.slow
def test_seats_that_move_and_return_lose_nothing_to_answers_of_the_epoch_between() -> None:
    async def scenario(c: Coding) -> None:
        (name,) = await coded(c, "2+1", 1)
        await c.pause()
        await c.pause(worker="transition")
        before, (first, *others) = c.held(), c.peers
        await rotate(c)
        real = c.store(first).chunks.fragments.confirm
        confirmed, back = asyncio.Event(), asyncio.Event()

        async def slow(references):  # type: ignore[no-untyped-def]
            said = await real(references)
            if len(said.indexes[0]) == 3:  # repair has made the other two
                confirmed.set()
                await back.wait()
            return said

        c.store(first).chunks.fragments.confirm = slow  # type: ignore[method-assign]
        await c.resume(first)
        await c.until(confirmed.is_set)
        await rotate(c, -1)
        await c.resume(*others)
        await c.until(lambda: all(len(c.forms(peer, name)) == 1 for peer in others))
        back.set()
        await asyncio.sleep(0.5)
        assert before <= c.held(), "FRAG-4"

    guarded_by("coder_any_epoch", scenario)


def test_a_copy_is_deleted_only_for_answers_of_this_epoch_about_all_its_references() -> None:
    """Goal: FRAG-4. A copy that has lost its references stays for its readers."""

    async def scenario(c: Coding) -> None:
        await c.put_as(b"second", name := await c.put())
        await asyncio.sleep(1)
        await c.pause()
        await c.set_code("2+1")
        owner = c.owners(name)[0]
        coder, chunks = c.coder(owner), c.store(owner).chunks
        form = form_of(c.replica(owner), chunks)
        item = coder._item(chunks.store.key_of(name), CHUNK_BYTES)

        async def confirm(*indexes: set[int]) -> None:
            said = SimpleNamespace(tag=form.tag, indexes=indexes, lacking=[set(), set()], failures={})
            with patch.object(type(form), "confirm", AsyncMock(return_value=said)):
                await coder._confirm(form, [item])

        await confirm({0, 1, 2}, {0, 1})
        assert not await coder._clear(form, [item])
        await confirm({0, 1, 2}, {0, 1, 2})
        await rotate(c)
        assert not await coder._clear(form, [item])
        chunks.store.drop([item.key + attempt for attempt in item.backs], Mock())
        await c.until(lambda: not chunks.store.referenced(item.key))
        assert not await coder._clear(form_of(c.replica(owner), chunks), [item])
        assert c.forms(owner, name) == {COPY}

    coding(scenario)


def test_nothing_is_deleted_while_one_holder_is_silent() -> None:
    async def scenario(c: Coding) -> None:
        name, owner = await one_copy(c, "2+2")
        (silent,) = set(c.peers) - set(c.owners(name))
        with c.meddling(lambda sender, target, kind: -1.0 if target == silent.id else None):
            await c.resume(owner)
            await asyncio.sleep(45)
            assert c.forms(owner, name) == {COPY}, "FRAG-4"
            assert f"waits for {silent.name}" in c.coder(owner).last_error
        await c.resume()
        await c.in_form()

    guarded_by("coder_enough", scenario, 4)


def test_a_copy_that_a_returning_owner_offers_is_not_fetched() -> None:
    async def scenario(c: Coding) -> None:
        _, late = await one_copy(c)
        others = [peer for peer in c.peers if peer is not late]
        await c.resume(*others)
        await c.until(lambda: len(c.held()) == 4)
        stored = [c.store(peer).chunks.store.counts["stored"] for peer in others]
        late.crash()
        await c.returns(late)
        for peer in others:
            c.store(peer).healing.heard(late.id, "alive", late.starts)
        await asyncio.sleep(5)
        assert [c.store(peer).chunks.store.counts["stored"] for peer in others] == stored, "FRAG-5"
        await c.resume(late)
        await c.in_form()

    guarded_by("copy_refetched", scenario)


def test_an_object_that_is_deleted_while_it_is_coded_leaves_nothing() -> None:
    async def scenario(c: Coding) -> None:
        name, owner = await one_copy(c)
        with c.meddling(
            lambda sender, target, kind: 2.0 if sender == owner.id and kind == BULK_PUT else None
        ):
            await c.resume(owner)
            await c.until(lambda: c.count("encoded"))
            await c.delete(name)
            await c.until(lambda: c.count("sent_bytes"))
        await c.resume()
        await c.in_form(15.0)  # before the next comparison or walk

    coding(scenario)


@pytest.mark.parametrize("fault", only(["crash"], ["recode", "off"]))
def test_a_coder_that_is_interrupted_between_its_fragments_loses_nothing(fault: str) -> None:
    async def scenario(c: Coding) -> None:
        name, owner = await one_copy(c, "2+2")
        slow = next(peer for peer in c.peers if peer is not owner)
        late_s = MAX_WAIT_S + 3.0  # the other holders flush by themselves
        with c.meddling(
            lambda sender, target, kind: late_s if target == slow.id and kind == BULK_PUT else None
        ):
            await c.resume(owner)
            await c.until(lambda: len(c.held()) == 6)
            if fault == "crash":
                owner.crash()
                await c.returns(owner)
            else:
                await c.set_code("3+1" if fault == "recode" else "off")
        assert all(COPY in c.forms(peer, name) for peer in c.owners(name))
        await c.resume()
        await c.in_form()

    coding(scenario, 4)


def test_in_a_joint_epoch_fragments_become_copies_on_the_old_owners_too() -> None:
    async def scenario(c: Coding) -> None:
        names = await coded(c, "2+1", 6)
        old = list(c.peers)
        await c.pause()
        await c.pause(worker="transition")
        await c.set_code("off")
        c.cluster.add().start()
        await c.until(lambda: len(c.living) == 4)
        await c.pause(c.peers[-1], worker="transition")
        await c.resume()
        await c.until(lambda: {form for _, _, form in c.held()} == {COPY})
        assert not c.cluster.whole and any(c.peers[-1] in c.owners(name) for name in names)
        assert all(c.forms(peer, name) for peer in old for name in names), "an abort would lose copies"

    coding(scenario)


def test_references_beyond_a_page_go_page_by_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "MAX_REFERENCES", 4)

    async def scenario(c: Coding) -> None:
        (name,) = await c.fill(1)
        for number in range(9):
            await c.put_as(bytes((number,)), name)
        for code, rows in (("2+1", [0, 10]), ("off", [10, 0])):
            await c.set_code(code)
            await c.in_form(30.0)
            assert [references(peer) for peer in c.peers] == [rows] * 3

    coding(scenario)


@pytest.mark.slow
def test_a_chunk_with_thousands_of_references_is_coded() -> None:
    async def scenario(c: Coding) -> None:
        (name,) = await c.fill(1)
        for number in range(2100):
            await c.put_as(number.to_bytes(2, "big"), name)
        await c.set_code("2+1")
        await c.in_form(30.0)
        assert [references(peer) for peer in c.peers] == [[0, 2101]] * 3

    coding(scenario)


# --- damage and absence


def test_damaged_misplaced_bytes_are_neither_sent_nor_kept() -> None:
    async def scenario(c: Coding) -> None:
        name, owner = await one_copy(c)
        c.rot(owner, name)
        await c.resume(owner)
        await c.until(lambda: COPY not in c.forms(owner, name) and len(c.held()) == 5)
        await c.resume()
        await c.in_form()
        await c.pause(worker="anti-entropy")
        c.rot(owner, name)
        await rotate(c)
        await c.until(lambda: c.held() == c.wanted())
        await c.check()
        assert not any(c.store(peer).healing.info()["damaged"] for peer in c.peers)

    coding(scenario)


def test_a_damaged_reference_is_learnt_from_the_holders() -> None:
    async def scenario(c: Coding) -> None:
        _, owner = await one_copy(c)
        table = owner.disk.tables["refs"]
        table[next(iter(table))] = b"damaged"
        await c.pause(worker="anti-entropy")
        await c.resume()
        await c.until(lambda: c.held() == c.wanted())

    coding(scenario)


def test_the_last_fragment_of_a_lost_chunk_stays() -> None:
    async def scenario(c: Coding) -> None:
        (name,) = await coded(c, "2+1", 1)
        for peer in c.peers[1:]:
            c.rot(peer, name)
        await c.set_code("off")
        await c.until(lambda: name.hex() in c.coder(c.peers[0]).last_error)
        assert len(c.forms(c.peers[0], name)) == 1
        await c.delete(name)
        await c.in_form()

    coding(scenario)


@pytest.mark.parametrize("absence", only(["dead"], ["vacant"]))
def test_with_an_absent_holder_only_endangered_chunks_are_recoded(absence: str) -> None:
    async def scenario(c: Coding) -> None:
        names = await coded(c, "2+1", 10)
        gone = c.peers[-1]
        endangered = {name for name in names if gone in c.holders(name)}
        await c.pause()
        await c.set_code("3+2")
        c.dies(gone)
        if absence == "vacant":
            await c.change(lambda base: removed(base, gone.id))
        before = c.held()
        await c.resume()
        await asyncio.sleep(60)
        assert 0 < len(endangered) < len(names) and before <= c.held()
        assert sorted(name for _, name, (k, _) in c.held() if k == 3) == sorted(4 * list(endangered))
        why = "which is down" if absence == "dead" else "add a disk"
        assert all(why in c.coder(peer).last_error for peer in c.living)
        if absence == "dead":
            await c.returns(gone)
            await c.resume(gone)
        else:
            c.peers.remove(gone)
            await c.grow()
        await c.in_form()

    coding(scenario, 5)


def test_a_full_holder_stops_the_coders_before_they_fill_the_others() -> None:
    async def scenario(c: Coding) -> None:
        await c.fill(60)
        for peer in c.peers:
            peer.disk.at_floor = True
        full = c.peers[0]
        append = full.live_core.devices.storage.disk.append

        def refuse(buffer, length, name, done, leeway=0, sync=True):  # type: ignore[no-untyped-def]
            append(buffer, length, name, done, sync=sync)

        full.live_core.devices.storage.disk.append = refuse  # type: ignore[method-assign]
        await c.set_code("2+1")
        await asyncio.sleep(100)
        assert len(c.held()) <= 3 * 60 + 2 * 3 * worker.AT_ONCE
        assert all(f"room on {full.name}, whose disk is full" in c.coder(peer).last_error for peer in c.peers)
        full.live_core.devices.storage.disk.append = append  # type: ignore[method-assign]
        await c.in_form(100.0)

    coding(scenario)


def test_a_holder_that_restarts_during_a_transfer_is_not_waited_for_long() -> None:
    async def scenario(c: Coding) -> None:
        name, owner = await one_copy(c)
        holder = c.owners(name)[1]
        with c.meddling(lambda sender, target, kind: 0.2 if kind == BULK_PUT else None):
            await c.resume(owner)
            await c.until(lambda: c.count("encoded"))
            holder.crash()  # too briefly for gossip
        await c.until(lambda: c.coder(owner).last_error)
        await asyncio.sleep(5.0)
        await c.pause(worker="anti-entropy")
        await c.returns(holder)
        await c.pause(holder, worker="anti-entropy")
        await c.until(lambda: COPY not in c.forms(owner, name), 30.0)

    coding(scenario)


# --- what it costs


def test_a_coded_disk_is_not_read_again(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(c: Coding) -> None:
        await c.put(LEAST_BYTES)
        await coded(c, "2+1", 5)
        keys, first = rows_read(c, monkeypatch), c.peers[0]
        asked = c.sent[ADD_FRAGMENT_REFS]
        number = c.epoch.number
        await c.change(lambda base: renumbered(base) if base.number == number else base)
        assert all(c.coder(peer).misplaced.looked for peer in c.peers)
        summary = c.coder(first).misplaced.summary()
        first.crash()
        first.start()
        c.coder(first).misplaced.resume(summary)
        await asyncio.sleep(30)
        assert c.coder(first).misplaced.looked and not keys and c.sent[ADD_FRAGMENT_REFS] == asked
        await rotate(c)
        await c.in_form()
        assert {len(key) for key in keys} == {36}, "moved seats misplace no copy"
        first.crash()
        first.start()
        assert not c.coder(first).misplaced.looked
        await c.until(lambda: c.coder(first).misplaced.looked)
        assert len(keys[-1]) == 34

    coding(scenario)


@pytest.mark.parametrize("many", [1, 100])
def test_only_a_large_recoding_leaves_its_references_to_the_walk(
    monkeypatch: pytest.MonkeyPatch, many: int
) -> None:
    calls = []
    monkeypatch.setattr("tools.lab.sim.machine.disk.SimCache.cold", True)
    monkeypatch.setattr("peer.replication.healing.coder.worker.MANY", many)
    monkeypatch.setattr(
        "peer.replication.garbage.garbage.Garbage.expect_many", lambda self: calls.append(self)
    )

    async def scenario(c: Coding) -> None:
        await c.fill(6)
        await c.set_code("2+1")
        await c.in_form()

    coding(scenario)
    assert bool(calls) == (many == 1)
