"""A disk that answers with I/O errors is named as the cause, not the file that was read."""

import errno
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from atoll.errors import StartupError
from peer.runtime.peer import Peer
from peer.storage.datadir import read_cluster_keys, read_json
from peer.storage.durable import end_if_unreadable

FAILS = Mock(side_effect=OSError(errno.EIO, "Input/output error"))


@pytest.mark.parametrize("read", [read_cluster_keys, read_json])
def test_nobody_is_told_to_replace_a_file_on_a_failing_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, read: Callable[[Path], object]
) -> None:
    monkeypatch.setattr(Path, "open", FAILS)
    with pytest.raises(StartupError, match="Input/output error; the disk fails"):
        read(tmp_path / "file")


def test_damage_of_the_database_is_believed_only_if_the_disk_can_be_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    peer = Mock(_directory=Mock(path=tmp_path))
    monkeypatch.setattr("peer.runtime.peer.end_if_unreadable", partial(end_if_unreadable, fatal=sys.exit))
    Peer._damaged(peer, "malformed")
    monkeypatch.setattr(Path, "open", FAILS)
    with pytest.raises(SystemExit):
        Peer._damaged(peer, "malformed")
    peer._loop.call_soon_threadsafe.assert_called_once()
