"""Serials tell a cluster from its copies, and only a confirmation ends a hold (BACKUP-3, BACKUP-6)."""

from collections.abc import Awaitable, Callable
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest

from atoll.errors import Conflict
from peer.services.backup.configurator import BackupConfigurator, BackupToSet, TargetKeys
from peer.services.backup.lineage import BackupIsNewer, Lineage
from peer.services.backup.records import BackupTable, Ledger
from peer.services.backup.target.ciphers import PLAIN
from peer.services.backup.target.creation import create_backup
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.serials import Serial, read_serials
from tests.support.backup.catalog_world import OLD, CatalogPeer, in_cluster
from tools.lab.sim.backup.target import MemoryStore

ADD = BackupToSet("https://target.invalid/copy", TargetKeys("access", "secret"), plain=True)
CONFIRM = BackupToSet(confirm=True)


class Writing:
    """A simulated cluster with the backup `offsite`, which no leader copies."""

    def __init__(self, it: CatalogPeer) -> None:
        self.it, self.cluster = it, it.replica.epoch.cluster_id
        self.store, self.table = MemoryStore(it.replica.env.wall_us), BackupTable(it.replica)
        members = AsyncMock()
        self.setup = BackupConfigurator(
            it.replica, AsyncMock(table=self.table), it.objects, it.accounts.sealer, members
        )

    async def lineage(self) -> Lineage:
        return Lineage(self.it.replica, await self.table.find("offsite"), self.store)

    async def clone_writes(self, number: int) -> None:
        await self.store.put(Serial(number, 1, 2**64 - 1).name(self.cluster), b"")


def run(story: Callable[[Writing], Awaitable[None]]) -> None:
    async def scenario(it: CatalogPeer) -> None:
        writing = Writing(it)
        with (
            patch("peer.services.backup.configurator.guarded_store", return_value=writing.store),
            patch("peer.services.backup.configurator.require_allowed_address", AsyncMock()),
        ):
            await writing.setup.apply("offsite", ADD)
            await story(writing)

    in_cluster(OLD, scenario)


def test_copies_that_claim_the_same_time_have_different_serials() -> None:
    async def story(it: Writing) -> None:
        lineage, backup = await it.lineage(), await it.table.find("offsite")
        await lineage.advance(5)
        of_clone = dict(it.store.files)
        await it.store.delete((await read_serials(it.store, it.cluster))[0].name(it.cluster))
        await it.table.change_ledger(backup.id, lambda _: Ledger())
        await lineage.advance(5)
        it.store.files = of_clone
        with pytest.raises(BackupIsNewer):
            await lineage.check()

    run(story)


def test_a_serial_that_the_leader_writes_during_a_check_is_not_a_clones() -> None:
    async def story(it: Writing) -> None:
        leader, other = await it.lineage(), await it.lineage()

        async def overtaken(*arguments: Any) -> list[Serial]:
            with patch("peer.services.backup.lineage.read_serials", read_serials):
                await leader.advance(5)
            return await read_serials(*arguments)

        with patch("peer.services.backup.lineage.read_serials", overtaken):
            assert await other.check()

    run(story)


def test_only_a_confirmation_writes_after_a_clone_and_its_serial_is_the_highest() -> None:
    async def story(it: Writing) -> None:
        await it.clone_writes(7)
        before = await read_serials(it.store, it.cluster)
        await it.setup.apply("offsite", BackupToSet(keep_s=86_400))
        with pytest.raises(BackupIsNewer):
            await (await it.lineage()).advance(5)
        assert await read_serials(it.store, it.cluster) == before
        await it.setup.apply("offsite", CONFIRM)
        assert (await (await it.lineage()).check())[-1].number == 8

    run(story)


def test_a_backup_is_not_confirmed_while_a_bucket_is_closed() -> None:
    async def story(it: Writing) -> None:
        with (
            patch("peer.services.backup.configurator.closed_buckets", AsyncMock(return_value=["docs"])),
            pytest.raises(Conflict, match="count the rest as deleted"),
        ):
            await it.setup.apply("offsite", CONFIRM)

    run(story)


def test_another_backup_at_the_address_is_not_taken_over() -> None:
    async def story(it: Writing) -> None:
        it.store.files.clear()
        await create_backup(
            it.store, PLAIN, backup_id="b2", salt=bytes(32), cluster="other", generation=0, keep_s=60
        )
        with pytest.raises(Conflict, match="right disk"):
            await it.setup.apply("offsite", CONFIRM)
        await it.store.delete(".atoll/writers/00000001_other_0")
        await it.setup.remove("offsite")
        with pytest.raises(Conflict, match="another cluster"):
            await it.setup.apply("offsite", ADD)
        assert (await Marks.read(it.store)).writer is None

    run(story)
