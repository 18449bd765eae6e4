"""Goal: a renamed version gets the content that the target has already, and never another one."""

import asyncio
import errno
import os
from pathlib import Path
from unittest.mock import AsyncMock

import pyrage
import pytest

from peer.base.times import DAY_US
from peer.services.backup import renames
from peer.services.backup.copier import MAY_BE_LOST, Copier
from peer.services.backup.target.ciphers import for_identities
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.folders import Horizon
from peer.services.backup.target.store import TargetError
from tests.support.backup.copier_world import SALT, CopierWorld
from tools.lab.sim.backup.target import File

DATA = os.urandom(100_000)
CIPHER = for_identities(str(pyrage.x25519.Identity.generate()))


def rename(world: CopierWorld, key: bytes, to_key: bytes, data: bytes = DATA) -> None:
    _, left = world.keys[key].popitem()
    former = [[world.name, key.decode(), left.version, False], *left.state.get("origin", [[]])[-1]]
    slot = world.put(to_key, data, null=left.null)
    world.keys[to_key][slot].state["origin"] = [1, "", "", former]


def sends(world: CopierWorld, key: bytes, **options: object) -> bool:
    """Sync the key; return whether that has sent a content."""
    before = world.paced
    size = asyncio.run(world.sync(key, **options)).size
    assert world.paced - before <= size, "the limit applies only to what is sent"
    return size >= len(DATA)


def renamed(*, null: bool = True, folder: Path | None = None) -> CopierWorld:
    """`a` was copied, and then renamed to `b`. Only its removal is recorded."""
    world = CopierWorld(CIPHER, folder and FolderStore(str(folder)))
    asyncio.run(world.store.probe())
    world.put(b"a", DATA, null=null)
    assert sends(world, b"a")
    rename(world, b"a", b"b")
    assert not sends(world, b"a")
    return world


def content_of(world: CopierWorld, key: bytes) -> str:
    return asyncio.run(world.folder(key)).contents[0].name


@pytest.mark.parametrize("null", [True, False])
@pytest.mark.parametrize("further", [[], [b"c"], [b"a"], [b"x" * 1024, b"a", b"b"]])
def test_renames_send_nothing_and_outlast_the_pruning_of_their_source(
    null: bool, further: list[bytes]
) -> None:
    world, key = renamed(null=null), b"b"
    for to_key in further:
        rename(world, key, key := to_key)
    assert not sends(world, key)
    world.now_us += DAY_US
    for run in asyncio.run(world.folder(b"a")).prunable(Horizon(world.now_us, world.now_us)):
        for name in run:
            del world.memory.files[name]
    assert len(world.memory.files) == 2 and asyncio.run(world.restored()) == {key: [DATA]}


def test_another_version_of_the_former_name_is_not_taken() -> None:
    world, other, third = renamed(), DATA[::-1], bytes(len(DATA))
    world.put(b"a", other)
    assert sends(world, b"a") and not sends(world, b"b")
    world.put(b"a", third)
    rename(world, b"a", b"c", third)
    assert sends(world, b"c")
    assert asyncio.run(world.restored()) == {b"a": [other], b"b": [DATA], b"c": [third]}


@pytest.mark.parametrize("fault", ["lost", "cut", "rolled back", "long listing"])
def test_it_is_uploaded_without_a_usable_source(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    world = renamed()
    if fault == "lost":
        del world.memory.files[content_of(world, b"a")]
    elif fault == "cut":
        world.memory.files[content_of(world, b"a")] = File(b"cut", 0)
    elif fault == "long listing":
        monkeypatch.setattr(renames, "MAX_FILES", 2)
    assert sends(world, b"b", distrusted=[MAY_BE_LOST] if fault == "rolled back" else [])
    assert asyncio.run(world.restored()) == {b"b": [DATA]}


def test_a_check_finds_inherited_damage_and_the_repair_uploads() -> None:
    """Goal (RENAMED-1, RENAMED-2): the next rename takes the repaired content."""
    world = renamed()
    name = content_of(world, b"a")
    world.memory.files[name] = File(world.memory.files[name].data[::-1], 0)
    assert not sends(world, b"b")
    (damage,) = asyncio.run(world.copier.verify(asyncio.run(world.folder(b"b")))).damaged
    assert damage.current and sends(world, b"b", distrusted=[damage.name])
    rename(world, b"b", b"c")
    assert not sends(world, b"c") and asyncio.run(world.restored())[b"c"] == [DATA]


def test_while_the_target_is_damaged_a_changed_source_is_not_inherited() -> None:
    """Goal (RENAMED-1)."""
    world = renamed()
    world.copier = Copier(world, world.store, CIPHER, SALT, is_damaged=AsyncMock(return_value=True))
    name = content_of(world, b"a")
    world.memory.files[name] = File(world.memory.files[name].data[::-1], 0)
    assert sends(world, b"b") and asyncio.run(world.restored()) == {b"b": [DATA]}


def test_a_duplicate_that_arrives_after_the_upload_does_no_harm(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (RENAMED-3)."""
    world, late = renamed(), {}

    async def time_out(source: str, name: str, size: int) -> None:
        late[name] = world.memory.files[source]
        raise TargetError("no answer", "slow")

    monkeypatch.setattr(world.memory, "duplicate", time_out)
    assert sends(world, b"b") and late
    world.memory.files |= late
    assert asyncio.run(world.restored()) == {b"b": [DATA]}
    assert not asyncio.run(world.folder(b"b")).unrecorded()


def test_a_link_to_an_old_file_is_not_pruned_before_its_record_comes(tmp_path: Path) -> None:
    world = renamed(folder=tmp_path)
    os.utime(source := tmp_path / content_of(world, b"a"), (1, 1))
    assert not sends(world, b"b") and source.samefile(tmp_path / content_of(world, b"b"))
    next(tmp_path.glob("photos/b@/*_record_*")).unlink()
    now_us = asyncio.run(world.store.now_us())
    assert not asyncio.run(world.folder(b"b")).orphans(Horizon(now_us, now_us))


def test_a_file_system_without_links_gets_an_upload(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise OSError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "link", refuse)
    world = renamed(folder=tmp_path)
    assert sends(world, b"b") and asyncio.run(world.restored()) == {b"b": [DATA]}
    assert not list(tmp_path.glob(".atoll/.incoming/*"))
