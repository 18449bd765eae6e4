"""Pruning spares what a doubtful clock or a damaged target leaves in doubt (BACKUP-2, BACKUP-5, BACKUP-7)."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import pytest

from atoll.errors import Conflict
from peer.base.times import DAY_US
from peer.services.backup.leader.comparison import Comparison, ComparisonPlan
from peer.services.backup.leader.inventory_writer import InventoryWriter
from peer.services.backup.leader.pruner import Pruner
from peer.services.backup.options import DEFAULT
from peer.services.backup.target import inventory
from peer.services.backup.target.claims import Cover, read_cover, write_claim
from peer.services.backup.target.folders import Horizon
from peer.services.backup.target.marks import KeepMark, Marks
from peer.services.backup.target.names import Content, Record, parse_name
from tests.support.backup.comparing import ComparedWorld

KEY = b"a"


class PruningSim(ComparedWorld):
    """Its target keeps a day."""

    def names(self, kind: type) -> list[str]:
        return sorted(name for name in self.memory.files if isinstance(parse_name(name), kind))


async def replaced_once() -> PruningSim:
    await (world := PruningSim()).found()
    await write_claim(world.store, world.now_us)
    for data in (b"old", b"new"):
        await world.copy(data)
    return world


@pytest.mark.parametrize("is_folder", [False, True])
def test_a_leap_of_the_only_clock_prunes_no_folder(is_folder: bool) -> None:
    """An S3 store has a clock of its own, which confirms the time."""

    async def main() -> None:
        world = await replaced_once()
        await (await Marks.read(world.store)).set_keep(world.store, 30 * 86_400)
        world.now_us += 400 * DAY_US
        await world.compare(is_folder=is_folder)
        assert len(world.names(Content)) == (2 if is_folder else 1)

    asyncio.run(main())


def test_a_folders_clock_counts_no_further_than_the_cautious_time() -> None:
    async def main() -> None:
        await (world := PruningSim()).found()
        pruning = await (await Marks.read(world.store)).begin_pruning(
            world.store, 10 * DAY_US, 0, shares_clock=True
        )
        assert pruning.horizon == Horizon(9 * DAY_US, 9 * DAY_US)

    asyncio.run(main())


def test_a_clock_that_is_ahead_of_the_targets_does_not_move_the_horizon() -> None:
    async def main() -> None:
        await (world := PruningSim()).found()
        pruning = await (await Marks.read(world.store)).begin_pruning(world.store, world.now_us + DAY_US, 0)
        assert pruning.horizon.named_us == world.now_us - DAY_US

    asyncio.run(main())


def test_a_content_without_a_record_stays_while_the_cluster_does_not_know_the_time() -> None:
    async def main() -> None:
        await (world := PruningSim()).found()
        await world.copy(b"orphan")
        del world.memory.files[world.names(Record)[0]]
        world.keys.clear()
        world.now_us += 30 * DAY_US
        with patch.object(Comparison, "_note_unrecorded", AsyncMock()):
            await world.compare(cautious_us=0)
            assert world.names(Content)
            await world.compare()
        assert not world.names(Content)

    asyncio.run(main())


def test_a_comparison_renews_the_inventory_before_it_prunes() -> None:
    """Goal: INVENTORY-4."""

    async def main() -> None:
        world = await replaced_once()
        await world.compare()
        world.now_us += 2 * DAY_US
        world.memory.log.clear()
        await world.compare()
        changes = [change.name for change in world.memory.log]
        first_pruned = next(at for at, name in enumerate(changes) if parse_name(name))
        assert any(name.startswith(inventory.INVENTORIES) for name in changes[:first_pruned])

    asyncio.run(main())


@pytest.mark.parametrize("doubt", [None, "held", "another writer", "uncovered", "witness"])
def test_an_expired_content_is_pruned_only_without_a_doubt(monkeypatch, doubt: str | None) -> None:
    async def hold(pruner: Pruner, *_) -> None:
        pruner._instance.held = True

    async def main() -> None:
        world = await replaced_once()
        await world.compare()
        world.now_us += 2 * DAY_US
        if doubt == "held":  # the hold begins during the comparison
            monkeypatch.setattr(Pruner, "note_uncovered", hold)
        if doubt == "another writer":
            world.require_writable.side_effect = Conflict("taken over", code="OtherWriter")
        if doubt == "uncovered":
            world.cover = Cover()
        if doubt == "witness":
            world.witnesses = world.names(Record)
        with (
            suppress(Conflict),
            patch.object(InventoryWriter, "is_due_before", AsyncMock(return_value=False)),
        ):
            await world.compare()
        assert len(world.names(Content)) == (2 if doubt else 1)

    asyncio.run(main())


def test_a_target_that_has_lost_its_keep_is_not_pruned() -> None:
    async def main() -> None:
        world = await replaced_once()
        del world.memory.files[next(name for name in world.memory.files if "/keep/" in name)]
        world.now_us += 30 * DAY_US
        assert await world.prune(keep_s=1) == 0

    asyncio.run(main())


def test_a_longer_keep_lasts_from_when_the_shorter_one_arrived_whatever_its_name_says() -> None:
    keeps = [KeepMark(0, 0, 86_400), KeepMark(since_us=1, listed_us=5 * DAY_US, keep_s=1)]
    found = asyncio.run(PruningSim().found())._replace(keeps=keeps)
    assert found.keep_in_force(5 * DAY_US) == (86_400, 6 * DAY_US)


def test_a_content_stays_if_its_record_shows_up_beside_a_real_orphan() -> None:
    async def main() -> None:
        world = await replaced_once()
        _, record = world.names(Record)
        files = {name: world.memory.files.pop(name) for name in world.names(Record)}
        world.now_us += 30 * DAY_US
        listed = await world.folder(KEY)
        world.memory.files[record] = files[record]
        pruning = await (await Marks.read(world.store)).begin_pruning(world.store, world.now_us, 0)
        assert await world.copier.prune(listed, pruning) == 1 and await world.restored() == {KEY: [b"new"]}

    asyncio.run(main())


def test_a_content_without_a_record_outlasts_every_removal_in_its_folder() -> None:
    """The lost record may be that of the version which was removed only now."""

    async def main() -> None:
        await (world := PruningSim()).found()
        slots = [world.put(KEY, data, null=False) for data in (b"old", b"new")]
        await world.sync(KEY)
        record = world.names(Record)[0]
        world.now_us += 30 * DAY_US
        world.remove(KEY, slots[0])
        await world.sync(KEY)
        del world.memory.files[record]
        assert await world.prune() == 0

    asyncio.run(main())


def test_a_claim_from_the_future_or_a_damaged_one_covers_no_removal() -> None:
    async def main() -> None:
        await (world := PruningSim()).found()
        then_us, future_us = world.now_us - 1, world.now_us + DAY_US
        name = await write_claim(world.store, then_us, cover=Cover(then_us))
        await write_claim(world.store, future_us, cover=Cover(future_us))
        assert await read_cover(world.store, world.now_us) == Cover(then_us)
        await world.store.put(name, b"rotten")
        assert await read_cover(world.store, world.now_us) == Cover()

    asyncio.run(main())


def test_a_comparison_that_blocks_claims_is_not_dropped_for_a_check() -> None:
    """Nothing else would release its round. Unlisted files block claims, but do not count as found."""
    backlog = Mock(orders=list, oldest_failure=lambda: (None, SimpleNamespace(cause="full")))
    comparison = Comparison(Mock(), DEFAULT, Mock(), AsyncMock(backlog=backlog), ComparisonPlan("daily"))
    comparison.report["listed"], comparison._open_jobs = True, 1
    assert comparison.can_be_dropped
    asyncio.run(comparison._withdraw_claim())
    assert not comparison.can_be_dropped
