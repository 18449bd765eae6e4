"""Which keys a peer uses, accepts and keeps, by its files and its epoch."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from atoll.errors import Corrupt, StartupError
from peer.identity.accounts.sealing import fingerprint_of
from peer.services.clusterkey.held import ClusterKeys
from peer.storage.datadir import KEY_FILE, DataDir, read_cluster_keys
from ring.levels import READS

OLD, NEW, THIRD, TYPO = (bytes([number]) * 32 for number in range(1, 5))


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[DataDir]:
    with closing(DataDir.open(tmp_path / "data")) as opened:
        opened.write_cluster_keys([OLD])
        yield opened


def epoch(record: bytes) -> Any:
    return SimpleNamespace(key_record=record, format_level=READS)


def started(
    directory: DataDir, record: bytes = b"", given: Path | None = None, noted: bytes | None = None
) -> ClusterKeys:
    keys = ClusterKeys(Mock(), directory, given, noted and fingerprint_of(noted))
    keys.follow(epoch(record))
    keys.on_change = [Mock()]
    return keys


def write(file: Path, *keys: bytes) -> Path:
    file.write_text("\n".join(key.hex() for key in keys))
    return file


def replace(keys: ClusterKeys, key: bytes) -> bytes:
    """Put a key in use, and let the grace pass. Return the epoch's record."""
    assert keys.read() == key
    keys.follow(epoch(record := keys.record_for(key)))
    assert not keys.is_settled and len(keys.accepted()) == 2
    _, end, *arguments = keys._loop.call_later.call_args.args  # type: ignore[attr-defined]
    end(*arguments)
    return record


def test_a_replaced_key_stays_out_wherever_its_line_stands(directory: DataDir, tmp_path: Path) -> None:
    """CKEY-1, CKEY-3."""
    given = write(tmp_path / "given", OLD)
    keys = started(directory, given=given)
    write(given, NEW, OLD)
    keys.read()
    assert keys.accepted() == (OLD, NEW) and directory.cluster_keys() == [NEW, OLD]
    record = replace(keys, NEW)
    assert keys.accepted() == (NEW,) and directory.cluster_keys() == [NEW]
    for lines in ((NEW, OLD), (OLD, NEW), (NEW,)):
        assert started(directory, record, write(given, *lines)).accepted() == (NEW,)
        assert directory.cluster_keys() == [NEW]


def test_only_the_newest_key_is_needed_for_all_that_was_ever_stored(directory: DataDir) -> None:
    """CKEY-2. A key that was staged and given up is a former one, too: a disk may have left with it."""
    keys = started(directory)
    sealed, marking = [keys.sealer.seal(b"secret", b"row")], keys.sealer.marking
    for lines in ((NEW, OLD), (THIRD, TYPO, NEW)):
        directory.write_cluster_keys(lines)
        record = replace(keys, lines[0])
        sealed.append(keys.sealer.seal(b"secret", b"row"))
    assert not any(key in record for key in (OLD, NEW, THIRD, TYPO))
    again = started(directory, record)
    assert directory.cluster_keys() == [THIRD] and set(again.former) == {OLD, NEW, TYPO}
    assert [again.sealer.open(one, b"row") for one in sealed] == [b"secret"] * 3
    assert again.sealer.first_marking == marking != again.sealer.marking
    for one in sealed[:2]:
        with pytest.raises(Corrupt):
            again.sealer.open_token(one, b"row")


def test_a_running_peer_puts_back_an_old_line_that_was_removed_too_early(directory: DataDir) -> None:
    keys = started(directory)
    directory.write_cluster_keys([NEW])
    assert keys.read() == NEW and directory.cluster_keys() == [NEW, OLD]


def test_a_new_key_that_was_reported_outlasts_a_restart_without_its_line(
    directory: DataDir, tmp_path: Path
) -> None:
    """An epoch that names it may have been accepted, and be decided later."""
    given = write(tmp_path / "given", NEW, OLD)
    record = started(directory, given=given).record_for(NEW)
    again = started(directory, given=write(given, OLD))
    again.follow(epoch(record))
    assert again.missing() is None and again.in_use == NEW


def test_a_line_below_the_key_in_use_is_neither_taken_for_it_nor_lost(directory: DataDir) -> None:
    """After `recover epoch` on a peer that missed a replacement, rows of other survivors are sealed with that line."""
    directory.write_cluster_keys([OLD, NEW])
    keys = started(directory, noted=OLD)
    assert keys.accepted() == (OLD, NEW) and directory.cluster_keys() == [NEW, OLD]


def test_a_key_that_only_this_peer_had_and_that_was_given_up_is_dropped(directory: DataDir) -> None:
    record = started(directory).record_for(NEW)
    directory.write_cluster_keys([NEW, TYPO, OLD])
    assert started(directory, record).accepted() == (NEW,)


def test_a_peer_without_the_key_in_use_says_so_and_changes_no_file(directory: DataDir) -> None:
    """CKEY-4."""
    record = started(directory).record_for(NEW)
    keys = started(directory)
    keys.follow(epoch(record))
    assert fingerprint_of(NEW).hex() in str(keys.missing()) and directory.cluster_keys() == [OLD]
    directory.write_cluster_keys([NEW])
    away = started(directory, noted=OLD)
    assert away.missing() is not None and away.accepted() == (NEW,)
    away.follow(epoch(record))
    assert away.missing() is None and away.former == [OLD]


def test_a_damaged_file_changes_no_key(directory: DataDir) -> None:
    keys = started(directory)
    (directory.path / KEY_FILE).write_text(f"{NEW.hex()[:40]}\n{OLD.hex()}")
    with pytest.raises(StartupError) as refused:
        keys.read()
    assert keys.accepted() == (OLD,) and OLD.hex() not in str(refused.value)


def test_a_key_file_may_have_comments_or_one_wrapped_key(tmp_path: Path) -> None:
    file = tmp_path / "keys"
    file.write_text(f"# since May\n{NEW.hex()} # new\n\n{OLD.hex()}\n")
    assert read_cluster_keys(file) == [NEW, OLD]
    file.write_text(f"{OLD.hex()[:60]}\n{OLD.hex()[60:]}\n")
    assert read_cluster_keys(file) == [OLD]
