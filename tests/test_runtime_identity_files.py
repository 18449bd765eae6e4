"""Which cluster key a starting peer uses."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from peer.errors import StartupError
from peer.runtime.identity_files import cluster_key
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import CLUSTER_FILE, KEY_FILE, PEER_FILE, DataDir


@pytest.mark.parametrize("found", [True, False])
@pytest.mark.parametrize("left", [PEER_FILE, CLUSTER_FILE])
def test_a_used_directory_that_lost_its_key_gets_no_new_one(tmp_path: Path, left: str, found: bool) -> None:
    """Goal: a peer that was in a ring does not start without its cluster key, even with --found. A copy restores it."""
    data, copy = tmp_path / "data", tmp_path / "copy"
    with closing(DataDir.open(data)) as directory:
        key = cluster_key(PeerConfig(data=data, found=True), directory)
        directory.write_json(left, {"id": "00" * 8})
        (data / KEY_FILE).rename(copy)
        config = PeerConfig(data=data, found=found)
        with pytest.raises(StartupError, match=r"cluster\.key is missing"):
            cluster_key(config, directory)
        assert directory.cluster_key() is None
        assert cluster_key(replace(config, cluster_key_file=copy), directory) == key
        assert directory.cluster_key() == key
