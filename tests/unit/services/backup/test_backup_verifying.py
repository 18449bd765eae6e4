"""Goal (BACKUP-4, BACKUP-5): `backup check --from` passes only what a restore would get, and blames no pruned file."""

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from peer.services.backup.target import inventory
from peer.services.backup.target.claims import write_claim
from peer.services.backup.target.inventory_check import InventoryCheck
from peer.services.backup.target.names import time_to_name
from tests.support.backup.copier_world import CopierWorld
from tests.support.cli.runner import Atoll, Ran
from tools.lab.sim.backup.target import File
from tools.restoring.caveats import Caveat, CaveatKind
from tools.restoring.offline.verifying import CheckCommand
from tools.restoring.reading.source import Source


class Backup(CopierWorld):
    """A target with an inventory that is older than all keys, so only the listing and the reading can find damage."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self._atoll, self._monkeypatch = Atoll(home, monkeypatch), monkeypatch
        monkeypatch.setattr("tools.restoring.reading.source.open_to_read", lambda *_: self.store)
        asyncio.run(self.found())
        self.take_inventory()

    def take_inventory(self) -> None:
        async def lines() -> AsyncIterator[inventory.Line]:
            async for listed in InventoryCheck(self.store).run():
                for line in listed.lines:
                    yield line

        self.now_us += 1
        number = len(self.named(".atoll/inventory/")) + 1
        asyncio.run(inventory.write(self.store, number, self.now_us, 0, 0, lines()))

    def store_key(self, key: bytes = b"a") -> None:
        self.put(key, b"data")
        asyncio.run(self.sync(key))

    def named(self, part: str) -> list[str]:
        return sorted(name for name in self.memory.files if part in name)

    def rot(self, name: str) -> None:
        self.memory.files[name] = File(self.memory.files[name].data[::-1], self.now_us)

    def mark_pruned(self) -> None:
        self.memory.files[f".atoll/pruned/{time_to_name(self.now_us)}"] = File(b"", self.now_us)

    def before_reading(self, change: Callable[[], object]) -> None:
        """Change the target between the listing of the key and its reading."""
        verify = CheckCommand._verify

        def late(*arguments: Any) -> list[str]:
            change()
            return verify(*arguments)

        self._monkeypatch.setattr(CheckCommand, "_verify", late)

    def check(self) -> Ran:
        asyncio.run(write_claim(self.store, self.now_us + 1))
        return self._atoll("backup", "check", "--from", str(self._atoll.home), "--all")


@pytest.fixture
def backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Backup:
    (backup := Backup(tmp_path, monkeypatch)).store_key()
    return backup


@pytest.mark.parametrize(
    ("harm", "code"),
    [
        (lambda backup: None, 0),
        (lambda backup: backup.memory.files.pop(backup.named("_content_")[0]), 10),
        (lambda backup: backup.memory.files.pop(backup.named("_record_")[0]), 7),
        (lambda backup: backup.rot(backup.named("_record_")[0]), 10),
        (lambda backup: backup.mark_pruned(), 7),
        (lambda backup: (backup.take_inventory(), backup.rot(backup.named("/inventory/")[-1])), 7),
    ],
    ids=["none", "lost content", "lost record", "changed record", "stale inventory", "damaged inventory"],
)
def test_harm_that_the_inventory_cannot_show(
    backup: Backup, harm: Callable[[Backup], object], code: int
) -> None:
    harm(backup)
    assert backup.check().code == code


def test_a_state_that_pruning_may_take_is_not_needed(backup: Backup) -> None:
    backup.store_key()
    backup.mark_pruned()
    backup.take_inventory()
    backup.rot(backup.named("_content_")[0])
    assert backup.check().code == 0


def test_a_damaged_state_that_was_copied_again_is_not_needed(backup: Backup) -> None:
    backup.rot(content := backup.named("_content_")[0])
    asyncio.run(backup.sync(b"a", distrusted=[content]))
    assert backup.check().code == 0


def test_a_newest_state_that_goes_during_the_check_is_lost(backup: Backup) -> None:
    backup.before_reading(lambda: list(map(backup.memory.files.pop, backup.named("photos/"))))
    assert backup.check().code == 10


def test_a_state_that_is_pruned_during_the_check_is_not_lost(backup: Backup) -> None:
    old = backup.named("photos/")
    backup.store_key()
    backup.before_reading(lambda: (backup.mark_pruned(), *map(backup.memory.files.pop, old)))
    assert backup.check().code == 0


def test_damage_counts_while_its_record_is_listed_even_if_a_pruning_has_begun(backup: Backup) -> None:
    backup.store_key()
    backup.rot(backup.named("_content_")[0])
    backup.before_reading(backup.mark_pruned)
    assert backup.check().code == 10


def test_a_damaged_content_is_named_for_each_state_that_shares_it(backup: Backup) -> None:
    backup.tag(b"a", "null", "new")
    asyncio.run(backup.sync(b"a"))
    backup.rot(backup.named("_content_")[0])
    assert backup.check().err.count("photos/a (its state of") == 2


def test_a_damaged_content_is_found_although_its_first_record_is_pruned_meanwhile(
    backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup.tag(b"a", "null", "new")
    asyncio.run(backup.sync(b"a"))
    backup.rot(content := backup.named("_content_")[0])
    get, first = backup.store.get, backup.named("_record_")[0]

    def pruning(name: str) -> AsyncIterator[bytes]:
        if name == content:
            backup.mark_pruned()
            backup.memory.files.pop(first, None)
        return get(name)

    monkeypatch.setattr(backup.store, "get", pruning)
    assert backup.check().code == 10


def test_a_doubt_about_the_choice_of_the_target_is_not_lost(
    backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    begin = CheckCommand.__init__

    def doubting(proof: CheckCommand, source: Source, identities: None) -> None:
        source.caveats = [Caveat(CaveatKind.OTHER_HAS_REQUESTED_FILES, names=["/other"])]
        begin(proof, source, identities)

    monkeypatch.setattr(CheckCommand, "__init__", doubting)
    assert backup.check().code == 7
