"""Disks, their labels and their loss, in a tree like sysfs."""

import shutil
from pathlib import Path

import pytest

from peer.runtime.machine import hardware, mount_monitor
from peer.runtime.machine.mounts import Mount, devices_of

DEVICES = {
    "8:0": "sda",
    "8:1": "sda/sda1",
    "8:2": "sda/sda2",
    "8:16": "sdb",
    "8:32": "sdc",
    "253:0": "dm-0",
    "253:1": "dm-1",
}


def put(file: Path, content: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(content)


def link(file: Path, target: Path) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.symlink_to(target)


@pytest.fixture
def block(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The volume vg-data lies in LUKS on sda1. One btrfs is on sda2, another on vg-data and sdb."""
    block = tmp_path / "block"
    for device, name in DEVICES.items():
        put(block / name / "dev", f"{device}\n")
        link(tmp_path / "dev/block" / device, block / name)
        if "/" in name:
            put(block / name / "partition", name[-1])
    link(block / "dm-0/slaves/sda1", block / "sda/sda1")
    link(block / "dm-1/slaves/dm-0", block / "dm-0")
    put(block / "dm-1/dm/name", "vg-data\n")
    for system, name in (("one", "sda/sda2"), ("two", "dm-1"), ("two", "sdb")):
        link(tmp_path / "fs/btrfs" / system / "devices" / Path(name).name, block / name)
    monkeypatch.setattr(hardware, "SYS", tmp_path)
    monkeypatch.setattr(hardware, "UDEV", tmp_path / "udev")
    return block


def mount(device: str, kind: str = "ext4", source: str = "") -> Mount:
    return Mount(-1, device, Path("/"), Path("/mnt"), kind, source)


@pytest.mark.parametrize(
    ("mounted", "disks"),
    [
        (mount("8:2"), {"8:0"}),
        (mount("8:32"), {"8:32"}),
        (mount("253:1"), {"8:0"}),
        (mount("0:50", "btrfs", "/dev/sda2"), {"8:0"}),
        (mount("0:51", "btrfs", "/dev/mapper/vg-data"), {"8:0", "8:16"}),
        (mount("0:52", "btrfs", "/dev/root"), {"0:52"}),
        (mount("0:53", "zfs", "tank/atoll"), {"zfs tank"}),
    ],
)
def test_the_disks_below_a_file_system(block: Path, mounted: Mount, disks: set[str]) -> None:
    assert hardware.disks_below(devices_of(mounted)) == disks


@pytest.mark.parametrize(
    ("files", "label"),
    [
        ({}, ""),
        (
            {"device/model": "WDC WD40EFRX-68N\n", "device/vpd_pg80": "\0\x00\0\x20    WD-1\0"},
            "WDC WD40EFRX-68N, serial WD-1",
        ),
        (
            {"device/model": "Samsung SSD 980     \n", "device/serial": "S64  \n"},
            "Samsung SSD 980, serial S64",
        ),
        ({"serial": "vol\x1b-7"}, "serial vol-7"),
        (
            {
                "device/model": "Enclosure",
                "../../udev/b8:16": "S:disk/x\nE:ID_MODEL=TOSHIBA_MG08\nE:ID_SERIAL_SHORT=X1\n",
            },
            "TOSHIBA MG08, serial X1",
        ),
    ],
)
def test_the_label_of_a_disk(block: Path, files: dict[str, str], label: str) -> None:
    for name, content in files.items():
        put(block / "sdb" / name, content)
    assert hardware.label(["8:16"]) == label


def plug_in(block: Path, device: str, udev_serial: str, own_serial: str = "") -> None:
    put(block / DEVICES[device] / "device/vpd_pg80", f"\0\0\0\x20{own_serial}")
    put(hardware.UDEV / f"b{device}", f"E:ID_MODEL=WD40\nE:ID_SERIAL_SHORT={udev_serial}\n")


@pytest.mark.parametrize(
    "serial",
    [
        "0" * 20,
        "000000000001",
        "0000000000000033",
        "FFFFFFFF",
        "0123456789ABCDEF",
        "123456789012",
        "RANDOM__3F49",
    ],
)
def test_a_placeholder_is_not_offered_as_serial_number(block: Path, serial: str) -> None:
    plug_in(block, "8:16", serial)
    assert hardware.label(["8:16"]) == "WD40"
    plug_in(block, "8:16", serial, "00000000092B3C4D")
    assert hardware.label(["8:16"]) == "WD40, serial 00000000092B3C4D"


def test_a_serial_number_that_fits_several_bays_is_not_offered(block: Path) -> None:
    plug_in(block, "8:0", "ZA1")
    plug_in(block, "8:16", "152D00539000", "152D00539000")
    plug_in(block, "8:32", "152D00539000", "ZA3")
    labels = [hardware.label([disk]) for disk in ("8:0", "8:16", "8:32")]
    assert labels == ["WD40, serial ZA1", "WD40", "WD40, serial ZA3"]


def test_two_namespaces_of_one_disk_keep_its_serial_number(block: Path) -> None:
    put(block.parent / "nvme0/serial", "S64")
    for name in ("sdb", "sdc"):
        link(block / name / "device", block.parent / "nvme0")
    assert hardware.label(["8:16"]) == "serial S64"


@pytest.mark.parametrize("fault", ["unplugged", "offline"])
@pytest.mark.parametrize("mounted", [mount("8:2"), mount("253:1"), mount("0:50", "btrfs", "/dev/sda2")])
def test_a_lost_disk_is_noticed_through_all_layers(
    block: Path, monkeypatch: pytest.MonkeyPatch, mounted: Mount, fault: str
) -> None:
    monkeypatch.setattr(mount_monitor, "mount_at", lambda _: mounted)
    watching = mount_monitor.MountMonitor(block)
    assert not watching.has_changed()
    put(block / "sda/device/state", "quiesce\n")
    shutil.rmtree(block / "sdc")
    assert not watching.has_changed(), (
        "neither a suspended disk nor the loss of another is a reason to wake it"
    )
    if fault == "unplugged":
        shutil.rmtree(block / "sda")
    else:
        put(block / "sda/device/state", "offline\n")
    assert watching.has_changed() and not watching.has_changed()


def test_an_error_of_ext4_is_noticed_where_the_kernel_only_counts_it(
    block: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mount_monitor, "mount_at", lambda _: mount("8:2"))
    put(count := block.parent / "fs/ext4/sda2/errors_count", "0\n")
    watching = mount_monitor.MountMonitor(block)
    assert not watching.has_changed()
    put(count, "1\n")
    assert watching.has_changed()
