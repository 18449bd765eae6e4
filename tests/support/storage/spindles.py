"""Real file systems on modelled hard disks (`spindle.c`), which count their work, spin down, and can lose their power."""

import math
import os
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.guest.qemu import require_devices
from tests.support.s3.comparison import Account
from tests.support.waiting import DEADLINE_S, wait_until

DISK_BYTES = 8 << 30
AMPLE_MEMORY_BYTES = 20 << 30
BUCKET = "data"
MKFS_OPTIONS = {
    "ext4": ["-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
    "xfs": [],
    "btrfs": [],
}


class Work(NamedTuple):
    seeks: float
    flushes: float
    read_bytes: float
    written_bytes: float
    busy_s: float


class Spindle:
    """A disk for the mount point `path`. Its own files lie in `home`."""

    def __init__(self, program: Path, home: Path, path: Path, file_system: str) -> None:
        self.path = path
        self.paced = True
        """If false, the disk counts its work but never waits, from the next `replug` on."""
        self._program, self._file_system = program, file_system
        self._image, self._fuse = home / "image", home / "fuse"
        self._plugged = ExitStack()
        self._fuse.mkdir(parents=True)
        path.mkdir(parents=True, exist_ok=True)

    def replace(self) -> None:
        """Plug in an empty disk."""
        self.discard()
        with self._image.open("wb") as file:
            file.truncate(DISK_BYTES)
        _run(f"mkfs.{self._file_system}", "-q", *MKFS_OPTIONS[self._file_system], self._image)
        self.replug()

    def replug(self) -> None:
        """Mount the disk anew: it has power, and nothing of it is cached."""
        self._plugged.close()
        command = [self._program, self._image, self._fuse, *(() if self.paced else ("unpaced",))]
        model = self._plugged.enter_context(subprocess.Popen(command))
        self._plugged.callback(model.terminate)
        wait_until(lambda: self._fuse.is_mount() or model.poll() is not None, "the model starts")
        device = _run("losetup", "--find", "--show", "--direct-io=on", self._fuse / "disk")
        self._plugged.callback(_unmount, self._fuse)
        self._plugged.callback(_run, "losetup", "--detach", device)
        _run("mount", "-o", "noatime", device, self.path)
        self._plugged.callback(_unmount, self.path)
        self._plugged.callback(self.spin_down_after, math.inf, 0)

    def bypass_model(self) -> None:
        """Mount the image itself, which is faster and counts nothing, until the next `replug`."""
        self._plugged.close()
        _run("mount", "-o", "loop,noatime", self._image, self.path)
        self._plugged.callback(_unmount, self.path)

    def save(self, image: Path) -> None:
        """Unplug the disk, and move its image there."""
        self._plugged.close()
        subprocess.run(["mv", self._image, image], check=True)

    def load(self, image: Path) -> None:
        """Plug in a copy of a saved image."""
        self.discard()
        subprocess.run(["cp", "--reflink=auto", image, self._image], check=True)
        self.replug()

    def discard(self) -> None:
        self._plugged.close()
        self._image.unlink(missing_ok=True)

    def cut_power(self) -> None:
        (self._fuse / "cut").open().close()

    def spin_down_after(self, idle_s: float, spin_up_s: float) -> None:
        """Have the disk sleep after `idle_s` without I/O. A spin-up that is under way takes `spin_up_s` more at most."""
        with (self._fuse / "motor").open("r+b", buffering=0) as motor:
            motor.write(f"{idle_s} {spin_up_s}".encode())

    @property
    def is_asleep(self) -> bool:
        return (self._fuse / "motor").read_text().split()[0] == "1"

    @property
    def spin_ups(self) -> int:
        return int((self._fuse / "motor").read_text().split()[1])

    def sync(self) -> None:
        _run("sync", "--file-system", self.path)

    def drop_cache(self) -> None:
        """Drop the contents of files from the kernel's cache. Their names and inodes stay."""
        self.sync()
        drop = ("dd", "if={}", "iflag=nocache", "count=0", "status=none")
        _run("find", self.path, "-ignore_readdir_race", "-type", "f", "-size", "+64k", "-exec", *drop, ";")

    @property
    def work(self) -> Work:
        """Since it was plugged in."""
        return Work(*map(float, (self._fuse / "stats").read_text().split()))


def work_of(disks: Sequence[Spindle], action: Callable[[], object]) -> Work:
    """What the disks do together for an action, including the writes that it leaves to the kernel."""

    def total() -> list[float]:
        for disk in disks:
            disk.sync()
        return [
            sum(counts) for counts in zip(Work(0, 0, 0, 0, 0), *(disk.work for disk in disks), strict=True)
        ]

    before = total()
    action()
    return Work(*(now - then for now, then in zip(total(), before, strict=True)))


@contextmanager
def spindles(
    home: Path,
    paths: Iterable[Path],
    file_system: str = "ext4",
    *,
    in_memory: bool = False,
    paced: bool = True,
) -> Iterator[list[Spindle]]:
    """Mount an empty disk at each path. `in_memory` keeps the images off this machine's own disk if memory is ample:
    gigabytes of their writes can stall that disk, and with it any process that has to page in code."""
    require_devices()
    home.mkdir(parents=True)
    with ExitStack() as plugged:
        if in_memory and os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") >= AMPLE_MEMORY_BYTES:
            _run("mount", "-t", "tmpfs", "-o", "size=70%", "none", home)
            plugged.callback(_unmount, home)
        _run("cc", "-O2", Path(__file__).with_name("spindle.c"), "-lfuse3", "-lm", "-o", home / "spindle")
        disks = [
            Spindle(home / "spindle", home / str(at), path, file_system) for at, path in enumerate(paths)
        ]
        for disk in disks:
            plugged.callback(disk.discard)
            disk.paced = paced
            disk.replace()
        yield disks


class Nas(NamedTuple):
    """One `atoll serve` on four disks, with BUCKET."""

    world: MachineWorld
    disks: list[Spindle]
    account: Account

    def atoll(self, *words: str) -> None:
        ran = self.world.atoll(*words)
        assert ran.returncode == 0, ran.stderr

    def replace_disk(self) -> Spindle:
        (machine,) = self.world.machines
        assert machine.stop() == 0
        self.disks[-1].replace()
        machine.start().wait_ready()
        return self.disks[-1]


@contextmanager
def nas(home: Path, *options: str, file_system: str = "ext4") -> Iterator[Nas]:
    world = MachineWorld(home, disks=4, options=options)
    (machine,) = world.machines
    with spindles(home / "spindles", machine.disks, file_system) as disks, world:
        account = Account(machine.s3_url, ACCESS, SECRET)
        account.do("PUT", BUCKET)
        yield Nas(world, disks, account)


def _unmount(path: Path) -> None:
    wait_until(lambda: not subprocess.run(["umount", path], capture_output=True).returncode, f"umount {path}")
    # Mount namespaces that were made meanwhile have copies of the mount. They lose them with the directory.
    path.rmdir()
    path.mkdir()


def _run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout.strip()
