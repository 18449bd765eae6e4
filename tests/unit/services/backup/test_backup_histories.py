"""Goal (WINDOW-1): the commands read a key with very many files like any other, in bounded memory."""

import asyncio
import gc
import shutil
from contextlib import closing
from pathlib import Path
from typing import Any, cast
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.services.backup.target import listings
from peer.services.backup.target.ciphers import for_identities, for_recipient
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.names import Record
from peer.services.backup.target.store import Address
from tests import ROOT
from tests.support.backup.copier_world import CopierWorld
from tests.support.backup.windows import tiny_windows
from tests.support.cli.runner import Atoll
from tests.support.effort import examples
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.history import History
from tools.restoring.reading.source import Source
from tools.restoring.sending.sender import RestoreSender

KINDS = st.sampled_from(["put", "version", "marker", "tag", "remove", "lose"])


@settings(max_examples=examples(25))
@given(st.lists(st.tuples(KINDS, st.integers(0, 9)), min_size=6, max_size=16), st.integers(1, 3))
def test_a_history_in_pages_says_the_same_as_its_folder(steps: list[tuple[str, int]], size: int) -> None:
    world, times = CopierWorld(), list[int | None]([None])
    for kind, pick in steps:
        slots = sorted(world.keys.get(b"a", ()))
        if kind == "tag" and slots:
            world.tag(b"a", slots[pick % len(slots)], str(pick))
        elif kind == "remove" and slots:
            world.remove(b"a", slots[pick % len(slots)])
        else:
            world.put(b"a", None if kind == "marker" else b"data", null=kind == "put")
        asyncio.run(world.sync(b"a"))
        times.append(world.now_us)
    for pick in (pick for kind, pick in steps if kind == "lose"):
        del world.memory.files[sorted(world.memory.files)[pick % len(world.memory.files)]]
    with (
        tiny_windows(size),
        patch("tools.restoring.reading.source.open_to_read", return_value=world.store),
        closing(Source(Address(folder="/disk"), None)) as source,
    ):
        folder, history = source.folder("photos/a@/"), source.history("photos/a@/")
        assert [span[:2] for span in history.spans()] == [span[:2] for span in listings.spans_of(folder)]
        for time_us in times:
            versions = [(record, span.folder.is_intact(record)) for record, span in history.at(time_us)]
            assert versions == [(record, folder.is_intact(record)) for record in folder.at(time_us)]
            assert history.unrecorded(time_us) == folder.unrecorded(time_us)


@pytest.mark.parametrize("null", [False, True])
def test_memory_does_not_grow_with_the_versions_of_a_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, null: bool
) -> None:
    versions, counts, create = 100, [], Folder.__init__
    shutil.unpack_archive(ROOT / "tests/data/backup-1-inventory.tar.xz", tmp_path)
    target, identity = tmp_path / "target", tmp_path / "identity.txt"
    identities = for_identities(identity.read_text())
    world = CopierWorld(for_recipient(*identities.openable_keys.values()))
    world.name = "many"
    for number in range(1, versions + 1):
        world.put(b"a", b"data", null=null)
        if null or number == versions:
            asyncio.run(world.sync(b"a"))
    (target / "many/a@").mkdir(parents=True)
    for name, file in world.memory.files.items():
        (target / name).write_bytes(file.data)

    def counting(folder: Folder, *arguments: Any) -> None:
        create(folder, *arguments)
        counts.append(sum(type(one) is Record for one in gc.get_objects()))

    monkeypatch.setattr(Folder, "__init__", counting)
    for bound in (
        "restoring.sending.entries.MAX_BATCH_RECORDS",
        "restoring.reading.source.FILES_PER_PAGE",
        "restoring.reading.source.PREFETCH_FILES",
        "clikit.parallel.PAGE",
    ):
        monkeypatch.setattr(f"tools.{bound}", 5)
    (spool := tmp_path / "spool").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(spool))
    atoll, options = (
        Atoll(tmp_path, monkeypatch),
        ("--from", str(target), "--identity", str(identity), "-o", "json"),
    )
    gc.freeze()  # hides all that exists from `get_objects`
    try:
        with tiny_windows(5), closing(Source(Address(folder=str(target)), None)) as source:
            checked = atoll("backup", "check", "--all", *options)
            assert (checked.code, checked.json["keys"]) == (0, 7)
            assert len(atoll("backup", "ls", "many/a", *options).json) == versions
            source.open(identities)
            (plan := RestorePlan(source, None, None)).add_named("many", "", None, lambda: None)
            sent = sum(1 for _ in RestoreSender(plan, cast(Any, None), 1, print).preview_empty_cluster())
            assert sent == plan.parts[0].amount.versions == (1 if null else versions)
    finally:
        gc.unfreeze()
    assert 0 < max(counts) < versions and not list(spool.iterdir())


def test_listings_that_are_cut_off_log_no_error(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    for number in range(4):
        (folder := tmp_path / f"photos/{number}@").mkdir(parents=True)
        (folder / "2026-01-01T00-00-00.000000Z_deleted_null").touch()
    with (
        patch("tools.restoring.reading.source.FOLDERS_PER_PAGE", 1),
        patch("peer.services.backup.target.folder_store.PAGE", 1),
        closing(Source(Address(folder=str(tmp_path)), None)) as source,
    ):
        unfinished = [source.histories("photos/") for _ in range(5)]
        assert all(next(listing).files for listing in unfinished)
    assert not caplog.records


def test_the_copy_of_a_version_is_of_that_version_and_whole_if_one_is() -> None:
    world = CopierWorld()
    world.put(b"a", b"old")
    asyncio.run(world.sync(b"a"))
    (first,) = asyncio.run(world.folder(b"a")).at()
    world.tag(b"a", "null", "new")
    asyncio.run(world.sync(b"a"))
    (second,) = asyncio.run(world.folder(b"a")).at()
    world.put(b"a", b"new")
    asyncio.run(world.sync(b"a"))

    def copy() -> Record | None:
        return History(listings.Listing(asyncio.run(world.folder(b"a"))), iter).copy_of(first.version)

    assert copy() == second
    world.memory.files[second.name] = world.memory.files[second.name]._replace(data=b"cut")
    assert copy() == first
