"""The identity of a file differs for its copies, and not for a new mount of its disk."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from peer.runtime.machine import file_identity, hardware
from peer.runtime.machine.mounts import Mount, MountStamp


@pytest.fixture
def identity(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Return a function that mounts a simulated disk anew, and identifies a file on it."""
    monkeypatch.setattr(hardware, "SYS", tmp_path)
    monkeypatch.setattr(hardware, "UDEV", tmp_path)

    def identity(kind: str = "xfs", *, ctime: int = 2, size: str = "1000", serial: str = "WD-1") -> str:
        minor = len(list(tmp_path.glob("dev/block/*")))
        (device := tmp_path / f"dev/block/8:{minor}/device").mkdir(parents=True)
        (device / "serial").write_text(serial)
        (device.parent / "size").write_text(size)
        mount = Mount(minor, f"8:{minor}", Path("/"), tmp_path, kind, "")
        stamp = MountStamp("boot", mount.device, 1, minor)
        monkeypatch.setattr(file_identity, "mount_at", lambda _: mount)
        monkeypatch.setattr(file_identity, "location_of", lambda _: Mock(stamp=stamp))
        file = Mock(
            stat=lambda: Mock(st_mtime_ns=1, st_ctime_ns=ctime), __fspath__=lambda _: os.fspath(tmp_path)
        )
        return file_identity.identity_of(file)

    return identity


def test_copies_and_clones_differ(identity) -> None:
    assert len({identity(), identity(ctime=3), identity(size="2000"), identity(serial="WD-2")}) == 4


@pytest.mark.parametrize(
    ("kind", "ctime", "is_same"),
    [("xfs", 1, True), ("fuseblk", 1, True), ("fuse.mergerfs", 2, True), ("fuse.sshfs", 1, False)],
)
def test_a_new_mount_differs_only_if_the_ctime_may_be_the_mtime(
    identity, kind: str, ctime: int, is_same: bool
) -> None:
    assert (identity(kind, ctime=ctime) == identity(kind, ctime=ctime)) == is_same
