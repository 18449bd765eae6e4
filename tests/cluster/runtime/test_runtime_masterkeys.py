"""Where a peer gets its master keys from, and what it does without them."""

import asyncio
import json
from pathlib import Path

import pytest

from atoll.errors import StartupError
from peer.objects.encryption.masters import fingerprint_of
from peer.runtime.masterkeys import VARIABLE, check, masters_of
from peer.runtime.settings import PEER_FILE, PeerConfig, merged

OLD, NEW = bytes(32), bytes(range(32))


def test_a_key_in_the_data_directory_is_refused(tmp_path: Path) -> None:
    """Goal: a key file inside the data directory is refused, also behind a link, so that a stolen disk does not include the
    key."""
    data, link = tmp_path / "data", tmp_path / "link"
    data.mkdir()
    (data / "master").write_text(OLD.hex())
    link.symlink_to(data / "master")
    for file in (data / "master", link, tmp_path / "data" / ".." / "data" / "master"):
        with pytest.raises(StartupError, match="lies in the data directory"):
            check(PeerConfig(data=data, encryption_key_file=file))
    outside = tmp_path / "master"
    outside.write_text(OLD.hex())
    check(PeerConfig(data=data, encryption_key_file=outside))


def test_a_given_source_replaces_the_remembered_one() -> None:
    """Goal: a restart can change from a key file to a key command and back. Other options leave the source as it is."""
    file, command = {"encryption_key_file": Path("/master")}, {"encryption_key_command": "cat /master"}
    assert merged(command, file) == command
    assert merged(file, command) == file
    assert merged({"tls": "auto"}, file) == {"tls": "auto", **file}


def test_keys_come_from_file_command_or_environment_and_renew_finds_new_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: master keys come from a file, a command's output or an environment variable. `renew` finds an added key without
    a restart."""
    file, data = tmp_path / "master", tmp_path / "data"
    file.write_text(OLD.hex())
    command = f"cat {file}"
    for config in (
        PeerConfig(data=data, encryption_key_file=file),
        PeerConfig(data=data, encryption_key_command=command),
    ):
        file.write_text(OLD.hex())
        masters = masters_of(config)
        assert masters.fingerprints == [fingerprint_of(OLD)] and not masters.problem
        file.write_text(f"{NEW.hex()}\n{OLD.hex()}\n")
        asyncio.run(masters.renew())
        assert masters.fingerprints == [fingerprint_of(NEW), fingerprint_of(OLD)]
    monkeypatch.setenv(VARIABLE, NEW.hex())
    assert masters_of(PeerConfig(data=data)).fingerprints == [fingerprint_of(NEW)]
    monkeypatch.delenv(VARIABLE)
    assert not masters_of(PeerConfig(data=data)).fingerprints


@pytest.mark.parametrize(
    "wrong",
    [
        {"encryption_key_file": "none"},
        {"encryption_key_command": "/none"},
        {"encryption_key_command": "false"},
        {"encryption_key_command": " "},
    ],
)
def test_only_a_peer_that_has_had_keys_starts_without_them(tmp_path: Path, wrong: dict[str, str]) -> None:
    """Goal: if its keys cannot be read, a peer that has never had any refuses to start, as it would store plain text.
    Any other starts, as it keeps copies for others, and reports the problem."""
    told = {name: tmp_path / value if name.endswith("file") else value for name, value in wrong.items()}
    data = tmp_path / "data"
    data.mkdir()
    config = PeerConfig(data=data, **told)  # type: ignore[arg-type]
    with pytest.raises(StartupError, match="--encryption-key"):
        check(config)
    (data / PEER_FILE).write_text("{}")
    with pytest.raises(StartupError, match="--encryption-key"):
        check(config)
    (data / PEER_FILE).write_text(json.dumps(config.to_json()))
    check(config)
    masters = masters_of(config)
    assert not masters.fingerprints and "--encryption-key" in masters.problem
