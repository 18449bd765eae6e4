"""Backups are added and changed in a simulated cluster, with a target in memory."""

from unittest.mock import AsyncMock

import pytest
from pyrage import x25519

from atoll.errors import Conflict, NotFound
from peer.services.backup.configurator import BackupConfigurator, BackupToSet, TargetKeys
from peer.services.backup.records import BackupTable, unseal
from peer.services.backup.target.ciphers import PLAIN, for_recipient
from peer.services.backup.target.creation import create_backup
from peer.services.backup.target.hidden_names import LONG_FOLDER_BYTES, SHORT_FOLDER_BYTES
from peer.services.backup.target.marks import SALTS, Marks
from peer.services.backup.target.store import TargetError
from ring.levels import FLOOR, READS
from tests.support.backup.catalog_world import OLD, CatalogPeer, in_cluster
from tools.lab.sim.backup.target import MemoryStore

ADD = BackupToSet("https://target.invalid/copy", TargetKeys("access", "secret"), plain=True)
RECIPIENT = str(x25519.Identity.generate().to_public())
ENCRYPTED = BackupToSet(ADD.to, ADD.credentials, encrypt_to=RECIPIENT)


async def with_own_target(
    it: CatalogPeer, monkeypatch: pytest.MonkeyPatch
) -> tuple[BackupConfigurator, MemoryStore]:
    """Every address leads to the same target, which generation 1 of this cluster has written."""
    store, cluster = MemoryStore(it.replica.env.wall_us), it.replica.epoch.cluster_id
    monkeypatch.setattr("peer.services.backup.configurator.guarded_store", lambda *_, **__: store)
    monkeypatch.setattr("peer.services.backup.configurator.require_allowed_address", AsyncMock())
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


@pytest.mark.parametrize(
    ("wish", "level", "max_name_bytes", "folder_bytes"),
    [
        (ENCRYPTED, READS, 1024, LONG_FOLDER_BYTES),
        (ENCRYPTED, READS, 479, SHORT_FOLDER_BYTES),
        (ENCRYPTED, FLOOR - 1, 1024, LONG_FOLDER_BYTES),
        (ADD, READS, 1024, 0),
    ],
)
def test_a_new_encrypted_backup_hides_names_at_any_level(
    monkeypatch: pytest.MonkeyPatch, wish: BackupToSet, level: int, max_name_bytes: int, folder_bytes: int
) -> None:
    async def scenario(it: CatalogPeer) -> None:
        setup, store = await with_own_target(it, monkeypatch)
        store.files.clear()
        put = store.put

        async def put_if_short(name: str, data: bytes) -> None:
            if len(name) > max_name_bytes:
                raise TargetError("the name is too long", "unavailable")
            await put(name, data)

        store.put = put_if_short
        assert (await setup.apply("offsite", wish)).folder_bytes == folder_bytes
        marker = (await Marks.read(store)).marker
        assert (marker.format, marker.folder_bytes) == (2 if folder_bytes else 1, folder_bytes)

    in_cluster(OLD, scenario, level=level)


def test_the_salt_of_hidden_names_outlasts_its_file_and_a_removal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: HIDDEN-2."""

    async def scenario(it: CatalogPeer) -> None:
        setup, store = await with_own_target(it, monkeypatch)
        store.files.clear()
        first = await setup.apply("offsite", ENCRYPTED)
        await setup.remove("offsite")
        del store.files[(await Marks.read(store)).salts[0]]
        again = await setup.apply("again", ENCRYPTED)
        assert unseal(it.accounts.sealer, again).salt == unseal(it.accounts.sealer, first).salt
        assert again.folder_bytes == first.folder_bytes and any(
            name.startswith(SALTS) for name in store.files
        )

    in_cluster(OLD, scenario)


@pytest.mark.parametrize(
    ("level", "folder_bytes", "refusal"),
    [
        (READS, 0, ""),
        (READS, LONG_FOLDER_BYTES, "lacks the key"),
        (FLOOR - 1, LONG_FOLDER_BYTES, "lacks the key"),
    ],
)
def test_a_backup_keeps_its_format_or_is_left_alone(
    monkeypatch: pytest.MonkeyPatch, level: int, folder_bytes: int, refusal: str
) -> None:
    """Goal (HIDDEN-2): with another salt, every key would get a second folder, and the first could not be found."""

    async def scenario(it: CatalogPeer) -> None:
        setup, store = await with_own_target(it, monkeypatch)
        store.files.clear()
        await create_backup(
            store, for_recipient(RECIPIENT), backup_id="b1", salt=bytes(32), cluster=it.replica.epoch.cluster_id,
            generation=0, keep_s=60, folder_bytes=folder_bytes,
        )  # fmt: skip
        before = dict(store.files)
        if not refusal:
            assert (await setup.apply("offsite", ENCRYPTED)).folder_bytes == 0
            return
        with pytest.raises(Conflict, match=refusal):
            await setup.apply("offsite", ENCRYPTED)
        assert store.files == before

    in_cluster(OLD, scenario, level=level)
