"""Backups are added and changed in a simulated cluster, with a target in memory."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from peer.backup.configurator import BackupConfigurator, BackupToSet, TargetKeys
from peer.backup.records import BackupTable
from peer.backup.target.ciphers import PLAIN
from peer.backup.target.creation import create_backup
from peer.backup.target.marks import Marks
from peer.errors import Conflict, NotFound
from tests.support.backup.catalog_world import OLD, CatalogPeer, in_cluster
from tools.lab.sim.backup.target import MemoryStore

ADD = BackupToSet("https://target.invalid/copy", TargetKeys("access", "secret"), plain=True)


async def with_own_target(
    it: CatalogPeer, monkeypatch: pytest.MonkeyPatch
) -> tuple[BackupConfigurator, MemoryStore]:
    """Every address leads to the same target, which generation 1 of this cluster has written."""
    store, cluster = MemoryStore(it.replica.env.wall_us), it.replica.epoch.cluster_id
    monkeypatch.setattr("peer.backup.configurator.guarded_store", lambda *_, **__: store)
    monkeypatch.setattr("peer.backup.configurator.require_allowed_address", AsyncMock())
    await create_backup(
        store, PLAIN, backup_id="b1", salt=bytes(32), cluster=cluster, generation=1, keep_s=60
    )
    backups = AsyncMock(table=BackupTable(it.replica))
    members = AsyncMock()
    return BackupConfigurator(it.replica, backups, it.objects, it.accounts.sealer, members), store


def test_only_a_confirmation_changes_the_generation_that_may_write(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (BACKUP-3): nothing else ends a hold, begins one, or lets an earlier generation write again."""

    async def scenario(it: CatalogPeer) -> None:
        setup, store = await with_own_target(it, monkeypatch)
        change = BackupToSet(keep_s=86_400)
        for wish, generation in ((ADD, 1), (change, 1), (BackupToSet(confirm=True), 2), (change, 2)):
            assert (await setup.apply("offsite", wish)).generation == generation
            assert (await Marks.find(store)).writer.generation == generation

    in_cluster(OLD, scenario, generation=2)


def test_two_backups_cannot_share_a_target_that_has_two_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: otherwise each would prune by its own settings, and write claims for the other's files."""

    async def scenario(it: CatalogPeer) -> None:
        setup, store = await with_own_target(it, monkeypatch)
        await setup.apply("offsite", ADD)
        before = dict(store.files)
        with pytest.raises(Conflict, match="offsite writes there already"):
            await setup.apply("twin", BackupToSet("https://alias.invalid/copy", ADD.credentials, plain=True))
        assert store.files == before
        assert await BackupTable(it.replica).get("twin") is None

    in_cluster(OLD, scenario, generation=1)


def test_a_removed_backup_is_not_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: its row stays, but must not be reported as a backup, or accept a check that nobody will run."""

    async def scenario(it: CatalogPeer) -> None:
        setup, _ = await with_own_target(it, monkeypatch)
        await setup.apply("offsite", ADD)
        await setup.remove("offsite")
        for name in ("offsite", "unknown"):
            with pytest.raises(NotFound, match=f"there is no backup '{name}'"):
                await BackupTable(it.replica).find(name)

    in_cluster(OLD, scenario, generation=1)
