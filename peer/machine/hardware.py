"""The block devices below a file system, and the labels of its disks. Reads only sysfs and udev's database.

That wakes no disk, and needs neither privileges nor /dev, which the service cannot see. A device is named by its numbers,
as in "8:16".
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

SYS = Path("/sys")
UDEV = Path("/run/udev/data")
OFFLINE = ("offline", "transport-offline", "dead")
"""States of SCSI and NVMe devices. The other states come and go, as when a disk is suspended."""
MAX_LABEL_LETTERS = 200


def btrfs_devices(source: str) -> list[str]:
    """The devices of the btrfs that was mounted from `source`. mountinfo gives it numbers that belong to no device."""
    name = os.path.basename(os.path.realpath(source))
    if source.startswith("/dev/mapper/"):
        mapped = (file for file in SYS.glob("block/dm-*/dm/name") if _text(file) == name)
        name = next((file.parents[1].name for file in mapped), name)
    for listing in SYS.glob("fs/btrfs/*/devices"):
        if os.path.lexists(listing / name):
            return _devices_in(listing)
    return []


def disks_below(devices: Iterable[str]) -> frozenset[str]:
    """The whole disks that hold these devices, through partitions, LVM, LUKS and RAID. A name that sysfs does not know
    stands for itself."""
    disks: set[str] = set()
    for device in devices:
        if _text(_directory(device) / "partition"):
            device = _text(_directory(device) / "../dev")
        disks |= disks_below(_devices_in(_directory(device) / "slaves")) or {device}
    return frozenset(disks)


def is_online(disk: str) -> bool:
    return os.path.isdir(_directory(disk)) and _text(_directory(disk) / "device/state") not in OFFLINE


def ext4_errors(device: str) -> str:
    """The count of errors that the kernel has recorded; "" for another file system."""
    name = os.path.basename(os.path.realpath(_directory(device)))
    return _text(SYS / "fs/ext4" / name / "errors_count")


def label(disks: Iterable[str]) -> str:
    """Model and serial number, as printed on these disks; "" if they report neither."""
    return " and ".join(filter(None, map(_label, sorted(disks))))[:MAX_LABEL_LETTERS]


def _label(disk: str) -> str:
    """udev comes first: sysfs cuts a model to 16 letters, and may describe the USB enclosure instead of its disk."""
    udev = dict(line.partition("=")[::2] for line in _text(UDEV / f"b{disk}").splitlines())
    block = _directory(disk)
    model = udev.get("E:ID_MODEL", "").replace("_", " ") or _text(block / "device/model")
    serial = (
        udev.get("E:ID_SERIAL_SHORT")
        or _text(block / "device/serial")  # NVMe, SD cards
        or _text(block / "device/vpd_pg80", header_bytes=4)  # SATA, SAS
        or _text(block / "serial")  # virtio
    )
    words = ", ".join(filter(None, (model, serial and f"serial {serial}")))
    return "".join(filter(str.isprintable, " ".join(words.split())))


def _directory(device: str) -> Path:
    return SYS / "dev/block" / device


def _devices_in(listing: Path) -> list[str]:
    """An unplugged device leaves a dangling link, and is left out."""
    try:
        return sorted(filter(None, (_text(listing / name / "dev") for name in os.listdir(listing))))
    except OSError:
        return []


def _text(file: Path, header_bytes: int = 0) -> str:
    try:
        return file.read_bytes()[header_bytes:].decode("ascii", "ignore").strip("\0 \n")
    except OSError:
        return ""
