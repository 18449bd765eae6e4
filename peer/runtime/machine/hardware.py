"""Finds the physical disks below a file system, and their model and serial number.

It reads only sysfs and udev's database. That spins up no disk, and needs neither privileges nor /dev, which the systemd
service cannot see. A device is named by its major and minor number, as in "8:16".
"""

import os
import re
from collections.abc import Iterable
from pathlib import Path

SYS = Path("/sys")
UDEV = Path("/run/udev/data")
OFFLINE = ("offline", "transport-offline", "dead")
"""States of SCSI and NVMe devices. Other states are temporary, as when a disk is suspended."""
MAX_LABEL_LENGTH = 200
_PLACEHOLDER = re.compile(
    r"(?i)(.)\1{3,}.{0,4}|0*12345678.*|ABCDEF.*|RANDOM_.*|none|unknown|(not|to be|default)[ _].*"
)
"""Serial numbers that the maker of a USB bridge has left at their default."""


def btrfs_devices(source: str) -> list[str]:
    """Return the devices of the btrfs mounted from `source`. The numbers that mountinfo gives for it belong to no device."""
    name = os.path.basename(os.path.realpath(source))
    if source.startswith("/dev/mapper/"):
        mapped = (file for file in SYS.glob("block/dm-*/dm/name") if _read(file) == name)
        name = next((file.parents[1].name for file in mapped), name)
    for listing in SYS.glob("fs/btrfs/*/devices"):
        if os.path.lexists(listing / name):
            return _devices_in(listing)
    return []


def disks_below(devices: Iterable[str]) -> frozenset[str]:
    """Follow partitions, LVM, LUKS and RAID down to the disks. A name that sysfs does not know is returned as it is."""
    disks: set[str] = set()
    for device in devices:
        if _read(_sysfs_path(device) / "partition"):
            device = _read(_sysfs_path(device) / "../dev")
        disks |= disks_below(_devices_in(_sysfs_path(device) / "slaves")) or {device}
    return frozenset(disks)


def is_online(disk: str) -> bool:
    return os.path.isdir(_sysfs_path(disk)) and _read(_sysfs_path(disk) / "device/state") not in OFFLINE


def is_solid_state(disk: str) -> bool:
    return _read(_sysfs_path(disk) / "queue/rotational") == "0"


def ext4_errors(device: str) -> str:
    """Return the count of errors that the kernel has recorded, or "" for another file system."""
    name = os.path.basename(os.path.realpath(_sysfs_path(device)))
    return _read(SYS / "fs/ext4" / name / "errors_count")


def label(disks: Iterable[str]) -> str:
    """Return model and serial number as printed on these disks, or "" if they report neither.

    A serial number that is a placeholder, or that another disk has too, is left out: it would lead to the wrong bay."""
    return " and ".join(filter(None, map(_label, sorted(disks))))[:MAX_LABEL_LENGTH]


def _label(disk: str) -> str:
    # Prefer udev: sysfs cuts a model to 16 characters, and may describe a USB enclosure instead of its disk.
    block = _sysfs_path(disk)
    model = _udev(disk).get("E:ID_MODEL", "").replace("_", " ") or _read(block / "device/model")
    taken = {serial for other in _other_disks(disk) for serial in _serials(other)}
    serials = _serials(disk) or [_read(block / "serial")]  # virtio, where reading asks the device
    serial = next((one for one in serials if one not in taken and not _PLACEHOLDER.fullmatch(one)), "")
    words = ", ".join(filter(None, (model, serial and f"serial {serial}")))
    return "".join(filter(str.isprintable, " ".join(words.split())))


def _serials(disk: str) -> list[str]:
    """The serial numbers that udev and the kernel have cached, the most reliable first."""
    block = _sysfs_path(disk)
    serials = (
        _udev(disk).get("E:ID_SERIAL_SHORT"),
        _read(block / "device/serial"),  # NVMe, SD cards
        _read(block / "device/vpd_pg80", header_bytes=4),  # SATA, SAS
    )
    return list(filter(None, serials))


def _other_disks(disk: str) -> list[str]:
    """The machine's other disks. The namespaces of an NVMe disk share their `device`, and count as one."""
    own = os.path.realpath(_sysfs_path(disk) / "device")
    links = (link for link in SYS.glob("block/*/device") if os.path.realpath(link) != own)
    return [other for link in links if (other := _read(link.with_name("dev"))) != disk]


def _udev(disk: str) -> dict[str, str]:
    return dict(line.partition("=")[::2] for line in _read(UDEV / f"b{disk}").splitlines())


def _sysfs_path(device: str) -> Path:
    return SYS / "dev/block" / device


def _devices_in(listing: Path) -> list[str]:
    """An unplugged device leaves a dangling link, and is left out."""
    try:
        return sorted(filter(None, (_read(listing / name / "dev") for name in os.listdir(listing))))
    except OSError:
        return []


def _read(file: Path, header_bytes: int = 0) -> str:
    try:
        return file.read_bytes()[header_bytes:].decode("ascii", "ignore").strip("\0 \n")
    except OSError:
        return ""
