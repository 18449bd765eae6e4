"""A disk that holds no plain key still starts, after a crash at any write and after any mistake with the master key."""

import itertools
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from peer.runtime import founding, identity_files, local_keys, masterkeys
from peer.runtime.machine.disk_scan import DiskScan, _unsealed
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.settings import PeerConfig
from peer.services.clusterkey import sealed
from peer.services.clusterkey.held import ClusterKeys
from peer.services.clusterkey.sealed import Keyring, Locked
from peer.storage import datadir
from peer.storage.datadir import KEY_FILE, PEER_FILE, ROOT_FILE, DataDir, SealedKey, key_file_text
from ring.epoch import Epoch
from ring.levels import SEALED_LEVEL
from ring.members import Member
from tools.lab.sim.cluster.first_ring import founding_epoch

OLD, NEW, MASTER, NEXT_MASTER, WRONG = (bytes([number]) * 32 for number in range(1, 6))
SECRET, ALERT = "the root secret", "https://alerts.invalid/token"
RING = replace(
    founding_epoch(Member("00" * 8, "a", "127.0.0.1", 3, 1, 2, "z", 1)),
    root_access_key="root", root_secret_key=SECRET, format_level=SEALED_LEVEL,
)  # fmt: skip


class Crash(BaseException):
    pass


class Disk:
    """A plain directory of a member, and the key files of its operator."""

    def __init__(self, directory: DataDir) -> None:
        self.directory, self.given = directory, directory.path.with_name("given")
        self.masters = (MASTER,)
        directory.write_cluster_keys([OLD])
        identity_files.write_root_key(directory, RING, None)
        directory.write_json(PEER_FILE, PeerConfig(data=directory.path, alert=ALERT).to_json())

    def start(self, *given: bytes, epoch: Epoch = RING) -> ClusterKeys:
        self.given.write_text(key_file_text(given))
        file, keyring = self.given if given else None, Keyring(lambda: self.masters)
        config = PeerConfig(data=self.directory.path, cluster_key_file=file)
        identity_files.cluster_keys(config, self.directory, keyring)
        keys = ClusterKeys(Mock(), self.directory, file, None, keyring)
        keys.follow(epoch)
        keys.on_change = [Mock()]
        return keys

    def seal(self) -> Disk:
        self.start().follow_masters(checked=True)
        return self

    def opens_with(self, master: bytes) -> list[bytes]:
        return Keyring(lambda: [master]).open(self.directory.cluster_keys())[0]

    def shows(self, *secrets: str) -> bool:
        files = (file for file in self.directory.path.iterdir() if file.is_file())
        return any(secret in file.read_text() for file in files for secret in secrets)

    def assert_whole(self, master: bytes) -> None:
        data, file = self.directory.path, self.given.with_name("master")
        file.write_text(master.hex())
        given = {"encryption_key_file": file}
        assert local_keys.all_remembered(data, given)["alert"] == ALERT
        assert local_keys.root_document(data / ROOT_FILE, given)["secret_key"] == SECRET


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    with closing(DataDir.open(tmp_path / "data")) as directory:
        yield Disk(directory)


def rotated(keys: ClusterKeys) -> Epoch:
    return keys.seal_root(replace(RING, key_record=keys.record_for(NEW)))


@contextmanager
def crash_after(allowed: int) -> Iterator[Iterator[int]]:
    """End the block at the first write beyond the allowed ones. Yield the counter of writes."""
    write_file, writes = datadir.write_file, itertools.count()

    def write(*arguments: Any) -> None:
        if next(writes) == allowed:
            raise Crash
        write_file(*arguments)

    with pytest.MonkeyPatch.context() as patch, suppress(Crash):
        patch.setattr(datadir, "write_file", write)
        yield writes


def test_a_crash_at_any_write_leaves_a_disk_that_starts(tmp_path: Path) -> None:
    """SEAL-1, SEAL-2: while sealing, and while each key is replaced."""
    for allowed in itertools.count():
        with closing(DataDir.open(tmp_path / str(allowed))) as directory:
            disk, epoch, master = Disk(directory), RING, MASTER
            with crash_after(allowed) as writes:
                keys = disk.seal().start(NEW, OLD)
                keys.follow(epoch := rotated(keys))
                disk.masters = NEXT_MASTER, MASTER
                keys.follow_masters()
                disk.masters = (master := NEXT_MASTER,)
                keys.follow_masters(checked=True)
            disk.assert_whole(master)
            keys = disk.start(epoch=epoch)
            assert keys.missing() is None and keys.open_root(epoch).root_secret_key == SECRET
            keys.follow_masters(checked=True)
            disk.assert_whole(master)
            assert not disk.shows(OLD.hex(), NEW.hex(), SECRET, ALERT)
            if next(writes) <= allowed:
                assert (disk.opens_with(MASTER), disk.opens_with(NEXT_MASTER)) == ([], [NEW])
                return


@pytest.mark.parametrize("allowed", range(4))
def test_no_file_is_sealed_with_a_key_that_the_disk_lacks(disk: Disk, allowed: int) -> None:
    """SEAL-2, for a disk that has missed the level and a rotation."""
    keys = disk.start(NEW, OLD, epoch=replace(RING, format_level=SEALED_LEVEL - 1))
    with crash_after(allowed):
        keys.follow(rotated(keys))
    disk.assert_whole(MASTER)
    assert not disk.shows(NEW.hex())


def test_a_plain_disk_waits_for_the_level_and_for_the_clusters_master_key(disk: Disk) -> None:
    disk.start().follow_masters()
    keys = disk.start(epoch=replace(RING, format_level=SEALED_LEVEL - 1))
    keys.follow_masters(checked=True)
    assert disk.directory.cluster_keys() == [OLD]
    keys.follow(RING)
    assert not disk.shows(OLD.hex(), SECRET, ALERT)


@pytest.mark.parametrize("given", [(), (NEW, OLD)], ids=["one key", "during a rotation"])
def test_a_disk_that_has_joined_an_older_ring_is_unsealed(disk: Disk, given: tuple[bytes, ...]) -> None:
    """SEAL-3."""
    disk.seal().start(*given, epoch=replace(RING, format_level=SEALED_LEVEL - 1))
    assert all(map(disk.shows, (OLD.hex(), SECRET, ALERT)))


@pytest.mark.parametrize("masters", [(), (WRONG,)])
def test_a_key_that_comes_without_the_master_key_is_sealed_for_it(disk: Disk, masters: Any) -> None:
    disk.seal().masters = masters
    with pytest.raises(Locked, match="--cluster-key-file"):
        disk.start()
    keys = disk.start(NEW, OLD)
    keys.follow(rotated(keys))
    assert disk.opens_with(MASTER) == [NEW] and not disk.shows(NEW.hex())
    disk.assert_whole(MASTER)


def test_a_disk_that_has_missed_the_level_and_a_rotation_never_shows_the_new_key(disk: Disk) -> None:
    keys = disk.start(NEW, OLD, epoch=replace(RING, format_level=SEALED_LEVEL - 1))
    assert not disk.shows(NEW.hex())
    keys.follow(rotated(keys))
    assert disk.opens_with(MASTER) == [NEW] and not disk.shows(NEW.hex())


def test_a_disk_that_has_missed_both_rotations_starts_with_another_disks_line(disk: Disk) -> None:
    epoch, file = rotated(disk.seal().start()).key_record, disk.directory.path / KEY_FILE
    other = sealed.lines_for([NEW], sealed.recipients_of([NEXT_MASTER]))
    file.write_text(key_file_text(other) + file.read_text())
    disk.masters = (NEXT_MASTER,)
    keys = disk.start()
    assert keys.missing() and NEW in keys.accepted()
    keys.follow(replace(RING, key_record=epoch))
    assert keys.missing() is None and len(disk.directory.cluster_keys()) == 1
    disk.assert_whole(NEXT_MASTER)


def test_a_root_secret_that_does_not_open_leaves_the_root_file_alone(disk: Disk) -> None:
    """Goal: a peer that learns of a key that it lacks must go on to say so (CKEY-4)."""
    keys = disk.seal().start()
    epoch = sealed.with_sealed_root(replace(RING, key_record=keys.record_for(NEW)), [NEW])
    keys.follow(epoch)
    identity_files.follow_root_key(disk.directory, keys.open_root(epoch), keys.sealing_key)
    assert keys.missing()
    disk.assert_whole(MASTER)


def test_a_scan_asks_for_the_master_key_once(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: each time may be a slow or a paid request to a secret store."""
    data = disk.seal().directory.path
    monkeypatch.setattr(masterkeys, "read", read := Mock(return_value=[MASTER]))
    assert _unsealed(DiskScan(), data, MachineConfig(paths=(data,))).options["alert"] == ALERT
    assert read.call_count == 1


def test_a_damaged_seal_is_mended_from_the_plain_key(disk: Disk) -> None:
    (line,) = disk.seal().directory.cluster_keys()
    assert isinstance(line, SealedKey)
    disk.directory.write_cluster_keys([line._replace(boxes=((line.boxes[0][0], bytes(80)),))])
    disk.start(OLD)
    assert disk.opens_with(MASTER) == [OLD]


def test_the_root_secret_is_sealed_by_level_and_follows_the_cluster_key(disk: Disk) -> None:
    keys, older = disk.start(NEW, OLD), replace(RING, format_level=SEALED_LEVEL - 1)
    assert keys.seal_root(older) is older
    first = Epoch.decode(keys.seal_root(RING).encode())
    assert SECRET.encode() not in first.encode() and keys.seal_root(first) is first
    with pytest.raises(ValueError, match="root key"):
        replace(first, format_level=SEALED_LEVEL - 1)
    second = keys.seal_root(replace(first, key_record=keys.record_for(NEW)))
    assert sealed.with_plain_root(second, [NEW]).root_secret_key == SECRET
    assert sealed.with_plain_root(second, [OLD]) is second


def test_the_hash_of_a_given_root_key_is_sealed_with_the_disk(disk: Disk) -> None:
    given = founding.given_in({"root_access_key": "root", "root_secret_key": SECRET})
    ((_, hashed),) = given
    disk.directory.write_json(PEER_FILE, entry := founding.entry(given, None))
    assert disk.shows(hashed) and not disk.seal().shows(hashed)
    assert sealed.opened_if_possible(disk.directory.read_json(PEER_FILE), [OLD]) == entry
