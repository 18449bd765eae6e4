"""Which cluster key a starting peer uses, and which files an interrupted founding leaves."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from atoll.errors import StartupError
from peer.runtime.identity_files import cluster_keys, write_files
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import CLUSTER_FILE, KEY_FILE, PEER_FILE, ROOT_FILE, DataDir


@pytest.mark.parametrize("found", [True, False])
@pytest.mark.parametrize("left", [PEER_FILE, CLUSTER_FILE])
def test_a_used_directory_that_lost_its_key_gets_no_new_one(tmp_path: Path, left: str, found: bool) -> None:
    """Goal: a peer that was in a ring does not start without its cluster key, even with --found. A copy restores it."""
    data, copy = tmp_path / "data", tmp_path / "copy"
    with closing(DataDir.open(data)) as directory:
        key = cluster_keys(PeerConfig(data=data, found=True), directory)
        directory.write_json(left, {"id": "00" * 8})
        (data / KEY_FILE).rename(copy)
        config = PeerConfig(data=data, found=found)
        with pytest.raises(StartupError, match=r"cluster\.key is missing"):
            cluster_keys(config, directory)
        assert directory.cluster_keys() == []
        assert cluster_keys(replace(config, cluster_key_file=copy), directory) == key
        assert directory.cluster_keys() == key


def test_a_founding_that_fails_to_write_the_root_key_leaves_no_peer_json(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: peer.json makes `atoll init` take the founding for complete, so it must not exist before root.json."""
    epoch = SimpleNamespace(cluster_id="c", root_access_key="a", root_secret_key="s")
    write_json = DataDir.write_json

    def all_but_root(directory: DataDir, name: str, content) -> None:
        if name == ROOT_FILE:
            raise StartupError("interrupted")
        write_json(directory, name, content)

    monkeypatch.setattr(DataDir, "write_json", all_but_root)
    with closing(DataDir.open(tmp_path)) as directory, pytest.raises(StartupError):
        write_files(directory, PeerConfig(data=tmp_path, found=True), "00" * 8, epoch)
    assert not (tmp_path / PEER_FILE).exists()


@pytest.mark.parametrize("is_terminal", [True, False])
def test_the_root_secret_is_printed_only_to_a_terminal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], is_terminal: bool
) -> None:
    epoch = SimpleNamespace(cluster_id="c", root_access_key="a", root_secret_key="hush")
    monkeypatch.setattr("peer.runtime.identity_files.write_options", lambda *_: None)
    monkeypatch.setattr("sys.stdout.isatty", lambda: is_terminal)
    with closing(DataDir.open(tmp_path)) as directory:
        write_files(directory, PeerConfig(data=tmp_path, found=True), "00" * 8, epoch)
    printed = capsys.readouterr().out
    assert ("hush" in printed) == is_terminal and ROOT_FILE in printed
