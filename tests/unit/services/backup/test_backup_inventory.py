"""Inventories show each loss that changes a restore, and no other (BACKUP-5)."""

import asyncio
import gzip
import tracemalloc
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, patch

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from atoll.errors import Invalid
from peer.base.times import DAY_US, SECOND_US
from peer.services.backup.leader import comparison_listing
from peer.services.backup.leader.inventory_writer import InventoryWriter
from peer.services.backup.options import DEFAULT
from peer.services.backup.target import inventory, inventory_check, recordings
from peer.services.backup.target.folders import folders_in
from peer.services.backup.target.inventory import INVENTORIES, list_inventories
from peer.services.backup.target.inventory_check import InventoryCheck, Loss
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.names import Removal, folder_of, time_to_name
from peer.services.backup.target.opening import open_store
from peer.services.backup.target.store import Address, Entry, Store, TargetError
from tests.support.backup.copier_world import ODD_KEYS, SALT, START_US, CopierWorld
from tests.support.effort import examples

KEYS = (b"a", b"b/c", b"x" * 900)


class InventorySim(CopierWorld):
    """It keeps a day."""

    def __init__(self, store: Store | None = None) -> None:
        super().__init__(store=store)
        self.findings: list[str] = []
        self.target = SimpleNamespace(
            store=self.store,
            held=False,
            require_writable=AsyncMock(),
            area=lambda _: self,
            backup=SimpleNamespace(name="offsite"),
            copier=self.copier,
        )
        self.inventory_writer = InventoryWriter(
            cast(Any, self),
            DEFAULT,
            cast(Any, self.target),
            self._pause,
            lambda *what: self.findings.append(" ".join(what)),
            AsyncMock(),
            repeats_losses=False,
        )

    async def _pause(self) -> None:
        pass

    def now(self) -> float:
        return self.now_us / SECOND_US

    async def copy(self, key: bytes, data: bytes | None = b"data", *, null: bool = True) -> None:
        self.put(key, data, null=null)
        await self.sync(key)

    async def take(self) -> None:
        self.now_us += 1000
        await self.inventory_writer.write()

    async def begin_to_prune(self) -> None:
        marks = await Marks.read(self.store)
        pruning = await marks.begin_pruning(self.store, self.wall_us(), 0)
        if await self.inventory_writer.is_due_before(pruning.horizon):
            await self.inventory_writer.write()
        await self.prune()

    async def losses(self) -> list[Loss]:
        await (one := InventoryCheck(self.store)).open()
        return [found async for found in one.run() if isinstance(found, Loss)]

    async def lacking(self, at_us: int | None = None) -> set[str]:
        spans = (one.line._replace(until_us=one.until_us) for one in await self.losses())
        return {line.folder for line in spans if line.spans(at_us)}

    async def states(self, at_us: int | None) -> set[tuple[str, str]]:
        return {(one.name, file.digest) async for one in folders_in(self.store) for file in one.at(at_us)}

    def lose(self, key: bytes) -> None:
        for name in self.names(folder_of(self.name, key)):
            del self.memory.files[name]

    def names(self, prefix: str) -> list[str]:
        return sorted(name for name in self.memory.files if name.startswith(prefix))

    async def play(self, steps: list[tuple[str, bytes]]) -> None:
        await self.found()
        for step, key in steps:
            if step in ("put", "version", "marker"):
                await self.copy(key, None if step == "marker" else b"data", null=step == "put")
            elif step in ("remove", "tag") and (slots := sorted(self.keys.get(key, ()))):
                self.remove(key, slots[-1]) if step == "remove" else self.tag(
                    key, slots[-1], str(self.now_us)
                )
                await self.sync(key)
            elif step == "wait":
                self.now_us += DAY_US + 1
            elif step in ("take", "prune", "begin_to_prune"):  # `prune` alone is what an older version does
                await getattr(self, step)()


STEPS = st.lists(
    st.tuples(
        st.sampled_from(
            ("put", "version", "marker", "remove", "tag", "wait", "take", "prune", "begin_to_prune")
        ),
        st.sampled_from(KEYS),
    ),
    max_size=30,
)


@settings(max_examples=examples(40))
@given(STEPS)
@example([(step, b"a") for step in ("put", "take", "remove", "wait", "prune")])
def test_no_pruning_is_taken_for_a_loss(steps: list[tuple[str, bytes]]) -> None:
    async def main() -> None:
        await (world := InventorySim()).play(steps)
        assert await world.losses() == []
        await world.take()
        assert (await world.losses(), world.findings) == ([], [])
        assert len(world.names(INVENTORIES)) <= 2

    asyncio.run(main())


@settings(max_examples=examples(40))
@given(STEPS, st.randoms(use_true_random=False), st.sampled_from([(3, 2), (1000, 1000)]))
def test_a_restore_lacks_exactly_what_is_named(steps: Any, chance: Any, bounds: tuple[int, int]) -> None:
    """At each time that is kept, also after further inventories, and if the inventory is read in shares."""

    async def main() -> None:
        await (world := InventorySim()).play(steps)
        await world.take()
        pruned_us = (await Marks.read(world.store)).pruned_us
        files = [
            file async for one in folders_in(world.store) for slot in one.slots.values() for file in slot
        ]
        times = [None, pruned_us, *(file.time_us for file in files if file.time_us >= pruned_us)]
        whole = [await world.states(at_us) for at_us in times]
        for file in files:
            if chance.random() < 0.4:
                del world.memory.files[file.name]
        for _ in range(2):
            for at_us, before in zip(times, whole, strict=True):
                assert await world.lacking(at_us) == {name for name, _ in before ^ await world.states(at_us)}
            await world.take()

    with patch.multiple(inventory_check, MAX_HASHES=bounds[0], MAX_CACHED_LINES=bounds[1]):
        asyncio.run(main())


@pytest.mark.parametrize("key", KEYS[::2], ids=["whole name", "shortened"])
def test_the_loss_of_a_deleted_key_is_told_once_and_remembered_while_it_matters(key: bytes) -> None:
    """Goal: INVENTORY-3."""

    async def main() -> None:
        await (world := InventorySim()).play([("put", key), ("take", key)])
        then_us, folder = world.now_us, folder_of(world.name, key)
        world.lose(key)
        await world.take()
        assert (await world.lacking(), world.findings) == ({folder}, []), "the cluster will copy it again"
        world.remove(key)
        for _ in range(3):
            await world.take()
            assert (await world.lacking(), await world.lacking(then_us), len(world.findings)) == (
                set(),
                {folder},
                1,
            )
        for _ in range(2):
            await world.copy(b"other")
        world.now_us += 2 * DAY_US
        await world.prune()
        assert await world.losses() == []

    asyncio.run(main())


@pytest.mark.parametrize("keys", [(b"a", b"z"), (b"z", b"a")])
def test_earlier_losses_count_once_for_each_key_in_any_order(keys: tuple[bytes, ...]) -> None:
    async def main() -> None:
        await (world := InventorySim()).play([("version", key) for key in 2 * keys] + [("take", b"")])
        for key in keys:
            world.lose(key)
            del world.keys[key]
            await world.take()
        for _ in range(2):
            await world.take()
            assert world.inventory_writer.keys_lost_earlier == 2

    asyncio.run(main())


def test_a_key_that_is_copied_again_is_no_loss() -> None:
    async def main() -> None:
        await (world := InventorySim()).play([("put", b"a"), ("take", b"a")])
        world.lose(b"a")
        await world.sync(b"a")
        await world.take()
        assert (await world.losses(), world.findings) == ([], [])

    asyncio.run(main())


def test_a_comparison_that_ends_after_its_pruning_hides_no_loss() -> None:
    """Goal: INVENTORY-4."""

    async def main() -> None:
        await (world := InventorySim()).play(
            [("put", b"a"), ("put", b"b"), ("put", b"b"), ("take", b""), ("wait", b"")]
        )
        world.lose(b"a")
        await world.begin_to_prune()
        assert await world.lacking() == {"photos/a@/"}

    asyncio.run(main())


def test_a_pruned_removal_is_no_loss_if_a_later_record_bears_an_earlier_time() -> None:
    async def main() -> None:
        await (world := InventorySim()).play(
            [(step, b"a") for step in ("put", "remove", "wait", "take", "prune")]
        )
        world.ahead_us = -400 * DAY_US
        await world.copy(b"a")
        assert await world.losses() == []

    asyncio.run(main())


def test_a_folder_that_is_pruned_between_two_pages_raises_no_alarm() -> None:
    async def main() -> None:
        steps = [("marker", b"a")] * 3 + [("put", b"b"), ("remove", b"b"), ("wait", b"")]
        await (world := InventorySim()).play(steps)
        listing = world.memory.list

        async def pruned_between(prefix: str, retry: object = None) -> AsyncIterator[list[Entry]]:
            async for page in listing(prefix):
                yield page
                if prefix == "photos/":
                    world.memory.list = listing  # type: ignore[method-assign]
                    assert "b@/" in page[-1].name and await world.prune() == 3

        world.memory.list = pruned_between  # type: ignore[method-assign, assignment]
        await world.take()
        assert await world.losses() == []

    asyncio.run(main())


DAMAGES = {
    "empty": lambda data: b"",
    "cut": lambda data: data[:-5],
    "changed": lambda data: data[:30] + bytes([data[30] ^ 1]) + data[31:],
    "malformed": lambda data: gzip.compress(gzip.decompress(data) + b"no line\n"),
    "endless line": lambda data: gzip.compress(bytes(1 << 22)),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_the_inventory_before_stands_in_for_a_damaged_one(damage: str) -> None:
    async def main() -> None:
        await (world := InventorySim()).play([("put", b"a"), ("take", b""), ("take", b"")])
        files, (first, name) = world.memory.files, world.names(INVENTORIES)
        files[name] = files[name]._replace(data=DAMAGES[damage](files[name].data))
        world.lose(b"a")
        assert await world.lacking() == {"photos/a@/"}
        await world.take()
        assert await world.lacking() == {"photos/a@/"} and name in world.findings[0]
        assert name not in files and first in files

    asyncio.run(main())


def test_an_inventory_is_not_replaced_while_the_target_fails_to_send_it() -> None:
    """Goal: an outage does not pass for damage. The next inventory would begin anew, and hide all earlier losses."""

    async def main() -> None:
        await (world := InventorySim()).play([("put", b"a"), ("take", b"")])
        world.lose(b"a")
        with patch.object(inventory, "read", side_effect=TargetError("it does not answer", "unreachable")):
            for step in (world.take, world.losses):
                with pytest.raises(TargetError, match="does not answer"):
                    await step()
        assert await world.lacking() == {"photos/a@/"}

    asyncio.run(main())


def test_an_inventory_of_a_later_format_asks_for_an_upgrade() -> None:
    async def main() -> None:
        await (world := InventorySim()).play([("take", b"")])
        await world.store.put(world.names(INVENTORIES)[0], gzip.compress(b'{"format": 3}\n'))
        with pytest.raises(Invalid, match="upgrade"):
            await world.losses()

    asyncio.run(main())


def test_an_interrupted_inventory_leaves_nothing_and_a_full_or_held_target_keeps_its_last() -> None:
    async def main() -> None:
        await (world := InventorySim()).play([("put", b"a"), ("take", b"")])
        before = dict(world.memory.files)
        with (
            patch.object(comparison_listing, "lines_of", side_effect=TargetError("gone")),
            pytest.raises(TargetError),
        ):
            await world.take()
        world.memory.faults.full = True
        await world.take()
        world.memory.faults.full, world.target.held = False, True
        await world.take()
        assert world.memory.files == before

    asyncio.run(main())


def test_a_folder_has_an_inventory_of_odd_keys_that_tells_only_parts_of_names(tmp_path: Path) -> None:
    async def main() -> None:
        world = InventorySim(open_store(Address(folder=str(tmp_path)), None))
        await world.store.probe()
        await world.play([*(("put", key) for key in ODD_KEYS), ("take", b"")])
        (file,) = (tmp_path / INVENTORIES).iterdir()
        for line in gzip.decompress(file.read_bytes()).decode().split("\n")[1:-1]:
            folder, slot, _, state, _, _ = line.split("\t")
            (record,) = (tmp_path / folder).glob(f"*_record_{slot}-*_{state}*")
            record.unlink()
        assert await world.lacking() == {folder_of(world.name, key) for key in ODD_KEYS}
        await world.store.close()

    asyncio.run(main())


def peak_bytes(count: int, spool: Path) -> int:
    """Of an inventory that is held against one of so many keys."""
    world = InventorySim()
    world.target.copier = world.copier_with(SALT, spool)
    listing = world.memory.list

    async def many(prefix: str, retry: object = None) -> AsyncIterator[list[Entry]]:
        async for page in listing(prefix):
            yield page
        for start in range(0, count if prefix == "photos/" else 0, 500):
            yield [
                Entry(Removal(f"photos/{at}@/", START_US, "null").name, 0, 0)
                for at in range(start, start + 500)
            ]

    async def main() -> int:
        await world.play([("put", b"a"), ("take", b"")])
        tracemalloc.start()
        await world.take()
        return tracemalloc.get_traced_memory()[1]

    with patch.object(world.memory, "list", many):
        try:
            return asyncio.run(main())
        finally:
            tracemalloc.stop()


@pytest.mark.slow
def test_memory_does_not_grow_with_the_keys(tmp_path: Path) -> None:
    with (
        patch.multiple(inventory_check, MAX_HASHES=3001, MAX_CACHED_LINES=100),
        patch.multiple(recordings, MEMORY_BYTES=0, BLOCK_BYTES=1000),
    ):
        assert peak_bytes(12_000, tmp_path) - peak_bytes(3000, tmp_path) < 9000 * 20


async def say_pruned(world: InventorySim, until_us: int) -> None:
    """As a version without inventories does, which leaves them stale."""
    await world.store.put(f".atoll/pruned/{time_to_name(until_us)}", b"")


def records(world: InventorySim) -> list[str]:
    return sorted(name for name in world.memory.files if "_record_" in name)


def test_what_is_pruned_during_a_check_is_no_loss() -> None:
    """Goal: INVENTORY-1."""

    async def main() -> None:
        await (world := InventorySim()).play([(step, b"a") for step in ("put", "put", "wait", "take")])
        await (check := InventoryCheck(world.store)).open()
        assert await world.prune() == 2
        assert not [found async for found in check.run() if isinstance(found, Loss)]

    asyncio.run(main())


def test_a_lost_record_is_no_loss_if_the_one_before_it_says_the_same() -> None:
    async def main() -> None:
        await (world := InventorySim()).play([("put", b"a")])
        await world.sync(b"a", distrusted=records(world))
        await world.take()
        _, second = records(world)
        del world.memory.files[second]
        assert await world.losses() == []

    asyncio.run(main())


@pytest.mark.parametrize("proof", ["an older record is left", "it is too new", "it was lost before"])
def test_a_stale_inventory_still_shows_a_loss_that_pruning_cannot_explain(proof: str) -> None:
    """Goal: INVENTORY-2."""

    async def main() -> None:
        await (world := InventorySim()).play([("put", b"a"), ("put", b"a")])
        world.ahead_us = -DAY_US if proof == "it is too new" else 0
        await world.take()
        if proof == "an older record is left":
            del world.memory.files[records(world)[-1]]
        else:
            world.lose(b"a")
        if proof == "it was lost before":
            await world.take()
        await say_pruned(world, world.wall_us())
        assert await world.lacking() == {"photos/a@/"}

    asyncio.run(main())


def test_no_inventory_is_left_with_a_time_that_the_target_has_not_reached() -> None:
    """It would not be known to be stale."""

    async def main() -> None:
        await (world := InventorySim()).found()
        world.ahead_us = DAY_US
        await world.take()
        assert (await list_inventories(world.store))[0].time_us == world.now_us
        world.now_us, world.ahead_us = world.now_us - DAY_US, 0
        await world.begin_to_prune()
        assert (await list_inventories(world.store))[0].time_us == world.now_us

    asyncio.run(main())


def test_the_inventory_after_a_stale_one_vouches_only_from_its_own_time_on() -> None:
    async def main() -> None:
        await (world := InventorySim()).play([("put", b"a"), ("take", b"")])
        await say_pruned(world, world.now_us)
        await world.take()
        await (check := InventoryCheck(world.store)).open()
        assert check.since_us == world.now_us

    asyncio.run(main())


def test_a_check_whose_inventory_is_replaced_before_it_is_opened_still_finds_a_loss() -> None:
    async def main() -> None:
        await (world := InventorySim()).found()
        await world.copy(b"a")
        await world.take()
        for name in [name for name in world.memory.files if name.startswith("photos/")]:
            del world.memory.files[name]

        async def late_get(name: str) -> AsyncIterator[bytes]:
            del world.memory.get
            await world.take()
            await world.take()
            async for block in world.memory.get(name):
                yield block

        world.memory.get = late_get
        await (check := InventoryCheck(world.store)).open()
        assert [type(result) async for result in check.run()] == [Loss] and not check.unreadable

    asyncio.run(main())
