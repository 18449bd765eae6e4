"""`atoll recover` overwrites a ring or files only if that is needed, safe and agreed to."""

import asyncio
from pathlib import Path

import pytest

from atoll.errors import StartupError
from peer.replication import meta
from peer.runtime.recovery.disks import Disk
from peer.runtime.recovery.override import plan, write, write_ring
from peer.storage.datadir import DataDir
from tests.support.replication.world import member, ring_of
from tools.cli import root


@pytest.fixture
def disk(tmp_path: Path) -> Path:
    """The directory of p1, in a ring with p2 and p3."""
    (disk := tmp_path / "disk").joinpath("rows").mkdir(parents=True)
    writes = [meta.write(b"member", member(1).id.encode())]
    asyncio.run(write_ring(disk / "rows/atoll.db", ring_of(*map(member, (1, 2, 3))), writes))
    return disk


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        ("--lost p2 --lost p3", "give --accept-data-loss"),
        ("--lost p2 --accept-data-loss", "no override is needed"),
        ("--lost p1 --lost p2 --accept-data-loss", "belongs to one of the lost peers"),
    ],
)
def test_a_refused_override_leaves_the_ring(disk, capsys, words, cause):
    assert root.run(["recover", "epoch", "--data", str(disk), *words.split()])
    assert cause in " ".join(capsys.readouterr().err.split())
    with Disk(disk) as opened:
        assert opened.epoch().generation == 0


def test_no_override_is_written_under_a_peer_that_has_started_meanwhile(disk):
    override = plan(disk, ["p2", "p3"])
    with DataDir.locked(disk), pytest.raises(StartupError):
        write(disk, override)


def test_an_export_writes_into_no_folder_that_has_files(disk, tmp_path):
    assert root.run(["recover", "export", "--data", str(disk), str(tmp_path)])
    assert list(tmp_path.iterdir()) == [disk]
