"""Backups are added and changed in a simulated cluster, with a target in memory."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from peer.backup.configurator import BackupConfigurator, BackupToSet, TargetKeys
from peer.backup.records import BackupTable
from peer.backup.target.ciphers import PLAIN
from peer.backup.target.creation import create_backup
from peer.backup.target.marks import Marks
from tests.support.backup.catalog_world import OLD, CatalogPeer, in_cluster
from tools.lab.sim.backup.target import MemoryStore

ADD = BackupToSet("https://target.invalid/copy", TargetKeys("access", "secret"), plain=True)


def test_only_a_confirmation_changes_the_generation_that_may_write(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (BACKUP-3): nothing else ends a hold, begins one, or lets an earlier generation write again."""

    async def scenario(it: CatalogPeer) -> None:
        store, cluster = MemoryStore(it.replica.env.wall_us), it.replica.epoch.cluster_id
        monkeypatch.setattr("peer.backup.configurator.guarded_store", lambda *_, **__: store)
        monkeypatch.setattr("peer.backup.configurator.require_allowed_address", AsyncMock())
        await create_backup(
            store, PLAIN, backup_id="b1", salt=bytes(32), cluster=cluster, generation=1, keep_s=60
        )
        backups = AsyncMock(table=BackupTable(it.replica))
        members = AsyncMock(members_without_backups=AsyncMock(return_value=[]))
        setup = BackupConfigurator(it.replica, backups, it.objects, it.accounts.sealer, members)
        change = BackupToSet(keep_s=86_400)
        for wish, generation in ((ADD, 1), (change, 1), (BackupToSet(confirm=True), 2), (change, 2)):
            assert (await setup.apply("offsite", wish)).generation == generation
            assert (await Marks.find(store)).writer.generation == generation

    in_cluster(OLD, scenario, generation=2)
