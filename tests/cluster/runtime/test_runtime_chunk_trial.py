"""Goal: a peer starts only if it can store chunks and read them back, or if its disk is what refuses them."""

import asyncio
import errno
import os
import subprocess
import sys
from pathlib import Path
from typing import Any, NoReturn
from unittest.mock import patch

import pytest

from atoll.errors import StartupError
from peer.runtime.chunk_trial import FOLDER, try_chunks
from peer.storage.chunkfiles import ChunkFiles
from tests.support.ports import free_base
from tools.dev.layout import peer_environment


def raising(error: Exception) -> Any:
    def fail(*arguments: Any) -> NoReturn:
        raise error

    return fail


def test_the_trial_passes_and_leaves_nothing_even_after_a_killed_one(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / FOLDER).mkdir()
    (tmp_path / FOLDER / "00000001.open").write_bytes(b"half")
    asyncio.run(try_chunks(tmp_path))
    assert list(tmp_path.iterdir()) == [] and caplog.text == ""


def test_the_large_chunk_has_block_sums_like_those_of_a_peer(tmp_path: Path) -> None:
    with patch.object(ChunkFiles, "named", autospec=True, side_effect=ChunkFiles.named) as named:
        asyncio.run(try_chunks(tmp_path))
    assert [call.args[1].summed for call in named.call_args_list] == [False, True]


@pytest.mark.parametrize("call", ["peer.base.system.read_cached", "os.preadv", "os.pwrite", "os.fdatasync"])
def test_a_call_that_this_python_lacks_ends_the_start(
    call: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(call, raising(AttributeError("no such thing")))
    with pytest.raises(
        StartupError, match=r"Python 3\.\d+.* cannot store a chunk .*no such thing.*another build"
    ):
        asyncio.run(try_chunks(tmp_path))
    assert list(tmp_path.iterdir()) == []


def test_a_large_chunk_that_comes_back_changed_ends_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda fd, data, at: write(fd, data[:65536], at) and len(data))
    with pytest.raises(StartupError, match="do not have the hash"):
        asyncio.run(try_chunks(tmp_path))


@pytest.mark.parametrize(
    ("call", "number"),
    [
        ("pwrite", errno.ENOSPC),
        ("pwrite", errno.EIO),
        ("mkdir", errno.EROFS),
        ("fdatasync", errno.EIO),
        ("preadv", errno.EIO),
    ],
)
def test_a_disk_that_refuses_only_causes_a_warning(
    call: str, number: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(os, call, raising(OSError(number, os.strerror(number))))
    asyncio.run(try_chunks(tmp_path))
    assert "the trial of a chunk" in caplog.text and list(tmp_path.iterdir()) == []


def test_a_peer_that_cannot_read_chunks_says_so_and_founds_nothing(tmp_path: Path) -> None:
    program = (
        "import sys, peer.base.system as s; from tools.cli import main; del s.read_cached; main(sys.argv[1:])"
    )
    words = ["peer", "--found", "--data", str(tmp_path / "data"), "--port", str(free_base(1))]
    ran = subprocess.run(
        [sys.executable, "-c", program, *words],
        env=peer_environment(),
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert ran.returncode == 1 and "cannot store a chunk" in ran.stderr and "read_cached" in ran.stderr
    assert not (tmp_path / "data" / "peer.json").exists()
